"""The values that describe a login to a token, and the record of one that was refused.

`io/pin_breaker.py` stores a `RefusedLogin` for each PIN that a token rejects, and never tries that PIN again, so that
the user is not locked.
"""

from dataclasses import dataclass
from datetime import datetime

from hsmctl.base.secret import Secret


@dataclass(frozen=True, slots=True)
class Login:
    """A user and its password. CloudHSM's PKCS#11 PIN is `user:password`."""

    user: str
    password: Secret
    is_admin: bool = False
    """Nothing that is derived from an admin's password leaves this machine."""
    expects_refusal: bool = False
    """Whether it only tests that a new password is not set yet. A refusal is then recorded without a warning."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RefusedLogin:
    """A PIN that was refused and is not tried again."""

    cluster_or_token: str
    """The id of the cluster, or the name of the token, to which the user belongs."""
    user: str
    replica: str
    """The HSM or token that refused."""
    at: datetime
    fingerprint: str
    """A keyed digest of the PIN."""
    source: str = ""
    """Where the password was read. It is set only for a refusal from the team's shared state, which has no
    fingerprint."""
    is_outdated: bool = False
    """Whether another PIN of the user has been accepted or set since."""
    is_unanswered: bool = False
    """Whether it is blocked only because its logins got no answer."""
    unknown_message: str = ""
    """What the login failed with, if hsmctl does not know that message."""
