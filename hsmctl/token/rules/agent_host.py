"""The errors and hints for a client host on which the agent cannot run.

The agent needs Python 3.9 or newer, and the package python-pkcs11 for anything beyond listing and comparing keys.
"""

from hsmctl.base.command import Command
from hsmctl.base.errors import Unreachable

_LIKE_RED_HAT = ("rhel", "almalinux", "centos", "ol", "rocky")


class Unprepared(Unreachable):
    """A client host lacks something that only hsmctl's key operations need, which is no fault of the host."""


class NoPython(Unprepared):
    """A client host has no Python in which the agent can run."""


def install_packages_command(host: str) -> Command:
    """Return the command that installs python-pkcs11 on a host, and changes nothing else."""
    return Command("client fix", host, cluster=None, options={"--packages-only": True})


def newer_python_fix(system: str, release: str) -> str:
    """Return the hint on how to install Python 3.9 or newer.

    `system` and `release` are ID and VERSION_ID from the host's /etc/os-release.
    """
    major = release.partition(".")[0]
    if (system, major) == ("amzn", "2"):
        return "Amazon Linux 2 has no package of it; use a host with Amazon Linux 2023 for keys"
    if system in _LIKE_RED_HAT and major == "8":
        return "run there: sudo dnf install python3.12"
    if system == "amzn" or (system in _LIKE_RED_HAT and major != "7"):
        return "run there: sudo dnf install python3"
    if (system, release) == ("ubuntu", "20.04"):
        return "run there: sudo apt install python3.9"
    if system in ("debian", "ubuntu"):
        return "run there: sudo apt install python3"
    return "install it there"
