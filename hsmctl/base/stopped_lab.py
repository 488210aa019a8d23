"""Detects that the lab exists but is not running.

A command can then suggest `lab up` instead of reporting a connection error. Only the lab's folder and /proc are read:
the lab's supervisor process records its process id in that folder.
"""

import json
from pathlib import Path

from hsmctl.base.command import Command
from hsmctl.base.errors import Unreachable


def is_stopped(folder: Path) -> bool:
    """Return whether the folder has a lab whose supervisor process has ended."""
    try:
        supervisor = json.loads((folder / "supervisor.json").read_text())
    except OSError:
        return (folder / "context.toml").exists()
    return not Path(f"/proc/{supervisor['pid']}").exists()


def check_lab_runs(folder: Path) -> None:
    """Raise Unreachable if the lab in this folder is stopped."""
    if is_stopped(folder):
        raise Unreachable("the lab is stopped", "its keys and faults are kept", Command("lab up", cluster=None))
