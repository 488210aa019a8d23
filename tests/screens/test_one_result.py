"""However a change ends, the command, the UI, Events and `timeline` give it the same verdict."""

import re
from datetime import timedelta

import pytest
from support.model.cloud import Reading
from support.model.faulty_hsm import is_dead, lacks_key, with_fault
from support.model.judge import Change
from support.screens.stage import NEVER, staged
from support.world import NOW

from hsmctl.app.form_fields import ResultSummary
from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.change.rules.plan import Plan
from hsmctl.screens.state.content.events import event_title, read_events, with_cluster_name
from hsmctl.screens.state.facts.change_notice import notice_of_run, notice_of_summary
from hsmctl.screens.state.facts.running_change import RunningChange

pytestmark = pytest.mark.extended

VERDICT = re.compile(r"(?:Done|Partly done|Failed|Stopped|Abandoned): Replace \S+ of orders")
DAY = timedelta(days=1)
STATUS = Command("status", cluster=None)


def goes_well(scene):
    scene.cloud.before_deletion = lambda *_: None


def aws_refuses(scene):
    scene.cloud.readings.add(Reading.REFUSED_CHANGES)


def new_hsm_is_refused(scene):
    scene.cloud.refusing_zones.update(scene.cloud.held[scene.cluster.cluster_id].subnets)


def deletion_raises(error):
    def prepare(scene):
        def interrupt(kind, fields):
            if kind == "step-done" and fields["number"] == 1:
                scene.cloud.before_deletion = fail

        def fail(*_):
            raise error

        scene.cloud.after_record = interrupt

    return prepare


ENDINGS = {
    "done": (lacks_key, goes_well, "Done", ExitCode.OK),
    "two operations": (is_dead, goes_well, "Partly done", ExitCode.PARTIAL),
    "refused": (is_dead, aws_refuses, "Failed", ExitCode.CONFLICT),
    "closed by its error": (is_dead, new_hsm_is_refused, "Failed", ExitCode.CONFLICT),
    "left open": (lacks_key, deletion_raises(Unreachable("AWS", "no answer")), "Failed", ExitCode.UNKNOWN),
    "stopped": (lacks_key, deletion_raises(KeyboardInterrupt()), "Stopped", ExitCode.INTERRUPTED),
}


def repair(scene):
    scene.run("sync check orders")
    return scene.run(f"{scene.repair_line} --confirm 4d5e6f")


def verdicts_of_events(scene):
    connection = scene.machine.hsmctl(scene.machine.context, folder=scene.machine.folder)
    now = connection.clock.now()
    timeline = read_events(connection, scene.cluster.cluster_id, now - DAY, now + DAY, 10)
    return [event_title(event) for event in with_cluster_name(timeline, "orders").happenings if event.change]


@pytest.mark.parametrize(("fault", "prepare", "word", "code"), ENDINGS.values(), ids=ENDINGS)
def test_the_command_the_timeline_and_events_agree(fault, prepare, word, code):
    with with_fault(fault, "plain") as scene:
        prepare(scene)
        ran = repair(scene)
        verdict = f"{word} Replace {scene.faulty} of orders".replace(" Replace", ": Replace")
        assert (ran.code, VERDICT.findall(ran.out + ran.err)) == (code, [verdict]), ran.err
        scene.cloud.timeline.sleep(1)
        timeline = scene.run("timeline orders").out
        assert VERDICT.findall(timeline) == [verdict]
        marks = [
            next(line[0] for line in text.splitlines() if verdict in line) for text in (timeline, ran.out + ran.err)
        ]
        assert marks[0] == marks[1]
        if word == "Partly done" or prepare is new_hsm_is_refused:
            assert f"  {word.lower()}  " in scene.run("operation list --all").out.splitlines()[1]
        assert verdicts_of_events(scene) == [verdict]


@pytest.mark.parametrize(("fault", "prepare", "word", "_"), ENDINGS.values(), ids=ENDINGS)
async def test_the_ui_keeps_the_verdict_of_events_until_it_is_dismissed(fault, prepare, word, _):
    with with_fault(fault, "plain") as scene:
        prepare(scene)
        scene.run("sync check orders")
        machine = scene.machine
        scene.judge.change = Change(machine, scene.repair_line, scene.cloud.timeline.now)
        verdict = f"{word}: Replace {scene.faulty} of orders"
        async with staged(
            machine.hsmctl(machine.context, folder=machine.folder), start_on="overview", every=NEVER
        ) as stage:
            await stage.enter("arm")
            await stage.pilot.press("f")
            await stage.sees("to confirm")
            await stage.misses("pgdn")  # the plan fits the window
            await stage.pilot.press(*scene.cluster.cluster_id[-6:], "ctrl+j")
            await stage.until(lambda: stage.app.results, "the result")
            await stage.settle()
            await stage.press("2")
            await stage.sees(verdict.replace("Stopped", "Failed")[-30:], "x details")
            shown = stage.text[stage.text.index(verdict[-30:]) :]
            assert not re.search(r"hsmctl [a-z]+ .*--|--[a-z]", shown)
            assert not stage.messages
            (result,) = stage.app.results
            await stage.press("escape")
            await stage.misses("x details")
            assert stage.noun == "cluster"
        assert [result.verdict] == verdicts_of_events(scene) == [verdict]


def test_two_operations_count_their_steps_as_one():
    with with_fault(is_dead, "plain") as scene:
        log = repair(scene).err
    assert re.findall(r"step (\d of \d): (\w+)", log) == [("1 of 3", "create"), ("3 of 3", "check")]
    assert f"left out: delete {scene.faulty}" in log
    assert log.count("\noperation ") == 1
    (error_line,) = (line for line in log.splitlines() if line.startswith("hsmctl: "))
    assert error_line.count(scene.faulty) == 1


@pytest.mark.parametrize(
    ("hint", "shown"),
    [
        ("remove it before you try another AZ: " + STATUS, ["Remove it before you try another AZ"]),
        ("wait for AWS; to see what is due: " + STATUS, ["Wait for AWS"]),
        ("wait for AWS; or add --allow-outage REASON", ["Wait for AWS"]),
        (STATUS, []),
    ],
)
def test_a_result_has_the_words_of_a_hint_but_no_command(hint, shown):
    plan = Plan(title="add 1 HSM", region="", account="", made_at=NOW, cluster_id=None, steps=())
    run = RunningChange(plan=plan, began=NOW, ended=NOW, error=Unreachable("AWS", "no answer", hint))
    assert notice_of_run(run).lines == ("AWS: no answer", *shown)


def test_a_result_keeps_a_warning_that_names_an_option():
    warning = "▲ The key ends with this session, because of --session"
    summary = ResultSummary(headline="New key", facts=(), notes=(warning, "Use --label to name it"))
    assert notice_of_summary(summary).lines == (warning,)
