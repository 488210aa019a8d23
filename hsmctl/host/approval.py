"""Types for logging in to cloudhsm-cli as an admin, and for quorum approvals.

`AdminAccess` is stored with each step of a plan that an admin runs on a client host, so that another process can resume
it. `SigningKey` signs MFA and quorum tokens. `LoginGate` is how the PIN breaker sees every login.
"""

import hashlib
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from hsmctl.change.rules.inputs import Inputs
from hsmctl.host.rules.user import ADMIN_NAME

if TYPE_CHECKING:
    from hsmctl.token.login import Login
    from hsmctl.token.rules.replica import Replica

type LoginGate = Callable[[Replica, Login, float], AbstractContextManager[None]]
"""Returns a context manager around one login, which can refuse it and records a rejected password. Its arguments are
where the login happens, the credentials, and the deadline."""
type Approval = Mapping[str, Any]
"""A signed token file of cloudhsm-cli."""


@dataclass(frozen=True, slots=True)
class SigningKey:
    """A user's signing key, for MFA or for approvals."""

    public_key: str
    """PEM."""
    sign: Callable[[bytes], bytes]
    """Signs a SHA-256 digest with RSA PKCS#1 v1.5, or with ECDSA in ASN.1."""
    sign_data: Callable[[bytes], bytes] | None = None
    """Hashes and signs data, for a key whose HSM may require a hash other than SHA-256."""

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
    """Where the admin's password is stored; None for the location that hsmctl's settings give."""
    admin_key: str = ""
    """The admin's MFA key; empty without MFA."""
    bundle: str = ""
    """The file in which quorum approvals are collected; empty if none are needed."""
