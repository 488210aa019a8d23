"""How a request for approval is shown: who has signed, and the time that is left."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta

from hsmctl.screens.widgets.glyph import Spans, TextRole, sign

from hsmctl.base.marks import Mark
from hsmctl.host.rules.quorum import ApprovalBundle

SOON = timedelta(minutes=2)
"""Time left from which the countdown is red."""


def signature_lines(bundle: ApprovalBundle, now: datetime) -> Iterator[Spans]:
    """Show what is to be approved, who has signed, and the time left."""
    yield (" Asked             ", TextRole.MUTED), (f"{bundle.asked_by}: {bundle.says}", TextRole.STRONG)
    yield (" On                ", TextRole.MUTED), (bundle.cluster_id, TextRole.PLAIN)
    signed = f" {', '.join(bundle.signers) or 'none yet'}   {approval_dots(len(bundle.signers), bundle.needs)}"
    mark = Mark.REPORTED if len(bundle.signers) >= bundle.needs else Mark.PENDING
    yield (
        (" Signed            ", TextRole.MUTED),
        sign(mark),
        (signed, TextRole.PLAIN),
    )
    yield (" Left              ", TextRole.MUTED), time_left_span(bundle.expires_at - now)


def approval_dots(given: int, wanted: int) -> str:
    """Show progress as dots and as numbers."""
    return f"{'●' * given}{'○' * max(0, wanted - given)} {given} of {wanted or '?'}"


def time_left_span(left: timedelta) -> tuple[str, TextRole]:
    """Show the time left."""
    if left <= timedelta():
        return "expired: request it again", TextRole.BAD
    minutes, seconds = divmod(int(left.total_seconds()), 60)
    time_role = TextRole.BAD if left < SOON else TextRole.WARN
    return f"{minutes}:{seconds:02d} left at most", time_role
