"""Name the command of the UI beside the shell command that a hint or a plan suggests."""

from __future__ import annotations

from hsmctl.screens.state.capitals import capital

from hsmctl.base.command import Command, commands_in
from hsmctl.base.errors import HsmctlError, TimedOut
from hsmctl.base.fix import Fix

UI_NAMES = {
    "backup list": "backups",
    "backup restore": "restore_backup",
    "client configure": "configure",
    "client install-ca": "install_ca",
    "cluster activate": "activate",
    "cluster init": "ceremony",
    "cluster list": "fleet",
    "cluster modify": "modify",
    "cluster scale": "scale",
    "hsm add": "add",
    "hsm list": "cluster",
    "hsm remove": "remove",
    "hsm replace": "replace",
    "hsm wait": "cluster",
    "key disable": "disable",
    "key enable": "enable",
    "key generate": "generate",
    "key list": "key",
    "lab fault": "lab",
    "lab status": "lab",
    "login reset": "reset_login",
    "net explain": "net",
    "net probe": "probe",
    "operation abandon": "abandon",
    "operation list": "operation",
    "operation resume": "resume",
    "quorum register": "register",
    "quorum set": "set_quorum",
    "quorum sign": "approve",
    "sync check": "check",
    "sync hold release": "release",
    "timeline": "timeline",
    "user change-password": "password",
    "user create": "create_user",
    "user list": "user",
    "user repair": "repair",
    "user unlock": "unlock",
}
"""Commands of the UI by the shell command that does the same."""
_SUGGESTED = ("hsm remove", "hsm replace", "hsm add", "hsm list", "timeline")


def ui_hint(hint: str) -> str:
    """Add the UI's commands to a hint that names shell commands."""
    verbs = [command.verb for command in commands_in(hint) if "--via" not in command.options]  # :check has its own
    names = (name for verb in verbs for path, name in UI_NAMES.items() if f"{verb} ".startswith(f"{path} "))
    here = ", ".join(dict.fromkeys(f":{name}" for name in names))
    if here:
        return f"{hint} (here {here})"
    return hint


def ui_line(fix: Fix) -> str:
    """Return what to type after `:` for a suggestion that a command of the UI carries out; else nothing."""
    command = fix.command
    if not isinstance(command, Command) or command.options:  # the UI's short command would drop them
        return ""
    if command.verb.startswith("cluster init "):
        return UI_NAMES["cluster init"]
    if command.verb in _SUGGESTED and len(command.arguments) <= 1:
        return " ".join((UI_NAMES[command.verb], *command.arguments))
    return ""


def step_title(title: str) -> str:
    """Return the title of a step for a place that does not show the other side of a choice."""
    return capital(title.removeprefix("Or "))


def next_step_text(fix: Fix) -> str:
    """Return what to do about a problem."""
    if fix.says and (line := ui_line(fix)):
        return f"{fix.says} (:{line})"
    needs_its_options = isinstance(fix.command, Command) and fix.command.verb in ("hsm add", "hsm remove")
    if fix.title and needs_its_options:
        return f"{step_title(fix.title)} (press f)"
    return ui_hint(str(fix)) or "press r to read it again"


def error_hint(error: HsmctlError) -> str:
    """Return the next step after an error. The time limits of the screens have no option."""
    if isinstance(error, TimedOut):
        return "if it times out again, run the command in a shell with a longer --timeout"
    return ui_hint(error.hint)


def error_text(error: HsmctlError) -> str:
    """Return an error and its next step in one line."""
    if error.hint:
        return f"{error} · {error_hint(error)}"
    return str(error)
