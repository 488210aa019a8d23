"""Parses the requests and builds the replies of the SSH agent protocol (draft-miller-ssh-agent).

`key ssh-agent` only lists its keys and signs with them; requests to add, remove or lock keys are refused. The messages
here lack their length prefix, which the socket code reads and writes.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from hsmctl.agent.curves import EC_CURVES
from hsmctl.base.errors import UsageError
from hsmctl.base.text_format import clip_long_words, printable

FAILURE = bytes([5])
LONGEST_MESSAGE = 256 * 1024
"""The maximum size of a message in bytes; OpenSSH's agent has the same limit."""
ECDSA_HASHES = {curve.ssh_name: curve.hash for curve in EC_CURVES.values() if curve.ssh_name}

_LIST_KEYS = 11
_KEYS_REPLY = 12
_SIGN = 13
_SIGNATURE_REPLY = 14
_EXTENSION = 27
_RSA_SHA2_256 = 2
_RSA_SHA2_512 = 4
_FILE_SIGNATURE = b"SSHSIG"
_USERAUTH_REQUEST = bytes([50])


@dataclass(frozen=True, slots=True)
class ListRequest:
    """Asks for the public keys."""


@dataclass(frozen=True, slots=True)
class ExtensionRequest:
    """Asks for an optional feature. `ssh` sends one at every login, and goes on without it."""


@dataclass(frozen=True, slots=True)
class SignRequest:
    """Asks for a signature."""

    public_key: bytes
    """In SSH's wire format."""
    data: bytes
    flags: int

    def method(self) -> tuple[str, str]:
        """Return SSH's name of the signature algorithm, and its hash; the hash is empty for Ed25519.

        Raises UsageError if the request asks for SHA-1.
        """
        key_type = _printable_text(_split_string(self.public_key)[0])
        if key_type != "ssh-rsa":
            return key_type, ECDSA_HASHES.get(key_type, "")
        if self.flags & _RSA_SHA2_512:
            return "rsa-sha2-512", "sha512"
        if self.flags & _RSA_SHA2_256:
            return "rsa-sha2-256", "sha256"
        raise UsageError("refused a signature", "ssh-rsa uses SHA-1", "use rsa-sha2-256 or rsa-sha2-512")

    def describe_data(self) -> str:
        """Describe in a few words what is being signed, such as "an SSH login as ann"."""
        try:
            if self.data.startswith(_FILE_SIGNATURE):
                namespace, _ = _split_string(self.data.removeprefix(_FILE_SIGNATURE))
                return f'data in the namespace "{_printable_text(namespace)}"'
            first, rest = _split_string(self.data)
            if first.endswith(b"-cert-v01@openssh.com"):
                return "an SSH certificate"
            if rest.startswith(_USERAUTH_REQUEST):
                user, _ = _split_string(rest.removeprefix(_USERAUTH_REQUEST))
                return f"an SSH login as {_printable_text(user)}"
        except UsageError:
            pass
        return f"{len(self.data):,} bytes of unknown data"


def parse_request(message: bytes) -> ListRequest | ExtensionRequest | SignRequest:
    """Parse a client's message.

    Raises UsageError if it is malformed, or would add, remove or lock keys.
    """
    if not message:
        raise _malformed_error()
    kind = message[0]
    if kind == _LIST_KEYS:
        return ListRequest()
    if kind == _EXTENSION:
        return ExtensionRequest()
    if kind != _SIGN:
        raise UsageError(f"refused a request of type {kind}", "this agent only lists its keys and signs with them")
    public_key, rest = _split_string(message[1:])
    data, flags = _split_string(rest)
    if len(flags) != 4:
        raise _malformed_error()
    return SignRequest(public_key, data, int.from_bytes(flags))


def keys_message(keys: Sequence[tuple[bytes, str]]) -> bytes:
    """Build the reply that lists public keys in wire format, each with its comment."""
    entries = b"".join(with_length(public_key) + with_length(comment.encode()) for public_key, comment in keys)
    return bytes([_KEYS_REPLY]) + len(keys).to_bytes(4) + entries


def signature_message(algorithm: str, signature: bytes) -> bytes:
    """Build the reply to a sign request, from a signature in the format of PKCS#11."""
    if algorithm in ECDSA_HASHES:
        half = len(signature) // 2
        signature = _mpint(signature[:half]) + _mpint(signature[half:])
    return bytes([_SIGNATURE_REPLY]) + with_length(with_length(algorithm.encode()) + with_length(signature))


def with_length(data: bytes) -> bytes:
    """Encode data as a `string` of RFC 4251: a 4-byte length, then the data."""
    return len(data).to_bytes(4) + data


def _mpint(unsigned: bytes) -> bytes:
    number = int.from_bytes(unsigned)
    return with_length(number.to_bytes(number.bit_length() // 8 + 1))


def _split_string(data: bytes) -> tuple[bytes, bytes]:
    """Return the first RFC 4251 `string` in `data`, and the bytes that follow it."""
    end = 4 + int.from_bytes(data[:4])
    if len(data) < end:
        raise _malformed_error()
    return data[4:end], data[end:]


def _printable_text(data: bytes) -> str:
    return clip_long_words(printable(data.decode(errors="replace")))


def _malformed_error() -> UsageError:
    return UsageError("refused a request", "it is malformed")
