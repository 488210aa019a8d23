"""Follows each owner's keys from one listing to the next, to notice a key that all HSMs have lost.

A key that its owner's next complete listing lacks is *gone*. Usually somebody has deleted it, and the audit logs soon
show that. It is *lost* only if they would have shown its deletion, and do not.

An entry that deletes the key's own handle, or its owner, always explains it. But it is unconfirmed that the logs name a
key by its reference. So until the cluster's own deletions have shown that, `deletion_count.py` counts the others.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from hsmctl.base.errors import HsmctlError
from hsmctl.base.text_format import pluralize
from hsmctl.cluster.rules.audit_log import SUCCESS, AuditEntry, find_missing_entries
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL
from hsmctl.state.rules.note_values import Absence, KeyCheck, OwnedKeys, OwnerListing
from hsmctl.state.rules.notes import OWNED_KEYS, Unreadable
from hsmctl.state.rules.observation import Memory, Observation, SeenKey, Subject, Topic, keys_of
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, EvidenceKind, SyncFinding, SyncSeverity
from hsmctl.sync.rules.evidence.deletion_count import count_deletions, deletes_key
from hsmctl.sync.rules.evidence.key_events import handle_of
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.sightings import LOG_DELAY, seen_key

DELETE_USER = "CN_DELETE_USER"
_SEARCHED_FOR = timedelta(hours=1)
_KEPT_UNSEARCHED = timedelta(days=7)
"""How long a gone key is kept while the logs cannot be read, or its owner does not list again."""
_MOST_ABSENCES = 500
"""Keeps the stored note small on a busy cluster whose logs cannot be read."""
_FEWEST_MATCHES = 3
_MOST_KNOWN_HANDLES = 500
UNREADABLE_LISTING = SyncFinding(
    EvidenceKind.KEY,
    "earlier listing",
    "cannot be read",
    SyncSeverity.UNSEEN,
    EvidenceLevel.LOGIN,
    headline="Could not check for lost keys, because the stored listing is unreadable",
    effect="A key that all HSMs have lost since the last check is not reported. The next check uses this listing.",
)


def unfollowed_keys(names: Sequence[str], error: HsmctlError) -> SyncFinding:
    """Return the finding about gone keys if the check cannot be stored. No later one could then call them lost."""
    says = f"may be lost, and hsmctl cannot store that for the next check: {error}"
    headline = f"{pluralize(len(names), 'key')} {says}"
    return replace(UNREADABLE_LISTING, name="gone keys", says=says, headline=headline, effect="", repair=error.hint)


@dataclass(frozen=True, slots=True)
class KeyLoss:
    """Gone keys of which some or all are lost."""

    absences: Sequence[Absence]
    count: int


class PresentKeys:
    """The token keys that a check has listed, whoever owns them."""

    def __init__(self, keys: Iterable[ReportedKey]) -> None:
        self._by_reference = {key.reference: _followed_key(key) for key in keys if key.token}
        self._values = {(key.object_class, key.check_value) for key in self._by_reference.values() if key.check_value}

    def __contains__(self, key: SeenKey) -> bool:
        """Return whether a key of an earlier listing is among them, perhaps renamed or imported again.

        References are reused, so one decides only if there are no two check values to compare. The HSMs may disagree
        about a value, and another release of cloudhsm-cli may print one where there was none.
        """
        if (key.object_class, key.check_value) in self._values:
            return True
        present = self._by_reference.get(key.reference)
        if present is None or (key.check_value and present.check_value):
            return False
        return not (key.check_value or present.check_value) or present.label in (key.label, "")


def _followed_key(key: ReportedKey) -> SeenKey:
    """Return what identifies a key. A check value of zeros is none: many keys could have it."""
    seen = seen_key(key)
    return replace(seen, check_value=seen.check_value.lower() if seen.check_value.strip("0xX") else "")


def _line_of(key: SeenKey) -> str:
    return "\t".join((key.reference, key.object_class, key.check_value, key.label))


def _key_of(line: str, owner: str) -> SeenKey:
    reference, object_class, check_value, label, *_ = (*line.split("\t", 3), "", "", "")
    return SeenKey(label=label, reference=reference, object_class=object_class, check_value=check_value, owner=owner)


def count_keys(absences: Iterable[Absence]) -> int:
    """Return how many keys are gone."""
    return sum(len(absence.keys) for absence in absences)


def gone_handles(absences: Iterable[Absence]) -> set[int]:
    """Return the numbers by which the logs should name the gone keys."""
    return {handle_of(key.reference) for absence in absences for key in absence.keys}


def has_proved_handles(owned: OwnedKeys) -> bool:
    """Return whether this cluster's logs are known to name keys by their references."""
    return owned.recognized >= _FEWEST_MATCHES and owned.recognized > owned.unexplained


def _with_known_handles(owned: OwnedKeys, handles: Collection[int]) -> OwnedKeys:
    known = tuple(dict.fromkeys((*owned.known_handles, *sorted(handles))))
    return replace(owned, known_handles=() if has_proved_handles(owned) else known[-_MOST_KNOWN_HANDLES:])


def stored_keys(memory: Memory, hsm_type: str) -> OwnedKeys | Unreadable:
    """Return what the last listing has passed on; nothing after a migration, which may change references and logs."""
    stored = OWNED_KEYS.newest(memory.observations)
    if stored is None or (isinstance(stored, OwnedKeys) and stored.hsm_type != hsm_type):
        return OwnedKeys(hsm_type=hsm_type)
    return stored


def gone_labels(memory: Memory, evidence: ClusterEvidence) -> dict[int, str]:
    """Return by handle the keys that all HSMs last listed, and that their owner's newest listing lacks.

    That is this listing, or a stored one if the owner was not listed now.
    """
    of_all_hsms = tuple(observation for observation in memory.observations if not observation.scope.silent)
    earlier = stored_keys(replace(memory, observations=of_all_hsms), evidence.hsm_type)
    newest = stored_keys(memory, evidence.hsm_type)
    if isinstance(earlier, Unreadable):
        return {}
    listed_handles = {handle_of(key.reference) for key in evidence.keys or ()}
    gone: dict[int, str] = {}
    for owner in earlier.listings:
        labels = _labels_of(earlier, owner)
        kept_handles: Collection[int] = listed_handles
        if evidence.keys is None or owner in evidence.unlisted_owners:
            kept_handles = labels if isinstance(newest, Unreadable) else {*listed_handles, *_labels_of(newest, owner)}
        gone |= {handle: label for handle, label in labels.items() if handle not in kept_handles}
    return gone


def _labels_of(owned: OwnedKeys, owner: str) -> dict[int, str]:
    lines = owned.listings[owner].lines.split("\n") if owner in owned.listings else ()
    keys = (_key_of(line, owner) for line in lines)
    return {handle_of(key.reference): key.label or key.reference for key in keys}


def keys_gone_with(hsm_id: str, observations: Sequence[Observation]) -> list[str]:
    """Return the labels of the keys that left the listings together with this HSM, and have no logged deletion yet."""
    owned = OWNED_KEYS.newest(observations)
    absences = owned.absences if isinstance(owned, OwnedKeys) else ()
    with_hsm = (absence for absence in absences if hsm_id in {*absence.listed.hsms} - {*absence.missed.hsms})
    return [key.label or key.reference for absence in with_hsm for key in absence.keys]


def covered_owners(owned: OwnedKeys, evidence: ClusterEvidence, subjects: Collection[Subject]) -> set[str]:
    """Return the owners of whom a check has seen all keys: they have listed them, or no HSM has that user any more."""
    owners = {user.lower() for user in evidence.as_users if keys_of(user) in subjects}
    if Subject(Topic.USERS) in subjects:
        known_owners = {*owned.listings, *(absence.owner for absence in owned.absences)}
        owners |= known_owners - {user.name.lower() for user in evidence.users or ()}
    return owners


def after_listing(owned: OwnedKeys, keys: Sequence[ReportedKey], owners: Collection[str], check: KeyCheck) -> OwnedKeys:
    """Replace the listings of these owners, and add the keys that they no longer have to the absences.

    A key about which the HSMs disagree is left out, because it has a problem of its own.
    """
    lines_by_owner = defaultdict(list)
    uneven_handles = []
    for key in keys:
        if key.token and key.coverage == FULL and not key.differing:
            lines_by_owner[key.owner.lower()].append(_line_of(_followed_key(key)))
        elif key.token:
            uneven_handles.append(handle_of(key.reference))
    listings = dict(owned.listings)
    absences = list(owned.absences)
    for owner in sorted(owners):
        lines = lines_by_owner[owner]
        earlier = listings.pop(owner, None)
        if earlier and (gone_lines := {*earlier.lines.split("\n")}.difference(lines)):
            gone = tuple(_key_of(line, owner) for line in sorted(gone_lines))
            absences.append(Absence(owner=owner, keys=gone, listed=earlier.check, missed=check))
        if lines:
            listings[owner] = OwnerListing(check=check, lines="\n".join(lines))
    owned = _with_known_handles(replace(owned, listings=listings, absences=tuple(absences)), uneven_handles)
    if not absences:
        return owned
    present = PresentKeys(keys)
    return owned.without(lambda _, key: key in present)


def after_deletions(owned: OwnedKeys, entries: Iterable[AuditEntry]) -> OwnedKeys:
    """Forget the gone keys whose deletion, or that of their owner, is among these entries."""
    times: dict[int | str, list[datetime]] = defaultdict(list)
    for entry in entries:
        if deletes_key(entry):
            for handle in entry.handles:
                times[handle].append(entry.at)
        elif entry.code == SUCCESS and entry.opcode == DELETE_USER:
            times[entry.user.lower()].append(entry.at)

    def was_deleted(handle_or_user: int | str, absence: Absence) -> bool:
        return any(absence.since <= at <= absence.until for at in times.get(handle_or_user, ()))

    rest = owned.without(lambda absence, key: was_deleted(handle_of(key.reference), absence))
    rest = replace(rest, recognized=owned.recognized + count_keys(owned.absences) - count_keys(rest.absences))
    rest = _with_known_handles(rest, gone_handles(owned.absences) - gone_handles(rest.absences))
    return rest.without(lambda absence, _: was_deleted(absence.owner, absence))


def overdue_absences(owned: OwnedKeys, owners: Collection[str], check: KeyCheck) -> list[Absence]:
    """Return the absences that this check has confirmed, and whose deletions should be in the logs by now."""
    confirmed = (absence for absence in owned.absences if absence.owner in owners)
    return [absence for absence in confirmed if check.began - absence.missed.began >= LOG_DELAY]


def judge_absences(
    owned: OwnedKeys, overdue: Sequence[Absence], logs: Mapping[str, HsmLog], failed_ids: Collection[str]
) -> tuple[OwnedKeys, list[KeyLoss]]:
    """Decide the overdue absences whose deletions the logs would have shown. Return what is left, and the losses."""
    by_check: dict[KeyCheck, list[Absence]] = defaultdict(list)
    for absence in overdue:
        if _are_whole(logs, absence, failed_ids):
            by_check[absence.missed].append(absence)
    is_proved = has_proved_handles(owned)
    losses = []
    for absences in by_check.values():
        deleted_count = 0 if is_proved else count_deletions(logs.values(), absences, owned)
        if deleted_count is None:
            continue
        gone_count = count_keys(absences)
        if gone_count > deleted_count:
            losses.append(KeyLoss(absences, gone_count - deleted_count))
        left = tuple(absence for absence in owned.absences if absence not in absences)
        owned = replace(owned, absences=left, unexplained=owned.unexplained + min(gone_count, deleted_count))
    return owned, losses


def _are_whole(logs: Mapping[str, HsmLog], absence: Absence, failed_ids: Collection[str]) -> bool:
    """Return whether the logs have no gap from the login of one check to that of the next.

    Every HSM that works logs a login. So a log that begins after the first check has expired, and one that ends before
    the second is late. No clock is allowed to be wrong here, because the deletion can be within seconds of either.
    """
    for log in logs.values():
        gaps = find_missing_entries(log.entries)
        if log.doubt or any(gap.after <= absence.until and gap.before >= absence.since for gap in gaps):
            return False
    first_logs = (logs[hsm_id] for hsm_id in absence.listed.hsms if hsm_id not in failed_ids)
    if not all(log.entries and log.entries[0].at <= absence.listed.ended for log in first_logs):
        return False
    last_logs = [logs[hsm_id] for hsm_id in absence.missed.hsms if hsm_id not in failed_ids]
    return bool(last_logs) and all(log.reaches(absence.missed.began) for log in last_logs)


def without_expired(owned: OwnedKeys, searched: Collection[Absence], check: KeyCheck) -> OwnedKeys:
    """Return what the next check has to follow: not what was sought for long enough.

    Args:
        searched: The overdue absences for which this check could read all logs.
    """
    kept = [
        absence
        for absence in owned.absences
        if check.began - absence.missed.began < (_SEARCHED_FOR if absence in searched else _KEPT_UNSEARCHED)
    ]
    return replace(owned, absences=tuple(kept[-_MOST_ABSENCES:]))
