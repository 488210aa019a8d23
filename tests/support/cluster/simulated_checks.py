"""A history of faults, checks and logins: no verdict is better than the evidence, no refused PIN is tried twice."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path

from support.command_run import hsmctl
from support.full_disk import full_disk
from support.host.memory_clients import MemoryConsole, MemoryConsoles
from support.state.memory_history import MemoryHistory
from support.world import CLUSTER, FakeClock
from support.world_faults import FAULTS, USER, FaultyWorld, healthy

from hsmctl.base.errors import ExitCode, PinRefused
from hsmctl.token.io.pin_breaker import FileBreaker
from hsmctl.token.rules.replica import Replica

_USERS = {"user-missing", "user-locked", "user-role", "user-mfa", "user-quorum"}
_POLICIES = {"quorum-value", "anchor-missing"}
_KEYS = {"key-different", "key-attribute", "user-password"}
_COUNTS = {"key-missing", "key-sole", "node-down", "metrics-denied", "region-down"}
_HOST = {"node-down", "node-frozen", "client-stale", "client-ca", "mtls-demanded", "region-down"}
_NOT_OK = {
    "status --no-reach": _COUNTS | {"node-frozen", "hsm-failed", "kms-denied"},
    "status --no-reach --host": _COUNTS | _HOST | _USERS | _POLICIES,
    "sync check": _COUNTS | _HOST | _USERS | _POLICIES | _KEYS,
    "sync watch --count 1": _COUNTS | _HOST | _USERS | _POLICIES | _KEYS,
    "sync check --via host": _COUNTS | _HOST | _USERS | _POLICIES,
    "sync check --via control": _COUNTS,
    "user list": _HOST | _USERS,
    "client check": {"client-ca", "region-down"},
}
"""The faults with which each command must not end with 0."""
_FAULTS = sorted(set().union(*_NOT_OK.values()), key=lambda name: (name == "user-missing", name))
"""In the order in which they are done to the world: a missing user cannot be changed."""


class Checks:
    """One history. The world is made anew for each command; the state folder and the history stay."""

    EVENTS = (*_NOT_OK, *_NOT_OK, *["fault"] * 4, "repair", "new password", "login reset", "disk", "damage", "wait")
    LONGEST = 14

    def __init__(self, folder: Path) -> None:
        self._folder, self._clock, self._history = folder, FakeClock(), MemoryHistory()
        self._faults: set[str] = set()
        self._refused: list[str] = []
        self._disk_full = False
        self._reported = ""
        """A command that has reported a problem since the last repair."""

    def play(self, history: Iterable[tuple[str, int]]) -> None:
        """Let everything happen; a broken promise fails an assertion."""
        for name, number in history:
            match name:
                case "fault":
                    self._faults.add(_FAULTS[number % len(_FAULTS)])
                case "new password":
                    self._faults.add("user-password")
                case "repair":
                    self._faults, self._reported = set(), ""
                case "login reset":
                    self._reset()
                case "disk":
                    self._disk_full = not self._disk_full
                case "damage":
                    (self._folder / ("breaker.key", "breaker.json")[number % 2]).write_bytes(b"{"[: number % 3])
                case "wait":
                    self._clock.sleep(number)
                case _:
                    self._check(name)

    def _check(self, command: str) -> None:
        code, faults = self._run(command), sorted(self._faults)
        assert len(self._refused) <= 1, f"{command} tried a refused PIN again"
        if code == ExitCode.OK:
            assert not self._faults & _NOT_OK[command], f"{command} ends with 0 despite {faults}"
            assert not (self._reported and "status" in command), f"{command} hides what {self._reported} found"
        elif code == ExitCode.NO and self._faults & _NOT_OK[command]:
            self._reported = command
        assert code != ExitCode.NO or faults or "status" in command, f"{command} reports a fault that is not there"

    def _reset(self) -> None:
        if self._run(f"login reset {USER}") == ExitCode.OK:
            self._refused.clear()

    def _run(self, command: str) -> int:
        world = self._world()
        with full_disk() if self._disk_full else nullcontext():
            ran = hsmctl(world, *command.split(), context=world.context, folder=self._folder)
        assert ran.code not in (ExitCode.BUG, ExitCode.USAGE), f"{command}: {ran.err}"
        return ran.code

    def _world(self) -> FaultyWorld:
        world = healthy()
        world.clock, world.history, world.clients.now = self._clock, self._history, self._clock.now
        world.consoles = _GatedConsoles(world.consoles.cluster, FileBreaker(self._folder, self._clock), self._refused)
        for name in filter(self._faults.__contains__, _FAULTS):
            FAULTS[name](world)
        return world


class _GatedConsoles(MemoryConsoles):
    """Client hosts whose logins pass the real breaker; each refusal by the cluster is counted."""

    def __init__(self, cluster, breaker: FileBreaker, refused: list[str]) -> None:
        super().__init__(cluster)
        self._breaker, self._refused = breaker, refused

    @contextmanager
    def open(self, host, cluster_id, config=""):
        with super().open(host, cluster_id) as console:
            console.login = self._login
            yield console

    @contextmanager
    def _login(self, login, role):
        with ExitStack() as stack:
            with self._breaker.gate(Replica(name="app1", cluster_id=CLUSTER), login, float("inf")):
                try:
                    session = stack.enter_context(MemoryConsole(self.cluster, CLUSTER, "app1").login(login, role))
                except PinRefused:
                    self._refused.append(login.user)
                    raise
            yield session
