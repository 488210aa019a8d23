"""Reads KMS keys: those of key stores and imported ones, their backing keys in the cluster, and their use."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

from hsmctl.aws.key_store import KeyStore
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.fanout import each
from hsmctl.base.text_format import counted
from hsmctl.change.rules.plan import Precondition
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.user import KMS_USER
from hsmctl.key.admins import Admins
from hsmctl.key.rules.kms_keys import IMPORT_RECORD
from hsmctl.kms.io.keys import AwsKmsKeys
from hsmctl.kms.rules.key import KmsKey, KmsOrigin, key_reference
from hsmctl.kms.rules.key_list import Backing, KmsKeyList, compared, imported_entry, store_entry, unmatched_entry
from hsmctl.kms.rules.usage import KmsKeyUsage, LastUse, callers
from hsmctl.kms.store_checks import StoreChecks
from hsmctl.status.io.cloudtrail import AwsCloudTrail
from hsmctl.sync.key_listing import KeyListings
from hsmctl.token.rules.key import is_kms_label

_HISTORY = timedelta(days=90)
_NAMED = 3
"""How many keys a message names."""


class KmsKeyReader(Service):
    """Reads KMS keys; none is used."""

    def find(self, name: str) -> KmsKey:
        """The key with this id, ARN or alias.

        Raises:
            Conflict: there is none.
        """
        reference = key_reference(name)
        key = self._kms.describe(reference)
        if key is None:
            why = f"this account has none in {self.plane.region}"
            raise Conflict(f"no KMS key {reference}", why, Command("kms key list", cluster=None))
        if reference.startswith("alias/"):
            return replace(key, aliases=(reference,))
        return key

    def all(self) -> tuple[Sequence[KmsKey], Mapping[str, HsmctlError]]:
        """The account's own keys by name, and the errors of those that cannot be read. KMS has no filter for them."""
        aliases: dict[str, tuple[str, ...]] = {}
        for alias, key_id in sorted(self._kms.aliases().items()):
            aliases[key_id] = (*aliases.get(key_id, ()), alias)
        ids = [key_id for key_id in self._kms.ids() if not aliases.get(key_id, ("",))[0].startswith("alias/aws/")]
        found = dict(each(ids, self._kms.describe, clock=self.clock))
        read = (one.value for one in found.values() if isinstance(one, Ok) and one.value)
        keys = sorted((replace(key, aliases=aliases.get(key.key_id, ())) for key in read), key=lambda key: key.name)
        return keys, {key_id: one.error for key_id, one in found.items() if isinstance(one, Failed)}

    def list(self, stores: Sequence[KeyStore], *, imported: bool) -> KmsKeyList:
        """The keys of these key stores, then those with imported material if they are wanted."""
        keys, errors = self.all()
        entries = [store_entry(key, store) for store in stores for key in keys if key.store_id == store.store_id]
        imported_keys = [key for key in keys if key.origin == KmsOrigin.IMPORTED]
        if imported and imported_keys:
            imports = self._imports()
            entries += [imported_entry(key, imports, self.clock.now()) for key in imported_keys]
        return KmsKeyList(entries=tuple(entries), unknown=(_unread(errors),) if errors else ())

    def _imports(self) -> Sequence[Mapping[str, Any]]:
        """They only complete the advice, so a journal that cannot be read counts as empty."""
        try:
            return list(self.journal.summary().records_of(IMPORT_RECORD))
        except HsmctlError:
            return ()

    def compare(self, store: KeyStore, access: AdminAccess) -> KmsKeyList:
        """The keys of a key store beside the labels that an admin sees in its cluster.

        Nobody logs in as kmsuser, so the key store can stay connected.
        """
        listed = self.list((store,), imported=False)
        references, gap = self._backing_keys(store, access)
        entries = [compared(entry, references, whole=not gap) for entry in listed.entries]
        others = sorted(references.keys() - {entry.arn for entry in entries})
        here = f":kms:{self.plane.region}:{self.account.caller().account}:"
        entries += [unmatched_entry(arn, references[arn], store.name, self._whose(arn, store, here)) for arn in others]
        return KmsKeyList(entries=tuple(entries), unknown=(*listed.unknown, *filter(None, [gap])))

    def none_in(self, store: KeyStore, what: str, chosen: Callable[[KmsKey], bool]) -> Precondition:
        """Whether the key store has none of the chosen keys; unknown if a key cannot be read."""
        try:
            keys, errors = self.all()
        except (Denied, Unreachable) as error:
            return Precondition(what=what, holds=False, unknown=True, why=str(error))
        if names := [key.name for key in keys if key.store_id == store.store_id and chosen(key)]:
            return Precondition(what=what, holds=False, why=_some(names))
        return Precondition(what=what, holds=not errors, unknown=bool(errors), why=_unread(errors) if errors else "")

    def last_use(self, key: KmsKey) -> Outcome[LastUse]:
        """The last use as KMS recorded it."""
        try:
            return Ok(self._kms.last_use(key.key_id))
        except HsmctlError as error:
            return Failed(error)

    def usage(self, key: KmsKey, since: datetime) -> KmsKeyUsage:
        """The last use, and the callers since then. CloudTrail cannot be searched for the uses of one key."""
        now = self.clock.now()
        last = self.last_use(key)
        use, unknown = (last.value, ()) if isinstance(last, Ok) else (None, (f"last use: {last.error}",))
        found = KmsKeyUsage(key=key, last_use=use, since=None, callers=(), unknown=unknown)
        since = max(since, now - _HISTORY)
        try:
            read = self.use(AwsCloudTrail).of_kms(since, now)
        except (Denied, Unreachable) as error:
            return replace(found, unknown=(*unknown, f"callers: {error}"))
        if read.cut:
            since = min((event.at for event in read.events), default=now)
            cut = f"earlier callers: only the latest {len(read.events):,} KMS events were read"
            found = replace(found, unknown=(*unknown, cut))
        return replace(found, since=since, callers=callers(key.arn, read.events))

    @property
    def _kms(self) -> AwsKmsKeys:
        return self.use(AwsKmsKeys)

    def _backing_keys(self, store: KeyStore, access: AdminAccess) -> tuple[Mapping[str, str], str]:
        """The references of the cluster's backing keys by label, and why they may not be all."""
        cluster = self.use(StoreChecks).cluster(store)
        if cluster is None:
            return {}, f"{store.cluster_id} was deleted"
        with self.use(Admins).logged_in(access) as (console, session):
            (keys, total) = session.keys()
            connected = len(console.hsms())
        references = {key.label: key.reference for key in keys if is_kms_label(key.label)}
        # AWS does not say whether an admin lists the keys of other users; a backing key or the count shows that.
        lists_all = bool(references) or self.use(KeyListings).count(cluster).beside(len(keys)) == len(keys)
        gaps = {
            f"{console.host} is connected to {counted(connected, 'HSM')} only": connected < cluster.member_count,
            f"the cluster listed {len(keys)} of {total} keys": total not in (None, len(keys)),
            f"the cluster lists no keys for {access.admin}": not keys,
            f"{access.admin} may not see the keys of {KMS_USER}": not lists_all,
        }
        return references, next((gap for gap, applies in gaps.items() if applies), "")

    def _whose(self, arn: str, store: KeyStore, here: str) -> Backing:
        """What a backing key without a listed KMS key is. KMS is asked again: the key can be new."""
        if here not in arn:
            return Backing.ELSEWHERE
        try:
            key = self._kms.describe(arn)
        except HsmctlError:
            return Backing.UNKNOWN
        if key is None:
            return Backing.ORPHAN
        return Backing.PRESENT if key.store_id == store.store_id else Backing.ELSEWHERE


def _some(names: Sequence[str]) -> str:
    return ", ".join(names[:_NAMED]) + (f" and {len(names) - _NAMED} more" if len(names) > _NAMED else "")


def _unread(errors: Mapping[str, HsmctlError]) -> str:
    return f"{counted(len(errors), 'KMS key')} cannot be read ({_some(sorted(errors))}): {errors[min(errors)]}"
