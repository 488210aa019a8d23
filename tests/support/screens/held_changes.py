"""Holds the changes of a running UI at the start of each step, until the test lets them go on."""

from threading import Semaphore

from support.screens.stage import PATIENCE, Stage

from hsmctl.change.rules.event import StepStarted


class HeldChanges:
    """Takes the place of a connection's `operations`."""

    def __init__(self, connection) -> None:
        self._operations = connection.operations
        self._permits = Semaphore(0)
        self.step = None
        """The step at which a change is held."""
        connection.operations = self

    def __getattr__(self, name):
        return getattr(self._operations, name)

    def apply(self, *arguments, **options):
        return self._held(self._operations.apply(*arguments, **options))

    def resume(self, *arguments, **options):
        return self._held(self._operations.resume(*arguments, **options))

    def _held(self, events):
        for event in events:
            yield event
            if isinstance(event, StepStarted):
                self.step = event.step
                assert self._permits.acquire(timeout=PATIENCE)

    def go_on(self) -> None:
        self.step = None
        self._permits.release()

    async def is_held(self, stage: Stage) -> bool:
        """Wait until the last change is held or has ended, and return whether it is held."""
        session = stage.app.session
        await stage.until(lambda: session.fleet.runs and (self.step or not session.fleet.runs[-1].running), "a step")
        await stage.pilot.pause()
        return self.step is not None
