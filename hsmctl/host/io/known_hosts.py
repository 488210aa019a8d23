"""The known keys of a host: lines of known_hosts, as sshd(8) describes them, from files and from KnownHostsCommand.

paramiko's reader stops at the first @cert-authority or @revoked line or double space, ignores the rest of the file and
never matches a wildcard, so it is not used.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import shlex
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from hsmctl.base.child_process import run_limited
from hsmctl.base.errors import Denied, Unreachable, UsageError
from hsmctl.base.text_file import LARGEST_DOCUMENT, read_bytes
from hsmctl.base.text_format import shell_word
from hsmctl.host.io.ssh_config import SshSettings
from hsmctl.host.io.ssh_tokens import expanded

SSH_PORT = 22
AUTHORITY = "@cert-authority"
REVOKED = "@revoked"


@dataclass(frozen=True, slots=True)
class HostKey:
    """A public key in the format of the SSH protocol (RFC 4253, 6.6), with its certificate if it was sent with one."""

    key_type: str
    blob: bytes
    certificate: bytes = b""

    @property
    def fingerprint(self) -> str:
        """The fingerprint as OpenSSH prints it: `SHA256:` and base64 without padding."""
        return "SHA256:" + base64.b64encode(hashlib.sha256(self.blob).digest()).decode().rstrip("=")

    def __str__(self) -> str:
        return f"{self.key_type} {base64.b64encode(self.blob).decode()}"


@dataclass(frozen=True, slots=True)
class KnownHost:
    """A line of known_hosts that matches the host."""

    file: Path | None
    """None if KnownHostsCommand printed it."""
    line: int
    marker: str
    """@cert-authority, @revoked or empty."""
    key: HostKey
    exact: bool = True
    """Whether it matches with the port; otherwise a different key on it means unknown, not changed."""

    @property
    def place(self) -> str:
        """Where the line is."""
        return f"{self.file or 'KnownHostsCommand'}:{self.line}"


def known_name(settings: SshSettings) -> str:
    """The name of a host in known_hosts: its alias, or its name with the port unless that is 22."""
    if settings.host_key_alias:
        return settings.host_key_alias.lower()
    name = settings.hostname.lower()
    return name if settings.port == SSH_PORT else f"[{name}]:{settings.port}"


def known_lines(settings: SshSettings) -> tuple[KnownHost, ...]:
    """Every line of the files that matches the host, in the order of the files.

    Raises:
        Denied: a file exists and cannot be read.
    """
    files = (*settings.known_hosts, settings.own_known_hosts)
    return tuple(line for file in files if file for line in _matching(settings, _text(file), file))


def command_lines(settings: SshSettings, shown: HostKey | None, deadline: float) -> tuple[KnownHost, ...]:
    """The lines that KnownHostsCommand prints, before the host has sent a key and for that key (ssh_config(5)).

    Raises:
        UsageError: the command is not valid.
        Denied: it failed, which ends the connection as for ssh(1).
        Unreachable: it did not end before the deadline.
    """
    if not settings.known_hosts_command:
        return ()
    command = _command(settings, shown)
    what = f"KnownHostsCommand of {settings.alias}"
    try:
        run = run_limited(command, _left(deadline))
    except subprocess.TimeoutExpired as error:
        raise Unreachable(what, "it did not end in time", shlex.join(command)) from error
    except OSError as error:
        raise UsageError(what, f"{command[0]}: {error.strerror}", f"ssh -G {shell_word(settings.alias)}") from error
    if run.returncode:
        said = run.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise Denied(what, f"it failed with status {run.returncode}{said and f': {said}'}", shlex.join(command))
    return tuple(_matching(settings, run.stdout.decode(errors="replace"), None))


def _command(settings: SshSettings, shown: HostKey | None) -> list[str]:
    """The words of KnownHostsCommand, with its own tokens."""
    tokens = {
        **settings.tokens,
        "H": known_name(settings) if shown else settings.hostname.lower(),
        "I": "HOSTNAME" if shown else "ORDER",
        "t": shown.key_type if shown else "NONE",
        "K": base64.b64encode(shown.blob).decode() if shown else "NONE",
        "f": shown.fingerprint if shown else "NONE",
    }
    try:
        program, *words = shlex.split(settings.known_hosts_command)
    except ValueError as error:
        raise UsageError("KnownHostsCommand", str(error), f"ssh -G {shell_word(settings.alias)}") from error
    if not program.startswith("/"):
        raise UsageError(
            "KnownHostsCommand", f"{program} is not an absolute path", f"ssh -G {shell_word(settings.alias)}"
        )
    return [program, *(expanded(word, tokens) for word in words)]


def _left(deadline: float) -> float:
    return max(0.0, deadline - time.monotonic())


def _text(file: Path) -> str:
    try:
        return read_bytes(file, LARGEST_DOCUMENT).decode(errors="replace")
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise Denied(str(file), error.strerror or str(error), f"ls -l {shell_word(file)}") from error


def _matching(settings: SshSettings, text: str, file: Path | None) -> Iterator[KnownHost]:
    """The lines that match the host. Lines that are not valid are ignored, as by OpenSSH.

    A host on another port may also be known by its name alone (ssh(1) looks that up second).
    """
    name = known_name(settings)
    bare = "" if settings.host_key_alias else settings.hostname.lower()
    for number, line in enumerate(text.splitlines(), 1):
        words = line.split()  # OpenSSH accepts any number of spaces between fields
        marker = words.pop(0) if words and words[0] in (AUTHORITY, REVOKED) else ""
        if len(words) < 3 or words[0][0] in "#@":
            continue
        exact = _matches(words[0], name)
        if not exact and not (bare and _matches(words[0], bare)):
            continue
        try:
            key = HostKey(words[1], base64.b64decode(words[2], validate=True))
        except ValueError:
            continue
        yield KnownHost(file, number, marker, key, exact)


def _matches(field: str, name: str) -> bool:
    """Whether the first field of a line matches the name: by its hash, or by a pattern that is not excluded."""
    if field.startswith("|1|"):
        return _hashed(field, name)
    fitting = [pattern for pattern in field.lower().split(",") if _fits(pattern.removeprefix("!"), name)]
    return bool(fitting) and not any(pattern.startswith("!") for pattern in fitting)


def _hashed(field: str, name: str) -> bool:
    """Match `|1|salt|HMAC-SHA1 of the name`, as HashKnownHosts writes it."""
    try:
        salt, digest = (base64.b64decode(part, validate=True) for part in field.split("|")[2:])
    except ValueError:
        return False
    return hmac.compare_digest(hmac.digest(salt, name.encode(), "sha1"), digest)


def _fits(pattern: str, name: str) -> bool:
    """Match a pattern of OpenSSH. It has only * and ?; brackets belong to a name with a port."""
    return fnmatchcase(name, pattern.replace("[", "[[]"))
