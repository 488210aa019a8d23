"""The shell commands that several screens offer in their menus."""

from __future__ import annotations

from hsmctl.screens.state.command import form_command, report_command

FAILED_LOGINS = report_command("failed_logins", "list the users whose password was refused", "login", "status")
MECHANISMS = report_command("mechanisms", "list the mechanisms of the token", "token", "show")
TEST_TOKEN = form_command(
    "test_token",
    "test which mechanisms work, with session keys",
    "token",
    "doctor",
    changes=False,
    label="test mechanisms",
)
