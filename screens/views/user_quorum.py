"""The quorum of a cluster: approvals needed, approvers, open tokens, and approval files."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign

from hsmctl.access.quorum import QuorumState
from hsmctl.base.marks import Mark
from hsmctl.host.rules.quorum import TOKEN_LIFE, ApprovalBundle, QuorumToken, largest

SOON = timedelta(minutes=2)
"""Time left from which the countdown is red."""


def quorum_lines(state: QuorumState) -> Iterator[Spans]:
    """Show the approvals that each service needs, and the approvers."""
    approvers = [user.name for user in state.admins if user.approves]
    needed = largest(state.values)
    spare = len(approvers) - needed
    yield (" approvals needed  ", TextRole.MUTED), (_asked(state.values), TextRole.PLAIN)
    mark = Mark.REPORTED if not needed or spare > 0 else Mark.ATTENTION if spare == 0 else Mark.BAD
    said = f" {', '.join(approvers) or 'none'}"
    yield (
        (" approvers         ", TextRole.MUTED),
        sign(mark),
        (said, TextRole.PLAIN),
        (_spare(spare, needed), role(mark)),
    )
    others = [user.name for user in state.admins if not user.approves]
    if others:
        yield (" not registered    ", TextRole.MUTED), (", ".join(others), TextRole.MUTED)
    if not needed:
        yield (" next              ", TextRole.MUTED), _first_step(approvers)


def _spare(spare: int, needed: int) -> str:
    """Return how many approvers can be lost; nothing if no approval is needed."""
    if not needed:
        return ""
    return f"  {spare} to spare" if spare > 0 else "  none to spare" if spare == 0 else f"  {-spare} missing"


def _first_step(approvers: Sequence[str]) -> tuple[str, TextRole]:
    words = (
        ":set_quorum sets how many approvals are needed"
        if approvers
        else ":register makes the selected admin an approver"
    )
    return words, TextRole.ACCENT


def token_lines(tokens: Sequence[QuorumToken] | None, told_at: datetime, now: datetime) -> Iterator[Spans]:
    """Show each open token: its purpose, its approvals, and the time left."""
    if tokens is None:
        yield (" open              ", TextRole.MUTED), ("unknown: the cluster does not list them", TextRole.MUTED)
    for token in tokens or ():
        life = timedelta(seconds=token.seconds) if token.seconds is not None else TOKEN_LIFE
        words = f" {token.service} for {token.user}  {_dots(token.approvals or 0, token.required or 0)}  "
        yield (
            (" open              ", TextRole.MUTED),
            sign(Mark.PENDING),
            (words, TextRole.PLAIN),
            _left(told_at + life - now),
        )


def approval_file_lines(path: str, asked: ApprovalBundle, approvers: Sequence[str], now: datetime) -> Iterator[Spans]:
    """Show what a file asks approval for, who has signed, who can still sign, and the time left."""
    missing = asked.needs - len(asked.signers)
    yield ((f" APPROVAL {path}", TextRole.STRONG),)
    yield (" asked             ", TextRole.MUTED), (f"{asked.asked_by}: {asked.says}", TextRole.STRONG)
    yield (" on                ", TextRole.MUTED), (asked.cluster_id, TextRole.PLAIN)
    signed = f" {', '.join(asked.signers) or 'none yet'}   {_dots(len(asked.signers), asked.needs)}"
    yield (
        (" signed            ", TextRole.MUTED),
        sign(Mark.REPORTED if missing <= 0 else Mark.PENDING),
        (signed, TextRole.PLAIN),
    )
    yield (" left              ", TextRole.MUTED), _left(asked.expires_at - now)
    if missing > 0 and asked.expires_at > now:
        others = ", ".join(name for name in approvers if name not in asked.signers) or "an approver"
        yield (" next              ", TextRole.MUTED), (f"type :approve, or send the file to {others}", TextRole.ACCENT)


def _asked(by_service: Mapping[str, int | None]) -> str:
    words = {service: "differs" if value is None else value or "off" for service, value in by_service.items()}
    return ", ".join(f"{service} {word}" for service, word in words.items()) or "none"


def _dots(given: int, wanted: int) -> str:
    """Show progress as dots and as numbers."""
    return f"{'●' * given}{'◌' * max(0, wanted - given)} {given} of {wanted or '?'}"


def _left(left: timedelta) -> tuple[str, TextRole]:
    """Show the time left."""
    if left <= timedelta():
        return "expired: request it again", TextRole.BAD
    minutes, seconds = divmod(int(left.total_seconds()), 60)
    return f"{minutes}:{seconds:02d} left at most", TextRole.BAD if left < SOON else TextRole.WARN
