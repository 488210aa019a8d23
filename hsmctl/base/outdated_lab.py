"""Detects a running lab that another version of hsmctl started.

Its HSMs would refuse this version, so the operator is told to restart it. Only the lab's folder is read, in which its
supervisor process records its version and port.
"""

import json
from pathlib import Path

from hsmctl import __version__
from hsmctl.base.errors import Conflict
from hsmctl.base.stopped_lab import is_stopped


def outdated_lab_error(folder: Path, endpoint_url: str | None = None) -> Conflict | None:
    """Return an error if the lab in this folder needs a restart, otherwise None.

    Args:
        endpoint_url: If given, the lab is only reported if it listens on this endpoint.
    """
    try:
        supervisor = json.loads((folder / "supervisor.json").read_text())
    except OSError, ValueError:
        return None
    version = supervisor.get("version", "0.1.0")  # 0.1.0 did not record its version
    if version == __version__ or is_stopped(folder):
        return None
    if endpoint_url not in (None, f"http://127.0.0.1:{supervisor['port']}"):
        return None
    why = f"it was started by hsmctl {version}, and this is {__version__}; a restart keeps its keys"
    return Conflict("the lab needs a restart", why, "hsmctl lab down && hsmctl lab up")
