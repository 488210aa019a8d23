"""Finds out whether a kept HSM that is back may differ from the others, although their key counts agree."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.cluster.past_doubts import PastDoubt, PastDoubts
from hsmctl.connection import Service
from hsmctl.sync.rules.advice.left_over import returned_hsm_ids
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.removing.proof import all_keys_listed_at

_UNSEEN_ABSENCE = PastDoubt("was away, and its key counts from before are missing or too old to compare")


class ReturnedHsms(Service):
    """It costs requests only while such an HSM stands beside the one that was bought for it."""

    def find(self, situation: Situation) -> dict[str, PastDoubt]:
        """Return those that are in doubt; raise if CloudWatch's counts cannot be read.

        The repair is evidence of an absence, so the doubt does not lapse with the counts. Only a listing ends it then.
        """
        returned_ids = returned_hsm_ids(situation)
        if not returned_ids:
            return {}
        past = self.use(PastDoubts)
        cleared_at = {hsm_id: all_keys_listed_at(situation.observations, hsm_id) for hsm_id in returned_ids}
        doubts = past.find(situation.cluster, cleared_at, [hsm.hsm_id for hsm in situation.remaining_hsms(())])
        for purchase in situation.purchases:
            hsm_id = purchase.faulty_id
            is_open = hsm_id in cleared_at and cleared_at[hsm_id] < purchase.began
            if is_open and not past.reaches_back_to(situation.cluster, hsm_id, purchase.began):
                doubts[hsm_id] = _UNSEEN_ABSENCE
        return {hsm_id: doubt for hsm_id, doubt in doubts.items() if doubt.says}

    def doubts(self, situation: Situation, deadline: float | None) -> Mapping[str, str]:
        """Return the value of `Situation.doubts_of_returned`. Counts that cannot be read clear no HSM."""
        returned_ids = returned_hsm_ids(situation)
        if not returned_ids:
            return {}
        try:
            doubts = run_within(partial(self.find, situation), "CloudWatch", clock=self.clock, deadline=deadline)
        except HsmctlError as error:
            return dict.fromkeys(returned_ids, f"was away, and its earlier key counts cannot be read ({error})")
        return {hsm_id: doubt.says for hsm_id, doubt in doubts.items() if not doubt.awaits_logs}
