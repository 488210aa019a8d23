"""The commands `login status` and `login reset`, which show and clear hsmctl's failed-login guard.

An HSM locks a user after five wrong passwords (PINs, in PKCS#11's terms). hsmctl therefore records a refused PIN and
does not try it again until the operator resets the record. `RefusedLogins` reads and clears the records, on this
machine and in a team's shared state.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

import click

from hsmctl.access.refused_logins import RefusedLogins
from hsmctl.aws.cluster import is_id
from hsmctl.base.command import Command
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View, list_view
from hsmctl.token.login import RefusedLogin
from hsmctl.token.rules.login_advice import NO_ANSWER, unanswered_error, unknown_refusal


@dataclass(frozen=True, slots=True, kw_only=True)
class LoginRow:
    """One PIN that was refused."""

    user: str
    realm: str
    """Where the user exists: the cluster's id, or the token's name."""
    refused_by: str
    """The HSM or token that refused the PIN. For a record from the shared state, this is `team` and the source of the
    password."""
    refused_at: datetime


@verb("status", "hsmctl login status")
def status(session: Session) -> int:
    """List the users whose login failed; hsmctl does not retry their passwords."""
    refused = session.local_state.use(RefusedLogins).list_refused(session.state_connection)
    # A refusal is outdated once another PIN of that user has been accepted or set.
    current = [login for login in refused if not login.is_outdated]
    unexplained = {login.user: login.unknown_message for login in current if login.unknown_message}
    texts = (unknown_refusal(user, message) for user, message in unexplained.items())
    warnings = tuple(f"{what}: {why}; " + hint for what, why, hint in texts)
    waiting = map(unanswered_error, dict.fromkeys(login.user for login in current if login.is_unanswered))
    warnings += tuple(f"{error}; " + error.hint for error in waiting)
    return session.show_local(STATUS, _login_rows(current), warnings=warnings)


@verb("reset", "hsmctl login reset", "hsmctl login reset ops_cu")
@click.argument("user", required=False)
def reset(session: Session, user: str | None) -> int:
    """Clear hsmctl's failed-login guard. This does not unlock the user: for that use `user unlock`.

    Five wrong PINs lock the user on the HSMs. With shared state, the guard is cleared for the whole team.
    """
    cleared = _login_rows(session.local_state.use(RefusedLogins).reset(session.state_connection, user))
    session.out.changed = bool(cleared)
    code = session.show_local(RESET, cleared)
    for cluster_or_token in dict.fromkeys(row.realm for row in cleared):
        if is_id(cluster_or_token):
            session.suggest(Command("user list", cluster=cluster_or_token))
        else:
            session.suggest(Command("key list", cluster=None, options={"--on": cluster_or_token}))
    return code


noun = Noun("login", "Show and clear hsmctl's failed-login guard.", status, reset)


def _login_rows(logins: Sequence[RefusedLogin]) -> tuple[LoginRow, ...]:
    """Convert refused logins to rows, leaving out everything that is derived from a PIN."""
    return tuple(
        LoginRow(user=login.user, realm=login.cluster_or_token, refused_by=login.replica, refused_at=login.at)
        for login in logins
    )


def _reset_lines(logins: tuple[LoginRow, ...], _: Page) -> list[str]:
    return [
        f"Cleared the failed login of {row.user} on {row.realm} ({_cause(row)}); the next command "
        "will try the PIN again"
        for row in logins
    ]


def _cause(row: LoginRow) -> str:
    return "it got no answer" if row.refused_by == NO_ANSWER else f"rejected by {row.refused_by}"


_COLUMNS: tuple[Column[LoginRow], ...] = (
    Column(title="", cell=lambda row: (Mark.UNREADABLE if row.refused_by == NO_ANSWER else Mark.BAD).glyph),
    Column(title="USER", cell=lambda row: row.user),
    Column(title="CLUSTER OR TOKEN", cell=lambda row: row.realm, shrinks=True),
    Column(title="REJECTED BY", cell=lambda row: row.refused_by, shrinks=True),
    Column(title="AT", cell=lambda row: instant(row.refused_at)),
)
STATUS = list_view(
    "login.status@1", LoginRow, _COLUMNS, lambda row: row.user, nothing="no failed logins recorded on this machine"
)
RESET: View[tuple[LoginRow, ...]] = View(
    schema="login.reset@1",
    document=tuple[LoginRow, ...],
    lines=_reset_lines,
    names=lambda logins: [row.user for row in logins],
    items=lambda logins: logins,
    nothing="no failed logins to reset",
)
