"""Reads KMS keys that are in CloudHSM key stores or have imported material, and finds out who uses them.

`kms key list` and `kms key usage` print the results, and plans use them for their preconditions. A key of a key store
has a backing key: an AES key in the cluster whose label is the KMS key's ARN. `KmsKeyReader.compare` matches the two,
to find missing backing keys and orphans whose KMS key is gone.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

from hsmctl.aws.key_store import KeyStore
from hsmctl.base.command import Command
from hsmctl.base.errors import Denied, HsmctlError, NotFound, Unreachable
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.fanout import fan_out
from hsmctl.base.text_format import join_first_names, pluralize
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.user import KMS_USER
from hsmctl.key.admin_login.admins import Admins
from hsmctl.key.rules.kms_keys import IMPORT_RECORD
from hsmctl.kms.expiry_notes import ExpiryNotes
from hsmctl.kms.io.keys import AwsKmsKeys
from hsmctl.kms.rules.key import KmsKey, KmsOrigin, key_reference
from hsmctl.kms.rules.key_list import (
    Backing,
    KmsKeyList,
    imported_entry,
    match_backing_key,
    store_entry,
    unmatched_entry,
)
from hsmctl.kms.rules.usage import KmsKeyUsage, LastUse, callers
from hsmctl.kms.store_checks import StoreChecks
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.remember import remember
from hsmctl.state.rules.lost_keys import DISMISSAL_RECORD, ExpectedBy, dismissed_loss_ids, loss_id_of
from hsmctl.state.rules.observation import Memory, Observation, Scope, Sighting
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.listing.key_listing import count_still_connected
from hsmctl.token.rules.key import is_kms_label

_CLOUDTRAIL_HISTORY = timedelta(days=90)
_MAX_NAMES_SHOWN = 3
"""The most keys that a message lists by name."""


class KmsKeyReader(Service):
    """Reads KMS keys, without performing any cryptographic operation with them."""

    def find(self, name: str) -> KmsKey:
        """Return the key with this id, ARN or alias; raise Conflict if there is none."""
        reference = key_reference(name)
        key = self._kms.describe(reference)
        if key is None:
            why = f"this account has none in {self.plane.region}"
            raise NotFound(f"no KMS key {reference}", why, Command("kms key list", cluster=None))
        if reference.startswith("alias/"):
            return replace(key, aliases=(reference,))
        return key

    def all(self) -> tuple[Sequence[KmsKey], Mapping[str, HsmctlError]]:
        """Return the keys that AWS does not manage, sorted by name, and the errors of unreadable ones, by id.

        KMS cannot filter its list, so each key is described separately.
        """
        aliases: dict[str, tuple[str, ...]] = {}
        for alias, key_id in sorted(self._kms.aliases().items()):
            aliases[key_id] = (*aliases.get(key_id, ()), alias)
        ids = [key_id for key_id in self._kms.ids() if not aliases.get(key_id, ("",))[0].startswith("alias/aws/")]
        outcomes = dict(fan_out(ids, self._kms.describe, clock=self.clock))
        described = (outcome.value for outcome in outcomes.values() if isinstance(outcome, Ok) and outcome.value)
        keys = sorted(
            (replace(key, aliases=aliases.get(key.key_id, ())) for key in described), key=lambda key: key.name
        )
        return keys, {key_id: outcome.error for key_id, outcome in outcomes.items() if isinstance(outcome, Failed)}

    def list(self, stores: Sequence[KeyStore], *, imported: bool) -> KmsKeyList:
        """List the keys of these key stores, followed by those with imported material if `imported` is set."""
        keys, errors = self.all()
        entries = [store_entry(key, store) for store in stores for key in keys if key.store_id == store.store_id]
        imported_keys = [key for key in keys if key.origin == KmsOrigin.IMPORTED]
        imports = self._journal_records(IMPORT_RECORD) if imported_keys else ()
        self.use(ExpiryNotes).note_listing(imported_keys, errors, imports)
        if imported:
            entries += [imported_entry(key, imports, self.clock.now()) for key in imported_keys]
        return KmsKeyList(entries=tuple(entries), unknown=(_describe_errors(errors),) if errors else ())

    def _journal_records(self, kind: str) -> Sequence[Mapping[str, Any]]:
        """An unreadable journal counts as empty: advice is then less specific, and a dismissed loss is reported."""
        try:
            return list(self.journal.summary().records_of(kind))
        except HsmctlError:
            return ()

    def compare(self, store: KeyStore, access: AdminAccess) -> KmsKeyList:
        """Match the keys of a key store with the backing keys that an admin sees in its cluster.

        A KMS key without a backing key counts as missing only if the cluster's listing is complete (`whole`). The
        result's `unknown` has a sentence for each thing that could not be read. Missing backing keys are stored as
        problems of the cluster.

        Nobody logs in as kmsuser, so the key store can stay connected.
        """
        memory = recall_if_readable(self.connection.history, store.cluster_id, self.clock.now())
        listed = self.list((store,), imported=False)
        references, incomplete_reason = self._read_backing_keys(store, access)
        entries = [match_backing_key(entry, references, whole=not incomplete_reason) for entry in listed.entries]
        unmatched_arns = sorted(references.keys() - {entry.arn for entry in entries})
        account_arn_part = f":kms:{self.plane.region}:{self.account.caller().account}:"
        entries += [
            unmatched_entry(arn, references[arn], store.name, self._classify_unmatched(arn, store, account_arn_part))
            for arn in unmatched_arns
        ]
        compared = KmsKeyList(entries=tuple(entries), unknown=(*listed.unknown, *filter(None, [incomplete_reason])))
        dismissed_ids = dismissed_loss_ids(self._journal_records(DISMISSAL_RECORD), [store.cluster_id])
        observation = _observe(compared, store, dismissed_ids, self.clock.now())
        if not incomplete_reason:
            observation = replace(observation, sightings=self._sightings(compared, store, memory))
        remember(self.connection.history, store.cluster_id, memory, [observation])
        return compared

    def _sightings(self, compared: KmsKeyList, store: KeyStore, memory: Memory) -> dict[str, Sighting]:
        """Return a sighting for each lost backing key that is back, or whose KMS key has been deleted."""
        backings = {entry.key_id: entry.backing for entry in compared.entries if entry.key}
        sightings = {}
        for problem in unclosed_problems(memory.observations):
            loss = problem.finding
            if loss.subject != ExpectedBy.KEY_STORE.subject(store.store_id):
                continue
            key_id = loss_id_of(loss)
            if backings.get(key_id) is Backing.PRESENT:
                sightings[loss.problem_id] = Sighting.IN_ORDER
            elif key_id not in backings and self._is_deleted(key_id):
                sightings[loss.problem_id] = Sighting.DELETED
        return sightings

    def _is_deleted(self, key_id: str) -> bool:
        """Return whether KMS says that the key does not exist."""
        try:
            return self._kms.describe(key_id) is None
        except HsmctlError:
            return False

    def check_no_keys_match(self, store: KeyStore, what: str, matches: Callable[[KmsKey], bool]) -> Precondition:
        """Return a precondition that holds if no key of the key store matches; unknown if a key is unreadable.

        Args:
            what: The text of the precondition.
        """
        try:
            keys, errors = self.all()
        except (Denied, Unreachable) as error:
            return Precondition(what=what, holds=False, unknown=True, why=str(error))
        if names := [key.name for key in keys if key.store_id == store.store_id and matches(key)]:
            return Precondition(what=what, holds=False, why=join_first_names(names, _MAX_NAMES_SHOWN))
        return Precondition(
            what=what, holds=not errors, unknown=bool(errors), why=_describe_errors(errors) if errors else ""
        )

    def last_use(self, key: KmsKey) -> Outcome[LastUse]:
        """Return the key's last use as KMS recorded it, or the error of reading it."""
        try:
            return Ok(self._kms.last_use(key.key_id))
        except HsmctlError as error:
            return Failed(error)

    def usage(self, key: KmsKey, since: datetime) -> KmsKeyUsage:
        """Return the key's last use, and its callers since the given time, at most 90 days back.

        CloudTrail cannot be searched for the uses of one key, so all KMS events are read and then filtered. If only the
        latest events could be read (`trail.cut`), the result's `since` is the time of the oldest of them. It is None if
        CloudTrail could not be read at all. `unknown` has a sentence for each part that is missing.
        """
        now = self.clock.now()
        outcome = self.last_use(key)
        last_use, unknown = (outcome.value, ()) if isinstance(outcome, Ok) else (None, (f"last use: {outcome.error}",))
        key_usage = KmsKeyUsage(key=key, last_use=last_use, since=None, callers=(), unknown=unknown)
        since = max(since, now - _CLOUDTRAIL_HISTORY)
        try:
            trail = self.use(AwsCloudTrail).kms_events(since, now)
        except (Denied, Unreachable) as error:
            return replace(key_usage, unknown=(*unknown, f"callers: {error}"))
        if trail.cut:
            since = min((event.at for event in trail.events), default=now)
            truncation_note = f"earlier callers: only the latest {len(trail.events):,} KMS events were read"
            key_usage = replace(key_usage, unknown=(*unknown, truncation_note))
        return replace(key_usage, since=since, callers=callers(key.arn, trail.events))

    @property
    def _kms(self) -> AwsKmsKeys:
        return self.use(AwsKmsKeys)

    def _read_backing_keys(self, store: KeyStore, access: AdminAccess) -> tuple[Mapping[str, str], str]:
        """Return the key reference of each backing key by its label, and why the list may be incomplete.

        The reason is empty if the list is complete; only then can a backing key be reported as missing.
        """
        cluster = self.use(StoreChecks).cluster(store)
        if cluster is None:
            return {}, f"{store.cluster_id} was deleted"
        with self.use(Admins).logged_in(access) as (console, session):
            hsms_before = session.known_hsms()
            (keys, total) = session.keys()
            connected = count_still_connected(hsms_before, session.hsms())
        references = {key.label: key.reference for key in keys if is_kms_label(key.label)}
        # AWS does not document whether admins see other users' keys. A backing key or a matching count proves it.
        # The count is CloudWatch's number of keys in the cluster; it is None if it matches only while it is changing.
        lists_all = bool(references) or self.use(KeyListings).count(cluster).comparable_count(len(keys)) == len(keys)
        reasons = {
            f"{console.host} is connected to {pluralize(connected, 'HSM')} only": connected < cluster.member_count,
            f"the cluster listed {len(keys)} of {total} keys": total not in (None, len(keys)),
            f"the cluster lists no keys for {access.admin}": not keys,
            f"{access.admin} may not see the keys of {KMS_USER}": not lists_all,
        }
        return references, next((reason for reason, applies in reasons.items() if applies), "")

    def _classify_unmatched(self, arn: str, store: KeyStore, account_arn_part: str) -> Backing:
        """Classify a backing key that belongs to no listed KMS key. KMS is asked again, since the key may be new.

        The backing key is an ORPHAN only if KMS says that its key does not exist. ELSEWHERE means that the KMS key
        belongs to another account or region, which is not asked, or to another key store.

        Args:
            account_arn_part: The text that the ARNs of this region and account contain.
        """
        if account_arn_part not in arn:
            return Backing.ELSEWHERE
        try:
            key = self._kms.describe(arn)
        except HsmctlError:
            return Backing.UNKNOWN
        if key is None:
            return Backing.ORPHAN
        return Backing.PRESENT if key.store_id == store.store_id else Backing.ELSEWHERE


def _observe(compared: KmsKeyList, store: KeyStore, dismissed_ids: set[str], now: datetime) -> Observation:
    """Return the missing backing keys in their stored form. The scope closes only those of earlier releases."""
    findings = tuple(
        ExpectedBy.KEY_STORE.finding(
            store.store_id,
            entry.name,
            entry.key_id,
            f"KMS key {entry.name} has lost its backing key, so its data cannot be decrypted",
        )
        for entry in compared.entries
        if entry.backing is Backing.MISSING and entry.key_id not in dismissed_ids
    )
    subjects = () if compared.unknown else (ExpectedBy.KEY_STORE.subject(store.store_id),)
    return Observation(at=now, scope=Scope(subjects=frozenset(subjects)), findings=findings)


def _describe_errors(errors: Mapping[str, HsmctlError]) -> str:
    return (
        f"{pluralize(len(errors), 'KMS key')} cannot be read ({join_first_names(sorted(errors), _MAX_NAMES_SHOWN)}): "
        f"{errors[min(errors)]}"
    )
