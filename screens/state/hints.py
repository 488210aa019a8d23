"""Name the command of the UI beside the shell command that a hint or a plan suggests."""

from __future__ import annotations

import re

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
_ABOUT_AN_HSM = ("hsm remove", "hsm replace")
_SUGGESTED = (*_ABOUT_AN_HSM, "cluster init", "hsm add", "hsm list", "timeline")


def ui_hint(hint: str) -> str:
    """Add the UI's commands to a hint that names shell commands."""
    named = re.findall(rf"hsmctl (?:--lab )?({'|'.join(UI_NAMES)})\b", hint)
    here = ", ".join(dict.fromkeys(f":{UI_NAMES[name]}" for name in named))
    if here:
        return f"{hint} (here {here})"
    return hint


def ui_line(fix: Fix) -> str:
    """Return what to type after `:` for a suggestion that a command of the UI carries out; else nothing."""
    words = fix.command.split()[1:]
    if _has_options(fix):
        return ""
    for path in _SUGGESTED:
        if words[: len(path.split())] == path.split():
            hsm = ""
            if path in _ABOUT_AN_HSM:
                hsm = words[2]
            return f"{UI_NAMES[path]} {hsm}".strip()
    return ""


def _has_options(fix: Fix) -> bool:
    """Return whether the command has options that the UI's short command would drop."""
    return any(word.startswith("--") and word != "--cluster" for word in fix.command.split())


def next_step_text(fix: Fix) -> str:
    """Return what to do about a problem."""
    if fix.says and (line := ui_line(fix)):
        return f"{fix.says} (:{line})"
    if fix.says and fix.command.startswith("hsmctl hsm add "):  # a plain :add would lack its options
        return f"{fix.says} (press f)"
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
