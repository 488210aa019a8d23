"""Runs shell scripts on a host. They go through standard input, so no value is in the command line of the shell."""

from __future__ import annotations

import time
from dataclasses import dataclass

from hsmctl.base.errors import Conflict, Denied
from hsmctl.base.secret import redact
from hsmctl.base.text_format import printable, shortened
from hsmctl.host.client_host import ClientHost
from hsmctl.host.rules.sudo import sudo_fix

COMMAND_SECONDS = 150
"""Time limit of one command; systemd gives a service 90 seconds to stop."""
_PRELUDE = 'set -e; umask 022; cd /; export LC_ALL=C PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"'


@dataclass(frozen=True, slots=True)
class HostShell:
    """The shell of one host."""

    host: ClientHost
    sudo: bool = False

    def run(self, what: str, *script: str) -> str:
        """The output of a script, which ends at its first error. A script that arrives in part does not start.

        Raises:
            Denied: sudo refused.
            Conflict: the script failed; `what` names it.
        """
        text = "\n".join(("{", _PRELUDE, *script, "} </dev/null", ""))
        command = ("sudo", "-n", "--", "sh", "-s") if self.sudo else ("sh", "-s")
        done = self.host.run(command, text.encode(errors="surrogateescape"), time.monotonic() + COMMAND_SECONDS + 10)
        if not done.status:
            return done.stdout.decode(errors="replace")
        said = _complaint(done.stderr) or f"exit code {done.status}"
        if said.startswith("sudo:"):
            raise Denied(f"sudo on {self.host.name}", said, sudo_fix(said, "sh"))
        raise Conflict(f"{what} failed on {self.host.name}", said, "fix this on the host, and try again")


def _complaint(stderr: bytes) -> str:
    """What a program wrote, as one line and without secrets or the notices of Java and HAProxy."""
    lines = redact(stderr.decode(errors="replace")).splitlines()
    words = " ".join(line for line in lines if not line.startswith(("Picked up ", "[NOTICE]"))).split()
    return shortened(printable(" ".join(words)), 600)
