"""Runs a scene with one failing read, and says what is wrong with the outcome."""

import re
from collections import Counter
from itertools import count
from pathlib import Path

from support.changes.failing_reads import REASON, Failure, Request, Requests
from support.changes.scenes import Scene, run
from support.changes.world_state import state_of
from support.command_run import Ran
from support.world import World

from hsmctl.base.errors import ExitCode
from hsmctl.change.rules.operation import OperationState

_ADMISSION = re.compile(rf"{REASON}|could not|cannot check|not (?:be )?(?:checked|read)|unknown", re.IGNORECASE)


class Trials:
    """One scene, first without a failure."""

    def __init__(self, scene: Scene, folder: Path) -> None:
        self.scene = scene
        self._folders = (folder / str(number) for number in count())
        self.usual = Requests()
        with scene.set_up(next(self._folders)) as world:
            self._before = state_of(world)
            self._usual_run = run(world, scene.line, self.usual)
            self._after = state_of(world)
            self.records = list(world.journal.records())
        said = self._usual_run.out + self._usual_run.err
        if scene.refusal:
            assert self._usual_run.code != ExitCode.OK, said
            assert scene.refusal in said
            assert self._after == self._before
        else:
            assert self._usual_run.code == ExitCode.OK, said
        self.reads = [request for request in self.usual.answered if not request.is_write]

    def fault(self, read: Request, failure: Failure) -> str:
        """What is wrong if this read fails; empty if nothing is."""
        requests = Requests(read, failure)
        with self.scene.set_up(next(self._folders)) as world:
            ran = run(world, self.scene.line, requests)
            fault = self._judge(world, ran, read, requests)
        if not fault:
            return ""
        callers = " < ".join(requests.callers.get(read, ())[:12])
        return f"{read}: {fault}\n  in {callers}\n  exit {ran.code}: {(ran.out + ran.err)[-1000:]}"

    def _judge(self, world: World, ran: Ran, read: Request, requests: Requests) -> str:
        state = state_of(world)
        if ran.code == ExitCode.BUG:
            return "it crashed"
        if self.scene.refusal:
            if ran.code == ExitCode.OK or state != self._before:
                return "a change that must be refused went on"
            return ""
        if ran.code == ExitCode.OK:
            if state != self._after:
                return f"it succeeded with another result: {self._difference(state)}"
            if not self._admits_more(ran) and (skipped := self._skipped(read, requests)):
                return f"it went on silently without {', '.join(skipped)}"
            return ""
        operations = _operations(world)
        # A new password is saved in preparation, and the next attempt uses it.
        has_changed = any(part != self._before[name] for name, part in state.items() if name != "passwords")
        if has_changed and any(each.state is OperationState.REFUSED for each in operations):
            return "it changed something, and the journal says that it did not"
        open_operations = [each for each in operations if each.state is OperationState.OPEN]
        if open_operations and not self.scene.line.startswith("operation abandon"):
            (operation,) = open_operations
            again = run(world, f"operation resume {operation.operation_id} --confirm '{operation.confirmation}'")
        elif state in (self._before, self._after):
            return ""
        elif hint := re.search(r"^hint: hsmctl (key share .*)", ran.err, re.MULTILINE):
            again = run(world, hint[1])
        else:
            again = run(world, self.scene.line)
        state = state_of(world)
        if again.code != ExitCode.OK or state != self._after:
            return f"it stopped, and going on ends with {again.code} {self._difference(state)}: {again.err[-500:]}"
        return ""

    def _difference(self, state: dict[str, str]) -> dict[str, str]:
        return {
            name: f"{part} instead of {self._after[name]}" for name, part in state.items() if part != self._after[name]
        }

    def _admits_more(self, ran: Ran) -> bool:
        """Whether the output tells of more that was not checked than it usually does."""
        usual = self._usual_run
        return len(_ADMISSION.findall(ran.out + ran.err)) > len(_ADMISSION.findall(usual.out + usual.err))

    def _skipped(self, read: Request, requests: Requests) -> list[str]:
        """The reads that are usually answered before the next write, and were not now, by any host or HSM."""
        if requests.failed_at is None:
            return []
        writes = sum(request.is_write for request in requests.answered[: requests.failed_at])
        missing = _reads_after(writes, self.usual.answered) - _reads_after(writes, requests.answered)
        return [name for name in missing if name.startswith(read.name)]


def _operations(world: World):
    return world.hsmctl(getattr(world, "context", None), folder=world.folder).operations.all()


def _reads_after(writes: int, requests: list[Request]) -> Counter[str]:
    """The reads between this many writes and the next one."""
    names: Counter[str] = Counter()
    for request in requests:
        writes -= request.is_write
        if writes == 0 and not request.is_write:
            names[request.name] += 1
    return names
