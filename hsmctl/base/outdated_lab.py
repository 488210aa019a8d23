"""Tells from its folder whether another version of hsmctl started a running lab: its HSMs would refuse this one."""

from __future__ import annotations

import json
from pathlib import Path

from hsmctl import __version__
from hsmctl.base.errors import Conflict
from hsmctl.base.stopped_lab import is_stopped


def outdated_lab_error(folder: Path, endpoint_url: str | None = None) -> Conflict | None:
    """The error if the lab needs a restart; with `endpoint_url`, only if that is the lab's endpoint."""
    try:
        supervisor = json.loads((folder / "supervisor.json").read_text())
    except (OSError, ValueError):
        return None
    version = supervisor.get("version", "0.1.0")  # which did not write its version
    if version == __version__ or is_stopped(folder):
        return None
    if endpoint_url not in (None, f"http://127.0.0.1:{supervisor['port']}"):
        return None
    why = f"it was started by hsmctl {version}, and this is {__version__}; a restart keeps its keys"
    return Conflict("the lab needs a restart", why, "hsmctl lab down && hsmctl lab up")
