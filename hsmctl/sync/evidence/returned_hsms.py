"""Finds out whether a kept HSM that is back may differ from the others, although their key counts agree."""

from collections.abc import Mapping
from functools import partial

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.cluster.past_doubts import PastDoubt, PastDoubts
from hsmctl.connection import Service
from hsmctl.sync.rules.advice.left_over import left_overs_of_kept, returned_hsm_ids
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.checking.required_keys import all_keys_listed_at

_UNSEEN_ABSENCE = "was away, and its key counts from before are missing or too old to compare"


class ReturnedHsms(Service):
    """It costs requests only while the HSM that was bought for a kept one is needless."""

    def find(self, situation: Situation) -> dict[str, PastDoubt]:
        """Return those that are in doubt; raise if CloudWatch's counts cannot be read.

        The repair is evidence of an absence, so the doubt does not lapse with the counts. Only a listing ends it then.
        If AWS has replaced the HSM after its return, the doubt passes to the new one, which can be its copy.
        """
        past = self.use(PastDoubts)
        cluster = situation.cluster
        listed_at = partial(all_keys_listed_at, situation.observations)
        doubts = {}
        if cleared_at := {hsm_id: listed_at(hsm_id) for hsm_id in returned_hsm_ids(situation)}:
            doubts = past.find(cluster, cleared_at, [hsm.hsm_id for hsm in situation.remaining_hsms(())])
        for left_over in left_overs_of_kept(situation):
            kept_id, present_id, ordered_at = left_over.faulty_id, left_over.successor.hsm_id, left_over.ordered_at
            if listed_at(present_id) > ordered_at or past.reaches_back_to(cluster, kept_id, ordered_at):
                continue
            if left_over.is_faulty_hsm_back:
                doubts[kept_id] = PastDoubt(_UNSEEN_ABSENCE)
            elif past.is_counted_since(cluster, kept_id, left_over.bought_at):
                doubts[present_id] = PastDoubt(f"may be a copy of {kept_id}, which {_UNSEEN_ABSENCE}")
        return {hsm_id: doubt for hsm_id, doubt in doubts.items() if doubt.says}

    def doubts(self, situation: Situation, deadline: float | None) -> Mapping[str, str]:
        """Return the value of `Situation.doubts_of_returned`. Counts that cannot be read clear no HSM that is back."""
        if not left_overs_of_kept(situation):
            return {}
        try:
            doubts = run_within(partial(self.find, situation), "CloudWatch", clock=self.clock, deadline=deadline)
        except HsmctlError as error:
            says = f"was away, and its earlier key counts cannot be read ({error})"
            return dict.fromkeys(returned_hsm_ids(situation), says)
        return {hsm_id: doubt.says for hsm_id, doubt in doubts.items() if not doubt.awaits_logs}
