"""The operator of a year, who does routine jobs, and comes only when paged."""

import logging
import re
from dataclasses import dataclass
from functools import partial

from support.advice.paster import Paster, confirmed
from support.model.cloud import INTERNAL_FAILURE, SERVICE_ERROR, Mishaps
from support.model.machine import KILLED
from support.model.team import Member
from support.model.timeline import DAY, HOUR, MINUTE
from support.year.troubles import NEVER

_OVERRIDE = re.compile(r"--allow-(?!last-copy)[a-z-]+")
_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Habit:
    """What the operator does about the next pages of a cluster."""

    comes_after: float = 40 * MINUTE
    removes_hsm: bool = False
    """Whether they first try to remove an HSM, with every offered override but that for a last copy."""
    pastes: bool = True
    """Whether they follow the advice. Otherwise they mend by hand, and leave the proof to the scheduled checks."""
    abandons: bool = False
    """Whether their repair is killed once it has bought an HSM, and they abandon it."""
    order_errors: tuple[str, ...] = ()


def drawn_habit(chance):
    return Habit(
        comes_after=chance.choice((15, 40, 70)) * MINUTE,
        removes_hsm=chance.random() < 0.25,
        pastes=chance.random() < 0.75,
        abandons=chance.random() < 0.15,
        order_errors=chance.choice(((), (), (), (), (INTERNAL_FAILURE,), (SERVICE_ERROR,))),
    )


def replace_hsm(year, cluster):
    return [f"hsm replace {year.chance.choice(list(cluster.hsms))} --cluster {cluster.name} --update-clients"]


def grow_and_shrink(year, cluster):
    sizes = (len(cluster.hsms) + 1, len(cluster.hsms))
    return [f"cluster scale {cluster.name} --to {size} --update-clients" for size in sizes]


def admin_comes_and_goes(year, cluster):
    name = f"admin{year.now:.0f}"
    return [
        f"user create {name} {cluster.name} --role admin --sink secretsmanager:hsm/{name}",
        f"user delete {name} {cluster.name}",
    ]


def configure_hosts(year, cluster):
    return [f"client configure --all --cluster {cluster.name}"]


JOBS = (replace_hsm, grow_and_shrink, admin_comes_and_goes, configure_hosts)


class Operator:
    def __init__(self, year):
        self._year = year
        self.laptop = Member(year.team, "laptop")
        self.laptop.clock.sleep = year.monitors.sleep
        self.running_line = ""
        self.held_ids = set()
        self.habit = None
        """For all incidents; None draws one for each."""
        self._job_cluster = None
        self._called_clusters = set()
        self._targets = {}
        """The cluster of each operation."""
        self._sizes_before_advice = {}
        self.enlarged_clusters = set()
        """Those whose last change of HSMs was a pasted `hsm add`. hsmctl does not know their usual size."""
        self.bought_ids = set()
        """The HSMs that pasted commands have bought."""
        self._cluster = None
        self._running_id = None
        self._earlier_purchases = 0
        self._is_killed_after_purchase = False
        year.cloud.after_record = self._note_record

    def is_at_job(self, cluster):
        return self._job_cluster is cluster and bool(self.running_line)

    def is_called(self, cluster):
        return cluster in self._called_clusters

    def open_operations(self, cluster):
        """Those that have stopped."""
        running_ids = {self._running_id} if self.running_line else set()
        return sorted(name for name in self._year.cloud.open_operations - running_ids if self._targets[name] is cluster)

    def has_grown(self, cluster):
        """Whether hsmctl's advice has made the cluster bigger than it was."""
        return self._year.size_of(cluster) > min(self._sizes_before_advice.get(cluster, [NEVER]))

    def surplus(self, cluster):
        """How many more HSMs the cluster has than before hsmctl's advice, and than it should have."""
        first_size, *_ = self._sizes_before_advice.get(cluster, [NEVER])
        return max(0, self._year.size_of(cluster) - max(first_size, self._year.usual_sizes[cluster]))

    def run(self, line, cluster, machine=None):
        year = self._year
        line = confirmed(line, cluster.cluster_id[-6:])
        self.running_line = line
        self._running_id = None
        self._cluster = cluster
        ran = (machine or self.laptop).run(line)
        if line.startswith(("hsm remove", "hsm replace", "cluster scale")) and not ran.code:
            self.enlarged_clusters.discard(cluster)
        self.running_line = ""
        year.cloud.mishaps = Mishaps()
        if " --confirm " in line:
            year.monitors.stir((1, 4))
        year.judge.follow()
        _log.debug("%.3f $ %s -> %s\n%s%s", year.now / DAY, line, ran.code, ran.out, ran.err[-900:])
        return ran

    def _note_record(self, kind, fields):
        cloud = self._year.cloud
        if kind == "operation-started":
            self._targets[fields["operation"]] = self._cluster
        if kind == "step-started":
            self._running_id = fields["operation"]
        if kind == "hold-set":
            self.held_ids.add(fields["cluster"])
        if kind == "hold-released":
            self.held_ids.discard(fields["cluster"])
        if self._is_killed_after_purchase and len(cloud.purchases) > self._earlier_purchases:
            self._is_killed_after_purchase = False
            cloud.mishaps.dies = cloud.mishaps.calls + 1

    # Routine jobs

    def do_job(self, line, cluster):
        """Return whether it is done. A job that is refused, as beside one of AWS, is tried again."""
        year = self._year
        for _ in range(4):
            self._job_cluster = cluster
            stopped_ids = self.open_operations(cluster)
            ran = self.run(f"operation resume {stopped_ids[0]}" if stopped_ids else line, cluster)
            self._job_cluster = None
            dismissal = re.search(r"sync dismiss hsm-\w+", ran.err)
            if dismissal and not any(fault.cluster is cluster for fault in year.judge.lasting_faults):
                year.judge.judge_dismissal(cluster, ran.err)
                self.run(f"{dismissal[0]} --reason cured --cluster {cluster.name}", cluster)
                continue
            if ran.code == 0 or year.has_trouble(cluster):
                return ran.code == 0
            year.events["refused tries of a job"] += 1
            year.monitors.sleep(20 * MINUTE)
        raise AssertionError(f"a routine job is not done: {line}\n{ran.out}{ran.err}")

    # Pages

    def call(self, cluster):
        if not self.is_called(cluster):
            self._called_clusters.add(cluster)
            habit = self.habit or drawn_habit(self._year.chance)
            self._year.later(habit.comes_after, partial(self._come, cluster, habit))

    def _come(self, cluster, habit):
        year = self._year
        if self._is_paged(cluster):
            if habit.removes_hsm and self._paged_faults(cluster):
                self._remove_hsm(cluster)
            if habit.pastes:
                year.cloud.order_errors = list(habit.order_errors)
                self._earlier_purchases = len(year.cloud.purchases)
                self._is_killed_after_purchase = habit.abandons
                self._paste_advice(cluster)
                self._is_killed_after_purchase = False
                year.cloud.order_errors = []
            self._mend(cluster)
        year.later(45 * MINUTE if habit.pastes else DAY + HOUR, partial(self._come_again, cluster))

    def _come_again(self, cluster):
        """Paste what is still printed, also a dismissal. Then put right what the advice has left."""
        year = self._year
        if self._is_paged(cluster):
            self._paste_advice(
                cluster, may_dismiss=not any(fault.may_take_key for fault in self._paged_faults(cluster))
            )
            self._mend(cluster)
        if not self._paged_faults(cluster):
            self._tidy_up(cluster)
        self._called_clusters.remove(cluster)
        year.monitors.stir((1,))

    def _tidy_up(self, cluster):
        for operation_id in self.open_operations(cluster):
            self.run(f"operation abandon {operation_id} --reason over", cluster)
        if cluster.cluster_id in self.held_ids:
            self.run(f"sync hold release {cluster.name} --reason over", cluster)
        self._year.restore_size(cluster)
        if not self.surplus(cluster):
            self._sizes_before_advice.pop(cluster, None)

    def _is_paged(self, cluster):
        return any(page.cluster_id == cluster.cluster_id for page in self._year.monitors.pages)

    def _paged_faults(self, cluster):
        return [fault for fault in self._year.judge.lasting_faults if fault.cluster is cluster and fault.is_paged]

    def _mend(self, cluster):
        for fault in self._paged_faults(cluster):
            self._year.events["faults that were mended by hand"] += 1
            fault.mend()
        self._year.judge.follow()

    def _remove_hsm(self, cluster):
        """They have a knack for the worst HSM."""
        year = self._year
        if not cluster.reached:
            return
        holders = [hsm_id for hsm_id in cluster.hsms if cluster.last_copies(hsm_id)]
        line = (
            f"hsm remove {year.chance.choice(holders or list(cluster.hsms))} --cluster {cluster.name} --update-clients"
        )
        while (ran := self.run(line, cluster)).code and not self.open_operations(cluster):
            overrides = [option for option in dict.fromkeys(_OVERRIDE.findall(ran.out + ran.err)) if option not in line]
            if not overrides:
                break
            line += "".join(f" {option} hurry" for option in overrides)
        year.events["removals during a fault"] += 1
        year.events["removals during a fault that were refused"] += bool(ran.code)
        year.events["removals of a last copy that were refused"] += bool(ran.code and holders)

    def _paste_advice(self, cluster, *, may_dismiss=False):
        machine = next((fault.machine for fault in self._paged_faults(cluster) if fault.machine), None)
        self._sizes_before_advice.setdefault(cluster, []).append(self._year.size_of(cluster))
        _PagedPaster(self._year, self, cluster, machine, may_dismiss=may_dismiss).follow()


class _PagedPaster(Paster):
    """Pastes without a pause, on the machine that has the fault, and stops after a command that was killed."""

    def __init__(self, year, operator, cluster, machine, *, may_dismiss):
        super().__init__(self._run_where_it_can, lambda _: None, cluster.cluster_id[-6:], f"status {cluster.name}")
        self._year = year
        self._operator = operator
        self._cluster = cluster
        self._machine = machine
        self._may_dismiss = may_dismiss
        self._was_killed = False

    def accepts(self, line):
        """Only the doubt about an HSM that has left is dismissed."""
        is_right_dismissal = self._may_dismiss and line.startswith("sync dismiss hsm-")
        return not self._was_killed and (super().accepts(line) or is_right_dismissal)

    def take(self, line, earlier):
        year, operator, cluster = self._year, self._operator, self._cluster
        earlier_ids = set(year.cloud.states(cluster.cluster_id))
        ran = self.paste(line)
        if line.startswith("hsm add") and not ran.code:
            operator.enlarged_clusters.add(cluster)
        year.events["pasted commands"] += 1
        year.monitors.sleep(MINUTE)
        new_ids = year.cloud.states(cluster.cluster_id).keys() - earlier_ids
        operator.bought_ids |= new_ids - {*year.cloud.successors.values()}
        if ran.code == KILLED:
            self._was_killed = True
            year.events["repairs that were killed and abandoned"] += 1
            year.monitors.sleep(MINUTE)
            for operation_id in operator.open_operations(cluster):
                operator.run(f"operation abandon {operation_id} --reason killed", cluster)
        return ran

    def _run_where_it_can(self, line):
        machine = self._machine
        needs_other_machine = machine and {*line.split()} & (self._year.team.hosts.keys() - machine.hosts.keys())
        return self._operator.run(line, self._cluster, None if needs_other_machine else machine)
