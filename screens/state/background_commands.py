"""Commands whose window was closed before they finished. Their results are kept for the list of operations."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, NamedTuple

from hsmctl.screens.state.background_threads import wait_for
from hsmctl.screens.state.hints import error_text

from hsmctl.base.errors import HsmctlError

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Future

    from textual.app import App

    from hsmctl.app.form_fields import FormAnswer


_TOO_LATE = "the plan was ready too late and nothing was changed; open the form again"


class CommandResult(NamedTuple):
    """What a command without a window has answered."""

    title: str
    began: datetime
    ended: datetime
    lines: tuple[str, ...] = ()
    code: int = 0
    error: HsmctlError | None = None


class BackgroundCommands:
    """The running commands without a window."""

    def __init__(self, app: App[Any], changed: Callable[[], None], refresh: Callable[[], None]) -> None:
        """`changed` is called when `titles` changes, `refresh` when a command has ended."""
        self._app = app
        self._changed = changed
        self._refresh = refresh
        self.titles: tuple[str, ...] = ()
        self.results: list[CommandResult] = []

    def add(self, title: str, answer: Future[FormAnswer]) -> None:
        """Show the result of this command when it arrives."""
        self.titles = (*self.titles, title)
        self._app.notify(f"{title} is still running; its result will be shown here", markup=False)
        self._app.run_worker(self._notify_result(title, answer), group="operation", description="")
        self._changed()

    async def _notify_result(self, title: str, future: Future[FormAnswer]) -> None:
        app = self._app
        began = datetime.now(UTC)
        try:
            answer = await wait_for(future)
        except HsmctlError as error:
            self.results.append(CommandResult(title, began, datetime.now(UTC), error=error))
            app.notify(error_text(error), title=title, severity="error", markup=False, timeout=15)
        else:
            if answer.plan:
                message = _TOO_LATE
            else:
                self.results.append(CommandResult(title, began, datetime.now(UTC), answer.lines, answer.code))
                message = "\n".join((*answer.lines[:1], "x shows the result"))
            app.notify(message, title=title, markup=False, timeout=30)
        finally:
            index = self.titles.index(title)
            self.titles = self.titles[:index] + self.titles[index + 1 :]
        self._refresh()
