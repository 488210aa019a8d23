"""Commands whose window was closed before they finished. Their results are shown as notifications."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from hsmctl.screens.state.background_threads import wait_for

from hsmctl.base.errors import HsmctlError

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Future

    from textual.app import App

    from hsmctl.app.form_fields import FormAnswer


class BackgroundCommands:
    """The running commands without a window."""

    def __init__(self, app: App[Any], changed: Callable[[], None], refresh: Callable[[], None]) -> None:
        """`changed` is called when `titles` changes, `refresh` when a command has ended."""
        self._app = app
        self._changed = changed
        self._refresh = refresh
        self.titles: tuple[str, ...] = ()

    def add(self, title: str, answer: Future[FormAnswer]) -> None:
        """Show the result of this command when it arrives."""
        self.titles = (*self.titles, title)
        self._app.notify(f"{title} is still running; its result will be shown here", markup=False)
        self._app.run_worker(self._notify_result(title, answer), group="operation", description="")
        self._changed()

    async def _notify_result(self, title: str, future: Future[FormAnswer]) -> None:
        app = self._app
        try:
            answer = await wait_for(future)
        except HsmctlError as error:
            app.notify(f"{error}: {error.hint}", title=title, severity="error", markup=False, timeout=15)
        else:
            if answer.plan:
                message = "the plan was ready too late and nothing was changed; open the form again"
            else:
                message = "\n".join(answer.lines)
            app.notify(message, title=title, markup=False, timeout=30)
        finally:
            index = self.titles.index(title)
            self.titles = self.titles[:index] + self.titles[index + 1 :]
        self._refresh()
