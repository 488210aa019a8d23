"""Configures OpenSSH's sshd for the lab's client hosts, and finds out whether this account can use it."""

import getpass
import logging
import os
import socket
import subprocess
import tempfile
from functools import cache
from pathlib import Path

from hsmctl.base.errors import Conflict, reason
from hsmctl.base.extras import system_install_command
from hsmctl.lab.folder import write_private

_SSHD = Path("/usr/sbin/sshd")
_END_WITH_PARENT = ("/usr/bin/setpriv", "--pdeathsig", "TERM")
"""A command prefix that makes a program get SIGTERM when its parent ends."""
_PRIVILEGE_FOLDER = Path("/run/sshd")
_LOGIN_SECONDS = 60


def is_installed() -> bool:
    """Whether sshd and the program that ends it with the lab are there."""
    return _SSHD.exists() and Path(_END_WITH_PARENT[0]).exists()


def is_usable() -> bool:
    """Whether sshd runs commands for this account."""
    return is_installed() and not _login_failure()


@cache
def _login_failure() -> str:
    """Return why a trial login fails; empty if it works.

    Only a login shows that: the account may be locked or lack a shell, and a container may deny sshd what it needs.
    """
    try:
        with tempfile.TemporaryDirectory() as folder:
            return _try_login(Path(folder))
    except OSError as error:
        return reason(error)


def check_usable() -> None:
    """Raise Conflict if the lab cannot have client hosts."""
    if not is_installed():
        fix = system_install_command(apt="openssh-server", dnf="openssh-server", brew="openssh")
        raise Conflict("no client host", f"{_SSHD} is not installed", fix)
    if failure := _login_failure():
        fix = "leave out --clients and --network; if this account is locked or has no login shell, use another"
        raise Conflict("no client host", f"a trial login to sshd failed: {failure}", fix)


def configure(folder: Path, *settings: str) -> list[str]:
    """Write missing keys and an sshd_config with these further lines, and return the command that runs sshd."""
    if os.geteuid() == 0:
        _PRIVILEGE_FOLDER.mkdir(mode=0o755, exist_ok=True)  # required for privilege separation when root runs sshd
    _make_keys(folder)
    lines = (
        *settings,
        f'HostKey "{folder}/host_key"',
        f'AuthorizedKeysFile "{folder}/user_key.pub"',
        f"AllowUsers {getpass.getuser()}",
        "AuthenticationMethods publickey",
        "PidFile none",
        "UsePAM no",
        "StrictModes no",  # a parent of the folder may be writable by others
        "MaxSessions 100",
    )
    write_private(folder / "sshd_config", "\n".join((*lines, "")).encode())
    return [*_END_WITH_PARENT, str(_SSHD), "-e", "-f", str(folder / "sshd_config")]


def _make_keys(folder: Path) -> None:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

    for name in ("host_key", "user_key"):
        if not (folder / f"{name}.pub").exists():
            key = Ed25519PrivateKey.generate()
            private = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
            public = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
            write_private(folder / name, private)
            write_private(folder / f"{name}.pub", public + b"\n")


def _try_login(folder: Path) -> str:
    """Run a command through an sshd that needs no port, and return why that failed; empty if it ran."""
    import paramiko

    logging.getLogger(__name__).setLevel(logging.CRITICAL)  # or a refusal prints a traceback
    command = [*configure(folder, f'SetEnv HOME="{folder}"'), "-i"]
    client_end, server_end = socket.socketpair()
    log_path = folder / "log"
    with server_end, log_path.open("wb") as log:
        descriptor = server_end.fileno()
        server = subprocess.Popen(command, stdin=descriptor, stdout=descriptor, stderr=log)  # noqa: S603
    with server, client_end, paramiko.Transport(client_end) as transport:
        transport.set_log_channel(__name__)
        transport.banner_timeout = _LOGIN_SECONDS
        transport.handshake_timeout = _LOGIN_SECONDS
        transport.auth_timeout = _LOGIN_SECONDS
        try:
            transport.connect(username=getpass.getuser(), pkey=paramiko.Ed25519Key(filename=str(folder / "user_key")))
            channel = transport.open_session(timeout=_LOGIN_SECONDS)
            channel.settimeout(_LOGIN_SECONDS)
            channel.exec_command("echo usable")
            words = channel.makefile().read().split()
        except (paramiko.SSHException, EOFError, OSError) as error:
            return " ".join((reason(error), *log_path.read_text(errors="replace").splitlines()[-2:]))
        finally:
            server.terminate()
    return "" if b"usable" in words else "the account's shell ran no command"
