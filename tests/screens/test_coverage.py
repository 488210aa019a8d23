"""The sync screen of a real cluster shows what the cluster reports, with grade and scope, but no cells for HSMs."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from support.screens.stage import NEVER, opened, staged
from support.world import HSMS, NOW, World, lab_context

from hsmctl.base.errors import Denied, Unreachable, UsageError
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.change.rules.plan import Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.screens.state.commands.check_arguments import check_options
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.facts.watched_repairs import with_running_plan
from hsmctl.status.rules.problem import Cause

PROD = Context(
    name="prod",
    clients=(ClientEntry(name="app1", host="app1.internal"),),
    user="crypto_user",
    password=Source(SourceKind.PROMPT),
)


def world(count: int = 5) -> World:
    """A cluster whose HSMs count five token keys; the crypto user sees some of them."""
    made = World()
    del made.clients.hosts["app2"]  # the context does not have it
    made.consoles.cluster.keys = tuple(
        ReportedKey(
            reference=f"0x{number:016x}", label=f"key-{number}", coverage="full", owners={"crypto_user": "full"}
        )
        for number in range(count)
    )
    return made


def lacking_a_key() -> World:
    """A cluster whose second HSM lacks key-0."""
    made = world()
    first, *others = made.consoles.cluster.keys
    made.consoles.cluster.keys = (replace(first, coverage="inconsistent"), *others)
    made.estate.keys = {HSMS[0]: [5.0, 5.0], HSMS[1]: [4.0, 4.0], HSMS[2]: [5.0, 5.0]}
    return made


async def test_what_agrees_is_reported_with_its_scope() -> None:
    made = world(2)
    for users in made.consoles.cluster.users.values():
        users["payments"] = users["crypto_user"]
    async with opened(made, PROD, (120, 40)) as stage:
        await stage.press("s")
        await stage.sees("NOT CHECKED")
        await stage.press("c")
        await stage.sees_line("✓ PASSED", "No differences found in the 2 listed keys")
        await stage.sees("of payments were", 'cluster-coverage is "full"')
        await stage.sees_line("? 3 keys", "of payments, not listed")
        await stage.sees_line(f"✓ {HSMS[0]}", "1a", " 5 ")
        assert "key-1" not in stage.text
        await stage.press("a")
        await stage.sees_line("✓ key-1", "on every HSM")


async def test_drift_is_named_with_its_repair_and_reaches_the_fleet() -> None:
    made = lacking_a_key()
    del made.consoles.cluster.users[HSMS[0]]["app_user"]
    async with opened(made, PROD, (120, 40)) as stage:
        await stage.press("c", "s")
        await stage.sees_line("NOT IN SYNC", "User app_user is missing on at least one HSM, and 1 more problem")
        await stage.sees_line("● Repair the user", " f ")
        await stage.press("Y")
        assert stage.app.clipboard.startswith("hsmctl user repair app_user")
        await stage.press("down")
        await stage.sees(f"The key is probably missing on {HSMS[1]}", "inferred", "Do not delete or recreate")
        assert [each.hsms for each in stage.app.sessions.problems if each.sync_finding] == [(), (HSMS[1],)]


def assert_that_a_running_repair_needs_no_release(session):
    steps = (Step(action=ClusterAction.FINISH_REPAIR, says="check the cluster"),)
    run = RunningChange(plan=session.connection.plan("cluster", "repair", None, steps), began=NOW)
    (problems,) = session.fleet.problems.values()
    held = next(problem for problem in problems if problem.cause is Cause.HELD)
    repair = with_running_plan(held, [run]).remedy.repair
    assert repair.rows == (("Check the cluster", False),)
    assert repair.is_running


async def test_a_key_that_aws_copies_during_a_hold_is_repaired_with_the_release(tmp_path: Path) -> None:
    made = lacking_a_key()
    async with staged(made.hsmctl(PROD, folder=tmp_path), every=NEVER) as stage:
        await stage.press("c", "s")
        await stage.sees("is missing, probably on", "Repair of key-0")
        await stage.sees_line("● Replace hsm-", " f ")
        await stage.enter("hold waiting")
        await stage.until(lambda: stage.app.session.connection.holds.all(), "the hold")
        await stage.enter(f"evidence {tmp_path}/case.json")
        await stage.sees("1 differing key, names redacted")
        assert json.loads((tmp_path / "case.json").read_text())["verdict"] == "not in sync"
        made.consoles.cluster.keys, made.estate.keys = world().consoles.cluster.keys, {hsm: [5.0] for hsm in HSMS}
        await stage.press("c")
        await stage.sees("PASSED", "● Release the hold")
        await stage.misses("Repaired")
        assert_that_a_running_repair_needs_no_release(stage.app.session)
        made.clock.sleep(120)
        stage.app.session.arming.arm()
        await stage.enter("release copied")
        await stage.sees("Repaired key-0 in 2 min: the sync check passed.")
        await stage.press("1", "4")
        await stage.misses("Repaired")


async def test_a_client_host_that_is_gone_is_unknown_and_the_counts_stay() -> None:
    made = world()
    made.consoles.cluster.down["app1"] = Unreachable("app1", "no answer", "")
    async with opened(made, PROD, (120, 40)) as stage:
        await stage.press("c", "s")
        await stage.sees_line("? UNKNOWN", "app1: no answer")
        await stage.sees_line(f"✓ {HSMS[0]}", " 5 ")
        await stage.misses("No differences")
        await stage.enter("check --via each-hsm")
        await stage.sees("Single HSMs were not read")
        await stage.press("v")
        await stage.sees("? Key sync")


async def test_the_lab_is_checked_as_a_real_cluster_until_its_own_way_is_asked_for() -> None:
    async with opened(world(), replace(lab_context(), clients=PROD.clients), (120, 40)) as stage:
        await stage.press("s")
        await stage.sees("Checked all 5 keys of crypto_user through app1", "Per HSM")
        await stage.press("7")
        await stage.enter("check --via lab-node")
        await stage.sees("Key matrix", "which only the lab allows", "No differences found in 5 keys on 3 HSMs")
        await stage.sees("m Read again")
        await stage.press("c")
        await stage.sees("─ Compared", "m Key matrix")
        await stage.press("m")
        await stage.sees("─ Key matrix")
        await stage.enter("check --via login")
        await stage.sees("Per HSM")


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("--via lab-node", "only the lab's HSMs"),
        ("--via nothing", "'nothing' is not one of"),
        ("--deep --via each-hsm", "only compares key listings"),
        ("--client nobody", "no such client host"),
        ("--baseline keys.json", "only in a shell"),
        ("--help", "no such option"),
        ("'open", "quotation mark"),
    ],
)
def test_arguments_that_do_not_fit_are_refused(line: str, why: str) -> None:
    with pytest.raises(UsageError, match=why):
        check_options(line, World().hsmctl(PROD))


def test_a_deep_check_of_a_real_cluster_needs_the_setting_and_yes() -> None:
    with pytest.raises(Denied, match="does not set deep_allow"):
        check_options("--deep --yes", World().hsmctl(PROD))
    with pytest.raises(UsageError, match="uses each key named web"):
        check_options("--deep", World().hsmctl(replace(PROD, deep_allow=("web",))))


def test_arguments_mean_what_they_mean_in_a_shell() -> None:
    name, options = check_options("payments --via host --client app1 --timeout 1m", World().hsmctl(PROD))
    assert (name, options.via, options.client, options.seconds) == ("payments", "host", "app1", 60)


async def test_keys_are_used_only_by_the_check_that_asks_for_it() -> None:
    async with opened() as stage:
        await stage.enter("check --deep")
        await stage.shows("sync")
        await stage.settle()
        assert stage.app.screen.check.report.uses
        await stage.press("c")
        assert not stage.app.screen.check.report.uses


@pytest.mark.usefixtures("form_commands")
async def test_the_selected_key_is_the_one_whose_problem_is_dismissed(tmp_path: Path) -> None:
    async with staged(lacking_a_key().hsmctl(PROD, folder=tmp_path), every=NEVER) as stage:
        await stage.enter("arm")
        await stage.press("c", "s")
        await stage.enter("dismiss_problem")
        await stage.sees("sync dismiss key-0")


async def test_a_listing_through_a_host_does_not_replace_the_count_of_all_keys() -> None:
    made = world()
    made.estate.keys = {hsm: [9.0, 9.0] for hsm in HSMS}
    async with opened(made, replace(lab_context(), clients=PROD.clients), (120, 40)) as stage:
        await stage.press("s")
        await stage.enter("check --via lab-node")
        await stage.sees("No differences found in 5 keys on 3 HSMs")
        await stage.settle()
        session = stage.app.session
        checks = {cluster: replace(check, through_host=True) for cluster, check in session.fleet.checks.items()}
        session.fleet = session.fleet._replace(checks=checks)
        await stage.press("2")
        await stage.sees_line(HSMS[0], "ACTIVE", " 9 ")
