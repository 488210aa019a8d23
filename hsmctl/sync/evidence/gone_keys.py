"""Searches the audit logs for the deletions of keys that an earlier listing had, and stores those without one as lost.

`rules/evidence/gone_keys.py` decides. Nothing is read from AWS while no key is gone.
"""

import logging
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import cache, partial
from operator import attrgetter
from typing import NamedTuple

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.base.text_format import short_label
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.cluster.audit_logs import AuditLogs, LogRequest
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.rules.audit_log import CREATES, TOMBSTONE, AuditEntry
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.cluster.rules.log_search import LogSearch, key_and_user_searches
from hsmctl.connection import Service
from hsmctl.state.rules.lost_keys import (
    DISMISSAL_RECORD,
    ExpectedBy,
    KeysByLabel,
    LostShare,
    dismissed_keys,
    ended_losses,
    lost_key_of,
    with_share,
)
from hsmctl.state.rules.note_values import Absence, KeyCheck, OwnedKeys
from hsmctl.state.rules.notes import OWNED_KEYS, Unreadable
from hsmctl.state.rules.observation import CLOCKS_APART, Memory, Observation, Sighting, StoredFinding
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.rules.evidence import gone_keys as rules
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, SyncFinding, format_minute
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.deletion_count import deleted_handles
from hsmctl.sync.rules.evidence.observed import subjects_seen
from hsmctl.sync.rules.evidence.sightings import KeyIndex

_logger = logging.getLogger(__name__)
_DELETIONS = LogSearch(any_of=(TOMBSTONE, rules.DELETE_USER))
_MOST_OTHER_DELETIONS = 5_000
"""How many deletions are fetched beyond the number of gone keys."""
_MOST_SEARCHED_KEYS = 280
"""So many keys take ten searches of a large log."""


class FollowedKeys(NamedTuple):
    """What has become of the keys of the last listing."""

    observation: Observation
    """The check's observation, with the keys that are lost or back."""
    gone_names: tuple[str, ...] = ()
    """The keys that are gone, but not known to be lost."""
    unseen: tuple[SyncFinding, ...] = ()
    """Why the check cannot tell."""


class GoneKeys(Service):
    """Adds to a sync check what has become of the keys of earlier listings."""

    def follow(
        self, report: CoverageReport, observation: Observation, memory: Memory, began: datetime, deadline: float | None
    ) -> FollowedKeys:
        """Compare the keys that the working HSMs have listed with those of the last listing."""
        evidence = report.evidence
        if evidence.keys is None or not evidence.reaches_working:
            return FollowedKeys(observation)
        open_findings = [problem.finding for problem in unclosed_problems(memory.observations)]
        if earlier_losses := [finding for finding in open_findings if finding.cause == ExpectedBy.LISTING]:
            present = rules.PresentKeys(evidence.keys)
            back = [loss for loss in earlier_losses if lost_key_of(loss) in present]
            observation = observation.with_sightings(
                dict.fromkeys(ended_losses(earlier_losses, back), Sighting.IN_ORDER)
            )

        check = KeyCheck(began=began, ended=observation.at, hsms=evidence.answering_ids)
        owned = rules.stored_keys(memory, evidence.hsm_type)
        unseen: tuple[SyncFinding, ...] = ()
        if isinstance(owned, Unreadable):
            owned = OwnedKeys(hsm_type=evidence.hsm_type)
            unseen = (rules.UNREADABLE_LISTING,)
        owners = rules.covered_owners(owned, evidence, subjects_seen(report))
        owned = rules.after_listing(owned, evidence.keys, owners, check)
        reported = KeyIndex(finding.key for finding in open_findings if finding.key)
        owned = owned.without(lambda _, key: bool(reported.same_as(key)))  # its own problem follows it
        owned = self._without_dismissed(evidence.cluster_id, owned, memory)

        until = deadline_for_extras(self.clock, deadline)
        owned = self._without_deleted(evidence.cluster_id, owned, until)
        owned, searched, losses = self._search_overdue(evidence, owned, owners, check, until)
        owned = rules.without_expired(owned, searched, check)

        findings = (finding for loss in losses for finding in _loss_findings(loss))
        observation = OWNED_KEYS.added_to(observation, owned)
        names = tuple(key.label or key.reference for absence in owned.absences for key in absence.keys)
        return FollowedKeys(replace(observation, findings=(*observation.findings, *findings)), names, unseen)

    def _without_dismissed(self, cluster_id: str, owned: OwnedKeys, memory: Memory) -> OwnedKeys:
        """Forget the gone keys whose loss an operator has accepted already, because a baseline had reported it."""
        dismissal_times = [seen.at for seen in memory.observations if Sighting.DISMISSED in seen.sightings.values()]
        if not any(absence.since <= at for absence in owned.absences for at in dismissal_times):
            return owned
        try:
            records = list(self.journal.summary().records_of(DISMISSAL_RECORD))
        except HsmctlError as error:
            _logger.info("the dismissals were not read: %s", error)
            return owned

        @cache
        def dismissed_since(since: datetime) -> KeysByLabel:
            later = (record for record in records if datetime.fromisoformat(record["at"]) >= since)
            return KeysByLabel(dismissed_keys(later, [cluster_id], ExpectedBy.BASELINE))

        return owned.without(lambda absence, key: dismissed_since(absence.since).find(key) is not None)

    def _search_overdue(
        self,
        evidence: ClusterEvidence,
        owned: OwnedKeys,
        owners: Collection[str],
        check: KeyCheck,
        deadline: float | None,
    ) -> tuple[OwnedKeys, list[Absence], list[rules.KeyLoss]]:
        """Read all logs if a deletion is overdue. Return what is still gone, what of that was searched, and is lost."""
        overdue = rules.overdue_absences(owned, owners, check)
        handles = sorted(rules.gone_handles(overdue))
        read = partial(self._logs, evidence.cluster_id, overdue)
        logs = self._try(partial(read, handles), deadline) if overdue else None
        if logs is None:
            return owned, [], []
        owned = rules.after_deletions(owned, (entry for log in logs.values() for entry in log.entries))
        overdue = rules.overdue_absences(owned, owners, check)
        may_match_more = len(handles) > _MOST_SEARCHED_KEYS and not rules.gone_handles(overdue).issuperset(handles)
        if not overdue or may_match_more or any(log.error for log in logs.values()):
            return owned, [], []
        if not rules.has_proved_handles(owned) and any(log.left_out_opcodes(CREATES) for log in logs.values()):
            others = sorted(deleted_handles(logs.values(), overdue, owned))
            logs = _joined(logs, (others and self._try(partial(read, others), deadline)) or {})
        owned, losses = rules.judge_absences(owned, overdue, logs, evidence.failed_ids)
        return owned, overdue, losses

    def _without_deleted(self, cluster_id: str, owned: OwnedKeys, deadline: float | None) -> OwnedKeys:
        """Search one log after another until no key is left, because a deletion may be in only one of them."""
        checks = (check for absence in owned.absences for check in (absence.missed, absence.listed))
        for hsm_id in dict.fromkeys(hsm_id for check in checks for hsm_id in check.hsms):
            entries = self._try(partial(self._deletions, cluster_id, hsm_id, owned), deadline)
            owned = rules.after_deletions(owned, entries or ())
            if entries is None or not owned.absences:
                break
        return owned

    def _deletions(self, cluster_id: str, hsm_id: str, owned: OwnedKeys) -> Sequence[AuditEntry]:
        """Fetch only the deletions of one HSM, from the time in which the keys have gone."""
        since = min(absence.since for absence in owned.absences)
        until = max(absence.until for absence in owned.absences)
        most = rules.count_keys(owned.absences) + _MOST_OTHER_DELETIONS
        return self.use(AwsAuditLog).entries(cluster_id, hsm_id, since, until, search=_DELETIONS, most=most).entries

    def _logs(self, cluster_id: str, absences: Sequence[Absence], handles: Sequence[int]) -> dict[str, HsmLog]:
        """Read the logs of all HSMs that the cluster has had since these keys were listed, and search the handles."""
        since = min(absence.since for absence in absences)
        searches = key_and_user_searches(handles[:_MOST_SEARCHED_KEYS])
        if len(handles) > _MOST_SEARCHED_KEYS:
            searches += (_DELETIONS,)
        request = LogRequest(
            cluster_id=cluster_id, since=since, until=self.clock.now() + CLOCKS_APART, searches=searches
        )
        hsm_ids = {hsm_id for absence in absences for hsm_id in (*absence.listed.hsms, *absence.missed.hsms)}
        hsm_ids.update(self.use(AwsAuditLog).streams(cluster_id, since))
        return self.use(AuditLogs).read(request, sorted(hsm_ids - {cluster_id}))  # that stream is of the certificates

    def _try[T](self, read: Callable[[], T], deadline: float | None) -> T | None:
        try:
            return run_within(read, "CloudWatch Logs", clock=self.clock, deadline=deadline)
        except HsmctlError as error:
            _logger.info("deletions were not searched: %s", error)
            return None


def _joined(logs: Mapping[str, HsmLog], searched: Mapping[str, HsmLog]) -> dict[str, HsmLog]:
    """Return the logs with the creations of keys that another search has found."""
    joined = {}
    for hsm_id, log in logs.items():
        found = {entry for entry in searched.get(hsm_id, log).entries if entry.opcode in CREATES}.difference(
            log.entries
        )
        added = (
            replace(entry, follows_unread=True)
            for entry in found
            if log.filtered_before and entry.at < log.filtered_before
        )
        joined[hsm_id] = replace(log, entries=sorted((*log.entries, *added), key=attrgetter("at", "sequence")))
    return joined


def _loss_findings(loss: rules.KeyLoss) -> Iterator[StoredFinding]:
    gone_count = rules.count_keys(loss.absences)
    for absence in loss.absences:
        for key in absence.keys:
            name = key.label or key.reference
            verb = "is" if loss.count == gone_count else "may be"
            says = f"Key {short_label(name)} of {absence.owner} {verb} lost: it was listed at "
            says += f"{format_minute(absence.listed.began)}, and not at {format_minute(absence.missed.began)}"
            finding = ExpectedBy.LISTING.finding(absence.owner, name, f"{key.reference} {key.check_value}", says, key)
            if loss.count < gone_count:
                finding = with_share(
                    finding, LostShare(lost=loss.count, gone=gone_count, missed_at=absence.missed.began)
                )
            yield finding
