"""A repair deletes an HSM only if the new one is shown to have the key, and waits only if that can help."""

from types import SimpleNamespace

import pytest
from support.sync.decision import decide
from support.world import CLUSTER, HSMS

from hsmctl.sync.rules.removing.last_copy import LastCopyInputs, RemovalRisks
from hsmctl.sync.rules.repairing.repair_guard import RepairGuard, RepairTerms


def guard(*, is_shown, sees_every_key=True):
    """No last copy is at risk, and the HSMs were not read one by one."""

    class Guard(RepairGuard):
        def _keys_to_verify(self, terms):
            return []

        def _new_hsms_have_keys(self, terms):
            return is_shown

    decision = decide(HSMS[0], SimpleNamespace(cluster_id=CLUSTER, sees_every_key=sees_every_key))
    leaving = SimpleNamespace(is_silent=False, doubt="", decision=decision)
    risks = RemovalRisks(obstacle="the host cannot")
    return Guard(faulty=None, leaving=leaving, risks=risks)


@pytest.mark.parametrize("is_shown", [False, True])
def test_a_repair_deletes_only_if_the_new_hsm_is_shown_to_have_the_key(is_shown):
    assert guard(is_shown=is_shown).check(LastCopyInputs(leaving=(HSMS[0],)), RepairTerms()).holds == is_shown


@pytest.mark.parametrize(
    ("sees_every_key", "is_shown", "waits"), [(True, False, True), (False, False, False), (True, True, False)]
)
def test_a_repair_waits_for_counts_only_if_they_can_show_where_a_key_is(sees_every_key, is_shown, waits):
    repair = guard(is_shown=is_shown, sees_every_key=sees_every_key)
    assert repair.may_pass_later(RepairTerms()) == waits
