"""Signs the requests of SSH clients with keys that stay on their token, for `key ssh-agent`.

The signer keeps one login open for the agent's lifetime, logs in again after a lost connection, and verifies every
signature with the public key that it offers.
"""

import base64
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace

from hsmctl.agent.curves import CURVES
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, DeviceError, Unreachable, UsageError
from hsmctl.base.text_format import printable
from hsmctl.connection import Connection, Service
from hsmctl.key.finding.public_keys import find_renamed, public_key_of
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.io.public_keys import is_valid_token_signature
from hsmctl.key.rules.algorithm_options import SignatureOptions
from hsmctl.key.rules.ssh_agent_messages import SignRequest, signature_message
from hsmctl.key.token_errors import explain_refused_use
from hsmctl.key.using.signatures import single_input
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.return_values import LOST
from hsmctl.token.token_opener import find_one

_SSH_CURVES = [name for name, curve in CURVES.items() if curve.ssh_name]
_NEEDS_NEW_LOGIN = LOST | {"CKR_DEVICE_ERROR"}
"""The errors after which the login is lost. CloudHSM returns CKR_DEVICE_ERROR when it has lost its HSMs."""
_MAX_IDLE_SECONDS = 20.0
"""The longest time without a request; firewalls and NAT gateways drop connections that are idle for minutes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OfferedKey:
    """A private key that the agent signs with."""

    name: str
    """The key's name as the operator typed it, or its new label after a rename."""
    key: Key
    public_der: bytes
    public_line: str
    """The type and the base64 text, as in authorized_keys."""

    @property
    def public_wire(self) -> bytes:
        """The public key in SSH's wire format."""
        return base64.b64decode(self.public_line.split()[1])


class SshAgents(Service):
    """Opens keys for an SSH agent.

    `replicas` are the HSMs or tokens to try in turn at each login.
    """

    @contextmanager
    def open_signer(
        self, replicas: Sequence[Replica], names: Sequence[KeyName], *, seconds: float
    ) -> Iterator[SshSigner]:
        """Log in and find the keys. `seconds` limits that, and later each signature.

        Raises:
            Conflict: No private key has one of the names, or several do.
            UsageError: SSH cannot use a key.
        """
        with closing(SshSigner(self.connection, replicas, seconds)) as signer:
            signer.offer(names)
            yield signer


class SshSigner:
    """One login for many signatures. After a lost connection, the next signature logs in again."""

    def __init__(self, connection: Connection, replicas: Sequence[Replica], seconds: float) -> None:
        self._connection = connection
        self._replicas = replicas
        self._seconds = seconds
        self._login = ExitStack()
        self._opened: tuple[Replica, Token] | None = None
        self._last_used = 0.0
        self.keys: dict[bytes, OfferedKey] = {}
        """By their public keys in wire format."""

    def offer(self, names: Sequence[KeyName]) -> None:
        """Find the keys, and check that SSH can sign with them."""
        for name in names:
            replica, token = self._open()
            key = find_one(token, name, (ObjectClass.PRIVATE,), replica.name)
            _check_usable(key, name)
            public_der = public_key_of(token, key)
            public_line = KeyFormats().encode_public_key(public_der, "ssh").decode().strip()
            offered = OfferedKey(name=printable(name.text), key=key, public_der=public_der, public_line=public_line)
            self.keys.setdefault(offered.public_wire, offered)

    def sign(self, request: SignRequest) -> tuple[OfferedKey, bytes]:
        """Sign a request, and return the key that was used and the reply message.

        If an open login turns out to be lost, the signature is tried once more with a new one.

        Raises HsmctlError if the request is refused, or the token did not sign.
        """
        offered = self.keys.get(request.public_key)
        if offered is None:
            raise Conflict("refused a signature", "the agent does not offer that key")
        algorithm, digest = request.method()
        was_open = self._opened is not None
        try:
            signature = self._sign_and_verify(offered, request.data, digest)
        except Unreachable, DeviceError:
            was_lost = was_open and self._opened is None
            if not was_lost:
                raise
            signature = self._sign_and_verify(offered, request.data, digest)
        return self.keys[request.public_key], signature_message(algorithm, signature)

    def keep_alive(self) -> None:
        """Ping the token if the login has been idle for long; call this often.

        hsmctl's program on a client host logs out and ends if it receives nothing within the time limit.
        """
        silence = self._connection.clock.monotonic() - self._last_used
        if self._opened is None or silence < min(_MAX_IDLE_SECONDS, self._seconds / 2):
            return
        try:
            self._open()[1].ping()
        except Unreachable, DeviceError:
            self.close()

    def close(self) -> None:
        """Log out."""
        self._opened = None
        self._login.close()

    def _sign_and_verify(self, offered: OfferedKey, data: bytes, digest: str) -> bytes:
        options = SignatureOptions(digest=digest) if digest else SignatureOptions()
        signing = options.method(offered.key)
        _, token = self._open()
        try:
            token_input = single_input(token, signing, data)
            with explain_refused_use(token, "sign", offered.key, signing.mechanism):
                signature = self._sign_following_rename(token, offered, signing.mechanism, token_input)
        except Unreachable:
            self.close()
            raise
        except DeviceError as error:
            if error.ckr in _NEEDS_NEW_LOGIN:
                self.close()
            raise
        if not is_valid_token_signature(offered.public_der, signing, token_input, signature):
            why = "the private key does not match the public key that the agent offers"
            raise Conflict(f"cannot sign with {offered.name}", why, "if the key was replaced, start the agent again")
        return signature

    def _sign_following_rename(self, token: Token, offered: OfferedKey, mechanism: Mechanism, data: bytes) -> bytes:
        """Sign with the key that was offered, also after a rotation has given its label to another."""
        try:
            return token.uses.use("sign", offered.key, mechanism, data).data
        except DeviceError as error:
            if error.ckr != "CKR_OBJECT_HANDLE_INVALID":
                raise
            renamed = find_renamed(token, offered.key, offered.public_der)
            if renamed is None:
                raise
        self.keys[offered.public_wire] = replace(offered, key=renamed, name=str(renamed.identity))
        return token.uses.use("sign", renamed, mechanism, data).data

    def _open(self) -> tuple[Replica, Token]:
        """Return the logged-in token, with a new time limit."""
        if self._opened is None:
            opening = self._connection.token_opener.open_first(self._replicas, self._seconds)
            self._opened = self._login.enter_context(opening)
        self._last_used = self._connection.clock.monotonic()
        self._opened[1].set_deadline(self._last_used + self._seconds)
        return self._opened


def _check_usable(key: Key, name: KeyName) -> None:
    what = f"cannot offer {name.text} to SSH"
    if key.key_type != "RSA" and key.curve not in _SSH_CURVES:
        raise UsageError(what, f"its type is {key.algorithm}", f"use a key of type RSA, {', '.join(_SSH_CURVES)}")
    if "sign" not in key.attributes | key.unknown:
        raise UsageError(what, "it has no permission to sign", Command("key show", name.text, cluster=SAME_CLUSTER))
