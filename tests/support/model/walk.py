"""Random walks through faults, checks, changes and time, on two clusters and two machines.

A seed always gives the same walk. `shortest` leaves out steps as long as the walk still breaks the same promise.
"""

from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from support.model import changes, events, looks
from support.model.cloud import Cloud, Mishaps
from support.model.harm import Harm
from support.model.judge import Judge, arguably_lost, wrong_items
from support.model.machine import KILLED, Machine
from support.model.monitors import read_all_monitors, read_status
from support.model.timeline import HOUR, MINUTE, MachineClock
from support.model.true_cluster import OWNERS, UNLISTED_OWNER, USERS
from support.state.team_world import MemoryBucket

from hsmctl.aws import account
from hsmctl.base import fanout
from hsmctl.host.rules.user import KMS_USER

STEPS = 40
_WEIGHTS = events.WEIGHTS | looks.WEIGHTS | changes.WEIGHTS
ACTIONS = {action.__name__: action for action in _WEIGHTS}
_REPAIR_WEIGHTS = {action: weight / 5 for action, weight in (events.WEIGHTS | looks.WEIGHTS).items()} | {
    events.lose_key: 4,
    events.break_hsm: 2,
    events.create_sole_key_soon: 3,
    events.hide_sole_key_from_counts: 3,
    events.replace_hsm_outside: 2,
    events.wait_minutes: 10,
    changes.repair_hsm: 30,
    changes.resume: 8,
    changes.abandon: 2,
}
"""Repairs have short walks of their own: after many other faults, nearly all of them would be refused."""
_ACTIONS_BY_NAME = {action.__name__: action for action in _WEIGHTS | _REPAIR_WEIGHTS}
REPAIR_SITUATIONS = ("a repair deleted an HSM", "a repair met a last copy", "a command was killed")
SITUATIONS = (
    "the last copy of a key was at stake",
    "the last copy of a user was at stake",
    "the last copy of an unlisted key was at stake",
    "a last copy was given up with --allow-last-copy",
    "a reported key still differed",
    "a reported user still differed",
    "a reported key was lost",
    "a reported user was lost",
    "a report was a day old",
    "a repair was seen",
    "a colleague saw a repair",
    "a problem was dismissed",
    "two machines showed a problem",
    "each HSM was read",
    "each-hsm fell back",
    "hsmctl deleted an HSM",
    "hsmctl deleted a key",
    "hsmctl deleted a user",
    "a command was killed",
    "an interrupted change was finished",
    "a walk ended in health",
)
"""A run that has not reached all of these proves too little."""
_RESUMES = 4
"""After the faults have ended, an operation must end within so many attempts."""
_RIGHTLY_REFUSED = ("would remain", "would span only 1 AZ", "no longer exists", "several new clusters", " is back")
"""An operation cannot end if its HSM is needed, back or gone by now, or if nobody can know which cluster it made."""
_IN_MEMORY = "/dev/shm" if Path("/dev/shm").is_dir() else None


@dataclass(frozen=True, kw_only=True)
class Setting:
    """What stays the same during a walk."""

    seed: int = 0
    shares_state: bool = False
    reads_each_hsm: bool = False
    is_late: bool = False
    """Whether counts and logs arrive minutes late."""
    minutes_between_counts: int = 1
    is_noisy: bool = False
    """As `TrueCluster.be_noisy` makes the first cluster."""
    changes_an_hour: int = 0
    owners: tuple[tuple[str, ...], ...] = (OWNERS, OWNERS[:1])
    """The crypto users of each machine."""
    minutes_ahead: tuple[int, ...] = (0, 0)
    has_unlisted_owner: bool = False
    unlisted_owner: str = UNLISTED_OWNER


class Step(NamedTuple):
    action: str
    details: int = 0
    """Chooses the HSM, the key, the options and so on."""
    machine: int = 0
    cluster: int = 0


class Scene:
    """One step's machine and cluster. Its choices prefer what is out of order, where faults meet."""

    def __init__(self, walk, details=0, machine=0, cluster=0):
        self.walk = walk
        self.cloud = walk.cloud
        self.judge = walk.judge
        self.machine = walk.machines[machine]
        self.cluster = walk.clusters[cluster]
        self.chance = Random(details)

    def run(self, line, mishaps=None):
        self.cloud.mishaps = mishaps or Mishaps()
        ran = self.machine.run(line)
        self.cloud.mishaps = Mishaps()
        self.walk.situations["a command was killed"] += ran.code == KILLED
        return ran

    def hsm(self):
        weights = [1 + 4 * bool(self.cluster.last_copies(hsm_id)) for hsm_id in self.cluster.hsms]
        return self.chance.choices(list(self.cluster.hsms), weights)[0]

    def all_hsms_but_one(self):
        spared = self.hsm()
        return [hsm_id for hsm_id in self.cluster.hsms if hsm_id != spared]

    def item(self, names):
        return self.chance.choices(names, [1 + 2 * self.cluster.differs(name) for name in names])[0]

    def key(self):
        return self.item(list(self.cluster.owners))

    def user(self):
        """Seldom an owner, whose fault keeps its keys from being listed."""
        return self.item([*OWNERS, *USERS[len(OWNERS) :] * 3])


class Walk:
    def __init__(self, folder, setting, situations):
        self.situations = situations
        self.cloud = Cloud(setting.seed)
        self.clusters = list(self.cloud.true.values())
        self.bucket = MemoryBucket(MachineClock(self.cloud.timeline))
        self.bucket.before_put = self.cloud.call
        self.bucket.after_put = self.cloud.call
        self.machines = []
        for name, owners, minutes in zip(("desk", "runner"), setting.owners, setting.minutes_ahead, strict=True):
            clock = MachineClock(self.cloud.timeline, minutes * MINUTE)
            self.machines.append(Machine(folder / name, self.cloud, self.bucket, clock, owners, setting))
        self.cloud.harms.read_clients = self.machines[0].consoles.running_clients
        self.judge = Judge(self.cloud, self.machines, situations)
        self.first_lines = {}
        """The command line that began each interrupted operation."""
        if setting.has_unlisted_owner:
            for cluster in self.clusters:
                cluster.add_unlisted_owner(setting.unlisted_owner)
        self.cloud.minutes_between_counts = setting.minutes_between_counts
        if setting.is_noisy:
            self.clusters[0].be_noisy()
        if setting.changes_an_hour:
            self.clusters[0].keep_busy(setting.changes_an_hour)
        self.cloud.timeline.sleep(HOUR)

    def take(self, step, *, all_monitors=True):
        """Take a step, then judge every monitor on both machines, or only one machine's `status` of its cluster."""
        scene = Scene(self, step.details, step.machine, step.cluster)
        action = _ACTIONS_BY_NAME[step.action]
        if not scene.cluster.hsms:
            action = events.add_hsm_outside
        action(scene)
        self.situations[action.__name__] += 1
        self.judge.follow_truth()
        self.cloud.timeline.sleep(scene.chance.uniform(1, 40))
        self.judge.follow_truth()
        if all_monitors:
            self._judge_all_monitors()
            return
        machine = scene.chance.choice(self.judge.team(scene.machine))
        if self.judge.expects_something(machine, scene.cluster):
            self.judge.judge_status(machine, scene.cluster, read_status(machine, scene.cluster))

    def finish(self):
        """End all faults. Then every operation ends, and a check leaves no alarm but for what is lost."""
        scenes = [Scene(self, 0, machine, cluster) for machine in (0, 1) for cluster in (0, 1)]
        events.end_outages(scenes[0])
        self.cloud.timeline.sleep(15 * MINUTE)
        self.judge.follow_truth()
        for scene in scenes:
            events.repair_cluster(scene)
            changes.release_hold(scene)
            looks.reset_login(scene)
        self.cloud.timeline.sleep(HOUR)
        self.judge.follow_truth()
        for scene in scenes[::2]:
            looks.check(scene)
        for scene in scenes[::2]:
            self._judge_calm(scene)
        for scene in scenes[::2]:
            for operation in changes.open_operations(scene):
                self._end_operation(scene, operation)

    def _judge_all_monitors(self):
        self.situations["all monitors were compared"] += 1
        lines_by_machine = [read_all_monitors(machine) for machine in self.machines]
        for machine, lines in zip(self.machines, lines_by_machine, strict=True):
            for cluster in self.clusters:
                self.judge.judge_status(machine, cluster, lines)
        self.judge.judge_team(lines_by_machine)

    def _can_show_health(self, cluster):
        """Whether the keys of every HSM can be listed."""
        has_owners = all(cluster.copies(owner) for machine in self.machines for owner in (*OWNERS, *machine.owners))
        can_log_in = has_owners and not any(machine.has_damaged_breaker for machine in self.machines)
        return can_log_in and self.judge.reaches_every_hsm(cluster)

    def _judge_calm(self, scene):
        lines = read_status(scene.machine, scene.cluster)
        self.judge.judge_status(scene.machine, scene.cluster, lines)
        if self._can_show_health(scene.cluster) and not wrong_items(scene.cluster) | arguably_lost(scene.cluster):
            self.situations["a walk ended in health"] += 1
            alarms = [line for line in lines if line.is_alarm and line.is_about_sync]
            alarms = [line for line in alarms if not _awaits_dismissal(line, scene.cluster)]
            assert not alarms, f"an alarm outlives all faults: on {scene.machine.name}, {alarms}"

    def _follow_hints(self, cluster_id):
        """Wait for the counts of a new HSM, and check as every owner."""
        self.cloud.timeline.sleep(15 * MINUTE)
        self.judge.follow_truth()
        for index, cluster in enumerate(self.clusters):
            if cluster.cluster_id == cluster_id and cluster.hsms:
                looks.check(Scene(self, 0, 0, index))
                looks.check(Scene(self, 0, 1, index))

    def _end_operation(self, scene, operation):
        for _ in range(_RESUMES):
            ran = changes.resume_operation(scene, operation, Mishaps())
            self.judge.follow_truth()
            if operation["operation_id"] not in self.cloud.open_operations:
                return
            self._follow_hints(operation["target"])
        cluster = self.cloud.true.get(operation["target"])
        error = ran.err[ran.err.rfind("hsmctl: ") :]
        is_excused = cluster and not self._can_show_health(cluster)
        assert is_excused or any(why in error for why in _RIGHTLY_REFUSED), f"an operation does not end: {error}"


class _InlineThread:
    """Does its work when it is started, so that a seed decides the order of everything."""

    def __init__(self, *, target, args=(), daemon):
        self.start = lambda: target(*args)


def _awaits_dismissal(line, cluster):
    """An HSM that left while it was out of step may have had a key of a user whose keys nobody can list."""
    is_doubt = line.severity == "unknown" and "was out of step with the others" in line.says
    return is_doubt and line.about in cluster.former_hsms and cluster.key_makers != OWNERS


@contextmanager
def walking(setting, situations=None):
    with TemporaryDirectory(prefix="hsmctl-model-", dir=_IN_MEMORY) as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(fanout, "threading", SimpleNamespace(Thread=_InlineThread))
        patch.setattr(account, "Thread", _InlineThread)
        yield Walk(Path(folder), setting, Counter() if situations is None else situations)


def drawn(seed, weights=_WEIGHTS, length=STEPS):
    """The setting and the steps of a seed."""
    chance = Random(seed)
    setting = Setting(
        seed=seed,
        shares_state=bool(seed & 1),
        reads_each_hsm=bool(seed & 2),
        is_late=chance.random() < 0.7,
        changes_an_hour=chance.choice((0, 0, 0, 12, 120, 600)),
        owners=(chance.choice((OWNERS, OWNERS, OWNERS[:1])), chance.choice((OWNERS, OWNERS[:1], OWNERS[1:], ()))),
        minutes_ahead=chance.choice(((0, 0), (0, 4), (0, -4), (3, -2))),
        has_unlisted_owner=chance.random() < 0.6,
    )
    steps = [
        Step(action.__name__, chance.randrange(1000), int(chance.random() < 0.4), int(chance.random() < 0.12))
        for action in chance.choices(list(weights), list(weights.values()), k=length)
    ]
    return setting, steps


def drawn_with_repairs(seed):
    """The machines mostly have every password, except that of KMS."""
    setting, steps = drawn(seed, _REPAIR_WEIGHTS, length=10)
    owners = (USERS, USERS) if seed % 5 else setting.owners
    return replace(setting, owners=owners, unlisted_owner=KMS_USER), steps


def violation(setting, steps, situations=None, monitors_every=1):
    """The promise that a walk breaks; empty if it breaks none."""
    with walking(setting, situations) as walk:
        walk.cloud.harms.exempt.add(Harm.LAST_COPY)  # the walk's judge knows which of them anything has shown
        try:
            for step in steps:
                walk.take(step, all_monitors=step.details % monitors_every == 0)
            walk.finish()
        except AssertionError as broken:
            return str(broken)
    return ""


def shortest(setting, steps, monitors_every=1):
    """The walk without the steps that it does not need to break its promise."""

    def broken_promise(candidate):
        return violation(setting, candidate, monitors_every=monitors_every).partition(":")[0]

    promise = broken_promise(steps)
    for size in (10, 3, 1):
        for start in reversed(range(0, len(steps), size)):
            fewer = steps[:start] + steps[start + size :]
            if broken_promise(fewer) == promise:
                steps = fewer
    return steps


def judge_walks(seeds, monitors_every=1, draw=drawn):
    """Fail with the shortest form of the first walk that breaks a promise; else count the situations reached."""
    situations = Counter()
    for seed in seeds:
        setting, steps = draw(seed)
        if broken := violation(setting, steps, situations, monitors_every):
            steps = shortest(setting, steps, monitors_every)
            pytest.fail("\n".join(map(str, (broken, setting, *steps))), pytrace=False)
    return situations
