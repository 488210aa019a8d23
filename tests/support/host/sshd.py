"""A client host for tests: OpenSSH's sshd on the loopback interface, with its own keys, configuration and port.

The test owns the port from first to last, and sshd gets only its connections. If sshd bound the port itself, another
program could take it first.
"""

import getpass
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from support.host import inetd
from support.listeners import is_listening

SSHD = "/usr/sbin/sshd"
USER = getpass.getuser()


def make_key(path: Path, kind: str = "ed25519", passphrase: str = "") -> Path:
    """Create a private key; the public key is written next to it."""
    bits = ["-b", "1536"] if kind == "rsa" else []  # from 2048 bits on, OpenSSL takes ten times as long to find one
    command = ["ssh-keygen", "-q", "-t", kind, *bits, "-N", passphrase, "-C", "", "-f", str(path)]
    subprocess.run(command, check=True)
    return path


def public(path: Path) -> str:
    """The public key in the format of known_hosts and authorized_keys."""
    return Path(f"{path}.pub").read_text().strip()


@dataclass
class Sshd:
    """A server, with the client's files for it."""

    folder: Path
    listener: socket.socket
    host_key: Path
    user_key: Path
    extra: tuple[str, ...] = ()
    port: int = field(init=False)
    known_hosts: Path = field(init=False)
    authorized_keys: Path = field(init=False)

    def __post_init__(self) -> None:
        self.port = self.listener.getsockname()[1]
        self.known_hosts = self.folder / "known_hosts"
        self.authorized_keys = self.folder / "authorized_keys"
        self.authorized_keys.write_text(public(self.user_key) + "\n")
        self.trust(public(self.host_key))

    @property
    def name(self) -> str:
        """The name of the server in known_hosts."""
        return f"[127.0.0.1]:{self.port}"

    @property
    def log(self) -> str:
        return (self.folder / "log").read_text()

    def trust(self, *keys: str) -> None:
        """Write known_hosts with exactly these keys."""
        self.known_hosts.write_text("".join(f"{self.name} {key}\n" for key in keys))

    def client_config(self, alias: str, *more: str) -> str:
        """The block of an ssh_config that reaches the server."""
        lines = (
            "HostName 127.0.0.1",
            f"Port {self.port}",
            f"User {USER}",
            f"IdentityFile {self.user_key}",
            f"UserKnownHostsFile {self.known_hosts}",
            "GlobalKnownHostsFile none",
            *more,
        )
        return f"Host {alias}\n" + "".join(f"  {line}\n" for line in lines)

    def server_config(self) -> Path:
        path = self.folder / "sshd_config"
        lines = (
            *self.extra,  # first, because sshd uses the first value of an option
            f"HostKey {self.host_key}",
            f"AuthorizedKeysFile {self.authorized_keys}",
            "KexAlgorithms -sntrup*",  # slow, and the first choice of ssh
            "UsePAM no",
            "StrictModes no",
            "PasswordAuthentication no",
            "KbdInteractiveAuthentication no",
            "LogLevel VERBOSE",
            f"SetEnv HOME={self.folder}",  # keeps the shell from the user's own start-up files
        )
        path.write_text("\n".join(lines) + "\n")
        return path


def prepared(folder: Path, *extra: str) -> Sshd:
    """Prepare a server, whose port refuses connections until it runs. `extra` are lines of its configuration."""
    folder.mkdir(parents=True, exist_ok=True)
    if os.geteuid() == 0:
        Path("/run/sshd").mkdir(mode=0o755, exist_ok=True)  # sshd needs it if root starts it
    listener = socket.socket()
    listener.bind(("127.0.0.1", 0))
    return Sshd(folder, listener, make_key(folder / "host"), make_key(folder / "user"), extra)


@contextmanager
def running(server: Sshd) -> Iterator[Sshd]:
    """Write the configuration and serve connections; afterwards the port is given up."""
    command = [sys.executable, "-I", "-S", inetd.__file__, SSHD, "-i", "-e", "-f", str(server.server_config())]
    with server.listener, (server.folder / "log").open("a") as log:
        server.listener.listen()
        process = subprocess.Popen(command, stdin=server.listener, stdout=log, stderr=log)
    try:
        yield server
    except Exception as error:
        error.add_note(f"sshd has logged:\n{server.log}")
        raise
    finally:
        process.terminate()
        process.wait()


@contextmanager
def agent(folder: Path, *keys: Path) -> Iterator[Path]:
    """Run an SSH agent with these keys; yields its socket."""
    path = folder / "agent"
    process = subprocess.Popen(["ssh-agent", "-D", "-a", str(path)], stdout=subprocess.DEVNULL)
    try:
        while not is_listening(path):
            assert process.poll() is None, "ssh-agent has ended"
            time.sleep(0.01)
        environment = {**os.environ, "SSH_AUTH_SOCK": str(path)}
        for key in keys:
            subprocess.run(["ssh-add", "-q", str(key)], env=environment, check=True)
        yield path
    finally:
        process.terminate()
        process.wait()
