"""A few days of a team's year, and proof that its judge notices each thing that it counts."""

from functools import partial

import pytest
from support.model.team import working_team
from support.model.timeline import HOUR
from support.year import faults
from support.year.judge import EARLY_ENDS, FALSE_PAGES, LOST_KEYS, MISSED_FAULTS, UNNAMED_HSMS
from support.year.operator import change
from support.year.year import Year, live_through

from hsmctl.access.library_start import LibraryStarts
from hsmctl.state import shared_history
from hsmctl.state.rules import open_problems
from hsmctl.status.rules import sync_findings
from hsmctl.sync.rules.evidence import observed

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("seed", [1, 2])
def test_in_a_few_crowded_days_nothing_goes_wrong(seed):
    year = live_through(2, seed, pace=16)
    assert year.judge.verdicts == []
    assert year.events["pasted commands"]


def host_is_excused(year, patch):
    patch(sync_findings, "is_excused", lambda finding, found_in, *_: found_in.is_received)
    patch(observed, "failed_hosts", lambda *_: ())
    year.happen(partial(year.faults_begin, faults.wrong_ca, cluster=year.team.billing), (5, 36))


def typing_error_is_shared(year, patch):
    patch(shared_history, "for_team", lambda observation, _, is_new: observation)
    year.happen(partial(year.colleague_checks, "a typing error", "sync check orders"), ())


def any_local_closes_local(year, patch):
    patch(shared_history, "for_team", lambda observation, _, is_new: observation)
    patch(open_problems, "may_close", lambda *_: True)
    year.faults_begin(faults.broken_local)
    year.check_clients()
    year.check_clients()


def library_is_not_started(year, patch):
    patch(LibraryStarts, "test", lambda *_: ())
    year.faults_begin(faults.broken_library)
    year.happen(year.check_clients)


@pytest.mark.parametrize("is_put_back", [True, False], ids=["put back", "mended"])
@pytest.mark.parametrize(
    ("scene", "count"),
    [
        (host_is_excused, MISSED_FAULTS),
        (typing_error_is_shared, FALSE_PAGES),
        (any_local_closes_local, EARLY_ENDS),
        (library_is_not_started, MISSED_FAULTS),
    ],
)
def test_the_judge_notices_a_fault_of_0_7_0(scene, count, is_put_back, monkeypatch):
    with working_team() as team:
        year = Year(team, seed=0)
        scene(year, monkeypatch.setattr if is_put_back else lambda *_: None)
        year.live(0.65 * HOUR)
    assert {verdict[0] for verdict in year.judge.verdicts} == ({count} if is_put_back else set())


def test_the_judge_notices_a_lost_key():
    with working_team() as team:
        year = Year(team, seed=0)
        holder, *others = team.orders.hsms
        team.orders.lose("kek-1", others)
        team.cloud.timeline.sleep(HOUR)
        change(year, team.orders, f"hsm remove {holder} --cluster orders --allow-unequal x --allow-last-copy x")
    assert year.judge.counts[LOST_KEYS] == 1


@pytest.mark.parametrize(("hours_before_failure", "lost"), [(1, 1), (0, 0)])
def test_the_judge_excuses_only_a_last_copy_that_no_count_has_shown(hours_before_failure, lost):
    with working_team() as team:
        judge = Year(team, seed=0).judge
        holder, *others = team.orders.hsms
        team.orders.lose("kek-1", others)
        team.cloud.timeline.sleep(hours_before_failure * HOUR)
        team.orders.set_dead(holder, is_dead=True)
        judge.judge_deletion(team.orders, holder)
    assert judge.counts[LOST_KEYS] == lost


@pytest.mark.parametrize(("printed", "unnamed"), [("hsm-new is billed", 0), ("No problems", 1)])
def test_the_judge_notices_an_hsm_that_nobody_has_named(printed, unnamed):
    with working_team() as team:
        judge = Year(team, seed=0).judge
        judge.judge_bill(1, ["hsm-new"], printed)
    assert judge.counts[UNNAMED_HSMS] == unnamed
