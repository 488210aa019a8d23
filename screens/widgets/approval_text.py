"""Formats a request for quorum approval: who has signed it, and how much time is left."""

from collections.abc import Iterator
from datetime import datetime, timedelta

from hsmctl.base.marks import Mark
from hsmctl.host.rules.quorum import ApprovalBundle
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign

SOON = timedelta(minutes=2)
"""The remaining time below which the countdown turns red."""


def signature_lines(bundle: ApprovalBundle, now: datetime) -> Iterator[Spans]:
    """Yield what is to be approved, who has signed, and the time left.

    The symbol is a tick (`Mark.REPORTED`) once there are enough.
    """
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


def approval_dots(signed: int, required: int) -> str:
    """Return the progress of an approval, such as `●○ 1 of 2`. A required count of 0 means unknown."""
    return f"{'●' * signed}{'○' * max(0, required - signed)} {signed} of {required or '?'}"


def time_left_span(left: timedelta) -> tuple[str, TextRole]:
    """Return the countdown as a text and its style."""
    if left <= timedelta():
        return "expired: request it again", TextRole.BAD
    minutes, seconds = divmod(int(left.total_seconds()), 60)
    time_role = TextRole.BAD if left < SOON else TextRole.WARN
    return f"{minutes}:{seconds:02d} left at most", time_role
