"""Lets a world change while a command waits, or after its process has died. Pass these to `scenes.run`."""

from collections.abc import Callable
from contextlib import suppress

from support.changes.scenes import run
from support.recovery.drill_world import Crash
from support.world import World


class _Intercepted:
    """A part of a connection that calls `before` ahead of one method."""

    def __init__(self, part, method: str, before: Callable) -> None:
        self._part = part
        self._method = method
        self._before = before

    def __getattr__(self, name: str):
        value = getattr(self._part, name)
        if name != self._method:
            return value

        def call(*values):
            self._before(*values)
            return value(*values)

        return call


class Pause:
    """Time passes between the plan and its start, in which `happen` is called."""

    def __init__(self, happen: Callable[[], object], seconds: float = 120, requests=None) -> None:
        self._seconds = seconds
        self._requests = requests
        self._happen = happen
        self.is_over = False

    def watch(self, connection) -> None:
        def pause(*_):
            if not self.is_over:
                self.is_over = True
                connection.clock.sleep(self._seconds)
                self._happen()

        connection.locks = _Intercepted(connection.locks, "hold", pause)
        if self._requests:
            self._requests.watch(connection)


class BeforeRecord:
    """Calls `happen` just before the journal gets a record of one step."""

    def __init__(self, kind: str, number: int, happen: Callable[[], object]) -> None:
        self._moment = kind, number
        self._happen = happen

    def watch(self, connection) -> None:
        def notice(kind, fields):
            if (kind, fields.get("number")) == self._moment:
                self._happen()

        connection.journal = _Intercepted(connection.journal, "append", notice)


def _die():
    raise Crash


def connect(world: World):
    connection = world.hsmctl(getattr(world, "context", None), folder=world.folder)
    connection.outside |= getattr(world, "more_outside", {})
    return connection


def interrupt(world: World, line: str, before: str = "step-started", number: int = 1) -> str:
    """Run a command until just before a record of a step; return the command line that resumes it."""
    with suppress(Crash):
        ran = run(world, line, BeforeRecord(before, number, _die))
        raise AssertionError(f"it was not interrupted: {ran}")
    operation = connect(world).operations.all()[-1]
    return f"operation resume {operation.operation_id} --confirm '{operation.confirmation}'"


def happen(world: World, cause: str | Callable) -> None:
    """Run a command line or a change of the world."""
    if callable(cause):
        cause(world)
    else:
        ran = run(world, cause)
        assert ran.code == 0, ran.err


def race(world, line, action, cause):
    """Run a command, and let something happen when the checks before its step with this action have passed."""
    steps = run(world, f"{line} --dry-run --json").document["data"]["steps"]
    actions = [step["action"] for step in steps]
    assert action in actions, actions
    return run(world, line, BeforeRecord("step-started", actions.index(action) + 1, lambda: happen(world, cause)))
