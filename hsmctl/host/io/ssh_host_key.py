"""Checks an SSH server's host key or certificate against known_hosts, for hsmctl's built-in SSH client.

The handshake collects the matching lines from the files and from KnownHostsCommand, and then calls `check_host_key`.
Nothing is added to a file: an unknown key is refused with its fingerprint and the command that adds it.

paramiko's reader is not used. It stops at the first @cert-authority or @revoked line or double space, ignores the rest
of the file and never matches a wildcard.
"""

import base64
import hashlib
import hmac
import shlex
import subprocess
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from hsmctl.base.child_process import run_limited
from hsmctl.base.errors import Denied, Unreachable, UsageError
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_file import LARGEST_DOCUMENT, read_bytes
from hsmctl.host.io.ssh_certificate import authority, host_problem, parse_certificate
from hsmctl.host.io.ssh_config import SshSettings, expand_tokens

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
    """Whether the line matches including the port. If not, a different key means unknown, not changed."""

    @property
    def place(self) -> str:
        """The file and line number, for messages."""
        return f"{self.file or 'KnownHostsCommand'}:{self.line}"


def known_name(settings: SshSettings) -> str:
    """Return a host's name in known_hosts: its HostKeyAlias, or its name with the port unless that is 22."""
    if settings.host_key_alias:
        return settings.host_key_alias.lower()
    name = settings.hostname.lower()
    if settings.port == SSH_PORT:
        return name
    return f"[{name}]:{settings.port}"


def known_lines(settings: SshSettings) -> tuple[KnownHost, ...]:
    """Every line of the files that matches the host, in the order of the files.

    Raises:
        Denied: a file exists and cannot be read.
    """
    files = (*settings.known_hosts, settings.own_known_hosts)
    return tuple(line for file in files if file for line in _matching_lines(settings, _read_or_empty(file), file))


def command_lines(settings: SshSettings, host_key: HostKey | None, deadline: float) -> tuple[KnownHost, ...]:
    """Run KnownHostsCommand, if one is configured, and return the lines that match the host.

    As in ssh_config(5), it is run before the handshake, with `host_key` None, and again for the key that the host sent.

    Raises UsageError if the command is not valid, Denied if it fails (which also ends ssh's connection), and
    Unreachable if it does not end before the deadline.
    """
    if not settings.known_hosts_command:
        return ()
    command = _known_hosts_command(settings, host_key)
    what = f"KnownHostsCommand of {settings.alias}"
    try:
        run = run_limited(command, _time_left(deadline))
    except subprocess.TimeoutExpired as error:
        raise Unreachable(what, "it timed out", shlex.join(command)) from error
    except OSError as error:
        raise UsageError(what, f"{command[0]}: {error.strerror}", settings.settings_command) from error
    if run.returncode:
        why = f"it failed with status {run.returncode}"
        last_message = run.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        if last_message:
            why += f": {last_message}"
        raise Denied(what, why, shlex.join(command))
    return tuple(_matching_lines(settings, run.stdout.decode(errors="replace"), None))


def _known_hosts_command(settings: SshSettings, host_key: HostKey | None) -> list[str]:
    """The words of KnownHostsCommand, with its own tokens."""
    tokens = {**settings.tokens, **_key_tokens(settings, host_key)}
    try:
        program, *words = shlex.split(settings.known_hosts_command)
    except ValueError as error:
        raise UsageError("KnownHostsCommand", str(error), settings.settings_command) from error
    if not program.startswith("/"):
        raise UsageError("KnownHostsCommand", f"{program} is not an absolute path", settings.settings_command)
    return [program, *(expand_tokens(word, tokens) for word in words)]


def _key_tokens(settings: SshSettings, host_key: HostKey | None) -> dict[str, str]:
    """The %-tokens that only KnownHostsCommand has (ssh_config(5), TOKENS)."""
    if host_key is None:
        return {"H": settings.hostname.lower(), "I": "ORDER", "t": "NONE", "K": "NONE", "f": "NONE"}
    return {
        "H": known_name(settings),
        "I": "HOSTNAME",
        "t": host_key.key_type,
        "K": base64.b64encode(host_key.blob).decode(),
        "f": host_key.fingerprint,
    }


def _time_left(deadline: float) -> float:
    return max(0.0, deadline - time.monotonic())


def _read_or_empty(file: Path) -> str:
    try:
        return read_bytes(file, LARGEST_DOCUMENT).decode(errors="replace")
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise Denied(str(file), error.strerror or str(error), shell_line(t"ls -l {file}")) from error


def _matching_lines(settings: SshSettings, text: str, file: Path | None) -> Iterator[KnownHost]:
    """The lines that match the host. Lines that are not valid are ignored, as by OpenSSH.

    A host on another port may also be known by its name alone (ssh(1) looks that up second).
    """
    name = known_name(settings)
    name_without_port = "" if settings.host_key_alias else settings.hostname.lower()
    for number, line in enumerate(text.splitlines(), 1):
        words = line.split()  # OpenSSH accepts any number of spaces between fields
        marker = ""
        if words and words[0] in (AUTHORITY, REVOKED):
            marker = words.pop(0)
        if len(words) < 3 or words[0][0] in "#@":
            continue
        hosts, key_type, encoded_key = words[:3]
        exact = _matches(hosts, name)
        if not exact and not (name_without_port and _matches(hosts, name_without_port)):
            continue
        try:
            key = HostKey(key_type, base64.b64decode(encoded_key, validate=True))
        except ValueError:
            continue
        yield KnownHost(file, number, marker, key, exact)


def _matches(field: str, name: str) -> bool:
    """Whether the first field of a line matches the name: by its hash, or by a pattern that is not excluded."""
    if field.startswith("|1|"):
        return _matches_hash(field, name)
    matching_patterns = [
        pattern for pattern in field.lower().split(",") if _matches_pattern(pattern.removeprefix("!"), name)
    ]
    return bool(matching_patterns) and not any(pattern.startswith("!") for pattern in matching_patterns)


def _matches_hash(field: str, name: str) -> bool:
    """Match `|1|salt|HMAC-SHA1 of the name`, as HashKnownHosts writes it."""
    try:
        salt, digest = (base64.b64decode(part, validate=True) for part in field.split("|")[2:])
    except ValueError:
        return False
    return hmac.compare_digest(hmac.digest(salt, name.encode(), "sha1"), digest)


def _matches_pattern(pattern: str, name: str) -> bool:
    """Match a pattern of OpenSSH. It has only * and ?; brackets belong to a name with a port."""
    return fnmatchcase(name, pattern.replace("[", "[[]"))


def check_host_key(settings: SshSettings, known_hosts: Sequence[KnownHost], host_key: HostKey) -> None:
    """Raise Denied if the key that a host has sent is revoked, unknown, or differs from the known one.

    The first case that applies decides, as in ssh(1). A revoked key or authority is refused. A valid certificate of a
    known authority is accepted; if it is not valid, the plain key in it is checked instead. A key that is known for
    exactly this host and port is accepted. If another key of its type is known there, it is refused as changed. A key
    that is known for the host's name without the port is accepted. Any other is unknown.

    Args:
        known_hosts: The lines of known_hosts that match the host.
    """
    certificate = parse_certificate(host_key.certificate) if host_key.certificate else None
    signer = authority(certificate) if certificate else b""
    what = f"the host key of {settings.alias} is not trusted"
    sent_key = f"it sent {host_key.key_type} {host_key.fingerprint}"
    _check_revoked(what, sent_key, known_hosts, (host_key.blob, signer))
    problem = ""
    if certificate and any(line.key.blob == signer for line in known_hosts if line.marker == AUTHORITY):
        problem = host_problem(certificate, host_key.certificate, settings.host_key_alias or settings.hostname)
        if not problem:
            return
    plain_keys = [line for line in known_hosts if not line.marker]
    if any(line.exact and line.key.blob == host_key.blob for line in plain_keys):
        return
    _check_changed(settings, what, sent_key, plain_keys, host_key)
    if any(line.key.blob == host_key.blob for line in plain_keys):
        return
    if problem:
        why = f"and its certificate {problem}"
    else:
        why = _why_unknown(settings, known_hosts, certified=certificate is not None)
    fix = f"compare the fingerprint with the host's own, then add it: {_add_command(settings, host_key)}"
    raise Denied(what, f"{sent_key}, {why}", fix)


def _check_revoked(what: str, sent_key: str, known_hosts: Sequence[KnownHost], blobs: Sequence[bytes]) -> None:
    """Refuse a key that is revoked, or whose certificate is signed by a revoked authority."""
    for line in known_hosts:
        if line.marker == REVOKED and line.key.blob in blobs:
            which = "which is" if line.key.blob == blobs[0] else "whose certificate authority is"
            why = f"{sent_key}, {which} revoked in {line.place}"
            raise Denied(what, why, "do not connect; ask the owner of that file why the key is revoked")


def _check_changed(
    settings: SshSettings, what: str, sent_key: str, plain_keys: Sequence[KnownHost], host_key: HostKey
) -> None:
    """Refuse a key if another one of its type is known for exactly this host and port."""
    line = next((line for line in plain_keys if line.exact and line.key.key_type == host_key.key_type), None)
    if line is None:
        return
    why = f"{sent_key}, but {line.place} has {line.key.fingerprint}: the host key has changed"
    remove_command = shell_line(t"ssh-keygen -R {known_name(settings)} -f {line.file}")
    fix = f"remove the old key: {remove_command}" if line.file else "correct what KnownHostsCommand prints"
    raise Denied(what, why, f"find out why it changed, then {fix}")


def _why_unknown(settings: SshSettings, known_hosts: Sequence[KnownHost], *, certified: bool) -> str:
    """Return the end of the error message, which says why no known_hosts line accepts the key."""
    if any(line.marker == AUTHORITY for line in known_hosts):
        if certified:
            return "and another authority signed its certificate"
        return "and it has no certificate"
    types = ", ".join(line.key.key_type for line in known_hosts if not line.marker and line.exact)
    if types:
        return f"and only its {types} key is known"
    if not settings.known_hosts and not settings.known_hosts_command:
        return "and this SSH configuration has no known_hosts file"
    return "and no key of this host is known"


def _add_command(settings: SshSettings, host_key: HostKey) -> str:
    """The command that adds a key to known_hosts."""
    file = settings.new_host_keys or next(iter(settings.known_hosts), Path.home() / ".ssh" / "known_hosts")
    entry = f"{known_name(settings)} {host_key}"
    command = t"echo {entry} >> {file}"
    if file.parent.is_dir():
        return shell_line(command)
    return shell_line(t"mkdir -p -m 700 {file.parent} && {command}")
