"""Builds the rows of `kms key list`, each with any problem and its fix.

`key_reading.py` reads the KMS keys and their backing keys, and uses these functions to report missing and orphaned
backing keys, failed key stores, and imported material that expires.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum
from typing import Any

from hsmctl.aws.key_store import KeyStore
from hsmctl.base.command import Blank, Command
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant
from hsmctl.kms.rules.key import BEING_DELETED, KmsKey, KmsKeyState
from hsmctl.kms.rules.store import FAILED, next_command
from hsmctl.state.rules.kms_expiries import reimport_command
from hsmctl.state.rules.note_values import EXPIRY_WARNING, MaterialExpiry
from hsmctl.token.rules.key_record import key_of_inputs
from hsmctl.token.rules.pkcs11_uri import uri_of


class Backing(StrEnum):
    """What the cluster reports about the backing key; scripts read these words."""

    PRESENT = "present"
    MISSING = "missing"
    ORPHAN = "orphan"
    """The cluster has it, and KMS says that its KMS key does not exist."""
    ELSEWHERE = "elsewhere"
    """The backing key's KMS key belongs to another key store, account or region."""
    UNKNOWN = "unknown"
    NOT_COMPARED = "not compared"


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsKeyEntry:
    """One row of the list: a KMS key, a backing key, or both."""

    arn: str
    key: KmsKey | None = None
    store: str | None = None
    """The name of the key store; null for an imported key."""
    backing: Backing | None = None
    reference: str | None = None
    """The key-reference of the backing key."""
    problem: str | None = None
    fix: str | None = None

    @property
    def key_id(self) -> str:
        """The id of the KMS key."""
        return self.arn.rpartition("/")[2]

    @property
    def name(self) -> str:
        """The first alias of the KMS key, else its id."""
        return self.key.name if self.key else self.key_id

    @property
    def state(self) -> str:
        """The state of the KMS key or, for a backing key without one, `deleted` or `not listed`."""
        if self.key:
            return self.key.state
        if self.backing is Backing.ORPHAN:
            return "deleted"
        return "not listed"

    @property
    def mark(self) -> Mark:
        """The status symbol of the row."""
        if self.problem:
            return Mark.BAD if self.backing is Backing.MISSING else Mark.ATTENTION
        if self.backing is Backing.UNKNOWN:
            return Mark.UNREADABLE
        return Mark.REPORTED if self.key and self.key.state == KmsKeyState.ENABLED else Mark.UNPROVEN

    @property
    def deletion_date(self) -> str:
        """The day on which KMS deletes the key or its material; empty if none is set."""
        day = self.key and (self.key.deletion or self.key.expires)
        if day:
            return f"{day:%Y-%m-%d}"
        return ""


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsKeyList:
    """KMS keys and backing keys."""

    entries: tuple[KmsKeyEntry, ...]
    unknown: tuple[str, ...]
    """What could not be read; keys can then be missing from the list."""


def store_entry(key: KmsKey, store: KeyStore) -> KmsKeyEntry:
    """Return the row of a key in a key store.

    A failed key store is reported as a problem, because KMS can still show its keys as Enabled.
    """
    entry = KmsKeyEntry(arn=key.arn, key=key, store=store.name, backing=Backing.NOT_COMPARED)
    if store.state == FAILED:
        return replace(entry, problem="its key store has failed", fix=next_command(store))
    return entry


def _last_source(key: KmsKey, imports: Sequence[Mapping[str, Any]]) -> tuple[str, str]:
    """Return the URI and the cluster of the key that the journal says was last imported; both empty if none was."""
    for record in reversed(imports):
        if record.get("kms_key_id") == key.key_id:
            return uri_of(key_of_inputs(record).identity), record.get("source_cluster") or ""
    return "", ""


def expiries_after_listing(
    known: Mapping[str, MaterialExpiry],
    keys: Sequence[KmsKey],
    unread_ids: Collection[str],
    imports: Sequence[Mapping[str, Any]],
    now: datetime,
) -> dict[str, MaterialExpiry]:
    """Return the expiries to remember by key id, after all keys of the region were listed.

    KMS no longer tells the day once the material has expired, so the known one is kept then. Material that is gone
    before its day was deleted on purpose.
    """
    expiries = {key_id: expiry for key_id, expiry in known.items() if key_id in unread_ids}
    for key in keys:
        earlier = known.get(key.key_id)
        if key.state == KmsKeyState.PENDING_IMPORT:
            if earlier and earlier.expires <= now:
                expiries[key.key_id] = earlier
        elif key.expires and key.state not in BEING_DELETED:
            source, cluster_id = _last_source(key, imports)
            expiries[key.key_id] = MaterialExpiry(
                key_id=key.key_id, name=key.name, expires=key.expires, source=source, source_cluster=cluster_id
            )
    return expiries


def imported_entry(key: KmsKey, imports: Sequence[Mapping[str, Any]], now: datetime) -> KmsKeyEntry:
    """Return the row of an imported key, with a problem if its material is absent or expires soon.

    Args:
        imports: The journal's records of past imports, oldest first.
    """
    entry = KmsKeyEntry(arn=key.arn, key=key)
    fix = reimport_command(key.name, *_last_source(key, imports))
    if key.state == KmsKeyState.PENDING_IMPORT:
        return replace(entry, problem="it has no key material: never imported, expired or deleted", fix=fix)
    if key.expires and not key.deletion and key.expires - now < EXPIRY_WARNING:
        return replace(entry, problem=f"its key material expires on {instant(key.expires)}", fix=fix)
    return entry


def match_backing_key(entry: KmsKeyEntry, references: Mapping[str, str], *, whole: bool) -> KmsKeyEntry:
    """Return the row with the state of its backing key: present, missing or unknown.

    Args:
        references: The key reference of each backing key in the cluster, by label.
        whole: Whether `references` is known to be complete. If not, a key that it lacks is unknown rather than missing.
    """
    if entry.arn in references:
        return replace(entry, backing=Backing.PRESENT, reference=references[entry.arn])
    if not whole:
        return replace(entry, backing=Backing.UNKNOWN)
    return replace(
        entry,
        backing=Backing.MISSING,
        problem=(
            "its backing key is missing from the cluster (no key has its ARN as label), so its data cannot be decrypted"
        ),
        fix="restore a backup that contains it to a new cluster, then run "
        + Command("kms store repair", cluster=None, options={"--to-cluster": Blank("ID")}),
    )


def unmatched_entry(arn: str, reference: str, store: str, backing: Backing) -> KmsKeyEntry:
    """Return the row of a backing key that belongs to no listed key of the key store."""
    entry = KmsKeyEntry(arn=arn, store=store, backing=backing, reference=reference)
    if backing is not Backing.ORPHAN:
        return entry
    problem = f"the KMS key is deleted, but the cluster still has its backing key {reference}"
    return replace(entry, problem=problem, fix="see 'Orphans' in: hsmctl help kms")
