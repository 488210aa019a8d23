"""The advice for a login that hsmctl does not repeat, although its password may be right."""

from hsmctl.base.command import Command
from hsmctl.base.errors import Unreachable


def reset_command(user: str) -> Command:
    """Return the command that lets hsmctl try a user's refused passwords again."""
    return Command("login reset", *filter(None, [user]), cluster=None)


def unknown_refusal(user: str, message: str) -> tuple[str, str, str]:
    """Return the three texts of the error for a login that has failed with an unknown message."""
    why = f'a login failed with "{message}"; that may mean a wrong password, so hsmctl does not retry it'
    return f"user {user}", why, "if the password is right: " + reset_command(user)


NO_ANSWER = "no answer"
"""Stands for the HSM that has refused a login, if none has answered."""
MOST_UNANSWERED = 3
"""After so many logins in a row without an answer, a password that was never accepted waits. Five refusals lock."""


def unanswered_error(user: str) -> Unreachable:
    """Return the error for such a password. It is unknown, not refused."""
    why = f"{MOST_UNANSWERED} logins with this password got no answer; if it is wrong, more could lock the user"
    return Unreachable(f"user {user}", why, "check the password, then run " + reset_command(user))
