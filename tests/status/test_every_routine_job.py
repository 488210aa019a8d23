"""Routine work raises no alarm, and hides no fault.

A scene is a job and the place of the monitors. They run after each step, while AWS works, while counts and logs are
late, and a day later. They also run over real faults, which they must name. The slow form has every combination.
"""

import re
import shlex
from enum import StrEnum
from pathlib import Path
from tempfile import TemporaryDirectory

import click
import pytest
from support.healthy.checks import CRON_LINE
from support.model.cloud import Reading
from support.model.timeline import DAY, MINUTE
from support.model.walk import _IN_MEMORY
from support.routine.jobs import JOBS, NO_JOB, Job, perform
from support.routine.watch import EVERY_CHECK, IN_TURN, Watch
from support.routine.world import LAPTOP, RoutineWorld
from support.verb_table import CHANGES
from support.world import CLUSTER

from hsmctl.access.actions import AccessAction
from hsmctl.app.root import root
from hsmctl.aws.cluster import ClusterState
from hsmctl.change.rules.new_settings import SAVE_SETTINGS

pytestmark = pytest.mark.extended


class Monitors(StrEnum):
    WITH_SHARED_STATE = "shared"
    ON_THE_SAME_MACHINE = "same machine"
    WITHOUT_SHARED_STATE = "unshared"


def anybody_could_activate_a_cluster(world, _) -> bool:
    return any(cluster.state is ClusterState.INITIALIZED for cluster in world.plane.held.values())


def key_store_is_disconnected(world, _) -> bool:
    """No KMS key of it can be used, and nothing says that somebody is about to connect or delete it."""
    return any(store.state == "disconnected" for store in world.hsmctl().key_stores.all())


def change_of_hsms_is_unknown(world, monitors: Monitors) -> bool:
    """Without the journal, a planned change of HSMs looks like an accident."""
    if monitors is not Monitors.WITHOUT_SHARED_STATE:
        return False
    is_running = any(
        operation.left and operation.plan.noun.startswith("cluster")
        for operation in world.hsmctl().operations.current()
    )
    return is_running or any(cluster.state.in_service and not cluster.hsms for cluster in world.plane.held.values())


def password_is_not_in_its_place(world, _) -> bool:
    """The HSMs have it, and the next step stores it or names its place. Applications cannot log in either."""
    next_actions = {
        operation.left[0].step.action for operation in world.hsmctl().operations.current() if operation.left
    }
    return bool(next_actions & {AccessAction.PROMOTE_PASSWORD, SAVE_SETTINGS})


RIGHT_ALARMS = (
    anybody_could_activate_a_cluster,
    key_store_is_disconnected,
    password_is_not_in_its_place,
    change_of_hsms_is_unknown,
)
"""The moments at which an alarm is right. The monitors run all the same, and are quiet from the next check on."""
SHORT_FORM = {
    Monitors.WITH_SHARED_STATE: "",
    Monitors.ON_THE_SAME_MACHINE: "^(remove an HSM|park without a setting)$",
    Monitors.WITHOUT_SHARED_STATE: "^(add an HSM|delete a key|change passwords)$",
}
NEED_THE_JOURNAL = {("delete a key on slow HSMs", Monitors.WITHOUT_SHARED_STATE)}
"""Nothing else tells a deletion that is on its way from a loss."""
SCENES = [
    *(
        pytest.param(job, monitors, False, id=f"{job}, {monitors}")
        for monitors, names in SHORT_FORM.items()
        for job in JOBS
        if re.search(names, job.name)
    ),
    *(
        pytest.param(job, monitors, True, id=f"{job}, {monitors}, thorough", marks=pytest.mark.slow)
        for monitors in Monitors
        for job in JOBS
        if (job.name, monitors) not in NEED_THE_JOURNAL
    ),
]


@pytest.fixture
def folder():
    with TemporaryDirectory(prefix="hsmctl-routine-", dir=_IN_MEMORY) as name:
        yield Path(name)


def function_of(line: str):
    """An alias runs the same function."""
    command = root
    words = iter(shlex.split(line))
    while isinstance(command, click.Group):
        command = command.get_command(click.Context(command), next(words))
    return command.callback


@pytest.mark.sample(law=8)
def test_every_verb_that_changes_something_has_either_a_job_or_a_reason():
    in_jobs = {function_of(action) for job in JOBS for action in job.actions if isinstance(action, str)}
    excepted = {function_of(verb) for verbs in NO_JOB.values() for verb in verbs}
    assert [verb for verb, _ in CHANGES if function_of(verb) not in in_jobs ^ excepted] == []


@pytest.mark.sample(law=8, cases=["remove an HSM, same machine"])
@pytest.mark.parametrize(("job", "monitors", "is_thorough"), SCENES)
def test_a_job_raises_no_alarm_and_hides_no_fault(job: Job, monitors: Monitors, is_thorough: bool, folder: Path):
    world = job.prepare(folder, shares_state=monitors is Monitors.WITH_SHARED_STATE)
    machine = LAPTOP if monitors is Monitors.ON_THE_SAME_MACHINE else "monitor"
    watch = Watch(world, machine, is_thorough=is_thorough)
    false_alarms = []
    is_alarm_right = False

    def look() -> None:
        nonlocal is_alarm_right
        if is_alarm_right:
            world.type(EVERY_CHECK, machine)
        is_alarm_right = any(applies(world, monitors) for applies in RIGHT_ALARMS)
        alarms = watch.look(has_passwords=not password_is_not_in_its_place(world, monitors))
        if not is_alarm_right:
            false_alarms.extend(alarms)

    world.meanwhile = lambda: watch.is_due() and look()
    job.do(world)
    world.meanwhile = None
    if monitors is not Monitors.WITHOUT_SHARED_STATE:  # there, a deleted key is rightly missed
        watch.check_baseline()
    for seconds in (3 * MINUTE, DAY):
        world.clock.sleep(seconds)
        look()
    assert not false_alarms, "\n".join(dict.fromkeys(false_alarms))
    assert not watch.missed, "\n".join(dict.fromkeys(watch.missed))


@pytest.mark.parametrize(
    ("line", "reading"),
    [
        pytest.param(line, reading, marks=() if line in ("status", CRON_LINE) else pytest.mark.slow)
        for line in dict.fromkeys(("status", CRON_LINE, *IN_TURN))
        for reading in (None, Reading.OLD_GOES_FIRST)
    ],
)
def test_a_maintenance_alarms_no_monitor_that_runs_by_itself(line: str, reading: Reading | None, folder: Path):
    """AWS replaces each HSM in turn: while the monitor runs, during a pause of three days, and just before its end."""
    world = RoutineWorld(folder, shares_state=False)
    perform(world, f"cluster scale --to 2 --update-clients --confirm {CLUSTER[-6:]}")
    world.plane.readings = {reading}
    watch = Watch(world, "monitor", saves_baseline=False)
    false_alarms = []

    def look_after(*pauses: int) -> None:
        for seconds in pauses:
            world.clock.sleep(seconds)
            if (ran := watch.read(line)).code:
                false_alarms.append(f"after {world.clock.monotonic() / MINUTE:.0f} min: {ran.out}{ran.err}")

    look_after(0)
    world.plane.maintain(CLUSTER)
    look_after(*[2 * MINUTE, 4 * MINUTE, 4 * MINUTE, 10 * MINUTE] * 2)
    world.plane.maintain(CLUSTER)
    world.clock.sleep(3 * DAY)
    world.plane.maintain(CLUSTER)
    look_after(8 * MINUTE, 5 * MINUTE)
    assert not false_alarms, "\n".join(false_alarms)
