"""What a login to cloudhsm-cli can need: the PIN breaker's consent, approvals, and a key that signs them.

SDK 5 addresses clusters and never a single HSM, so every answer covers the HSMs that the host is connected to. If a
change is interrupted, the method raises Unreachable although the change may have happened; check before repeating it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from hsmctl.change.rules.plan import Effect, Step
from hsmctl.host.rules.user import ADMIN_NAME

if TYPE_CHECKING:
    from hsmctl.base.secret import Secret
    from hsmctl.token.login import Login
    from hsmctl.token.rules.replica import Replica

LoginGate = Callable[["Replica", "Login", float], AbstractContextManager[None]]
"""A context around each login, which allows or refuses it. The number is the deadline."""
Approval = Mapping[str, Any]
"""A signed token file of cloudhsm-cli."""


@dataclass(frozen=True, slots=True)
class SigningKey:
    """A user's signing key, for MFA or for approvals."""

    public_key: str
    """PEM."""
    sign: Callable[[bytes], bytes]
    """Signs a SHA-256 digest with RSA PKCS#1 v1.5, or with ECDSA in ASN.1."""


class SigningKeys(Protocol):
    """Private keys for approvals and MFA."""

    def open(self, place: str, passphrase: Callable[[], Secret], *, for_hsm: bool = True) -> SigningKey:
        """Load the key of a PEM file. `passphrase` is called only if the file is encrypted.

        HSMs verify only RSA-2048; documents can be signed with any RSA or EC key.

        Raises:
            UsageError: the file contains no such key.
            Denied: other users can read the file, or the passphrase is wrong.
        """
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class AdminAccess:
    """How a change reaches a cluster: client host, admin, MFA key and bundle."""

    cluster_id: str
    host: str = ""
    """The client host; empty means the first that answers."""
    admin: str = ADMIN_NAME
    """The admin who logs in."""
    admin_key: str = ""
    """The admin's MFA key, if there is one."""
    bundle: str = ""
    """The bundle file for approvals, if they are needed."""

    @property
    def inputs(self) -> dict[str, str]:
        """The inputs for a step of a plan."""
        return {
            "cluster_id": self.cluster_id,
            "host": self.host,
            "admin": self.admin,
            "admin_key": self.admin_key,
            "bundle": self.bundle,
        }

    def step(self, action: str, says: str, effect: Effect = Effect.CHANGE, **inputs: str) -> Step:
        """A step that the admin runs through the client host."""
        return Step(action=action, says=says, effect=effect, inputs={**self.inputs, **inputs})
