"""The values that say where keys are read, and what was read there.

A `Replica` is one place where keys can be listed separately: a PKCS#11 token, a whole CloudHSM cluster (its library
shows it as one token), or a single HSM of the lab. An `Inventory` is the list of its objects, and a `Reading` is a
replica with its inventory or its error. An *entry* is a token's table in the settings.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime

from hsmctl.base.errors import Denied
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.text_format import pluralize
from hsmctl.token.rules.key import Key, ObjectClass

CLI_ADDRESS = "cloudhsm-cli"
"""The address of a cluster that is reached only through cloudhsm-cli on a client host, without PKCS#11."""
_KEY_CLASSES = (ObjectClass.SECRET, ObjectClass.PRIVATE, ObjectClass.PUBLIC)
LIBRARY_FILE = "libcloudhsm_pkcs11.so"
IMPLIED_ADDRESS = f"clients:{LIBRARY_FILE}"
"""The address of a cluster's token without an entry. The client host is chosen when the token is opened."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Replica:
    """An HSM or token that should hold the keys."""

    name: str
    """The HSM's id or the token's name."""
    group: str = ""
    """Its Availability Zone or site."""
    address: str = ""
    """The address of its PKCS#11 token: `tls:127.16.1.10:2223`, `module:/usr/lib/...`."""
    cluster_id: str = ""
    """The id of its cluster, whose users it shares; empty for a token with its own users."""
    absent: str = ""
    """Why it cannot be read yet, for example because the HSM is being created; empty if it can be read."""
    hsm_type: str = ""
    """The CloudHSM type, such as `hsm2m.medium`, which sets the capacity; empty for other tokens."""
    expected_cluster: str = field(default="", compare=False)
    """For a CloudHSM library whose token names no cluster: the cluster that was asked about, which it must serve."""
    user: str = ""
    """The crypto user who was chosen to log in; empty for that of the token's entry or of the cluster."""

    @classmethod
    def through_cli(cls, cluster_id: str, user: str) -> Replica:
        """Return the replica of a cluster that is reached through cloudhsm-cli alone."""
        return cls(name=cluster_id, address=CLI_ADDRESS, cluster_id=cluster_id, user=user)

    @classmethod
    def implied(cls, cluster_id: str) -> Replica:
        """Return the token of a cluster that has no entry: CloudHSM's library on one of its client hosts."""
        return cls(name=cluster_id, address=IMPLIED_ADDRESS, cluster_id=cluster_id)

    @property
    def known_cluster_id(self) -> str:
        """The cluster that the replica belongs to or is expected to; empty if there is none."""
        return self.cluster_id or self.expected_cluster

    @property
    def is_implied(self) -> bool:
        """Whether this is the token of a cluster that has no entry."""
        return self.address == IMPLIED_ADDRESS

    @property
    def is_cli_only(self) -> bool:
        """Whether this is a cluster that is reached through cloudhsm-cli alone."""
        return self.address == CLI_ADDRESS

    def __str__(self) -> str:
        """Return the name, as messages print it."""
        return self.name

    @property
    def is_single_hsm(self) -> bool:
        """Whether this is one HSM of a cluster, which only a lab offers."""
        return self.address.startswith("tls:")

    def permanent_id(self, serial: str) -> str:
        """Return a permanent id of the token: its cluster id, or else its serial number.

        A token without a serial number, or with one of only zeros, has only its name, which is valid only in the
        current settings.
        """
        return self.cluster_id or (serial if serial.strip("0 ") else self.name)


@dataclass(frozen=True, slots=True, kw_only=True)
class Inventory:
    """The objects on one replica that one user can see."""

    keys: tuple[Key, ...]
    taken_at: datetime
    user: str
    total: int | None = None
    """All token objects on the replica, whoever owns them; None if it does not report the number."""
    unreadable: tuple[str, ...] = ()
    """The library's error for each object that it found and refused to read."""
    keys_by_user: Mapping[str, tuple[Key, ...]] = field(default_factory=dict, compare=False)
    """The objects that each crypto user sees, `user` first, if `keys` merges the listings of several."""

    @property
    def by_user(self) -> Mapping[str, tuple[Key, ...]]:
        """The objects that each user sees, by the user's name in lower case."""
        return self.keys_by_user or {self.user.lower(): self.keys}

    @property
    def users(self) -> tuple[str, ...]:
        """The users whose keys are listed, in lower case."""
        return tuple(self.by_user)

    @property
    def key_count(self) -> int:
        """The number of listed keys as AWS counts them: without certificates and data objects."""
        return sum(key.identity.object_class in _KEY_CLASSES for key in self.keys)

    @property
    def total_keys(self) -> int | None:
        """The value of `total`, less the certificates and data objects that were listed."""
        if self.total is None:
            return None
        return self.total - len(self.keys) + self.key_count

    @property
    def gap(self) -> str:
        """A sentence that says how many objects could not be read, and why; empty if all were read."""
        if not self.unreadable:
            return ""
        return f"{pluralize(len(self.unreadable), 'object')} could not be read ({self.unreadable[0]})"


@dataclass(frozen=True, slots=True)
class Reading:
    """The result of reading one replica."""

    replica: Replica
    outcome: Outcome[Inventory]

    @property
    def was_refused(self) -> bool:
        """Whether the replica answered and refused access."""
        return isinstance(self.outcome, Failed) and isinstance(self.outcome.error, Denied)


def inventories_of(readings: Iterable[Reading]) -> list[Inventory]:
    """Return the inventories of the replicas that could be read."""
    return [reading.outcome.value for reading in readings if isinstance(reading.outcome, Ok)]
