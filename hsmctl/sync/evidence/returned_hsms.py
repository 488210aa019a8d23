"""Finds out whether a kept HSM that is back may differ from the others, although their key counts agree."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.cluster.past_doubts import PastDoubts
from hsmctl.connection import Service
from hsmctl.sync.rules.advice.left_over import returned_hsm_ids
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.removing.proof import all_keys_listed_at


class ReturnedHsms(Service):
    """It costs requests only while such an HSM stands beside the one that was bought for it."""

    def doubts(self, situation: Situation, deadline: float | None) -> Mapping[str, str]:
        """Return the value of `Situation.doubts_of_returned`. Counts that cannot be read clear no HSM."""
        returned_ids = returned_hsm_ids(situation)
        if not returned_ids:
            return {}
        cleared_at = {hsm_id: all_keys_listed_at(situation.observations, hsm_id) for hsm_id in returned_ids}
        working_ids = [hsm.hsm_id for hsm in situation.remaining_hsms(())]
        find = partial(self.use(PastDoubts).find, situation.cluster, cleared_at, working_ids)
        try:
            doubts = run_within(find, "CloudWatch", clock=self.clock, deadline=deadline)
        except HsmctlError as error:
            return dict.fromkeys(cleared_at, f"was away, and its earlier key counts cannot be read ({error})")
        return {hsm_id: doubt.says for hsm_id, doubt in doubts.items() if doubt.says and not doubt.awaits_logs}
