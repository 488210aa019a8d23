"""What a login to cloudhsm-cli can need: the admin, the PIN breaker's consent, approvals, and a signing key."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.host.rules.user import ADMIN_NAME

if TYPE_CHECKING:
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
    sign_data: Callable[[bytes], bytes] | None = None
    """Hashes data and signs it, for a key whose HSM may demand another hash."""

    def sign_document(self, data: bytes) -> bytes:
        """Return the detached signature of a report or manifest."""
        if self.sign_data:
            return self.sign_data(data)
        return self.sign(hashlib.sha256(data).digest())


@dataclass(frozen=True, kw_only=True)
class AdminAccess(Inputs):
    """How a change reaches a cluster: client host, admin, MFA key and bundle."""

    cluster_id: str
    host: str = ""
    """The client host; empty means the first that answers."""
    admin: str = ADMIN_NAME
    """The admin who logs in."""
    admin_sink: str | None = None
    """The place of the admin's password, if it is not the context's."""
    admin_key: str = ""
    """The admin's MFA key, if there is one."""
    bundle: str = ""
    """The bundle file for approvals, if they are needed."""

    def step(self, action: str, says: str, effect: Effect = Effect.CHANGE, *step_inputs: Inputs, **texts: str) -> Step:
        """Return a step that the admin runs through the client host, with the inputs of its kind beside these."""
        inputs = {name: text for group in (self, *step_inputs) for name, text in group.stored().items()}
        return Step(action=action, says=says, effect=effect, inputs={**inputs, **texts})
