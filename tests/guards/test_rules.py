"""Single conditions of the rules about deletions, keys and users."""

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest
from support.changes import scenes
from support.changes.meanwhile import connect
from support.key.clones import key as reported_key
from support.sync.decision import decide, minutely
from support.world import CLUSTER, HSMS, NOW, World, aes, three_hsms

from hsmctl.access.user_settings import UserSettings
from hsmctl.aws.cluster import ClusterState, HsmState
from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import Conflict
from hsmctl.change.rules.precondition import Precondition
from hsmctl.cluster.rules.takeover import takeover_warning
from hsmctl.key.creating.unwrap_checks import unpadded_bytes
from hsmctl.key.rules.attribute_limits import change_refusals
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.key.rules.sharing import users_of
from hsmctl.kms.store_checks import StoreChecks
from hsmctl.kms.stores import KeyStores
from hsmctl.password.passwords import FROM_CONTEXT
from hsmctl.state.rules.observation import Topic
from hsmctl.sync.removing import last_copy_search
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceLevel
from hsmctl.sync.rules.removing.decision import RemovalCounts
from hsmctl.sync.rules.removing.last_copy import CopyAtRisk
from hsmctl.sync.rules.removing.last_counts import CountsOverTime
from hsmctl.sync.rules.removing.listed_copies import why_incomplete
from hsmctl.sync.rules.removing.surplus import _has_own_problem, _was_compared
from hsmctl.sync.rules.repairing.repair_guard import RepairGuard, RepairTerms
from hsmctl.token.rules.key import KeyKind, ObjectClass
from hsmctl.token.rules.mechanism import Mechanism

SECRET = replace(aes("data"), owner="ann")
PUBLIC = replace(SECRET, identity=SECRET.identity._replace(object_class=ObjectClass.PUBLIC))
REPORTS = {key.identity: [reported_key(1, "data", owner="ann", shared="bob")] for key in (SECRET, PUBLIC)}


@pytest.mark.parametrize(
    ("state", "backup_id", "is_open"),
    [
        (ClusterState.INITIALIZED, None, True),
        (ClusterState.INITIALIZED, "backup-1", False),
        (ClusterState.ACTIVE, None, False),
    ],
)
def test_only_a_new_cluster_before_its_activation_is_open_to_takeover(state, backup_id, is_open):
    assert bool(takeover_warning(replace(three_hsms(), state=state, source_backup_id=backup_id))) == is_open


@pytest.mark.parametrize(
    ("key", "reports", "users"),
    [
        (SECRET, REPORTS, {"ann", "bob"}),
        (PUBLIC, REPORTS, {"me"}),
        (replace(SECRET, owner=""), REPORTS, {"me"}),
        (SECRET, Doubt("no host answers", ""), {"me"}),
    ],
)
def test_the_users_of_a_key_are_known_only_for_a_reported_secret_with_an_owner(key, reports, users):
    assert users_of(key, reports, "me") == users


@pytest.mark.parametrize(
    ("name", "place", "is_added"),
    [("bob", "", True), ("bob", FROM_CONTEXT, False), ("crypto_user", "", False), ("kmsuser", "", False)],
)
def test_only_an_unnamed_user_with_a_typed_password_is_added_to_the_settings(world, name, place, is_added):
    settings = connect(world).use(UserSettings).settings_after_creation(world.plane.held[CLUSTER], name, place)
    assert (settings is not None) == is_added


@pytest.mark.parametrize(
    ("own_minutes", "other_minutes", "state", "is_from_before"),
    [
        (10, 10, HsmState.DEGRADED, True),
        (2, 1, HsmState.ACTIVE, True),
        (2, 1, HsmState.DEGRADED, False),
        (1, 1, HsmState.ACTIVE, False),
    ],
)
def test_counts_date_a_failure_only_if_they_have_stopped(own_minutes, other_minutes, state, is_from_before):
    failed, *others = three_hsms().hsms
    cluster = replace(three_hsms(), hsms=(replace(failed, state=state), *others))
    ages = {HSMS[0]: own_minutes, HSMS[1]: other_minutes}
    counts = RemovalCounts(keys={hsm_id: [Sample(NOW - timedelta(minutes=age), 2)] for hsm_id, age in ages.items()})
    (leaving,) = decide(HSMS[0], None, counts, cluster=cluster).hsms
    assert ("from before the failure" in leaving.backup_sentence(World().plane.backup_list)) == is_from_before


def guard(*, is_shown, sees_every_key=True, may_settle=False):
    """No last copy is at risk, and the HSMs were not read one by one."""

    class Guard(RepairGuard):
        def _last_copy_check(self, inputs, terms):
            return Precondition(what="no last copy is lost", holds=True)

        def _keys_to_verify(self, terms):
            return []

        def _new_hsms_have_keys(self, terms):
            return is_shown

    decision = decide(HSMS[0], SimpleNamespace(cluster_id=CLUSTER, sees_every_key=sees_every_key))
    leaving = SimpleNamespace(is_silent=False, has_equal_kms_counts=False, decision=decision)
    risks = SimpleNamespace(is_incomplete=False, lacks_reading=True, may_settle=may_settle, obstacle="")
    return Guard(faulty=None, leaving=leaving, risks=risks)


@pytest.mark.parametrize("is_shown", [False, True])
def test_a_repair_deletes_only_if_the_new_hsm_is_shown_to_have_the_key(is_shown):
    assert guard(is_shown=is_shown).check(None, RepairTerms()).holds == is_shown


@pytest.mark.parametrize(
    ("sees_every_key", "is_shown", "waits"), [(True, False, True), (False, False, False), (True, True, False)]
)
def test_a_repair_waits_for_counts_only_if_they_can_show_where_a_key_is(sees_every_key, is_shown, waits):
    repair = guard(is_shown=is_shown, sees_every_key=sees_every_key, may_settle=not waits)
    assert repair.may_pass_later(RepairTerms()) == waits


@pytest.mark.parametrize(
    ("keys", "failures", "why"),
    [((), {}, ""), (None, {}, "not listed"), ((), {EvidenceLevel.LOGIN: "page 2 failed"}, "page 2 failed")],
)
def test_a_search_for_last_copies_is_incomplete_without_a_whole_listing(keys, failures, why):
    evidence = SimpleNamespace(
        keys=keys, failures=failures, users=(), unlisted=(), was_cut_short=False, connected=3, members=3
    )
    assert why_incomplete(SimpleNamespace(evidence=evidence, findings=(), headline="not listed")) == why


@pytest.mark.parametrize("on_cluster", [False, True])
def test_only_cloudhsm_cannot_make_a_key_private(on_cluster):
    key = replace(SECRET, attributes=frozenset({"modifiable"}))
    assert len(list(change_refusals(key, {"private": True}, on_cluster=on_cluster))) == on_cluster


def test_a_key_store_of_another_cluster_is_not_taken(world):
    scenes.key_store(world)
    with pytest.raises(Conflict, match=f"it uses {CLUSTER}"):
        connect(world).use(StoreChecks).find("orders", "cluster-other000000")


def test_a_key_store_is_neither_connected_nor_disconnected_twice(world):
    scenes.key_store(world)
    (store,) = world.estate.stores
    stores = connect(world).use(KeyStores)
    with pytest.raises(Conflict):
        stores.connect(store, None)
    with pytest.raises(Conflict):
        stores.disconnect(replace(store, state="disconnected"))


@pytest.mark.parametrize(("counts", "has_settled"), [((2, 2, 3), False), ((2, *[3] * 7), True)])
def test_counts_have_not_settled_just_after_a_change(counts, has_settled):
    samples = {HSMS[0]: minutely(*counts), HSMS[1]: minutely(3, 3, 3)}
    assert CountsOverTime(HSMS[0], {HSMS[1]}, samples).has_settled == has_settled


@pytest.mark.parametrize("staying_ids", [set(), {HSMS[1]}])
def test_a_stored_surplus_ends_only_by_a_comparison_with_another_hsm(staying_ids):
    decision = SimpleNamespace(staying_ids=staying_ids)
    hsm = SimpleNamespace(hsm_id=HSMS[0], counts=RemovalCounts(), doubt="", decision=decision)
    assert _was_compared(hsm, SimpleNamespace(has_user=False)) == bool(staying_ids)


@pytest.mark.parametrize(("extra_users", "is_explained"), [(0, False), (1, True), (2, False)])
def test_the_problem_of_one_user_explains_a_surplus_of_exactly_one(extra_users, is_explained):
    finding = SimpleNamespace(is_partial=True, hsms=HSMS[1:], subject=SimpleNamespace(topic=Topic.USERS))
    decision = SimpleNamespace(unshown=[SimpleNamespace(finding=finding)], staying_ids={*HSMS[1:]})
    hsm = SimpleNamespace(decision=decision, extra_users=extra_users)
    assert _has_own_problem(CopyAtRisk("", "", is_user=True), hsm) == is_explained


@pytest.mark.parametrize(("leaving_count", "extra_users", "is_stored"), [(1, 1, True), (1, 0, False), (2, 1, False)])
def test_a_preview_stores_a_surplus_of_users_against_all_other_hsms(leaving_count, extra_users, is_stored, monkeypatch):
    notes = []
    monkeypatch.setattr(last_copy_search, "remember", lambda *values: notes.extend(values[-1]))
    last_counts = SimpleNamespace(extra_keys=0, extra_users=extra_users, observation=lambda *_: "note")
    counts = RemovalCounts(keys={HSMS[0]: minutely(2)})
    hsm = SimpleNamespace(hsm_id=HSMS[0], is_silent=True, counts=counts, last_counts=lambda: last_counts)
    search = SimpleNamespace(
        decision=SimpleNamespace(hsms=[hsm], now=NOW),
        _leaving=HSMS[:leaving_count],
        _is_preview=True,
        _connection=SimpleNamespace(history=None),
        _cluster=three_hsms(),
    )
    last_copy_search.LastCopySearch._note_last_counts(search)
    assert bool(notes) == is_stored


@pytest.mark.parametrize(("kind", "length"), [(KeyKind.AES, 32), (KeyKind.RSA, None)])
def test_only_a_secret_key_is_as_long_as_its_unpadded_wrapping(kind, length):
    assert unpadded_bytes(Mechanism(name="AES_KEY_WRAP"), kind, bytes(40)) == length
