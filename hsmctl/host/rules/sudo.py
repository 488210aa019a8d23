"""What to do if sudo refuses on a client host whose entry has `sudo = true`."""

from __future__ import annotations


def sudo_fix(message: str, program: str = "all commands") -> str:
    """The fix for a message of sudo, or of a shell that has no sudo; `program` is what sudoers must allow."""
    if "must have a tty" in message:
        return "sudoers has requiretty, and hsmctl runs sudo without a terminal: add Defaults:USER !requiretty there"
    if "sudo: not found" in message or "sudo: command not found" in message:
        return "install sudo there, or log in as root and remove sudo from the client's entry"
    if "password" in message or "not allowed" in message or "sudoers file" in message:
        return f"allow {program} in sudoers without a password (NOPASSWD)"
    return "make this work on that host, or log in as root: sudo -n true"
