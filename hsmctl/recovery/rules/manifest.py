"""Defines the manifest, a list of a healthy cluster's keys and users, and compares a backup with it.

`recovery manifest` builds the entries from what cloudhsm-cli reports, and signs them. The restore test (`backup drill`)
builds the same entries for a restored cluster, and `differences` finds those that are missing or changed. A key's value
is represented only by its check value or a digest of its public part.
"""

from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from hashlib import sha256

from hsmctl.base.marks import Mark
from hsmctl.base.scale import Scale
from hsmctl.base.text_format import printable, short_label
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser, Role
from hsmctl.sync.rules.listing.key_scope import KeyScope, UnlistedReason, UnlistedUser

USER = "user"
"""The `kind` of a user's entry."""
_POINT_BYTES = (133, 97, 65, 57, 32)
"""The lengths of raw EC points. Some releases of cloudhsm-cli print a DER header before them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ManifestEntry:
    """One key or user; nothing in it is secret."""

    kind: str
    """`user`, or the class of a key."""
    name: str
    reference: str = ""
    """The key reference of cloudhsm-cli; empty for a user."""
    check_value: str = ""
    public_sha256: str = ""
    """The digest of an RSA modulus or an EC point."""
    attributes: Mapping[str, str]
    """The compared properties as text, by name. A user has `role`, `locked`, `mfa` and `quorum`. A key has `key-type`,
    `id`, its boolean attributes, and the space-separated user names in `owners` and `shared-users`."""

    @property
    def fingerprint(self) -> str:
        """The text that represents a key's value; empty for users, and for keys that reveal nothing of it."""
        return self.check_value + self.public_sha256

    @property
    def users(self) -> set[str]:
        """The owner of a key, and the users that it is shared with."""
        return {*self.attributes.get("owners", "").split(), *self.attributes.get("shared-users", "").split()}


@dataclass(frozen=True, slots=True, kw_only=True)
class Manifest:
    """The users and keys that a cluster had at one time."""

    cluster_id: str
    taken_at: datetime
    as_user: str
    """The first of `listed_by`."""
    listed_by: tuple[str, ...]
    """The crypto users that listed the keys."""
    has_all_keys: bool
    """Whether every crypto user listed its keys, or CloudWatch counted no key beyond those listed."""
    hidden_keys: int
    """The number of token keys that CloudWatch counted beyond those listed; they belong to other users."""
    users: tuple[ManifestEntry, ...]
    keys: tuple[ManifestEntry, ...]

    @property
    def scope(self) -> KeyScope:
        """Whose keys the manifest lists, and which crypto users it leaves out."""
        crypto_users = (user.name for user in self.users if user.attributes.get("role") == Role.CRYPTO_USER)
        unlisted = (
            UnlistedUser(user=name, reason=UnlistedReason.NOT_ASKED, why="the manifest does not have its keys")
            for name in crypto_users
            if name not in self.listed_by
        )
        # No hidden keys in an incomplete manifest means that the total is unknown, not that it is this number.
        counted_keys = len(self.keys) + self.hidden_keys if self.has_all_keys or self.hidden_keys else None
        return KeyScope.of(len(self.keys), self.listed_by, unlisted, counted_keys)

    def keys_seen_by(self, users: Collection[str]) -> tuple[ManifestEntry, ...]:
        """Return the manifest's keys that these crypto users are known to have listed."""
        if {*users} >= {*self.listed_by}:
            return self.keys
        return tuple(key for key in self.keys if not key.users.isdisjoint(users))


class Mismatch(Scale):
    """How an entry differs in a backup, worst first."""

    MISSING = "missing", Mark.BAD
    DIFFERENT = "different", Mark.DIFFERENT
    ATTRIBUTES = "attributes", Mark.ATTRIBUTES


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupDifference:
    """A key or user that is missing from the restored backup or differs there; `says` describes how."""

    mismatch: Mismatch
    kind: str
    name: str
    reference: str = ""
    says: str

    def __str__(self) -> str:
        reference = f" ({self.reference})" if self.reference else ""
        return printable(f"{self.kind} {short_label(self.name)}{reference}: {self.says}")


def user_entries(users: Iterable[HsmUser]) -> tuple[ManifestEntry, ...]:
    """Return the entries of these users."""
    return tuple(
        ManifestEntry(
            kind=USER,
            name=user.name,
            attributes={"role": user.role, "locked": user.locked, "mfa": user.mfa, "quorum": user.quorum},
        )
        for user in users
    )


def key_entries(keys: Iterable[ReportedKey]) -> tuple[ManifestEntry, ...]:
    """Return the entries of the token keys; no backup holds session keys."""
    return tuple(_key_entry(key) for key in keys if key.token)


def _key_entry(key: ReportedKey) -> ManifestEntry:
    flags = {name: str(value).lower() for name, value in key.attributes.items() if isinstance(value, bool)}
    users = {"owners": " ".join(sorted(key.owners)), "shared-users": " ".join(sorted(key.shared))}
    return ManifestEntry(
        kind=key.object_class or "key",
        name=key.label,
        reference=key.reference,
        check_value=_normalize_hex(key.check_value),
        public_sha256=_public_digest(key),
        attributes={"key-type": key.key_type, "id": _normalize_hex(key.attributes.get("id")), **users, **flags},
    )


def _normalize_hex(value: object) -> str:
    return str(value or "").lower().removeprefix("0x")


def _public_digest(key: ReportedKey) -> str:
    """Return the SHA-256 of the key's RSA modulus or EC point; empty if it has neither."""
    point = _normalize_hex(key.attributes.get("ec-point"))
    point = next((point[-2 * size :] for size in _POINT_BYTES if len(point) >= 2 * size), point)
    public = _normalize_hex(key.attributes.get("modulus")).lstrip("0") or point
    if public:
        return sha256(public.encode()).hexdigest()
    return ""


_MATCH_KEYS: tuple[Callable[[ManifestEntry], Hashable], ...] = (
    lambda entry: (entry.kind, entry.name, entry.fingerprint, entry.reference),
    lambda entry: entry.fingerprint and (entry.kind, entry.name, entry.fingerprint),
    lambda entry: entry.reference and (entry.kind, entry.reference),
    lambda entry: entry.fingerprint and (entry.kind, entry.name),
)
"""The functions by whose result entries are paired, most reliable first. An empty result pairs nothing. Several are
needed because labels can repeat, and a restore to another HSM type may change key references."""


def differences(
    wanted: Sequence[ManifestEntry], restored: Sequence[ManifestEntry]
) -> tuple[tuple[BackupDifference, ...], int]:
    """Compare the manifest's entries with the restored ones.

    Returns the differences, worst first, and the number of restored entries that the manifest does not have.
    """
    all_differences: list[BackupDifference] = []
    for match_key in _MATCH_KEYS:
        pairs, wanted, restored = _pair_entries(wanted, restored, match_key)
        all_differences += filter(None, (_compare_pair(*pair) for pair in pairs))
    all_differences += [_difference(entry, Mismatch.MISSING, "missing in the backup") for entry in wanted]
    return tuple(sorted(all_differences, key=lambda difference: (difference.mismatch.rank, difference.name))), len(
        restored
    )


def _pair_entries(
    wanted: Sequence[ManifestEntry], restored: Sequence[ManifestEntry], match_key: Callable[[ManifestEntry], Hashable]
) -> tuple[list[tuple[ManifestEntry, ManifestEntry]], list[ManifestEntry], list[ManifestEntry]]:
    """Pair the entries with equal match keys; return the pairs and the unpaired entries of each side."""
    unpaired_restored: dict[Hashable, list[ManifestEntry]] = {}
    for entry in restored:
        unpaired_restored.setdefault(match_key(entry), []).append(entry)
    pairs = []
    unpaired_wanted = []
    for entry in wanted:
        if (match_value := match_key(entry)) and unpaired_restored.get(match_value):
            pairs.append((entry, unpaired_restored[match_value].pop()))
        else:
            unpaired_wanted.append(entry)
    return pairs, unpaired_wanted, [entry for entries in unpaired_restored.values() for entry in entries]


def _compare_pair(wanted: ManifestEntry, restored: ManifestEntry) -> BackupDifference | None:
    """Return how a pair differs; attributes that only one release of cloudhsm-cli prints are left out."""
    if wanted.fingerprint != restored.fingerprint:
        return _difference(wanted, Mismatch.DIFFERENT, "different key value in the backup")
    expected, actual = ({"label": entry.name, **entry.attributes} for entry in (wanted, restored))
    changed = [name for name in expected if actual.get(name, expected[name]) != expected[name]]
    says = "; ".join(
        f"{name} is {actual[name] or 'none'} in the backup, not {expected[name] or 'none'}" for name in changed
    )
    if changed:
        return _difference(wanted, Mismatch.ATTRIBUTES, says)
    return None


def _difference(entry: ManifestEntry, mismatch: Mismatch, says: str) -> BackupDifference:
    return BackupDifference(mismatch=mismatch, kind=entry.kind, name=entry.name, reference=entry.reference, says=says)
