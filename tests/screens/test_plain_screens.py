"""Clusters, panels at full size, the groups of actions, pickers, and operations that are running."""

import os
from dataclasses import replace
from threading import Event
from types import SimpleNamespace

import pytest
from support.changes.stand_in_steps import stand_in
from support.screens.operation_world import with_operation
from support.screens.stage import NEVER, PATIENCE, opened, staged
from support.world import CLUSTER, HSMS, NOW, ZONES, World, aws_context, three_hsms

from hsmctl.app import forms
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.plan import Step
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.picks import with_picks
from hsmctl.screens.frame.problem_panel import whole_clauses
from hsmctl.screens.frame.registry import commands_by_screen
from hsmctl.screens.state.commands.action_groups import ROW_COMMANDS_BY_SCREEN
from hsmctl.screens.state.commands.command import ArgumentKind
from hsmctl.screens.state.facts.running_change import change_from_journal

pytestmark = pytest.mark.extended


async def test_clusters_has_the_panels_of_the_overview_and_z_enlarges_each():
    async with opened() as stage:
        await stage.sees(ZONES[0], HSMS[0], "Backups", "Capacity")
        await stage.press("z")
        await stage.misses("Capacity")
        await stage.press("z")
        await stage.sees(HSMS[0])
        await stage.misses(HSMS[1])
        await stage.press("escape")
        await stage.sees(HSMS[1], "Capacity")
        assert stage.app.screen.table.has_focus


async def test_actions_begin_with_what_fits_the_selection():
    async with opened(size=(120, 40)) as stage:
        await stage.press("2", "a")
        await stage.sees(f"For {HSMS[0]}", "Go to")
        assert stage.text.index(":replace") < stage.text.index(":scale")
        await stage.press("end")
        await stage.sees("Session", ":quit")


def test_the_commands_of_rows_exist():
    declared = {(screen, command.name) for screen, command in commands_by_screen()}
    assert {(screen, name) for screen, names in ROW_COMMANDS_BY_SCREEN.items() for name in names.split()} <= declared


def test_a_picker_of_hsms_shows_their_zones():
    situation = FormSituation(
        form=forms.form(("hsm", "replace")),
        connection=World().hsmctl(),
        clusters=[three_hsms()],
        listed={ArgumentKind.HSM: HSMS},
    )
    field = next(field for field in with_picks(situation).fields if field.takes == "hsm")
    assert [pick.meaning for pick in field.picks] == list(ZONES)


def test_a_long_explanation_ends_with_a_whole_clause():
    assert whole_clauses("It is late. Do not wait; ask for help now", 24, 1) == "It is late. Do not wait."


async def test_an_operation_that_was_resumed_is_no_longer_called_interrupted(tmp_path):
    connection = with_operation(World()).hsmctl(folder=tmp_path)
    async with staged(connection) as stage:
        await stage.sees("Failed:")
        session = stage.app.session
        run = replace(change_from_journal(connection.operations.current()[0], NOW), step_began=NOW)
        session._set_fleet(session.fleet._replace(runs=(run,)))
        await stage.misses("Failed:")


async def assert_running_in_every_view(stage):
    await stage.app.session.look()
    await stage.app.session.refresh_status(afresh=True)
    await stage.app.session.read_unfinished()
    for noun in ("overview", "attention", "operation"):
        stage.app.go(noun, stage.app.session.fleet.cluster(CLUSTER))
        await stage.shows(noun)
        await stage.sees("● Add 1 HSM", "step 1 of")
        assert "failed:" not in stage.text.lower(), stage.text
    await stage.sees("● RUNNING")


async def test_an_operation_that_runs_here_is_not_called_interrupted(tmp_path):
    connection = World().hsmctl(aws_context(), folder=tmp_path)
    plan = connection.plan("hsm", "add 1 HSM", three_hsms(), (Step(action="wait", says="wait"),))
    has_begun = Event()
    may_end = Event()

    def wait(*_):
        has_begun.set()
        may_end.wait(PATIENCE)
        yield from ()
        return {}

    async with staged(connection, (120, 40), every=NEVER) as stage:
        change = stage.app.run_worker(stage.app.session.apply(plan, Playbook(actions={"wait": stand_in(wait)})))
        try:
            await stage.until(has_begun.is_set, "the step")
            await assert_running_in_every_view(stage)
        finally:
            may_end.set()
        assert (await change.wait()).error is None


async def test_an_operation_that_another_process_resumes_is_not_called_interrupted(tmp_path):
    connection = with_operation(World(), CLUSTER).hsmctl(aws_context(), folder=tmp_path)
    locks = SimpleNamespace(holder=lambda *_: None, holder_elsewhere=lambda _: "")
    connection.locks = locks
    async with staged(connection, (120, 40), every=NEVER) as stage:
        await stage.sees("Failed:")
        locks.holder = lambda *_: os.getpid() + 1
        stage.app.refresh_automatically()
        await stage.misses("Failed:")
        await assert_running_in_every_view(stage)
