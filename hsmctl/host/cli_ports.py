"""The interface to cloudhsm-cli on a client host.

SDK 5 addresses clusters and never a single HSM, so every answer covers the HSMs that the host is connected to. If a
change is interrupted, the method raises Unreachable although the change may have happened; check before repeating it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from hsmctl.base.secret import Secret
    from hsmctl.host.rules.client_check import ClientConfiguration
    from hsmctl.host.rules.mtls import Anchor, MtlsEnforcement
    from hsmctl.host.rules.quorum import ApprovalBundle, QuorumToken, QuorumTopic
    from hsmctl.host.rules.reported import ReportedKey
    from hsmctl.host.rules.user import HsmInfo, HsmUser, Role
    from hsmctl.token.ports import Login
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


class UserSession(Protocol):
    """Commands on users."""

    def create_user(self, name: str, role: Role, password: Secret, approval: Approval | None = None) -> None:
        """Create the user on every connected HSM that lacks it."""
        ...

    def delete_user(self, name: str, role: str, approval: Approval | None = None) -> None:
        """Delete the user on every connected HSM."""
        ...

    def change_password(self, name: str, role: Role, password: Secret, approval: Approval | None = None) -> None:
        """Set the password. This unlocks the user and ends the quorum registration of a user with MFA."""
        ...

    def register_mfa(
        self, name: str, role: Role, password: Secret, factor: SigningKey, approval: Approval | None = None
    ) -> None:
        """Enable MFA. The key signs one token for each HSM; the password is set at the same time."""
        ...

    def deregister_mfa(self, name: str, role: Role, password: Secret, approval: Approval | None = None) -> None:
        """Disable MFA. The password is set at the same time, and a quorum registration ends."""
        ...

    def register_approver(self, factor: SigningKey) -> None:
        """Register the logged-in admin as an approver with this key."""
        ...


class QuorumSession(Protocol):
    """Commands on approvals."""

    def new_token(self, service: QuorumTopic) -> Approval:
        """Create a token to be signed. It is valid for one operation, in this session."""
        ...

    def set_quorum_value(self, service: QuorumTopic, value: int, approval: Approval | None = None) -> None:
        """Set the number of approvals that a service needs; 0 and 1 switch its quorum off."""
        ...

    def tokens(self) -> Sequence[QuorumToken] | None:
        """The open tokens; None if the cluster does not list them."""
        ...

    def delete_tokens(self, *, everybody: bool) -> None:
        """Delete the user's own tokens, or the tokens of all users."""
        ...


class MtlsSession(Protocol):
    """Commands on mutual TLS."""

    def register_anchor(self, certificate: str, approval: Approval | None = None) -> None:
        """Register a trust anchor, in PEM, on every connected HSM that lacks it."""
        ...

    def deregister_anchor(self, reference: str, approval: Approval | None = None) -> None:
        """Remove a trust anchor."""
        ...

    def enforcement(self) -> str:
        """The enforcement level: none or cluster."""
        ...

    def set_enforcement(self, level: MtlsEnforcement, approval: Approval | None = None) -> None:
        """Set whether every connection needs a client certificate."""
        ...


class KeySession(Protocol):
    """Commands on keys as a crypto user. A key is named by its reference, `0x…`.

    A change raises DeviceError with the HSM's message if it is refused, and UsageError if a value cannot be passed to
    cloudhsm-cli.
    """

    def keys(self, only: Mapping[str, str] | None = None) -> tuple[tuple[ReportedKey, ...], int | None]:
        """The keys that the user can see, and their number as the service reports it. No key is used.

        `only` filters by attributes, with cloudhsm-cli's names (`label`, `class`, `id` as `0x…`, `key-reference`).
        """
        ...

    def reference_pem(self, reference: str) -> str:
        """The file by which OpenSSL's engine and provider find a private key. It does not contain the key."""
        ...

    def set_attribute(self, reference: str, name: str, value: str, approval: Approval | None = None) -> None:
        """Set an attribute on every connected HSM, with name and value as cloudhsm-cli writes them: `true`, `0x0a`."""
        ...

    def share_key(self, reference: str, user: str, approval: Approval | None = None) -> None:
        """Share the key with another crypto user. Repeating it repairs HSMs that missed it."""
        ...

    def unshare_key(self, reference: str, user: str, approval: Approval | None = None) -> None:
        """Stop sharing the key with a user."""
        ...


class ConsoleSession(UserSession, QuorumSession, MtlsSession, KeySession, Protocol):
    """A logged-in session of cloudhsm-cli, for one thread."""


class Console(Protocol):
    """cloudhsm-cli on one host for one cluster, without a login."""

    @property
    def host(self) -> str:
        """The client host's name."""
        ...

    def hsms(self) -> tuple[HsmInfo, ...]:
        """The HSMs this host is connected to."""
        ...

    def users(self) -> tuple[HsmUser, ...]:
        """All users of the cluster."""
        ...

    def anchors(self) -> tuple[Anchor, ...]:
        """The trust anchors for client certificates."""
        ...

    def quorum(self) -> tuple[Mapping[str, int | None], Sequence[QuorumToken] | None]:
        """The approvals that each service needs, and the open tokens.

        No approvals are 0. None stands for a value about which HSMs disagree, and for tokens that are not listed.
        """
        ...

    def configuration(self) -> ClientConfiguration:
        """The configuration of cloudhsm-cli on this host."""
        ...

    def activate(self, password: Secret) -> None:
        """Set the password of the first admin, which makes the cluster ACTIVE.

        Raises:
            Conflict: the cluster is activated already.
        """
        ...

    def login(
        self, login: Login, role: Role, factor: SigningKey | None = None
    ) -> AbstractContextManager[ConsoleSession]:
        """Log in. The session and its tokens end with the context.

        `factor` is the MFA key. A user with MFA cannot log in without it.

        Raises:
            Denied: the password was not sent: the user is locked or differs between HSMs, or it was refused before.
            PinRefused: the cluster refused the password.
        """
        ...


class Consoles(Protocol):
    """The client hosts of the context with cloudhsm-cli."""

    def names(self) -> tuple[str, ...]:
        """The names of the hosts, in the order of the context; `local` is this machine."""
        ...

    def open(self, host: str, cluster_id: str, config: str = "") -> AbstractContextManager[Console]:
        """Open cloudhsm-cli on a host, for one cluster; `config` is a file there that replaces its configuration.

        Raises:
            Conflict: no such host, no cloudhsm-cli on it, or the cluster is not in its configuration.
            Denied: its host key is unknown, changed or revoked, or it refused the login.
            Unreachable: it did not answer.
        """
        ...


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


class Bundles(Protocol):
    """The files that carry requests for approval."""

    def write(self, path: str, bundle: ApprovalBundle) -> None:
        """Write the bundle. An earlier file is replaced.

        Raises:
            UsageError: the file cannot be written.
        """
        ...

    def read(self, path: str) -> ApprovalBundle:
        """Read a bundle.

        Raises:
            UsageError: the file is missing, not readable, or not a bundle.
            Conflict: a newer hsmctl wrote it.
        """
        ...

    def collect(self, path: str) -> ApprovalBundle:
        """Read a bundle with the signatures of its copies: files in the same folder whose names begin with its name."""
        ...
