"""A history of changes, faults and crashes: nothing is bought twice, no key is lost, every operation ends."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path

from support.cluster.simulated_cloud import Cloud, Killed, Weather, twice
from support.world import ACCOUNT, CLUSTER, HSMS, NOW, REGION, ZONES, FakeClock, MemoryJournal, World, three_hsms

from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.settings import Context, ContextKind
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import Operation, OperationState, operations
from hsmctl.change.rules.plan import Plan
from hsmctl.change.storage import Hold
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.connection import Connection
from hsmctl.state.io.journal_file import plain

_TOLD = {SafetyCheck.SIZE: "a test", SafetyCheck.ZONES: "a test", SafetyCheck.HEALTHY: "a test"}
_UNSAFE_NOW = ("0 ACTIVE HSMs would remain", "1 ACTIVE HSM would remain", "the cluster would span only 1 AZ")
"""A removal rightly stays refused if its HSM was DEGRADED when it was planned, and is needed now."""
_RESUMES = 4
"""After the faults have ended, an operation must end within so many attempts."""


class Broken(AssertionError):
    """A promise was broken."""


class SetClock(FakeClock):
    """A clock that somebody sets while hsmctl is used."""

    ahead = timedelta()

    def now(self) -> datetime:
        return super().now() + self.ahead

    def jump(self, number: int) -> None:
        self.ahead += timedelta(hours=number - 10)


class TimedJournal(MemoryJournal):
    """A journal whose records have the time at which they were written; the process can die at each of them."""

    def __init__(self, clock: FakeClock) -> None:
        super().__init__()
        self._clock = clock
        self.call: Callable[[], None] = lambda: None

    def append(self, kind: str, fields: Mapping[str, object]) -> None:
        self.call()
        encoded = {name: plain(value) for name, value in fields.items()}
        self.written.append({"kind": kind, "at": self._clock.now().isoformat(), **encoded})
        self.call()

    def records(self) -> Iterable[Mapping[str, object]]:  # type: ignore[override]
        return iter(self.written)


@dataclass
class Changes:
    """One history: commands of an operator, and what goes wrong meanwhile."""

    EVENTS = (
        *("add", "remove", "remove unequal", "scale", "scale", "replace", "create", "resume", "arrives late"),
        *("is lost", "no answers", "dies", "dies", "laptop closed", "zone full", "hsm replaced", "hsm degraded"),
        *("hold", "keys differ", "key created", "keys copied", "clock set", "time passes"),
    )
    LONGEST = 10

    folder: Path
    clock: SetClock = field(default_factory=SetClock)
    only_copy: str = ""
    """The HSM that has the only copy of a key."""

    def __post_init__(self) -> None:
        self.journal = TimedJournal(self.clock)
        self.cloud = Cloud(three_hsms(), self.clock)
        self.world = World(clock=self.clock, journal=self.journal, plane=self.cloud)
        self.journal.call = self.cloud.call
        self.cloud.asker, self.cloud.guard = self._running_step, self._check_removal
        self.commands: Mapping[str, Callable[[Connection, int], Plan]] = {
            "add": lambda connection, n: connection.use(Hsms).plan_add(self._cluster(connection), _zones(n), {}),
            "remove": partial(self._remove, waivers={}),
            "remove unequal": partial(self._remove, waivers={**_TOLD, SafetyCheck.COUNTS: "a test"}),
            "scale": lambda connection, n: connection.use(Hsms).plan_scale_to(self._cluster(connection), n % 7, _TOLD),
            "replace": self._replace,
            "create": lambda connection, _: connection.use(Clusters).plan_create_unchecked(
                NewCluster(subnets=tuple(f"subnet-{zone[-1]}" for zone in ZONES), hsm_type="hsm2m.medium", mode="FIPS")
            ),
        }
        weather = self.cloud.weather
        self.faults: Mapping[str, Callable[[int], object]] = {
            "arrives late": lambda n: setattr(weather, "arrives", 1 + 7 * n),
            "is lost": lambda _: setattr(weather, "lost", True),
            "no answers": lambda n: setattr(weather, "silent", 1 + n % 4),
            "dies": lambda n: setattr(weather, "dies", 1 + n),
            "zone full": lambda n: weather.full.symmetric_difference_update({ZONES[n % 3]}),
            "hsm replaced": self.cloud.replace_hsm,
            "hold": lambda _: self._toggle_hold(),
            "keys differ": lambda n: self.world.estate.keys.setdefault(HSMS[n % 3], (4.0,)),
            "key created": lambda n: self.cloud.later(n // 3 * 100, partial(self._create_key, n)),
            "keys copied": lambda _: self._copy_keys(),
            "hsm degraded": self.cloud.degrade_hsm,
            "laptop closed": lambda n: setattr(weather, "sleeps", 1 + n),
            "clock set": self.clock.jump,
            "time passes": lambda n: self.clock.sleep(20 * n),
        }

    def play(self, history: Iterable[tuple[str, int]]) -> None:
        """Let everything happen, then end all faults and every operation.

        Raises:
            Broken: a promise was broken.
        """
        for name, number in history:
            if name in self.faults:
                self.faults[name](number % 20)
            elif name == "resume":
                self._resume_all()
            else:
                self._process(lambda connection, name=name, number=number: self._start(connection, name, number))  # type: ignore[misc]
        self._end_faults()
        if all(self._resume_all() for _ in range(_RESUMES)):
            for operation in self._open():
                if not operation.error.startswith(_UNSAFE_NOW):
                    raise Broken(f"{operation.plan.title} does not end: {operation.error}")

    def _start(self, connection: Connection, name: str, number: int) -> None:
        plan = self.commands[name](connection, number)
        for _ in connection.operations.apply(plan, playbook_of(connection, plan.noun)):
            pass
        hsms = len(existing_hsms(self._cluster(connection)))
        if name == "scale" and hsms != number % 7:
            raise Broken(f"scaled to {number % 7} HSMs, and there are {hsms}")

    def _resume_all(self) -> bool:
        """Resume every open operation; whether there was one."""
        for operation in (found := self._open()):
            self._process(lambda connection, name=operation.operation_id: _resume(connection, name))
        return bool(found)

    def _process(self, work: Callable[[Connection], None]) -> None:
        """Run one command in a process of its own, which can fail or die."""
        try:
            work(self.world.hsmctl(_CONTEXT, folder=self.folder))
        except (HsmctlError, Killed):
            pass
        finally:
            self.cloud.weather.dies = 0
        if more := twice(self.cloud.bought):
            raise Broken(f"bought more than once: {more}")

    def _open(self) -> list[Operation]:
        every = operations(self.journal.records())
        return [each for each in every if each.state is OperationState.OPEN]

    def _end_faults(self) -> None:
        self.cloud.weather.__dict__.update(vars(Weather()))
        self.world.estate.held.clear()
        self.clock.sleep(3600)
        self.cloud.recover()
        self._copy_keys()

    def _create_key(self, number: int) -> None:
        """An application creates a key on one HSM, and CloudHSM does not copy it."""
        if (active := self.cloud.held[CLUSTER].active_hsms) and not self.only_copy:
            self.only_copy = active[number % len(active)].hsm_id
            self.world.estate.keys[self.only_copy] = (6.0,)

    def _copy_keys(self) -> None:
        self.only_copy = ""
        self.world.estate.keys.clear()

    def _running_step(self) -> object:
        """The step whose start was recorded last."""
        started = [record for record in self.journal.written if record["kind"] == "step-started"]
        return started[-1]["operation"], started[-1]["number"]

    def _check_removal(self, cluster: Cluster, hsm_id: str) -> None:
        """Whether the checks before a removal can have been made."""
        if cluster.cluster_id in self.world.estate.held:
            raise Broken(f"{hsm_id} was removed although the cluster is on hold")
        if any(hsm.state is HsmState.CREATE_IN_PROGRESS for hsm in cluster.hsms):
            raise Broken(f"{hsm_id} was removed while another HSM was being created")
        active = {hsm.hsm_id for hsm in cluster.active_hsms}
        with_keys = [hsm for hsm in existing_hsms(cluster) if not hsm.creation_failed]
        if hsm_id == self.only_copy and len(with_keys) > 1:  # of the last HSM, AWS makes a backup
            raise Broken(f"{hsm_id} was removed with the only copy of a key")
        if len({self.world.estate.keys.get(name, (5.0,)) for name in active}) > 1 and not self._allows_unequal():
            raise Broken(f"{hsm_id} was removed although the HSMs hold different numbers of keys")

    def _allows_unequal(self) -> bool:
        (plan,) = (each.plan for each in self._open() if each.target == CLUSTER)
        checks = (*plan.preconditions, *(check for step in plan.steps for check in step.preconditions))
        return any(check.key == SafetyCheck.COUNTS and check.waived for check in checks)

    def _cluster(self, connection: Connection) -> Cluster:
        return connection.account.cluster(CLUSTER)

    def _remove(self, connection: Connection, number: int, waivers: Mapping[SafetyCheck, str]) -> Plan:
        cluster = self._cluster(connection)
        return connection.use(Hsms).plan_remove(cluster, [_chosen(cluster, number)], waivers)

    def _replace(self, connection: Connection, number: int) -> Plan:
        cluster = self._cluster(connection)
        chosen = _chosen(cluster, number)
        return connection.use(Hsms).plan_replace(cluster, chosen, _TOLD, keep_ip=number % 2 == 1)

    def _toggle_hold(self) -> None:
        held = self.world.estate.held
        if not held.pop(CLUSTER, None):
            held[CLUSTER] = Hold(cluster_id=CLUSTER, reason="a test", set_at=NOW, set_by="ops")


def _resume(connection: Connection, operation_id: str) -> None:
    noun = connection.operations.find(operation_id).plan.noun
    try:
        list(connection.operations.resume(operation_id, playbook_of(connection, noun), confirmed=True))
    except Conflict as error:
        if not error.what.startswith("several new clusters"):
            raise
        connection.operations.abandon(operation_id, "as the hint says: nobody can know which cluster it made")


def _chosen(cluster: Cluster, number: int) -> str:
    """The id of an HSM, or of none."""
    return cluster.hsms[number % len(cluster.hsms)].hsm_id if cluster.hsms else "hsm-none"


def _zones(number: int) -> list[str]:
    """One or two zones."""
    return [ZONES[number % 3], ZONES[number // 3 % 3]][: 1 + number % 2]


_CONTEXT = Context(name="prod", kind=ContextKind.AWS, region=REGION, account_id=ACCOUNT, user="crypto_user")
