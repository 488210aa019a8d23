"""CloudHSM in memory with its own pace: slow states, late listings, lost and late answers, failed and replaced HSMs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from support.aws.memory_aws import CREATION_FAILED, FakePlane
from support.sample_cluster import REGION, ZONES, hsm
from support.world import FakeClock

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState, Hsm, HsmState
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.errors import Conflict, Unreachable

ANSWER_SECONDS = 60
"""How long hsmctl waits for the answer to a change."""


class Killed(BaseException):
    """Ends the process."""


@dataclass
class Weather:
    """What goes wrong with the next calls."""

    arrives: float | None = None
    """Seconds until the next change reaches AWS."""
    lost: bool = False
    """Whether the next change never reaches AWS."""
    silent: int = 0
    """How many of the next reads get no answer."""
    dies: int = 0
    """The process ends at this call, counted from now; 0 is never."""
    sleeps: int = 0
    """The machine sleeps for a day at this call, counted from now; 0 is never."""
    full: set[str] = field(default_factory=set)
    """Zones in which AWS cannot create HSMs."""


@dataclass(frozen=True)
class Bought:
    """An accepted purchase, with the step that asked for it."""

    kind: str
    step: object


class Cloud(FakePlane):
    """Implements ControlPlane; each change takes its time, and every purchase is remembered."""

    def __init__(self, cluster: Cluster, clock: FakeClock) -> None:
        super().__init__(cluster)
        self.clock = clock
        self.weather = Weather()
        self.asker: Callable[[], object] = lambda: None
        """The step that is being run."""
        self.guard: Callable[[Cluster, str], None] = lambda *_: None
        """Looks at each removal before it happens."""
        self.bought: list[Bought] = []
        self._due: list[tuple[float, Callable[[], object]]] = []
        self._number = 0
        self._now: float | None = None
        """The moment of the event that is being carried out."""

    def call(self) -> None:
        """Let the process die or sleep here if its time has come."""
        if self.weather.sleeps:
            self.weather.sleeps -= 1
            self.clock.sleep(0 if self.weather.sleeps else 86_400)
        if self.weather.dies:
            self.weather.dies -= 1
            if not self.weather.dies:
                raise Killed

    def settle(self) -> None:
        """Do what is due by now, in order."""
        while due := [each for each in self._due if each[0] <= self.clock.monotonic()]:
            first = min(due, key=lambda each: each[0])
            self._due.remove(first)
            self._now = first[0]
            first[1]()
            self._now = None

    def clusters(self, ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        self._read()
        return tuple(cluster for name, cluster in self.held.items() if not ids or name in ids)

    def backups(self, cluster_id: str | None = None) -> tuple[Backup, ...]:
        self._read()
        return super().backups(cluster_id)

    def create_hsm(self, cluster_id: str, zone: str, address: str | None = None) -> Hsm:
        step, name = self.asker(), self._name("hsm")
        made = hsm(name, zone, address or f"127.16.9.{self._number % 250}", HsmState.CREATE_IN_PROGRESS)

        def accept() -> None:
            self._known(cluster_id)
            self.bought.append(Bought("hsm", step))
            self.later(5, lambda: self._edit(cluster_id, lambda hsms: (*hsms, made)))
            self.later(300, lambda: self._finish(cluster_id, made))

        self._sent(accept)
        return made

    def create_cluster(self, *, subnets: Sequence[str], **wanted: object) -> Cluster:
        step, name = self.asker(), self._name("cluster")
        made = Cluster(
            cluster_id=name,
            state=ClusterState.CREATE_IN_PROGRESS,
            region=REGION,
            hsm_type=str(wanted["hsm_type"]),
            mode=str(wanted["mode"]),
            subnets=dict(zip(ZONES, subnets, strict=False)),
            created=self.clock.now(),
        )

        def accept() -> None:
            self.bought.append(Bought("cluster", step))
            self.later(5, lambda: self.held.update({name: made}))
            self.later(60, lambda: self.held.update({name: replace(made, state=ClusterState.UNINITIALIZED)}))

        self._sent(accept)
        return made

    def delete_hsm(self, cluster_id: str, hsm_id: str) -> None:
        def accept() -> None:
            cluster = self._known(cluster_id)
            if hsm_id not in {each.hsm_id for each in cluster.hsms if each.state is not HsmState.DELETE_IN_PROGRESS}:
                raise CloudHsmRefusal("cloudhsm:DeleteHsm refused", f"no HSM {hsm_id}")
            self._mark(cluster_id, hsm_id, state=HsmState.DELETE_IN_PROGRESS)
            self.later(100, lambda: self._edit(cluster_id, lambda hsms: [h for h in hsms if h.hsm_id != hsm_id]))
            self.later(130, lambda: self._back_up(cluster_id))

        self.guard(self._known(cluster_id), hsm_id)
        self._sent(accept)

    def replace_hsm(self, place: int) -> None:
        """Replace an ACTIVE HSM by one with another id and address, as CloudHSM can."""
        cluster = next(iter(self.held.values()))
        if cluster.active_hsms:
            old = cluster.active_hsms[place % len(cluster.active_hsms)]
            new = replace(old, hsm_id=self._name("hsm"), address=f"127.16.8.{self._number % 250}")
            self._edit(cluster.cluster_id, lambda hsms: [new if each == old else each for each in hsms])

    def degrade_hsm(self, place: int) -> None:
        cluster = next(iter(self.held.values()))
        if active := cluster.active_hsms:
            self._mark(cluster.cluster_id, active[place % len(active)].hsm_id, state=HsmState.DEGRADED)

    def recover(self) -> None:
        """Do what is due, make the daily backup, and let degraded HSMs work again."""
        self.settle()
        cluster = next(iter(self.held.values()))
        self._back_up(cluster.cluster_id)
        for each in cluster.hsms:
            if each.state is HsmState.DEGRADED and not each.creation_failed:
                self._mark(cluster.cluster_id, each.hsm_id, state=HsmState.ACTIVE)

    def _read(self) -> None:
        self.call()
        self.settle()
        if self.weather.silent:
            self.weather.silent -= 1
            self.clock.sleep(10)
            raise Unreachable("cloudhsm:DescribeClusters", "no answer")

    def _sent(self, accept: Callable[[], None]) -> None:
        """Send a change: it can be lost, arrive late, or get its answer after the process has died."""
        self.call()
        arrives, self.weather.arrives = self.weather.arrives or 0, None
        lost, self.weather.lost = self.weather.lost, False
        refused: list[Conflict] = []
        if not lost and arrives:
            self.later(arrives, lambda: _keep_refusal(accept, refused))
        if lost or arrives > ANSWER_SECONDS:
            self.clock.sleep(ANSWER_SECONDS)
            raise Unreachable("cloudhsm: no answer", "Read timeout")
        if arrives:
            self.call()
            self.clock.sleep(arrives)
            self.settle()
        else:
            _keep_refusal(accept, refused)
        self.call()
        if refused:
            raise refused[0]

    def later(self, seconds: float, do: Callable[[], object]) -> None:
        now = self.clock.monotonic() if self._now is None else self._now
        self._due.append((now + seconds, do))

    def _known(self, cluster_id: str) -> Cluster:
        if cluster_id not in self.held:
            raise CloudHsmRefusal("cloudhsm: refused", f"no cluster {cluster_id}")
        return self.held[cluster_id]

    def _finish(self, cluster_id: str, made: Hsm) -> None:
        if made.zone in self.weather.full:
            self._mark(cluster_id, made.hsm_id, state=HsmState.DEGRADED, message=CREATION_FAILED)
        else:
            self._mark(cluster_id, made.hsm_id, state=HsmState.ACTIVE)

    def _mark(self, cluster_id: str, hsm_id: str, *, state: HsmState, message: str = "") -> None:
        def marked(each: Hsm) -> Hsm:
            leaving = each.state is HsmState.DELETE_IN_PROGRESS
            return replace(each, state=state, message=message) if each.hsm_id == hsm_id and not leaving else each

        self._edit(cluster_id, lambda hsms: list(map(marked, hsms)))

    def _edit(self, cluster_id: str, change: Callable[[tuple[Hsm, ...]], Sequence[Hsm]]) -> None:
        cluster = self.held[cluster_id]
        self.held[cluster_id] = replace(cluster, hsms=tuple(change(cluster.hsms)))

    def _back_up(self, cluster_id: str) -> None:
        made = Backup(
            backup_id=self._name("backup"), state=BackupState.READY, cluster_id=cluster_id, created=self.clock.now()
        )
        self.backup_list = (*self.backup_list, made)

    def _name(self, kind: str) -> str:
        self._number += 1
        return f"{kind}-new{self._number:08d}"


def _keep_refusal(accept: Callable[[], None], refused: list[Conflict]) -> None:
    """Carry out a change, and keep AWS's refusal for a sender that still waits."""
    try:
        accept()
    except Conflict as error:
        refused.append(error)


def twice(bought: Sequence[Bought]) -> Mapping[Bought, int]:
    """The purchases that one step made more than once."""
    return {each: count for each, count in Counter(bought).items() if count > 1}
