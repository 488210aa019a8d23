"""Runs shell scripts on a client host, with sudo if the context says so.

`shell_files.py` and `shell_host.py` do all their work on a host through `HostShell`. A script is sent on standard
input, so that no value in it, such as a PIN, appears in the shell's command line.
"""

import time
from dataclasses import dataclass

from hsmctl.base.errors import Conflict, Denied
from hsmctl.base.secret import redact
from hsmctl.base.text_format import printable, shorten
from hsmctl.host.client_host import ClientHost
from hsmctl.host.rules.sudo import sudo_fix

COMMAND_SECONDS = 150
"""The time limit of one command. It exceeds the 90 seconds that systemd gives a service to stop."""
_PRELUDE = 'set -e; umask 022; cd /; export LC_ALL=C PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"'


@dataclass(frozen=True, slots=True)
class HostShell:
    """The shell of one host."""

    host: ClientHost
    sudo: bool = False

    def run(self, what: str, *script: str) -> str:
        """Run a script, which stops at its first error, and return its standard output.

        The script is wrapped in braces, so that it does not start if only part of it arrives. Raises Denied if sudo
        refuses, and Conflict if the script fails.

        Args:
            what: What the script does, such as "reading files", for the error message.
        """
        text = "\n".join(("{", _PRELUDE, *script, "} </dev/null", ""))
        command = ("sudo", "-n", "--", "sh", "-s") if self.sudo else ("sh", "-s")
        result = self.host.run(command, text.encode(errors="surrogateescape"), time.monotonic() + COMMAND_SECONDS + 10)
        if not result.status:
            return result.stdout.decode(errors="replace")
        error_text = _error_summary(result.stderr) or f"exit code {result.status}"
        if error_text.startswith("sudo:"):
            raise Denied(f"sudo on {self.host.name}", error_text, sudo_fix(error_text, "sh"))
        raise Conflict(f"{what} failed on {self.host.name}", error_text, "fix this on the host, and try again")


def _error_summary(stderr: bytes) -> str:
    """Return standard error as one short line, without secrets or the notices of Java and HAProxy."""
    lines = redact(stderr.decode(errors="replace")).splitlines()
    words = " ".join(line for line in lines if not line.startswith(("Picked up ", "[NOTICE]"))).split()
    return shorten(printable(" ".join(words)), 600)
