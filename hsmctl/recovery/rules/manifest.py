"""A manifest: the keys and users of a healthy cluster, and how a restored cluster differs from it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from hashlib import sha256

from hsmctl.base.marks import Mark
from hsmctl.base.scale import Scale
from hsmctl.base.text_format import brief, printable
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser, Role
from hsmctl.sync.rules.key_scope import KeyScope, UnlistedReason, UnlistedUser

USER = "user"
"""The `kind` of a user's entry."""
_POINT_BYTES = (133, 97, 65, 57, 32)
"""Lengths of bare EC points. Some releases print a DER header before them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ManifestEntry:
    """One key or user; nothing in it is secret."""

    kind: str
    """user, or the class of a key."""
    name: str
    reference: str = ""
    check_value: str = ""
    public_sha256: str = ""
    """The digest of an RSA modulus or an EC point."""
    attributes: Mapping[str, str]

    @property
    def fingerprint(self) -> str:
        """Return what stands for a key's value; empty for users and for keys without a check value."""
        return self.check_value + self.public_sha256

    @property
    def users(self) -> set[str]:
        """Return the owner of a key, and the users that it is shared with."""
        return {*self.attributes.get("owners", "").split(), *self.attributes.get("shared-users", "").split()}


@dataclass(frozen=True, slots=True, kw_only=True)
class Manifest:
    """What a cluster held at one time."""

    cluster_id: str
    taken_at: datetime
    as_user: str
    """The first of `listed_by`."""
    listed_by: tuple[str, ...]
    """The crypto users that listed the keys."""
    has_all_keys: bool
    hidden_keys: int
    """How many more token keys CloudWatch counted: those of other users."""
    users: tuple[ManifestEntry, ...]
    keys: tuple[ManifestEntry, ...]

    @property
    def scope(self) -> KeyScope:
        """Return whose keys it has."""
        crypto_users = (user.name for user in self.users if user.attributes.get("role") == Role.CRYPTO_USER)
        unlisted = (
            UnlistedUser(user=name, reason=UnlistedReason.NOT_ASKED, why="the manifest does not have its keys")
            for name in crypto_users
            if name not in self.listed_by
        )
        counted_keys = len(self.keys) + self.hidden_keys if self.has_all_keys or self.hidden_keys else None
        return KeyScope.of(len(self.keys), self.listed_by, unlisted, counted_keys)

    def keys_seen_by(self, users: Collection[str]) -> tuple[ManifestEntry, ...]:
        """Return the keys that these of its crypto users are known to have listed."""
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
    """A key or user that did not come back as the manifest has it."""

    mismatch: Mismatch
    kind: str
    name: str
    reference: str = ""
    says: str

    def __str__(self) -> str:
        reference = f" ({self.reference})" if self.reference else ""
        return printable(f"{self.kind} {brief(self.name)}{reference}: {self.says}")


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
        check_value=_hex(key.check_value),
        public_sha256=_public_digest(key),
        attributes={"key-type": key.key_type, "id": _hex(key.attributes.get("id")), **users, **flags},
    )


def _hex(value: object) -> str:
    return str(value or "").lower().removeprefix("0x")


def _public_digest(key: ReportedKey) -> str:
    point = _hex(key.attributes.get("ec-point"))
    point = next((point[-2 * size :] for size in _POINT_BYTES if len(point) >= 2 * size), point)
    public = _hex(key.attributes.get("modulus")).lstrip("0") or point
    if public:
        return sha256(public.encode()).hexdigest()
    return ""


_SAME: tuple[Callable[[ManifestEntry], Hashable], ...] = (
    lambda each: (each.kind, each.name, each.fingerprint, each.reference),
    lambda each: each.fingerprint and (each.kind, each.name, each.fingerprint),
    lambda each: each.reference and (each.kind, each.reference),
    lambda each: each.fingerprint and (each.kind, each.name),
)
"""What pairs two entries, surest first. Labels repeat, and a restore to another HSM type may change references."""


def differences(
    wanted: Sequence[ManifestEntry], restored: Sequence[ManifestEntry]
) -> tuple[tuple[BackupDifference, ...], int]:
    """Return how the restored entries differ, worst first, and how many of them the manifest does not have."""
    found: list[BackupDifference] = []
    for same in _SAME:
        pairs, wanted, restored = _pair_entries(wanted, restored, same)
        found += filter(None, (_compare_pair(*pair) for pair in pairs))
    found += [_difference(each, Mismatch.MISSING, "missing in the backup") for each in wanted]
    return tuple(sorted(found, key=lambda each: (each.mismatch.rank, each.name))), len(restored)


def _pair_entries(
    wanted: Sequence[ManifestEntry], restored: Sequence[ManifestEntry], same: Callable[[ManifestEntry], Hashable]
) -> tuple[list[tuple[ManifestEntry, ManifestEntry]], list[ManifestEntry], list[ManifestEntry]]:
    """Return the pairs, and what is left of both sides."""
    free: dict[Hashable, list[ManifestEntry]] = {}
    for entry in restored:
        free.setdefault(same(entry), []).append(entry)
    pairs = []
    left = []
    for entry in wanted:
        if (name := same(entry)) and free.get(name):
            pairs.append((entry, free[name].pop()))
        else:
            left.append(entry)
    return pairs, left, [entry for entries in free.values() for entry in entries]


def _compare_pair(wanted: ManifestEntry, restored: ManifestEntry) -> BackupDifference | None:
    """Return how a pair differs; attributes that only one release of cloudhsm-cli prints are left out."""
    if wanted.fingerprint != restored.fingerprint:
        return _difference(wanted, Mismatch.DIFFERENT, "different key value in the backup")
    then, now = ({"label": each.name, **each.attributes} for each in (wanted, restored))
    changed = [name for name in then if now.get(name, then[name]) != then[name]]
    says = "; ".join(f"{name} is {now[name] or 'none'} in the backup, not {then[name] or 'none'}" for name in changed)
    if changed:
        return _difference(wanted, Mismatch.ATTRIBUTES, says)
    return None


def _difference(entry: ManifestEntry, mismatch: Mismatch, says: str) -> BackupDifference:
    return BackupDifference(mismatch=mismatch, kind=entry.kind, name=entry.name, reference=entry.reference, says=says)
