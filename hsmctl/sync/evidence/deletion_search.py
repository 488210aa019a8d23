"""Searches the audit logs for the deletions that failed HSMs have missed, and for what is gone without one."""

import logging
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.cluster.audit_logs import AuditLogs, LogRequest
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.cluster.rules.log_search import key_and_user_searches
from hsmctl.cluster.rules.staying import failed_hsm_ids
from hsmctl.connection import Service
from hsmctl.state.rules.note_values import MissedDeletions, StoredKeyDigests
from hsmctl.state.rules.notes import MISSED_DELETIONS
from hsmctl.state.rules.observation import Memory, Observation
from hsmctl.sync.evidence.earlier_counts import EarlierCounts
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC, ClusterEvidence
from hsmctl.sync.rules.evidence.gone_keys import gone_labels
from hsmctl.sync.rules.evidence.key_ages import last_key_digests
from hsmctl.sync.rules.evidence.key_events import CLOCK_DIFFERENCE, handle_of
from hsmctl.sync.rules.evidence.missed_deletions import logged_deletions, missed_times
from hsmctl.sync.rules.removing.decision import Unexplained

_logger = logging.getLogger(__name__)
_COUNT_BEFORE = timedelta(minutes=2)
"""How long before a listing the count is taken with which later ones are compared."""


class DeletionSearch(Service):
    """Compares the last listing of all HSMs with one that misses the failed ones."""

    def add_missed(
        self,
        observation: Observation,
        cluster: Cluster,
        evidence: ClusterEvidence,
        memory: Memory,
        deadline: float | None,
    ) -> Observation:
        """Add the missed deletions to a check. Nothing is read unless the host reaches just the working HSMs."""
        failed_ids = failed_hsm_ids(cluster, evidence.unhealthy)
        misses_only_failed = evidence.members - len(failed_ids) <= (evidence.connected or 0) < evidence.members
        listing = last_key_digests(evidence, memory) if misses_only_failed else None
        if listing is None or evidence.keys is None:
            return observation
        gone_keys, gone_users = _gone_since(listing, evidence)
        if not gone_keys and not gone_users:
            return observation
        until = deadline_for_extras(self.clock, deadline)
        search = partial(self._search, cluster, failed_ids, listing, gone_keys, gone_users)
        try:
            return MISSED_DELETIONS.added_to(observation, run_within(search, "AWS", clock=self.clock, deadline=until))
        except HsmctlError as error:
            _logger.info("deletions were not searched: %s", error)
            return observation

    def unexplained(self, evidence: ClusterEvidence, memory: Memory) -> Unexplained:
        """Return what only an HSM that the host misses may still have. Logs that cannot be read explain nothing."""
        listing = None if evidence.reaches_all else last_key_digests(evidence, memory)
        if listing is None:
            return Unexplained()
        labels = gone_labels(memory, evidence)
        gone_keys = listing.handles.intersection(labels)
        _, gone_users = _gone_since(listing, evidence)
        gone: set[int | str] = {*gone_keys, *gone_users}
        if gone:
            with suppress(HsmctlError):
                for log in self._logs(evidence.cluster_id, listing, gone_keys, gone_users).values():
                    gone -= logged_deletions(log.entries, gone, listing.at).keys()
        unexplained_labels = [label for handle, label in labels.items() if handle in gone]
        return Unexplained(listing.members, unexplained_labels, gone_users & gone)

    def _logs(
        self, cluster_id: str, listing: StoredKeyDigests, gone_keys: frozenset[int], gone_users: frozenset[str]
    ) -> Mapping[str, HsmLog]:
        request = LogRequest(
            cluster_id=cluster_id,
            since=listing.at - CLOCK_DIFFERENCE,
            until=self.clock.now() + CLOCK_DIFFERENCE,
            searches=key_and_user_searches(gone_keys, gone_users),
        )
        return self.use(AuditLogs).read(request, sorted(listing.members))

    def _search(
        self,
        cluster: Cluster,
        failed_ids: Collection[str],
        listing: StoredKeyDigests,
        gone_keys: frozenset[int],
        gone_users: frozenset[str],
    ) -> dict[str, MissedDeletions]:
        logs = self._logs(cluster.cluster_id, listing, gone_keys, gone_users)

        def missed(hsm_id: str, gone: Collection[int | str], metric: str, sign: int) -> tuple[datetime, ...]:
            deleted: dict[int | str, datetime] = {}
            for other_id, log in logs.items():
                if other_id not in failed_ids and not log.doubt:
                    deleted |= logged_deletions(log.entries, gone, listing.at)
            if not deleted or len(deleted) < len(gone) or logs[hsm_id].doubt:  # one without a deletion may be lost
                return ()
            counts = self.use(EarlierCounts).changes_since(cluster, hsm_id, metric, listing.at - _COUNT_BEFORE)
            if counts is None:
                return ()
            followed = logged_deletions(logs[hsm_id].entries, gone, listing.at)
            return missed_times(deleted, followed, [replace(count, value=sign * count.value) for count in counts])

        return {
            hsm_id: MissedDeletions(
                keys=missed(hsm_id, gone_keys, KEY_METRIC, 1), users=missed(hsm_id, gone_users, USER_METRIC, -1)
            )
            for hsm_id in listing.members.intersection(failed_ids)
        }


def _gone_since(listing: StoredKeyDigests, evidence: ClusterEvidence) -> tuple[frozenset[int], frozenset[str]]:
    """Return the handles and the users of an earlier listing that are not listed now, if that kind was listed."""
    handles = listing.handles if evidence.keys is None else {handle_of(key.reference) for key in evidence.keys}
    names = listing.user_names if evidence.users is None else {user.name for user in evidence.users}
    return listing.handles - handles, listing.user_names - names
