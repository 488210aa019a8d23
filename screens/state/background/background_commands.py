"""Follows commands whose form the user closed while they were still running.

When such a command ends, its result is shown as a notification and kept for the Operations screen. If it ends with a
plan, the plan is dropped, because no window is left in which to confirm it.
"""

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, NamedTuple

from hsmctl.base.errors import HsmctlError
from hsmctl.screens.state.background.background_threads import wait_for
from hsmctl.screens.state.words.hints import error_text

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Future

    from textual.app import App

    from hsmctl.app.form_fields import FormAnswer


_PLAN_TOO_LATE_MESSAGE = "the plan was ready too late and nothing was changed; open the form again"


class BackgroundResult(NamedTuple):
    """The output and exit code, or the error, of a command that ended after its window was closed."""

    title: str
    began: datetime
    ended: datetime
    lines: tuple[str, ...] = ()
    code: int = 0
    error: HsmctlError | None = None


class BackgroundCommands:
    """The titles of the commands that still run without a window, and the results of those that ended."""

    def __init__(self, app: App[Any], changed: Callable[[], None], refresh: Callable[[], object]) -> None:
        """Start with no commands.

        Args:
            changed: Called after a command was added.
            refresh: Called after a command has ended, to read the data again.
        """
        self._app = app
        self._changed = changed
        self._refresh = refresh
        self.titles: tuple[str, ...] = ()
        self.results: list[BackgroundResult] = []

    def add(self, title: str, answer: Future[FormAnswer]) -> None:
        """Show the result of this command when it arrives."""
        self.titles = (*self.titles, title)
        self._app.notify(f"{title} is still running; its result will be shown here", markup=False)
        self._app.run_worker(self._notify_result(title, answer), group="operation", description="")
        self._changed()

    def keep(self, title: str, answer: FormAnswer) -> None:
        """Keep the output of a command that has just ended."""
        now = datetime.now(UTC)
        self.results.append(BackgroundResult(title, now, now, answer.lines, answer.code))

    async def _notify_result(self, title: str, future: Future[FormAnswer]) -> None:
        app = self._app
        began = datetime.now(UTC)
        try:
            answer = await wait_for(future)
        except HsmctlError as error:
            self.results.append(BackgroundResult(title, began, datetime.now(UTC), error=error))
            app.notify(error_text(error), title=title, severity="error", markup=False, timeout=15)
        else:
            if answer.plan:
                message = _PLAN_TOO_LATE_MESSAGE
            else:
                self.results.append(BackgroundResult(title, began, datetime.now(UTC), answer.lines, answer.code))
                message = "\n".join((*answer.lines[:1], "x shows the result"))
            app.notify(message, title=title, markup=False, timeout=30)
        finally:
            index = self.titles.index(title)
            self.titles = self.titles[:index] + self.titles[index + 1 :]
        self._refresh()
