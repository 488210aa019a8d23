"""Runs the lab's emulated client hosts, each an OpenSSH sshd on the loopback address.

They stand in for the EC2 instances on which hsmctl runs cloudhsm-cli over SSH. The supervisor starts them as the lab's
own user, and writes an SSH configuration that reaches them. A host's folder has its host key, the user's key,
known_hosts, the emulated SDK and the home folder for logins.
"""

import getpass
import logging
import os
import shlex
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from hsmctl.lab.client import sshd
from hsmctl.lab.client.configuration_file import Installation
from hsmctl.lab.client.host_of_connection import PID_FILE, descendants
from hsmctl.lab.client.software import PYTHON_FOLDER, SYSTEM_PATH
from hsmctl.lab.folder import LabFolder, write_private
from hsmctl.lab.network.address_plan import NetworkPlan, host_name
from hsmctl.lab.slow_profile import SlowProfile

ADDRESS = "127.0.0.1"
_START_SECONDS = 5.0
_FURTHER_PORTS = 3
_LISTENING = "Server listening on"
_PORT_TAKEN = "Cannot bind any address"

_log = logging.getLogger(__name__)


class EmulatedHost:
    """The client host whose files are in one folder.

    `plan` describes the emulated AWS network as this host sees it.
    """

    def __init__(self, lab: LabFolder, plan: NetworkPlan) -> None:
        self.name = host_name(plan.host)
        self.plan = plan
        self.folder = lab.client if plan.host == 1 else lab.further_clients / self.name
        self._ssh_config = lab.ssh_config
        self._process: subprocess.Popen[bytes] | None = None
        self._starter = ThreadPoolExecutor(1, "client-host")
        self.port = 0
        """Port of the sshd; 0 before its first start."""

    @property
    def installation(self) -> Installation:
        """The CloudHSM client software on the host."""
        return Installation(self.folder / "opt" / "cloudhsm")

    def status_entry(self, *, stopped: bool = False) -> Mapping[str, object]:
        """Return the host's entry for `hsmctl lab status`."""
        return {
            "name": self.name,
            "state": "stopped" if stopped else self.state,
            "address": ADDRESS,
            "port": self.port,
            "ssh_config": str(self._ssh_config),
            "cli": str(self.installation.bin / "cloudhsm-cli"),
            "source": self.plan.client_name,
            "network": self.plan.topology,
        }

    @property
    def state(self) -> str:
        """The state of the sshd: `running`, `dead`, `missing` if it is not installed, or `refused` if a login fails."""
        if not sshd.is_installed():
            return "missing"
        if not sshd.is_usable():
            return "refused"
        return "running" if self._process and self._process.poll() is None else "dead"

    def start(self) -> None:
        """Start the sshd if it is usable and not running; a failure is only logged."""
        # The sshd gets SIGTERM when the thread that started it ends, so that thread lives as long as the supervisor.
        self._starter.submit(self._start).result()

    def stop(self) -> None:
        """Stop the sshd and all sessions; it cannot be started again."""
        self._starter.shutdown()
        if self._process is None:
            return
        for pid in descendants(self._process.pid):  # sessions do not end with the sshd itself
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        self._process.terminate()
        self._process.wait()
        self._process = None

    def _start(self) -> None:
        """Start the sshd, preferably on its previous port, because known_hosts and users refer to that.

        Only sshd's own attempt shows that a port is free: another program can take it after any test of ours.
        """
        if self.state != "dead":
            return
        port_file = self.folder / "port"
        self.port = int(port_file.read_text()) if port_file.exists() else _unused_port()
        output = self._launch()
        for _ in range(_FURTHER_PORTS):
            if _PORT_TAKEN not in output:
                break
            self.port = _unused_port()
            output = self._launch()
        write_private(port_file, str(self.port).encode())
        if _LISTENING not in output:
            _log.error("sshd of the client host did not start: %s", output[-500:])

    def _launch(self) -> str:
        """Start an sshd, and return its output once it listens, has ended or has taken too long."""
        command = self._configure()
        log_file = self.folder / "log"
        with log_file.open("ab") as log:
            earlier_bytes = log.tell()
            self._process = subprocess.Popen(  # noqa: S603 - words of our own
                [*command, "-D"],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        write_private(self.folder / PID_FILE, str(self._process.pid).encode())
        deadline = time.monotonic() + _START_SECONDS
        while True:
            has_ended = self._process.poll() is not None
            output = log_file.read_bytes()[earlier_bytes:].decode(errors="replace")
            if has_ended or _LISTENING in output or time.monotonic() > deadline:
                return output
            time.sleep(0.01)

    def _configure(self) -> list[str]:
        """Write the files of sshd and a known_hosts file with its key, and return the command that runs it."""
        folder = self.folder
        (folder / "home").mkdir(mode=0o700, exist_ok=True)
        # With a home of its own, the shell does not read the user's start-up files.
        # The host's own programs and Python scripts come before the system's; the emulated SDK comes last.
        path = f"{folder}/home/bin:{folder}/{PYTHON_FOLDER}:{SYSTEM_PATH}:{self.installation.bin}"
        variables = f'HOME="{folder}/home" PATH="{path}"'
        if sys.dont_write_bytecode:  # sessions inherit the lab's umask
            variables += " PYTHONDONTWRITEBYTECODE=1"
        command = sshd.configure(folder, f"ListenAddress {ADDRESS}:{self.port}", f"SetEnv {variables}")
        public = (folder / "host_key.pub").read_text()
        write_private(folder / "known_hosts", f"[{ADDRESS}]:{self.port} {public}".encode())
        return command

    def ssh_entry(self) -> str:
        """Return the host's entry for ssh_config. A lab that imitates AWS's delays adds a slow ProxyCommand."""
        folder = self.folder
        client = [
            f"Host {self.name}",
            f"  HostName {ADDRESS}",
            f"  Port {self.port}",
            f"  User {getpass.getuser()}",
            f'  IdentityFile "{folder}/user_key"',
            "  IdentitiesOnly yes",
            f'  UserKnownHostsFile "{folder}/known_hosts"',
            "  GlobalKnownHostsFile none",
        ]
        if factor := SlowProfile.read(self.installation.root).factor:
            python = shlex.quote(sys.executable).replace("%", "%%")
            client.append(f"  ProxyCommand {python} -P -m hsmctl.lab.client.tunnel %h %p {factor:g}")
        return "\n".join((*client, ""))


def _unused_port() -> int:
    """Return a port that was free a moment ago."""
    with socket.socket() as unused:
        unused.bind((ADDRESS, 0))
        port: int = unused.getsockname()[1]
    return port


def client_hosts(lab: LabFolder, plan: NetworkPlan) -> tuple[EmulatedHost, ...]:
    """Return the lab's client hosts, not yet started. `plan.hosts` has the network plan of each."""
    return tuple(EmulatedHost(lab, host_plan) for host_plan in plan.hosts)


def start_hosts(lab: LabFolder, hosts: Sequence[EmulatedHost]) -> None:
    """Start the hosts that do not run, and write the SSH configuration for all of them."""
    for host in hosts:
        host.start()
    if sshd.is_usable():
        write_private(lab.ssh_config, "\n".join(host.ssh_entry() for host in hosts).encode())
