"""The command `version`. With `-o json` it adds the versions of Python and the system, for bug reports.

Without options, `__main__.py` prints the version before this module is loaded.
"""

import platform
from dataclasses import dataclass

from hsmctl import __version__
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import View


@dataclass(frozen=True, slots=True, kw_only=True)
class Version:
    """The version of hsmctl and of what it runs on."""

    version: str
    python: str
    system: str


@verb("version", "hsmctl version", "hsmctl version -o json")
def noun(session: Session) -> int:
    """Print the version of hsmctl."""
    versions = Version(version=__version__, python=platform.python_version(), system=platform.platform())
    return session.show_local(VIEW, versions)


VIEW: View[Version] = View(
    schema="version@1",
    document=Version,
    lines=lambda versions, _: [f"hsmctl {versions.version}"],
    names=lambda versions: [versions.version],
)
