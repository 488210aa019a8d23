"""Builds the commands that hints suggest for installing a missing system package or Python extra.

hsmctl is on no package index, so `pip install 'hsmctl[lab]'` would find nothing, or somebody else's package. The
commands therefore name the extra's packages, and use the installer that made this environment: pipx, uv or pip.
"""

import re
import shutil
import sys
from pathlib import Path
from string.templatelib import Template

from hsmctl.base.shell_lines import shell_line


def system_install_command(*, apt: str, dnf: str, brew: str) -> str:
    """Return a command that installs system packages: with Homebrew on macOS, otherwise apt or dnf."""
    if sys.platform == "darwin":
        return f"brew install {brew}"
    if shutil.which("dnf") and not shutil.which("apt-get"):
        return f"dnf install {dnf}"
    return f"apt install {apt}"


def install_command(extra: str) -> str:
    """Return a command that installs the packages of an extra into this environment."""
    return shell_line(package_install_command(*packages(extra)))


def package_install_command(*requirements: str) -> Template:
    """Return a command that installs Python packages into this environment."""
    prefix = Path(sys.prefix)
    if (prefix / "pipx_metadata.json").exists():
        return t"pipx inject {prefix.name} {requirements}"
    if (prefix / "uv-receipt.toml").exists():
        return t"uv pip install --python {sys.executable} {requirements}"
    return t"{sys.executable} -m pip install {requirements}"


def packages(extra: str) -> list[str]:
    """Return the requirements of an extra, as the installed hsmctl declares them."""
    from importlib import metadata

    marker = re.compile(rf"""\s*;\s*extra\s*==\s*['"]{re.escape(extra)}['"]\s*$""")
    requirements = metadata.requires("hsmctl") or []
    return [marker.sub("", requirement) for requirement in requirements if marker.search(requirement)]
