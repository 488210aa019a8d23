"""The monitors that a team leaves running, and the faults that they must still see while it works."""

import asyncio
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import cycle

from support.command_run import Ran
from support.healthy.checks import CRON_LINE, NAGIOS_LINES
from support.model.timeline import MINUTE
from support.routine.world import UNTOUCHED_KEY, RoutineWorld
from support.world import CLUSTER, HSMS

from hsmctl.base.errors import ExitCode
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.session.session_group import SessionGroup
from hsmctl.screens.state.settings.followed_settings import read_saved_context

EXPORTER = "metrics write hsmctl.prom --sync-every 5m --require-keys"
"""The line of `metrics unit`. The alert rules fire on the levels that it writes."""
OPEN_UI = "ui"
BASELINE = "sync check orders --baseline keys.json"
SYNC_WATCH = "sync watch orders --count 1"
EVERY_CHECK = "status --all"
IN_TURN = (
    EXPORTER,
    EVERY_CHECK,
    "status --host",
    OPEN_UI,
    *NAGIOS_LINES,
    f"{CRON_LINE} -o junit",
    f"{CRON_LINE} -o prometheus",
    SYNC_WATCH,
    "client check --cluster orders",
)
"""The cron line and `status` run at every look, and one of these. A thorough watch runs them all."""
_RAISED_LEVEL = re.compile(r"^hsmctl_problem_level\{.*\} [123]", re.MULTILINE)
_LONGEST_PAUSE = 5 * MINUTE


class Watch:
    """Runs the monitors on one machine. `missed` has the faults that they did not name."""

    def __init__(
        self, world: RoutineWorld, machine: str, *, is_thorough: bool = False, saves_baseline: bool = True
    ) -> None:
        self.missed: list[str] = []
        self._world = world
        self._machine = machine
        self._is_thorough = is_thorough
        self._turns = cycle(IN_TURN)
        self._faults = cycle(turn for fault in FAULTS for turn in ([fault], []))
        self._seen = ""
        self._seen_at = 0.0
        self._ui = ContextSession(world.hsmctl(folder=world.folder / machine), lambda _: None)
        self._follow_settings()
        self._has_baseline = saves_baseline and bool(world.orders.hsms)
        if self._has_baseline:
            saved = world.type("sync check orders --save-baseline keys.json", machine)
            assert saved.code == 0, saved.out + saved.err

    def is_due(self) -> bool:
        """Whether something has changed since the last look, or that is long ago."""
        return self._present() != self._seen or self._world.clock.monotonic() - self._seen_at >= _LONGEST_PAUSE

    def look(self, *, has_passwords: bool = True) -> list[str]:
        """Run the monitors, and return their alarms. Every second look runs them over a fault too.

        Without its owner's password nobody can see a key. The monitors must then say that they did not check it.
        """
        self._seen = self._present()
        self._seen_at = self._world.clock.monotonic()
        lines = list(IN_TURN) if self._is_thorough else [next(self._turns)]
        if self._are_hosts_outdated():
            lines.append(EVERY_CHECK)
        answers = {line: self.read(line) for line in dict.fromkeys((*lines, CRON_LINE, "status"))}
        for fault in FAULTS if self._is_thorough else next(self._faults):
            self._try_fault(fault, may_be_unseen=fault is differing_key and not has_passwords)
        return [f"{line} -> {ran.code}\n{ran.out}{ran.err}" for line, ran in answers.items() if ran.code]

    def check_baseline(self) -> None:
        """It was asked to report changes, so only what it leaves to the other monitors counts."""
        if self._has_baseline and self._world.orders.active_hsms:
            self._world.type(BASELINE, self._machine)

    def _are_hosts_outdated(self) -> bool:
        return {*self._world.clients.hosts["app1"]} != {hsm.address for hsm in self._world.orders.active_hsms}

    def _present(self) -> str:
        world = self._world
        return repr((world.finished_steps, world.plane.held, world.clients.hosts, world.contents.keys))

    def _try_fault(self, fault, *, may_be_unseen: bool) -> None:
        """Check a faulty cluster on a copy of the machine and the bucket, so that the job never learns of it."""
        world = self._world
        objects = dict(world.bucket.objects)
        original = world.folder / self._machine
        copy = shutil.copytree(original, world.folder / "copy", ignore=shutil.ignore_patterns("locks"))
        (copy / "locks").symlink_to(original / "locks")
        with fault(world) as expected:
            for line, name in expected.items():
                ran = world.type(line, copy.name)
                is_unseen = may_be_unseen and "Its keys were not checked" in ran.out
                if not (ran.code and (name in ran.out or is_unseen)):
                    self.missed.append(f"{fault.__name__}: {line} -> {ran.code}\n{ran.out}{ran.err}")
        world.bucket.objects = objects
        shutil.rmtree(copy)

    def read(self, line: str) -> Ran:
        if line == OPEN_UI:
            return asyncio.run(self._read_ui())
        ran = self._world.type(line, self._machine)
        if line == SYNC_WATCH and ran.code == ExitCode.PARTIAL and re.search("incomplete: .* just joined", ran.out):
            return Ran(0, ran.out, ran.err)  # without --require-keys, a check that lacks a count is incomplete
        if line == EXPORTER and (raised := _RAISED_LEVEL.findall((self._world.folder / "hsmctl.prom").read_text())):
            return Ran(1, "\n".join(raised), ran.err)
        return ran

    def _follow_settings(self) -> None:
        """The app does that before each refresh."""
        self._ui.follow_settings(read_saved_context(self._world.folder / "config.toml", "prod"))

    async def _read_ui(self) -> Ran:
        self._follow_settings()
        await self._ui.look()
        await self._ui.refresh_status(afresh=True)
        alarms = [problem.says for problem in SessionGroup([self._ui]).problems if problem.severity.exit_code]
        return Ran(len(alarms), "\n".join(alarms), "")


type Expected = Iterator[dict[str, str]]
"""By command line, what it must name; nothing if the cluster has too few HSMs for the fault."""


@contextmanager
def differing_key(world: RoutineWorld) -> Expected:
    reference = next(key.reference for key in world.contents.keys if key.label == UNTOUCHED_KEY)
    addresses = {hsm.address for hsm in world.orders.active_hsms}
    can_compare = len(addresses) > 1 and not addresses.isdisjoint(world.clients.hosts["app1"])
    world.contents.changes[reference] = {"differing": ("check-value",)}
    yield dict.fromkeys((CRON_LINE, "status") if can_compare else (), UNTOUCHED_KEY)
    del world.contents.changes[reference]


@contextmanager
def failed_hsm(world: RoutineWorld) -> Expected:
    if not world.orders.active_hsms:
        yield {}
        return
    hsm_id = world.orders.active_hsms[0].hsm_id
    hsm = world.plane.true[CLUSTER].hsms[hsm_id]
    counts = hsm.counts
    hsm.counts = [(world.clock.monotonic() - 10 * MINUTE, None)]
    world.contents.connected.remove(hsm_id)
    yield dict.fromkeys((CRON_LINE, "status"), hsm_id)
    world.contents.connected.add(hsm_id)
    hsm.counts = counts


@contextmanager
def foreign_address(world: RoutineWorld) -> Expected:
    addresses = world.clients.hosts["app1"]
    is_served = len(world.orders.active_hsms) > 1 and any(hsm.hsm_id in HSMS for hsm in world.orders.hsms)
    world.clients.hosts["app1"] = (*addresses, "10.9.9.9")
    yield {"status --all": "10.9.9.9"} if is_served else {}
    world.clients.hosts["app1"] = addresses


FAULTS = (differing_key, failed_hsm, foreign_address)
