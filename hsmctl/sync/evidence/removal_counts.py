"""Reads the counts on which the decision about last copies rests, in the same way for a plan and for the advice."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import cache, partial

from hsmctl.base.errors import HsmctlError
from hsmctl.connection import Service
from hsmctl.state.rules.observation import Observation
from hsmctl.sync.evidence.earlier_counts import EarlierCounts
from hsmctl.sync.rules.advice.faulty_hsm import FaultyHsm
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC
from hsmctl.sync.rules.evidence.missed_deletions import stored_deletions
from hsmctl.sync.rules.removing.decision import LeavingHsm, RemovalCounts


class RemovalCountReader(Service):
    """A read that fails leaves the situation's recent counts, with the error."""

    def read(
        self, situation: Situation, leaving: Collection[str], checks: Sequence[Observation]
    ) -> dict[str, RemovalCounts]:
        """Read the counts up to the last ones of each leaving HSM.

        Args:
            checks: Those whose findings about missed deletions still hold.
        """
        cluster = situation.cluster
        reader = self.use(EarlierCounts)
        recent = cache(partial(reader.recent, cluster))
        failed_hsms = {hsm.hsm_id: hsm for hsm in situation.failed_hsms if not hsm.creation_failed}

        def read_one(hsm_id: str) -> RemovalCounts:
            keys = recent(KEY_METRIC)
            if hsm_id in failed_hsms or not keys.get(hsm_id):
                keys = reader.until_last_of(cluster, hsm_id, KEY_METRIC, keys)
            if hsm_id not in failed_hsms:
                return RemovalCounts(keys=keys, free_users=situation.user_counts)
            free_users = reader.until_last_of(cluster, hsm_id, USER_METRIC, recent(USER_METRIC))
            is_merged = partial(reader.is_last_merged, cluster, hsm_id)
            faulty = FaultyHsm(failed_hsms[hsm_id], replace(situation, key_counts=keys))
            bought_ids = (bought.hsm_id for bought in situation.purchases if bought.replaces)
            return RemovalCounts(
                keys=keys,
                free_users=free_users,
                deletions=stored_deletions(checks, hsm_id),
                are_merged=is_merged(KEY_METRIC, keys) or is_merged(USER_METRIC, free_users),
                replacement_ids=frozenset((*bought_ids, *(hsm.hsm_id for hsm in faulty.replacements))),
            )

        try:
            return {hsm_id: read_one(hsm_id) for hsm_id in leaving}
        except HsmctlError as error:
            return dict.fromkeys(leaving, situation.recent_counts(error=str(error)))

    def with_earlier(self, hsm: LeavingHsm) -> RemovalCounts:
        """Return its counts; with those since its last change, if it may have gone on reporting after its failure."""
        if not hsm.may_have_stale_counts:
            return hsm.counts
        read = partial(self.use(EarlierCounts).after_last_change, hsm.decision.cluster, hsm.hsm_id)
        try:
            keys = read(KEY_METRIC, hsm.keys_cleared_at)
            return replace(hsm.counts, earlier_keys=keys, earlier_free_users=read(USER_METRIC, hsm.in_sync_at))
        except HsmctlError as error:
            return replace(hsm.counts, error=str(error))

    def of_failed_hsms(self, situation: Situation, failed_ids: Collection[str]) -> dict[str, RemovalCounts]:
        """Return all that the preview of a repair would read for each of these HSMs."""
        situation = replace(situation, failed_counts=self.read(situation, failed_ids, situation.observations))
        return {hsm_id: self.with_earlier(situation.leaving(hsm_id)) for hsm_id in failed_ids}
