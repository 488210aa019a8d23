"""A note that cannot be read never clears a deletion, and its doubt can end."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.model.last_copies import falls_silent, is_checked, playing
from support.sample_cluster import CLUSTER, HSMS, NOW, three_hsms
from support.state.remembered import damaged
from support.sync.decision import decide, minutely

from hsmctl.base.errors import ExitCode
from hsmctl.state.remember import store
from hsmctl.state.rules.note_values import LastCounts, MissedDeletions
from hsmctl.state.rules.notes import HIDDEN_SURPLUS, LAST_COUNTS, MISSED_DELETIONS, ROSTER, UNLISTED_OWNERS, Unreadable
from hsmctl.state.rules.observation import ListedKeyCount, Observation, Scope, Subject, Topic, sentence_finding
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.state.rules.roster import Roster
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.evidence.missed_deletions import stored_deletions
from hsmctl.sync.rules.removing.decision import RemovalCounts
from hsmctl.sync.rules.removing.healed_surplus import may_have_healed

A, B, _ = HSMS
EARLIER = Observation(at=NOW - timedelta(hours=1), scope=Scope())
ONLY_COUNTED = ClusterEvidence(cluster_id=CLUSTER, active=HSMS, hsms=three_hsms().hsms, at=NOW)
EQUAL_COUNTS = RemovalCounts(keys=dict.fromkeys(HSMS, minutely(*[5] * 15)))
LISTING = Observation(at=NOW, scope=Scope(hsms=HSMS), verdict="no difference seen", key_count=ListedKeyCount(5, 0))
LOST_COUNTS = damaged(EARLIER, LAST_COUNTS, A)
LOST_ROSTER = damaged(EARLIER, ROSTER)


@pytest.mark.parametrize(
    ("observations", "unreadable"),
    [
        ([], ""),
        ([LOST_COUNTS], f"the stored counts of {A}"),
        ([LAST_COUNTS.observation(LastCounts(), EARLIER.at, A), LOST_COUNTS], f"the stored counts of {A}"),
        ([damaged(EARLIER, LAST_COUNTS, B)], ""),
        ([LOST_COUNTS, LISTING], ""),
        ([LOST_COUNTS, UNLISTED_OWNERS.added_to(LISTING, ("bob",))], f"the stored counts of {A}"),
        ([LOST_COUNTS, damaged(LISTING, UNLISTED_OWNERS)], f"the stored counts of {A}"),
        ([LOST_ROSTER], "the stored list of earlier HSMs"),
        ([LOST_ROSTER, ROSTER.observation(Roster(), NOW)], ""),
    ],
)
def test_equal_counts_are_in_doubt_until_a_check_replaces_what_is_unreadable(observations, unreadable):
    (hsm,) = decide(A, ONLY_COUNTED, EQUAL_COUNTS, observations=observations).hsms
    assert hsm.doubt.partition(" cannot be read")[0] == unreadable


def test_a_listing_of_all_keys_needs_no_stored_counts():
    listed = replace(ONLY_COUNTED, connected=3, users=(), keys=())
    (hsm,) = decide(A, listed, EQUAL_COUNTS, observations=[LOST_COUNTS, LOST_ROSTER]).hsms
    assert not hsm.doubt


@pytest.mark.parametrize("note", [LOST_COUNTS, LOST_ROSTER, damaged(EARLIER, HIDDEN_SURPLUS, A)])
def test_a_surplus_is_not_taken_for_healed(note):
    surplus = OpenProblem(finding=replace(sentence_finding(Subject(Topic.TOKENS), "1 more"), name=A), found_in=EARLIER)
    assert may_have_healed(surplus, Roster(), [])
    assert not may_have_healed(surplus, Roster(), [note])


def test_unreadable_deletions_explain_no_surplus():
    deletions = MissedDeletions(keys=(NOW,))
    assert stored_deletions([MISSED_DELETIONS.added_to(LISTING, {A: deletions})], A) == deletions
    assert (
        stored_deletions([replace(LISTING, details={MISSED_DELETIONS.name: {A: {"keys": 1}}})], A) == MissedDeletions()
    )


def history_of(scene):
    return scene.machine.hsmctl(scene.machine.context, folder=scene.machine.folder).history


def damages_counts(scene):
    note = damaged(Observation(at=scene.machine.clock.now(), scope=Scope()), LAST_COUNTS, scene.faulty)
    store(history_of(scene), scene.cluster.cluster_id, [note])


def test_a_refused_removal_does_not_overwrite_unreadable_counts():
    with playing("plain", is_checked, falls_silent, damages_counts) as scene:
        ran = scene.run(f"hsm remove {scene.faulty} --allow-unequal test --confirm 4d5e6f")
        assert ran.code == ExitCode.CONFLICT
        observations = history_of(scene).memory(scene.cluster.cluster_id).observations
        assert LAST_COUNTS.newest(observations, scene.faulty) == Unreadable()


def test_the_removal_of_a_working_hsm_names_unreadable_counts_and_a_way_on():
    with playing("unlisted user", damages_counts) as scene:
        line = f"hsm remove {scene.faulty} --confirm 4d5e6f"
        refused = scene.run(line)
        assert refused.code == ExitCode.CONFLICT
        assert f"the stored counts of {scene.faulty} cannot be read" in refused.err
        assert "--allow-unequal" in refused.err
        assert scene.run(f"{line} --allow-unequal test").code == ExitCode.OK
