"""Logs hsmctl's built-in SSH client in with the user's keys, from the SSH agent and the configured files.

Passwords, passphrases and agent forwarding are not supported: an encrypted key must be in the agent. paramiko offers
every key of the agent until the server disconnects, so the order and number of attempts are controlled here.

Vault, step-ca and Teleport put certificates into the agent, some without the plain key. paramiko asks the agent to sign
with the plain key, which such an agent does not have, and names RSA certificates incorrectly. `HeldKey` works around
both.
"""

import base64
import binascii
import copy
import io
import socket
import stat
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

import paramiko
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from paramiko.agent import AgentKey, AgentSSH
from paramiko.pkey import PublicBlob

from hsmctl.agent.curves import curve_named
from hsmctl.base.errors import Denied, Unreachable, reason
from hsmctl.base.secret import is_open_to_others
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import printable, shorten
from hsmctl.base.time_limit import deadline_for_answer
from hsmctl.host.io.ssh_certificate import SUFFIX, parse_certificate, plain_key, type_of, validity_problem
from hsmctl.host.io.ssh_config import SshSettings
from hsmctl.host.io.ssh_transport import SshTransport

_OPENSSH_FORMAT = b"-----BEGIN OPENSSH PRIVATE KEY-----"
_OPENSSH_MAGIC = b"openssh-key-v1\0"
_UNUSABLE = (ValueError, OSError, UnsupportedAlgorithm, paramiko.SSHException)


class LoginRefused(Denied):
    """The server accepts none of hsmctl's keys or login methods; OpenSSH may have another."""


class NeedsOpenSsh(Unreachable):
    """Only OpenSSH may connect: a ProxyCommand wants input, paramiko lacks an algorithm, or its login broke off."""


class HeldKey(AgentKey):
    """A key that the SSH agent holds, with or without a certificate."""

    def __init__(self, agent: AgentSSH, blob: bytes, comment: str = "") -> None:
        super().__init__(agent, blob, comment)
        self.plain = plain_key(blob)
        """The key without its certificate."""
        self.is_certificate = type_of(blob).endswith(SUFFIX)
        if self.is_certificate:
            self.public_blob = PublicBlob(type_of(blob), blob)  # type: ignore[assignment] # the stubs know only None

    def asbytes(self) -> bytes:
        """Return the key exactly as the agent lists it, which is how it must be named in a signing request."""
        return self.blob

    def with_certificate(self, certificate: bytes) -> HeldKey:
        """Return the same key with a certificate from a file."""
        other = HeldKey(self.agent, self.blob, self.comment)
        other.public_blob = PublicBlob(type_of(certificate), certificate)  # type: ignore[assignment]
        return other


class UserAgent(AgentSSH):
    """The user's SSH agent, on the configured socket and with a deadline.

    paramiko's own class supports only SSH_AUTH_SOCK and has no time-out.
    """

    def __init__(self, path: str, deadline: float) -> None:
        super().__init__()
        if not path:
            return
        connection = socket.socket(socket.AF_UNIX)
        connection.settimeout(max(0.001, deadline - time.monotonic()))
        try:
            connection.connect(path)
            self._connect(connection)  # type: ignore[attr-defined] # private, so not in the stubs
        except OSError, paramiko.SSHException:  # a missing agent is not an error, as for OpenSSH
            connection.close()

    def held_keys(self) -> list[HeldKey]:
        """Return the keys, certificates first."""
        keys = [HeldKey(self, key.blob, key.comment) for key in self.get_keys()]
        return sorted(keys, key=lambda key: not key.is_certificate)

    def close(self) -> None:
        """Close the connection to the agent."""
        self._close()  # type: ignore[attr-defined]


ATTEMPTS = 5
"""The maximum number of keys to offer: one fewer than sshd's default MaxAuthTries."""


def log_in(transport: SshTransport, settings: SshSettings, deadline: float) -> None:
    """Log in to the server, by offering at most `ATTEMPTS` keys in turn.

    All attempts together get 30 seconds, or the rest of a longer --timeout, but never go past `deadline`, a value of
    `time.monotonic`.

    Raises LoginRefused if the server accepted no key, and Unreachable if it did not answer in time.
    """
    login_deadline = deadline_for_answer(deadline)
    candidates = _KeyCandidates(settings)
    with closing(UserAgent(settings.identity_agent, login_deadline)) as agent:
        for number, key in enumerate(candidates.keys_in_order(agent)):
            if number == ATTEMPTS:
                candidates.left_out.append(
                    f"hsmctl itself tries only {ATTEMPTS}: select one with IdentitiesOnly and IdentityFile"
                )
                break
            if _is_accepted(transport, settings, key, login_deadline):
                return
            candidates.refused += 1
    raise _refusal(transport, settings, candidates.summary())


def _refusal(transport: SshTransport, settings: SshSettings, why: str) -> LoginRefused:
    """Return the error for a refused login, with the server's message if it has sent one."""
    banner = " ".join((transport.get_banner() or b"").decode(errors="replace").split())
    if banner:
        why += f'; the host says "{shorten(printable(banner), 300)}"'
    return LoginRefused(f"{settings.alias} refused {settings.user}", why)


def _is_accepted(transport: SshTransport, settings: SshSettings, key: paramiko.PKey, deadline: float) -> bool:
    """Return whether the server accepts the key.

    Raises:
        LoginRefused: the server needs another kind of login, or more than the key.
        NeedsOpenSsh: the server hung up (MaxAuthTries), or the agent did not sign. OpenSSH offers keys in another
            order, and asks the agent to sign only with a key that the server accepts.
        Unreachable: there was no answer before the deadline.
    """
    transport.auth_timeout = max(0.0, deadline - time.monotonic())
    try:
        further_methods = transport.auth_publickey(settings.user, key)
    except paramiko.BadAuthenticationType as error:
        why = (
            f"it accepts {', '.join(error.allowed_types) or 'no login'}, but hsmctl supports only public key "
            "authentication"
        )
        raise _refusal(transport, settings, why) from error
    except paramiko.SSHException as error:
        if time.monotonic() >= deadline:
            fix = settings.verbose_login
            raise Unreachable(f"no answer from {settings.alias}", "the login timed out", fix) from error
        if isinstance(error, paramiko.AuthenticationException):
            return False
        raise NeedsOpenSsh(f"the login to {settings.alias} broke off", reason(error)) from error
    if further_methods:
        why = f"it requires {', '.join(further_methods)} in addition to the key"
        raise _refusal(transport, settings, why)
    return True


@dataclass
class _KeyCandidates:
    """The keys to offer, and why others cannot be offered."""

    settings: SshSettings
    refused: int = 0
    """How many keys the server has refused."""
    left_out: list[str] = field(default_factory=list)
    """The reason for each key that could not be offered."""

    def keys_in_order(self, agent: UserAgent) -> Iterator[paramiko.PKey]:
        """Yield the keys of the IdentityFile settings, then the other keys of the agent.

        OpenSSH offers the agent's other keys before the files. hsmctl limits the attempts, so it tries the files first.
        A file's key is taken from the agent if that has it, because the file may be encrypted or only a public key. A
        certificate comes before its plain key.

        With IdentitiesOnly, the agent's other keys are left out, except for those that a CertificateFile certifies:
        that setting names an identity too.
        """
        agent_keys = agent.held_keys()
        configured_keys: set[bytes] = set()
        for file in self.settings.identity_files:
            public_key = _public_key_of(file)
            configured_keys.add(public_key)
            matching_keys = [key for key in agent_keys if public_key and key.plain == public_key]
            if matching_keys:
                yield from self._from_agent(matching_keys, file)
            else:
                yield from self._from_file(file)
        others = [key for key in agent_keys if key.plain not in configured_keys]
        certified_keys = {plain_key(certificate) for certificate in self._certificates()}
        if self.settings.identities_only:
            others = [key for key in others if key.plain in certified_keys]
        yield from self._from_agent(others)

    def summary(self) -> str:
        """Return why no key was accepted."""
        if self.refused == 0:
            summary = "there is no usable key"
        elif self.refused == 1:
            summary = "one key was refused"
        else:
            summary = f"{self.refused} keys were refused"
        return "; ".join([summary, *self.left_out])

    def _from_agent(self, keys: Sequence[HeldKey], file: Path | None = None) -> Iterator[paramiko.PKey]:
        """Yield the keys of the agent, each after its certificates."""
        agent_blobs = {key.blob for key in keys}
        for key in keys:
            if key.is_certificate:
                self._note_expired(key.blob)
            else:
                certificates = [blob for blob in self._certificates(file) if plain_key(blob) == key.plain]
                yield from (key.with_certificate(blob) for blob in certificates if blob not in agent_blobs)
            yield key

    def _from_file(self, file: Path) -> Iterator[paramiko.PKey]:
        """Yield the private key in a file, with its certificates first; nothing if it cannot be used."""
        try:
            mode = stat.S_IMODE(file.stat().st_mode)
        except OSError:  # most of the default files do not exist
            return
        if _public_blob(file):
            self.left_out.append(f"{file} is a public key and the agent does not have the private one")
            return
        if is_open_to_others(file, mode):  # OpenSSH does not use such a key either
            self.left_out.append(f"other users can read {file}: " + shell_line(t"chmod 600 {file}"))
            return
        key = self._private_key(file)
        if key is None:
            return
        for certificate in self._certificates(file):
            if plain_key(certificate) == key.asbytes():
                certified_key = copy.copy(key)
                certified_key.public_blob = PublicBlob(type_of(certificate), certificate)
                self._note_expired(certificate)
                yield certified_key
        yield key

    def _private_key(self, file: Path) -> paramiko.PKey | None:
        """Return the private key in a file."""
        try:
            return _load_private_key(file)
        except TypeError:  # `cryptography` raises TypeError for an encrypted key
            self.left_out.append(f"{file} is encrypted and not in the agent: " + shell_line(t"ssh-add {file}"))
        except _UNUSABLE as error:
            self.left_out.append(f"{file} is not usable: {reason(error)}")
        return None

    def _certificates(self, file: Path | None = None) -> list[bytes]:
        """Return the certificates in CertificateFile, and the one beside the identity file `file`.

        They are in SSH's wire format, where a certificate's type ends in `-cert-v01@openssh.com` (`SUFFIX`).
        """
        files = list(self.settings.certificate_files)
        if file:
            files.append(Path(f"{file}-cert.pub"))
        return [blob for blob in dict.fromkeys(map(_public_blob, files)) if type_of(blob).endswith(SUFFIX)]

    def _note_expired(self, blob: bytes) -> None:
        """Record a certificate that is not valid now, because the server gives no reason for a refusal."""
        certificate = parse_certificate(blob)
        if certificate is None:
            return
        why = validity_problem(certificate)
        if why:
            self.left_out.append(f"the certificate {certificate.key_id.decode(errors='replace')} {why}")


def _load_private_key(file: Path) -> paramiko.PKey:
    """Read a key in OpenSSH's format, PEM or PKCS#8; paramiko alone cannot read the last."""
    content = file.read_bytes()
    key: object
    if _OPENSSH_FORMAT in content:
        key = serialization.load_ssh_private_key(content, None)
    else:
        key = serialization.load_pem_private_key(content, None)
    if isinstance(key, rsa.RSAPrivateKey):
        return paramiko.RSAKey(key=key)
    if isinstance(key, ec.EllipticCurvePrivateKey) and curve_named(key.curve.name).ssh_name:
        return paramiko.ECDSAKey(vals=(key, key.public_key()))
    if isinstance(key, ed25519.Ed25519PrivateKey):
        pem = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
        )
        return paramiko.Ed25519Key(file_obj=io.StringIO(pem.decode()))
    raise ValueError("its type of key is not supported")


def _public_key_of(file: Path) -> bytes:
    """Return the public key of an identity file, to find it in the agent; empty if that needs a passphrase."""
    if blob := _public_blob(Path(f"{file}.pub")) or _public_blob(file):
        return plain_key(blob)
    with suppress(TypeError, *_UNUSABLE):
        body = file.read_bytes().partition(_OPENSSH_FORMAT)[2]
        if not body:
            return _load_private_key(file).asbytes()
        # The public key is never encrypted. It follows cipher, KDF, KDF options and a count (OpenSSH, PROTOCOL.key).
        fields = paramiko.Message(base64.b64decode(body.partition(b"-----")[0]).removeprefix(_OPENSSH_MAGIC))
        for _ in range(3):
            fields.get_binary()
        fields.get_int()
        return fields.get_binary()
    return b""


def _public_blob(file: Path) -> bytes:
    """Return the public key in a file; empty if there is none. IdentityFile can name a private or a public key."""
    try:
        words = file.read_text(errors="replace").split(maxsplit=2)
        if words[0].startswith(("ssh-", "ecdsa-", "sk-")):
            return base64.b64decode(words[1], validate=True)
    except OSError, IndexError, binascii.Error:
        return b""
    return b""
