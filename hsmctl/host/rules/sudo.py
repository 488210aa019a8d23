"""Chooses the advice for a failure of sudo on a client host.

If a client's settings have `sudo = true`, hsmctl runs `sudo -n` there, without a terminal, for work that needs root.
The advice becomes the hint of the error.
"""


def sudo_fix(message: str, program: str = "all commands") -> str:
    """Return the advice for an error message of sudo, or of a shell that has no sudo.

    Args:
        program: What sudoers must allow.
    """
    if "must have a tty" in message:
        return "sudoers has requiretty, and hsmctl runs sudo without a terminal: add Defaults:USER !requiretty there"
    if "sudo: not found" in message or "sudo: command not found" in message:
        return "install sudo there, or log in as root and remove sudo from the client's entry"
    if "password" in message or "not allowed" in message or "sudoers file" in message:
        return f"allow {program} in sudoers without a password (NOPASSWD)"
    return "make this work on that host, or log in as root: sudo -n true"
