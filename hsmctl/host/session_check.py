"""Lets a plan refuse a change that needs cloudhsm-cli's interactive mode on a host where it does not work.

MFA and quorum approvals need that mode. An "obstacle" is a failed precondition, whose fix lists the commands for the
operator to type. Failing while planning means that no password is generated and saved for a change that hsmctl cannot
make.

`console` is cloudhsm-cli on one host, and `lines` are its commands as they would be typed.
"""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from hsmctl.base.settings.entries import CliMode
from hsmctl.change.rules.precondition import CheckMarks, Precondition
from hsmctl.host.rules.cli_session_commands import NoSession, login_line, needs_session, token_line
from hsmctl.host.rules.quorum import KEY_MANAGEMENT, approvals
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import Role

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole


def session_obstacles(console: CliConsole, lines: Sequence[str]) -> tuple[Precondition, ...]:
    """Return an unmet requirement if these commands of cloudhsm-cli cannot be run on the host; else nothing."""
    if console.mode is CliMode.INTERACTIVE or not any(map(needs_session, lines)):
        return ()
    try:
        console.require_session(lines)
    except NoSession as error:
        what = f"cloudhsm-cli on {console.host} has an interactive mode"
        return (
            Precondition(
                what=what,
                problem=error.what,
                holds=False,
                why=error.why,
                fix=error.hint,
                inputs=CheckMarks(by_hand=True).stored(),
            ),
        )
    return ()


def change_obstacles(
    console: CliConsole, user: str, role: Role, lines: Sequence[str], service: str = ""
) -> tuple[Precondition, ...]:
    """Return the `session_obstacles` of a change, with the MFA and the approvals that it needs.

    Args:
        lines: the commands after the login.
        service: the quorum service that may have to approve each command.
    """
    if console.mode is CliMode.INTERACTIVE:
        return ()
    uses_mfa = any(listed.mfa for listed in console.users() if listed.name == user.lower())
    # `quorum()[0]` has the number of approvals that each service needs.
    needs_approval = bool(service and console.quorum()[0].get(service))
    typed_lines = [login_line(user, role, mfa_file="FILE" if uses_mfa else "")]
    for line in lines:
        if needs_approval:
            typed_lines += [token_line(service, "FILE"), f"{line} --approval FILE"]
        else:
            typed_lines.append(line)
    return session_obstacles(console, typed_lines)


def key_change_obstacles(
    console: CliConsole, owner: str, changes: Iterable[tuple[ReportedKey, str]]
) -> tuple[Precondition, ...]:
    """Return the `session_obstacles` of changes to keys, some of which may need approvals.

    Args:
        owner: the crypto user who logs in.
        changes: each key with a command that changes it.
    """
    typed_lines = [login_line(owner, Role.CRYPTO_USER)]
    for key, line in changes:
        if approvals(key.manage_quorum or 0):
            typed_lines += [token_line(KEY_MANAGEMENT, "FILE", key.reference), f"{line} --approval FILE"]
        else:
            typed_lines.append(line)
    return session_obstacles(console, typed_lines)
