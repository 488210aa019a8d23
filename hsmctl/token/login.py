"""The crypto user that logs in to a token, and logins that were refused."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from hsmctl.base.secret import Secret


@dataclass(frozen=True, slots=True)
class Login:
    """The crypto user and where its password is; the PIN of PKCS#11 is `user:password`."""

    user: str
    password: Secret


@dataclass(frozen=True, slots=True, kw_only=True)
class RefusedLogin:
    """A PIN that was refused and is not tried again."""

    cluster_or_token: str
    """Whose user it is: the cluster's id, or the token's name."""
    user: str
    replica: str
    """The HSM or token that refused."""
    at: datetime
    fingerprint: str
    """A keyed digest of the PIN."""
    source: str = ""
    """For a refusal of the shared state, which has no fingerprint: where the password was read."""
    is_outdated: bool = False
    """Whether another PIN of the user has been accepted or set since."""
