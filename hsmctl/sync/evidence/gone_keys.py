"""Searches the audit logs for the deletions of keys that an earlier listing had, and stores those without one as lost.

`rules/evidence/gone_keys.py` decides. Nothing is read from AWS while no key is gone.
"""

import logging
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from datetime import datetime
from functools import cache, partial
from typing import NamedTuple

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.base.text_format import short_label
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.cluster.audit_logs import AuditLogs, LogRequest
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.rules.audit_log import TOMBSTONE, AuditEntry
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.cluster.rules.log_search import LogSearch, key_and_user_searches
from hsmctl.connection import Service
from hsmctl.state.rules.lost_keys import DISMISSAL_RECORD, ExpectedBy, KeysByLabel, dismissed_keys, lost_key_of
from hsmctl.state.rules.note_values import Absence, KeyCheck, OwnedKeys
from hsmctl.state.rules.notes import OWNED_KEYS, Unreadable
from hsmctl.state.rules.observation import CLOCKS_APART, Memory, Observation, SeenKey, Sighting, StoredFinding
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.rules.evidence import gone_keys as rules
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, SyncFinding, format_minute
from hsmctl.sync.rules.evidence.key_events import handle_of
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
        self,
        evidence: ClusterEvidence,
        observation: Observation,
        memory: Memory,
        began: datetime,
        deadline: float | None,
    ) -> FollowedKeys:
        """Compare the listed keys with those of the last listing."""
        if evidence.keys is None or not evidence.reaches_all:
            return FollowedKeys(observation)
        open_findings = [problem.finding for problem in unclosed_problems(memory.observations)]
        if earlier_losses := [finding for finding in open_findings if finding.cause == ExpectedBy.LISTING]:
            present = rules.PresentKeys(evidence.keys)
            back_ids = (loss.problem_id for loss in earlier_losses if lost_key_of(loss) in present)
            observation = observation.with_sightings(dict.fromkeys(back_ids, Sighting.IN_ORDER))

        check = KeyCheck(began=began, ended=observation.at, hsms=evidence.member_ids)
        owned = rules.stored_keys(memory, evidence.hsm_type)
        unseen: tuple[SyncFinding, ...] = ()
        if isinstance(owned, Unreadable):
            owned = OwnedKeys(hsm_type=evidence.hsm_type)
            unseen = (rules.UNREADABLE_LISTING,)
        owners = rules.covered_owners(owned, evidence, observation)
        owned = rules.after_listing(owned, evidence.keys, owners, check)
        reported = KeyIndex(finding.key for finding in open_findings if finding.key)
        owned = owned.without(lambda _, key: bool(reported.same_as(key)))  # its own problem follows it
        owned = self._without_dismissed(evidence.cluster_id, owned, memory)

        until = deadline_for_extras(self.clock, deadline)
        owned = self._without_deleted(evidence.cluster_id, owned, until)
        owned, searched, losses = self._search_overdue(evidence.cluster_id, owned, owners, check, until)
        owned = rules.after_search(owned, searched, losses, check)

        findings = (_loss(absence, key) for absence in losses for key in absence.keys)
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
        self, cluster_id: str, owned: OwnedKeys, owners: Collection[str], check: KeyCheck, deadline: float | None
    ) -> tuple[OwnedKeys, list[Absence], list[Absence]]:
        """Read all logs if a deletion is overdue. Return what is still gone, what of that was searched, and is lost."""
        overdue = rules.overdue_absences(owned, owners, check)
        logs = self._try(partial(self._logs, cluster_id, overdue), deadline) if overdue else None
        if logs is None:
            return owned, [], []
        owned = rules.after_deletions(owned, (entry for log in logs.values() for entry in log.entries))
        if any(log.error for log in logs.values()):
            return owned, [], []
        overdue = rules.overdue_absences(owned, owners, check)
        return owned, overdue, rules.find_losses(owned, overdue, logs)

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

    def _logs(self, cluster_id: str, absences: Sequence[Absence]) -> dict[str, HsmLog]:
        """Read the logs of all HSMs that the cluster has had since these keys were listed."""
        since = min(absence.since for absence in absences)
        handles = [handle_of(key.reference) for absence in absences for key in absence.keys]
        searches = key_and_user_searches(handles) if len(handles) <= _MOST_SEARCHED_KEYS else (_DELETIONS,)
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


def _loss(absence: Absence, key: SeenKey) -> StoredFinding:
    name = key.label or key.reference
    says = f"Key {short_label(name)} of {absence.owner} is lost: it was listed at {format_minute(absence.listed.began)}"
    says += f", and not at {format_minute(absence.missed.began)}"
    return ExpectedBy.LISTING.finding(absence.owner, name, f"{key.reference} {key.check_value}", says, key)
