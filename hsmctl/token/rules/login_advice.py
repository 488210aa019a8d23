"""The advice for a login that hsmctl does not repeat, although its password may be right."""

from hsmctl.base.command import Command


def reset_command(user: str) -> Command:
    """Return the command that lets hsmctl try a user's refused passwords again."""
    return Command("login reset", *filter(None, [user]), cluster=None)


def unknown_refusal(user: str, message: str) -> tuple[str, str, str]:
    """Return the three texts of the error for a login that has failed with an unknown message."""
    why = f'a login failed with "{message}"; that may mean a wrong password, so hsmctl does not retry it'
    return f"user {user}", why, "if the password is right: " + reset_command(user)
