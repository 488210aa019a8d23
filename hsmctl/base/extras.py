"""How to install what hsmctl lacks: a package of the system, or an extra beside the hsmctl that runs.

hsmctl is on no package index: `pip install 'hsmctl[lab]'` would find nothing, or a package of somebody else. So the
packages of the extra are named, for the tool that made this environment.
"""

from __future__ import annotations

import re
import shlex
import shutil
import sys
from pathlib import Path


def system_install_command(*, apt: str, dnf: str, brew: str) -> str:
    """A command that installs packages of the system: with Homebrew on macOS, otherwise with apt or dnf."""
    if sys.platform == "darwin":
        return f"brew install {brew}"
    if shutil.which("dnf") and not shutil.which("apt-get"):
        return f"dnf install {dnf}"
    return f"apt install {apt}"


def install_command(extra: str) -> str:
    """A command that installs the packages of an extra into this environment."""
    return package_install_command(*packages(extra))


def package_install_command(*requirements: str) -> str:
    """A command that installs packages into this environment."""
    wanted = shlex.join(requirements)
    prefix = Path(sys.prefix)
    if (prefix / "pipx_metadata.json").exists():
        return f"pipx inject {shlex.quote(prefix.name)} {wanted}"
    if (prefix / "uv-receipt.toml").exists():
        return f"uv pip install --python {shlex.quote(sys.executable)} {wanted}"
    return f"{shlex.quote(sys.executable)} -m pip install {wanted}"


def packages(extra: str) -> list[str]:
    """The requirements of the extra, as the installed hsmctl declares them."""
    from importlib import metadata

    marker = re.compile(rf"""\s*;\s*extra\s*==\s*['"]{re.escape(extra)}['"]\s*$""")
    declared = metadata.requires("hsmctl") or []
    return [marker.sub("", each) for each in declared if marker.search(each)]
