"""An unmet condition of a plan can be waived in its window with a reason, as on the command line."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import click
import pytest
from support.changes.meanwhile import interrupt
from support.screens.stage import Stage, staged
from support.state.remembered import keep, said
from support.world import CLUSTER, HSMS, World, three_hsms
from textual.widgets import Button, Input

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import Unreachable
from hsmctl.base.evidence import Failed, Ok
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Plan, plan_from_record
from hsmctl.cli.change import OPTIONS
from hsmctl.cluster.commands import cluster, hsm
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.rules import safety_checks
from hsmctl.cluster.rules import safety_checks as key_count_checks
from hsmctl.cluster.rules.safety_checks import Removal
from hsmctl.connection import Connection
from hsmctl.net.rules.last_path import no_client_cut_off
from hsmctl.screens.widgets.confirm_window import ConfirmWindow
from hsmctl.state.io.hold_files import FileHolds
from hsmctl.sync.rules.removing.last_copy import CopyAtRisk, LastCopyInputs, RemovalRisks, no_last_copy

pytestmark = pytest.mark.extended


async def test_what_does_not_hold_is_waived_with_a_reason_that_the_journal_keeps(tmp_path: Path) -> None:
    world, connection = _degraded(tmp_path)
    async with staged(connection, (100, 34)) as stage:
        await _adding(stage)
        await stage.sees_line("× An HSM is degraded")
        await stage.sees_line("Next: wait", "or waive it with a reason")
        await stage.sees("w waive")
        assert stage.app.focused is None
        assert not stage.app.screen.query("Input, #apply")
        await stage.pilot.press("w", *"maintenance", "space", *"4711")
        await stage.sees_line("▲ An HSM is degraded")
        await stage.sees("Waived: maintenance 4711")
        await stage.pilot.press("enter")
        await stage.settle()
    assert len(world.plane.held[CLUSTER].hsms) == 4
    [started] = [record for record in connection.journal.records() if record["kind"] == "operation-started"]
    plan = plan_from_record(cast(Mapping[str, Any], started["plan"]))
    waived = {each.what: each.waived for step in plan.steps for each in step.preconditions}
    assert waived["no HSM is degraded or unhealthy"] == "maintenance 4711"


async def test_a_resume_shows_the_check_that_fails_today_and_takes_its_reason(tmp_path: Path) -> None:
    world = World()
    world.folder = tmp_path
    interrupt(world, "hsm add")
    world.plane.held = _degraded(tmp_path)[0].plane.held
    async with staged(world.hsmctl(folder=tmp_path), (80, 24)) as stage:
        await stage.enter("arm")
        await stage.press("x")
        await stage.sees("f  Resume")
        await stage.pilot.press("f")
        await stage.sees_line("× An HSM is degraded")
        assert not stage.app.screen.query("#apply")
        await stage.pilot.press("w", *"known", "enter")
        await stage.settle()
    assert len(world.plane.held[CLUSTER].hsms) == 4


async def test_a_resume_takes_the_reason_for_a_check_inside_the_failed_step(tmp_path: Path) -> None:
    world = World()
    world.folder = tmp_path
    resume = interrupt(world, f"hsm replace {HSMS[0]} --confirm {CLUSTER[-6:]}", number=3)
    world.journal.append("step-failed", {"operation": resume.split()[2], "number": 3, "error": "timed out"})
    async with staged(world.hsmctl(folder=tmp_path), (80, 24)) as stage:
        await stage.enter("arm")
        await stage.press("x")
        await stage.sees("f  Resume")
        await stage.pilot.press("f")
        await stage.sees("Reason to allow unequal HSMs")
        await stage.pilot.press(*CLUSTER[-6:])
        assert not _apply(stage).disabled
        await stage.pilot.press("shift+tab", *"failed", "enter")
        await stage.settle()
    (resumed,) = (record for record in world.journal.written if record["kind"] == "operation-resumed")
    assert resumed["reasons"] == {"--allow-unequal": "failed"}


async def test_without_a_reason_or_with_blanks_nothing_starts(tmp_path: Path) -> None:
    world, connection = _degraded(tmp_path)
    async with staged(connection, (80, 24)) as stage:
        await _adding(stage)
        await stage.pilot.press("w")
        await stage.sees("Reason to allow a degraded HSM")
        await stage.pilot.press("space", "space", "enter")
        assert _apply(stage).disabled
        await stage.press("escape")
        await stage.misses("Reason to")
    assert len(world.plane.held[CLUSTER].hsms) == 3


async def test_what_cannot_be_waived_says_so_and_takes_no_reason(tmp_path: Path) -> None:
    world, connection = _degraded(tmp_path)
    world.estate.hold_error = Unreachable("holds", "the disk is gone")
    async with staged(connection, (100, 40)) as stage:
        await stage.press("enter")
        await stage.enter("arm")
        await stage.enter("remove")
        await stage.sees("cannot be waived", "1 failed check cannot be waived: fix this first")
        assert not stage.app.screen.query(Input)
        assert not stage.app.screen.query("#apply")
    assert len(world.plane.held[CLUSTER].hsms) == 3


async def test_what_cannot_be_undone_takes_the_reason_and_the_end_of_the_id(tmp_path: Path) -> None:
    _, connection = _degraded(tmp_path)
    plan = connection.use(Hsms).plan_replace(three_hsms(), three_hsms().hsms[0].hsm_id, {}, keep_ip=False)
    assert plan.destructive
    degraded = replace(plan.steps[0].preconditions[-1], what="it is well", holds=False, waiver="--allow-degraded")
    plan = replace(plan, preconditions=(degraded,))
    answers: list[Plan | None] = []
    async with staged(connection, (100, 40)) as stage:
        await stage.app.push_screen(ConfirmWindow(plan), answers.append)
        await stage.pilot.press("w")
        await stage.sees("Type aaaaaa to confirm", "the end of hsm-aaaaaaaaaaa")
        await stage.pilot.press(*"because", "enter", *"aaaaaa")
        await stage.sees("Waived: because")
        await stage.pilot.press("enter")
        await stage.pilot.pause()
    assert answers == [plan.with_waivers({"--allow-degraded": "because"})]
    assert [answer.unmet for answer in answers if answer] == [()]


async def test_a_possible_last_copy_asks_for_a_reason_of_its_own(tmp_path: Path) -> None:
    world = World()
    for users in world.consoles.cluster.users.values():
        users["bob"] = users["crypto_user"]
    keep(world, said("keys", "bob", "Key db-kek is missing"))
    async with staged(world.hsmctl(folder=tmp_path), (100, 40)) as stage:
        await stage.press("2")
        await stage.enter("arm")
        await stage.enter("remove")
        await stage.sees("may hold the last copy")
        await stage.pilot.press("w")
        await stage.sees("may hold the last copy", "Reason to risk the last copy")
        assert _apply(stage).disabled


async def test_a_hold_that_cannot_be_read_is_shown_as_unknown(tmp_path: Path) -> None:
    connection = World().hsmctl(folder=tmp_path)
    (tmp_path / "holds").write_text("not a folder")
    connection.holds = FileHolds(tmp_path / "holds")
    async with staged(connection, (120, 40)) as stage:
        await stage.sees("whether it is on hold")
        await stage.press("s")
        await stage.sees("Cannot tell whether it is on hold")


def test_every_option_that_waives_is_the_one_that_its_interlock_names() -> None:
    named = {key: option for option, keys in OPTIONS.items() for key in keys}
    cluster_now, now = three_hsms(), World().clock.now()
    going = cluster_now.hsms[0].hsm_id
    leaving = Removal(hsm_ids=frozenset({going}), keep={})
    every = {hsm.hsm_id for hsm in cluster_now.hsms}
    seen = [
        safety_checks.enough_left(cluster_now, leaving),
        safety_checks.zones_left(cluster_now, leaving),
        key_count_checks.equal_counts(every, Ok({}), now),
        safety_checks.healthy(cluster_now, leaving, Ok(frozenset())),
        safety_checks.recent_backup(cluster_now, Ok(()), now),
        safety_checks.restorable(cluster_now, Ok(())),
        safety_checks.settled(cluster_now),
        no_last_copy(CLUSTER, RemovalRisks(copies=(CopyAtRisk("kek", "missing"),)), LastCopyInputs(leaving=(going,))),
        safety_checks.ca_located(Ok("")),
    ]
    seen.append(no_client_cut_off(CLUSTER, (), (), ()))
    versions = safety_checks.supports_type("app1", Failed(Unreachable("app1", "no answer")), "hsm2m.medium")
    seen.append(replace(versions, key=SafetyCheck.CLIENT_VERSIONS))  # it is checked only when planning
    assert {each.key: each.waiver for each in seen if each.waiver} == named
    offered = {
        option.opts[0]
        for noun in (cluster.noun, hsm.noun)
        for verb in noun.verbs
        for option in verb.params
        if isinstance(option, click.Option)
    }
    assert set(OPTIONS) <= offered


def _degraded(folder: Path) -> tuple[World, Connection]:
    """A cluster with a degraded HSM."""
    world = World()
    first, second, third = three_hsms().hsms
    world.plane.held = {CLUSTER: replace(three_hsms(), hsms=(first, replace(second, state=HsmState.DEGRADED), third))}
    return world, world.hsmctl(folder=folder)


async def _adding(stage: Stage) -> None:
    """The window with a plan to add an HSM."""
    await stage.press("enter")
    await stage.enter("arm")
    await stage.enter("add")
    await stage.sees("w waive")


def _apply(stage: Stage) -> Button:
    return stage.app.screen.query_one("#apply", Button)
