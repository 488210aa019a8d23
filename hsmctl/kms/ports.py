"""Interfaces to KMS and EC2. Key stores are read through `aws.ports.KeyStores`.

Every method raises Denied if IAM or a key policy refuses, Conflict if the service refuses, and Unreachable without an
answer. A change without an answer may have happened.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.base.secret import Secret
    from hsmctl.kms.rules.key import KmsKey, NewKmsKey
    from hsmctl.kms.rules.usage import LastUse
    from hsmctl.net.rules.security_group import SecurityGroup


class StoreChanges(Protocol):
    """Changes of key stores."""

    def create(self, name: str, cluster_id: str, trust_anchor: str, password: Secret) -> str:
        """Create a disconnected key store; returns its id."""
        ...

    def connect(self, store_id: str) -> None:
        """Start to connect."""
        ...

    def disconnect(self, store_id: str) -> None:
        """Start to disconnect."""
        ...

    def give_password(self, store_id: str, password: Secret) -> None:
        """Give KMS the password of kmsuser; it is not changed in the cluster."""
        ...

    def move(self, store_id: str, cluster_id: str) -> None:
        """Make the key store use a clone of its cluster."""
        ...

    def delete(self, store_id: str) -> None:
        """Delete a disconnected key store without keys."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportParameters:
    """The RSA public key of KMS for one import, and the token that belongs to it."""

    modulus: bytes
    exponent: bytes
    token: bytes = field(repr=False)


class KmsKeys(Protocol):
    """The KMS keys of the account in this region."""

    def ids(self) -> Sequence[str]:
        """The ids of all keys."""
        ...

    def aliases(self) -> Mapping[str, str]:
        """The id of the key of each alias."""
        ...

    def describe(self, name: str) -> KmsKey | None:
        """The key with this id, ARN or alias, without its aliases; None if KMS says that it does not exist."""
        ...

    def tags(self, key_id: str) -> Mapping[str, str]:
        """The tags of a key."""
        ...

    def last_use(self, key_id: str) -> LastUse:
        """The last successful cryptographic operation."""
        ...

    def public_key(self, key_id: str) -> bytes:
        """The public key, DER."""
        ...

    def create(self, new: NewKmsKey) -> str:
        """Create a key without its alias; returns its id."""
        ...

    def create_alias(self, alias: str, key_id: str) -> None:
        """Add an alias."""
        ...

    def enable(self, key_id: str) -> None:
        """Enable a key."""
        ...

    def disable(self, key_id: str) -> None:
        """Disable a key."""
        ...

    def schedule_deletion(self, key_id: str, days: int) -> datetime | None:
        """Have a key deleted after a waiting period; returns its end, if KMS knows it."""
        ...

    def cancel_deletion(self, key_id: str) -> None:
        """End the waiting period; the key is then disabled."""
        ...

    def import_parameters(self, key_id: str, algorithm: str) -> ImportParameters:
        """A new wrapping key of KMS for this WrappingAlgorithm."""
        ...

    def import_material(self, key_id: str, token: bytes, wrapped: bytes, expires: datetime | None) -> None:
        """Import wrapped key material."""
        ...


class StoreNetwork(Protocol):
    """The parts of a cluster's network that KMS checks, besides its subnets."""

    def public_subnets(self, cluster: Cluster) -> Collection[str]:
        """The cluster's subnets with a route to an internet gateway."""
        ...

    def group(self, cluster: Cluster) -> SecurityGroup | None:
        """The cluster's security group; None if it was deleted."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsPorts:
    """All interfaces of this area."""

    stores: StoreChanges
    keys: KmsKeys
    network: StoreNetwork
