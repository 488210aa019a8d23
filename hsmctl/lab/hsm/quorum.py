"""Issues the quorum tokens of one emulated HSM, and checks their approvals and MFA signatures.

A *service* is a group of operations that can require approvals. The HSM's policy sets the number for `user`, `quorum`
and `cluster`, which admins approve. For the key services, managing and using a key, each key has its own number, and
its crypto users approve.

A user first gets a token from `Quorum.open`: a random value (its `number`) for one service, and at most one for each.
Approvers sign the SHA-256 digest of the approval data, which contains the number from each connected HSM. The operation
then brings data and signatures to `Quorum.approve`. A token can be used once, and expires with its connection or after
a timeout (user guide, quorum-auth-chsm-cli).

`cryptography` is imported on first use.
"""

import base64
import hashlib
import secrets
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Any

from hsmctl.agent.inventory import Refused
from hsmctl.lab.hsm.policy import OFF, Policies
from hsmctl.lab.hsm.user import HsmUsers, UserRole

NUMBER_BYTES = 32
APPROVAL_REQUIRED = "Quorum approval is required for this operation"
QUORUM_FAILED = "Quorum Failed"
NO_SIGNATURES = "No token signatures provided"
WRONG_SIGNATURE = "Invalid username-signature pair for quorum authorization"
"""Also the message for a token that was used already, as RadiumGu/pix-proxy-samples reports."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OpenToken:
    """One unused token."""

    user: str
    service: str
    number: bytes
    born: float
    """When the token was created, in seconds since the epoch."""
    client: int
    """The number of the connection that created the token, and with which it expires."""
    key: GuardedKey | None = None


@dataclass(frozen=True, slots=True)
class GuardedKey:
    """A key that requires approvals, for which a key-management or key-usage token is issued."""

    reference: str
    needed: int
    """The number of approvals required."""
    approvers: Collection[str]
    """Its owner and the users with whom it is shared."""


class Quorum:
    """The open tokens of one HSM."""

    def __init__(self, policies: Callable[[], Policies], clock: Callable[[], float]) -> None:
        self._policies = policies
        self._clock = clock
        self._tokens: tuple[OpenToken, ...] = ()

    def open(self, user: str, service: str, client: int, key: GuardedKey | None = None) -> bytes:
        """Create a token and return its random value. UNCONFIRMED: the wording of the refusals.

        Raises Refused if the service needs no quorum (a value of `OFF`, which is 1, or less), or the user already has a
        token for it.

        Args:
            client: The number of the connection that asks.
            key: The key, for a key service; its own quorum value then counts instead of the HSM's policy.
        """
        if self._required_approvals(service, key) <= OFF:
            raise Refused("", f"No quorum token can be generated while the quorum value of service {service} is {OFF}")
        if any((token.user, token.service) == (user, service) for token in self._unexpired_tokens()):
            raise Refused("", f"A quorum token for service {service} is already active. Delete it first")
        new_token = OpenToken(
            user=user,
            service=service,
            number=secrets.token_bytes(NUMBER_BYTES),
            born=self._clock(),
            client=client,
            key=key,
        )
        self._tokens = (*self._tokens, new_token)
        return new_token.number

    def list_tokens(self) -> list[dict[str, object]]:
        """All open tokens with their remaining seconds."""
        return [
            {
                "username": token.user,
                "service": token.service,
                "required": self._required_approvals(token.service, token.key),
                "reference": token.key and token.key.reference,
                "seconds": max(0, int(self._seconds_left(token))),
                "number": token.number.hex(),
            }
            for token in self._unexpired_tokens()
        ]

    def forget(self, client: int) -> None:
        """Remove the tokens of a connection that ended or logged out."""
        self._tokens = tuple(token for token in self._tokens if token.client != client)

    def delete(self, user: str | None) -> None:
        """Remove the tokens of a user, or all if None."""
        self._tokens = () if user is None else tuple(token for token in self._tokens if token.user != user)

    def approve(
        self,
        user: str,
        service: str,
        approval: Mapping[str, Any] | None,
        users: HsmUsers,
        key: GuardedKey | None = None,
    ) -> bool:
        """Check the approvals for an operation, and use up its token.

        Returns True if a token was used, and False if the service needs none (a quorum value of `OFF`, which is 1, or
        less).

        The token must have been issued to this user for this service and key, and its number must occur in the signed
        data. Raises Refused, in this order, if there is no approval or no signature, if no token matches or any
        signature is invalid, if the token has expired, or if too few different users have signed. An unexpired token
        stays usable after a refusal.

        Args:
            approval: The approval `data` in base64, and the approvers' `signatures`.
            key: The key, for a key service.
        """
        needed = self._required_approvals(service, key)
        if needed <= OFF:
            return False
        if approval is None:
            raise Refused("", QUORUM_FAILED if key else APPROVAL_REQUIRED)
        data = _decode_base64(approval.get("data"))
        signatures = list(approval.get("signatures") or ())
        if not signatures:
            raise Refused("", NO_SIGNATURES)
        matching_tokens = [
            token for token in self._tokens if (token.user, token.service) == (user, service) and token.number in data
        ]
        matching_tokens = [
            token for token in matching_tokens if (token.key and token.key.reference) == (key and key.reference)
        ]
        approvers = _approvers(users, signatures, hashlib.sha256(data).digest(), key)
        if not matching_tokens or approvers is None:
            raise Refused("", WRONG_SIGNATURE)
        if matching_tokens[0] not in self._unexpired_tokens():
            raise Refused("", QUORUM_FAILED)
        if len(approvers) < needed:
            counts = f"currently {len(approvers)} approvals, but {needed} approvals required"
            raise Refused("", f"Too few quorum approvals: {counts}")
        self._tokens = tuple(token for token in self._tokens if token not in matching_tokens)
        return True

    def _required_approvals(self, service: str, key: GuardedKey | None) -> int:
        if key:
            return key.needed
        return self._policies().quorum[service]

    def _unexpired_tokens(self) -> tuple[OpenToken, ...]:
        self._tokens = tuple(token for token in self._tokens if self._seconds_left(token) > 0)
        return self._tokens

    def _seconds_left(self, token: OpenToken) -> float:
        # `generated` is the policy's lifetime of a token, in seconds.
        return token.born + self._policies().generated - self._clock()


def verify_signature(public_key: str, digest: bytes, signature: bytes) -> bool:
    """Verify an RSA signature of a SHA-256 digest, PKCS#1 v1.5 (user guide, reference-mfa-cloudhsm-cli)."""
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric import padding, rsa
    from cryptography.hazmat.primitives.asymmetric.utils import Prehashed
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.serialization import load_pem_public_key

    try:
        key = load_pem_public_key(public_key.encode())
        if not isinstance(key, rsa.RSAPublicKey) or len(digest) != hashlib.sha256().digest_size:
            return False
        key.verify(signature, digest, padding.PKCS1v15(), Prehashed(SHA256()))
    except InvalidSignature, ValueError:
        return False
    return True


def check_challenge(public_key: str | None, number: bytes | None, tokens: object) -> None:
    """Raise Refused unless a signed token file has this HSM's challenge, signed with this key.

    Args:
        number: The challenge; None if none was issued.
        tokens: The entries of the file, one for each HSM, with the challenge in `unsigned` and its signature in
            `signed`.
    """
    entries = tokens if isinstance(tokens, list) else []
    for entry in entries:
        if number and public_key and _decode_base64(entry.get("unsigned")) == number:
            if verify_signature(public_key, number, _decode_base64(entry.get("signed"))):
                return
            raise Refused("", "Token signature verification failed")
    raise Refused("", "The token file holds no token of this HSM")


def _approvers(
    users: HsmUsers, signatures: list[Mapping[str, Any]], digest: bytes, key: GuardedKey | None
) -> set[str] | None:
    """Return the names of the approvers who signed the digest: admins, or the users of `key`.

    Each entry of `signatures` has a `username`, a `role` and the `signature` in base64. Returns None if any signature
    is invalid, or comes from a user who may not approve or is not registered for quorum approval.
    """
    names = set()
    role = UserRole.CRYPTO_USER if key else UserRole.ADMIN
    for entry in signatures:
        user = users.get(str(entry.get("username")))
        if user is None or user.role is not role or not user.quorum or not user.public_key:
            return None
        if key and (user.name not in key.approvers or entry.get("role") != role):
            return None
        if not verify_signature(user.public_key, digest, _decode_base64(entry.get("signature"))):
            return None
        names.add(user.name)
    return names


def _decode_base64(text: object) -> bytes:
    """Decode base64; invalid input gives empty bytes."""
    try:
        return base64.b64decode(str(text), validate=True)
    except ValueError:
        return b""
