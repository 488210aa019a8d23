"""The open quorum tokens of one HSM, and the check of their approvals.

A token is a random number for a user and a service. A user can have one for each service; it can be used once, and ends
with its connection or after a timeout (user guide, quorum-auth-chsm-cli). Approvers sign the SHA-256 digest of the
approval data, which contains the number of each connected HSM. `cryptography` is imported on first use.
"""

from __future__ import annotations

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
    client: int
    """The number of the connection with which it ends."""
    key: GuardedKey | None = None


@dataclass(frozen=True, slots=True)
class GuardedKey:
    """The key that a token of a key service is for."""

    reference: str
    needed: int
    approvers: Collection[str]
    """Its owner and the users with whom it is shared."""


class Quorum:
    """The open tokens of one HSM."""

    def __init__(self, policies: Callable[[], Policies], clock: Callable[[], float]) -> None:
        self._policies = policies
        self._clock = clock
        self._tokens: tuple[OpenToken, ...] = ()

    def open(self, user: str, service: str, client: int, key: GuardedKey | None = None) -> bytes:
        """Create a token and return its number. UNCONFIRMED: the wording of the refusals."""
        if self._needed(service, key) <= OFF:
            raise Refused("", f"No quorum token can be generated while the quorum value of service {service} is {OFF}")
        if any((each.user, each.service) == (user, service) for each in self._valid()):
            raise Refused("", f"A quorum token for service {service} is already active. Delete it first")
        made = OpenToken(
            user=user,
            service=service,
            number=secrets.token_bytes(NUMBER_BYTES),
            born=self._clock(),
            client=client,
            key=key,
        )
        self._tokens = (*self._tokens, made)
        return made.number

    def listed(self) -> list[dict[str, object]]:
        """All open tokens with their remaining seconds."""
        return [
            {
                "username": each.user,
                "service": each.service,
                "required": self._needed(each.service, each.key),
                "reference": each.key and each.key.reference,
                "seconds": max(0, int(self._seconds_left(each))),
                "number": each.number.hex(),
            }
            for each in self._valid()
        ]

    def forget(self, client: int) -> None:
        """Remove the tokens of a connection that ended or logged out."""
        self._tokens = tuple(each for each in self._tokens if each.client != client)

    def delete(self, user: str | None) -> None:
        """Remove the tokens of a user, or all if None."""
        self._tokens = () if user is None else tuple(each for each in self._tokens if each.user != user)

    def approve(
        self,
        user: str,
        service: str,
        approval: Mapping[str, Any] | None,
        users: HsmUsers,
        key: GuardedKey | None = None,
    ) -> bool:
        """Check the approvals for an operation of a service; True if a token was used, False if none is needed."""
        needed = self._needed(service, key)
        if needed <= OFF:
            return False
        if approval is None:
            raise Refused("", QUORUM_FAILED if key else APPROVAL_REQUIRED)
        data = _decoded(approval.get("data"))
        given = list(approval.get("signatures") or ())
        if not given:
            raise Refused("", NO_SIGNATURES)
        own = [each for each in self._tokens if (each.user, each.service) == (user, service) and each.number in data]
        own = [each for each in own if (each.key and each.key.reference) == (key and key.reference)]
        approvers = _approvers(users, given, hashlib.sha256(data).digest(), key)
        if not own or approvers is None:
            raise Refused("", WRONG_SIGNATURE)
        if own[0] not in self._valid():
            raise Refused("", QUORUM_FAILED)
        if len(approvers) < needed:
            counts = f"currently {len(approvers)} approvals, but {needed} approvals required"
            raise Refused("", f"Too few quorum approvals: {counts}")
        self._tokens = tuple(each for each in self._tokens if each not in own)
        return True

    def _needed(self, service: str, key: GuardedKey | None) -> int:
        if key:
            return key.needed
        return self._policies().quorum[service]

    def _valid(self) -> tuple[OpenToken, ...]:
        self._tokens = tuple(each for each in self._tokens if self._seconds_left(each) > 0)
        return self._tokens

    def _seconds_left(self, token: OpenToken) -> float:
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
    except (InvalidSignature, ValueError):
        return False
    return True


def check_challenge(public_key: str | None, number: bytes | None, tokens: object) -> None:
    """Check that the entries of a signed token file include this HSM's challenge, signed with this key."""
    entries = tokens if isinstance(tokens, list) else []
    for entry in entries:
        if number and public_key and _decoded(entry.get("unsigned")) == number:
            if verify_signature(public_key, number, _decoded(entry.get("signed"))):
                return
            raise Refused("", "Token signature verification failed")
    raise Refused("", "The token file holds no token of this HSM")


def _approvers(
    users: HsmUsers, given: list[Mapping[str, Any]], digest: bytes, key: GuardedKey | None
) -> set[str] | None:
    """The admins, or users of the key, who signed the digest; None if a signature is not that of the named one."""
    names = set()
    role = UserRole.CRYPTO_USER if key else UserRole.ADMIN
    for each in given:
        user = users.get(str(each.get("username")))
        if user is None or user.role is not role or not user.quorum or not user.public_key:
            return None
        if key and (user.name not in key.approvers or each.get("role") != role):
            return None
        if not verify_signature(user.public_key, digest, _decoded(each.get("signature"))):
            return None
        names.add(user.name)
    return names


def _decoded(text: object) -> bytes:
    try:
        return base64.b64decode(str(text), validate=True)
    except ValueError:
        return b""
