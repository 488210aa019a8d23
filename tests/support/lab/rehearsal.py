"""An ordinary context on a live lab. Commands run with `support.forked_runs.hsmctl`, exactly as they would on AWS."""

import os
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from support.forked_runs import hsmctl, own_folder, require

from hsmctl.lab.client.configuration_file import Installation
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.lab_client.values import LabClientHost

CONTEXT = "prod"
_SUDO = '#!/bin/sh\nwhile [ "${1#-}" != "$1" ]; do shift; done\nexec "$@"\n'


@dataclass(frozen=True)
class Rehearsal:
    """The context `prod` is chosen by HSMCTL_CONTEXT, and boto3 and `aws` use its profile."""

    folder: Path
    """The current folder, and HOME."""
    hosts: dict[str, LabClientHost]
    """app1, app2 and so on; those with even numbers are in peered VPCs."""

    @property
    def config(self) -> Path:
        return self.folder / "config.toml"

    @property
    def settings(self) -> dict:
        """The table of the context."""
        return tomllib.loads(self.config.read_text())["context"][CONTEXT]

    def add_settings(self, lines: str) -> None:
        """Add lines to the table of the context."""
        head = f"[context.{CONTEXT}]\n"
        self.config.write_text(self.config.read_text().replace(head, f"{head}{lines}\n"))

    def installation(self, host: str) -> Installation:
        """What is /opt/cloudhsm on a real host."""
        return Installation(Path(self.hosts[host].cli).parents[1])

    def home(self, host: str) -> Path:
        """The home folder of a login; its `bin` is first in PATH."""
        return self.installation(host).root.parents[1] / "home"

    def allow_sudo(self, host: str) -> None:
        """Give a host a sudo that runs the command as the same user."""
        sudo = self.home(host) / "bin" / "sudo"
        sudo.parent.mkdir(exist_ok=True)
        sudo.write_text(_SUDO)
        sudo.chmod(0o700)


@contextmanager
def rehearsal(options: str = "--hsms 2 --seed-keys 2") -> Iterator[Rehearsal]:
    """A lab with these options of `lab up`, such as `--clients 3`, `--closed-groups` or `--empty`."""
    require("sshd", "openssh-server")
    with own_folder() as folder:
        program = LabProgram(folder / "lab")
        try:
            hsmctl(f"lab up {options}")
            status = program.status()
            printed = program.context(CONTEXT)
            (folder / "config.toml").write_text(printed.context)
            (folder / ".aws").mkdir()
            (folder / ".aws" / "config").write_text(printed.aws_profile)
            os.environ.update(HSMCTL_CONTEXT=CONTEXT, AWS_PROFILE=CONTEXT, AWS_ENDPOINT_URL=status.endpoint_url)
            yield Rehearsal(folder, {host.name: host for host in status.client_hosts})
        finally:
            program.reset()
