"""The terminal UI, installed as hsmctl.screens. Importing this package alone loads nothing else."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hsmctl.screens.app import HsmctlApp
    from hsmctl.screens.state.command_forms import CommandForms
    from hsmctl.screens.state.other_contexts import OtherContexts
    from hsmctl.screens.state.session_group import OpenedContexts

    from hsmctl.base.errors import UsageError
    from hsmctl.base.secret import Prompt, Secret
    from hsmctl.base.settings import Ui
    from hsmctl.connection import Connection


def run(
    connection: Connection,
    ui: Ui,
    elsewhere: OtherContexts,
    forms: CommandForms,
    contexts: Sequence[str] = (),
    regions: Sequence[str] = (),
) -> int:
    """Run the interactive UI and return its exit code. `contexts` and `regions` are shown together if given.

    Raises:
        UsageError: `ui` names an unknown theme or command.
        HsmctlError: no context can be opened.
        BaseException: a bug ended the UI; the terminal is already restored.
    """
    import os
    import sys

    # A key's repaint then waits 8 ms at most instead of 17. Textual reads this when it is imported.
    os.environ.setdefault("TEXTUAL_FPS", "120")

    from hsmctl.screens.signals import drop_pending_output
    from hsmctl.screens.widgets.theme import default_theme
    from rich.console import Console

    encoding = (sys.stdout.encoding or "").lower()
    ascii_only = "utf" not in encoding or os.environ.get("TERM") in ("linux", "vt100", "vt220")
    opened = _opened(connection, elsewhere, contexts, regions)
    app = _app(
        opened, ui, default_theme(Console().color_system), elsewhere, forms, ascii_only=ascii_only, handles_signals=True
    )
    for connection in opened.connections:
        connection.ask = password_asker(app)
    app.run()
    drop_pending_output()
    if app.bug is not None:
        raise app.bug
    return _exit_code(app.return_code or 0)


def screenshot(
    connection: Connection,
    ui: Ui,
    line: str,
    *,
    size: tuple[int, int],
    keys: Sequence[str] = (),
    forms: CommandForms | None = None,
    elsewhere: OtherContexts | None = None,
    contexts: Sequence[str] = (),
    regions: Sequence[str] = (),
) -> str:
    """Draw a screen as SVG without a terminal, after all its data has arrived.

    Raises:
        UsageError: the screen does not exist, or `ui` names an unknown theme or command.
        HsmctlError: no context can be opened.
    """
    import asyncio

    from hsmctl.screens.picture import draw_screen
    from hsmctl.screens.widgets.theme import DARK

    opened = _opened(connection, elsewhere, contexts, regions)
    return asyncio.run(draw_screen(_app(opened, ui, DARK.name, forms=forms), line, size, keys))


def invalid_settings(ui: Ui) -> Iterator[tuple[str, UsageError]]:
    """Return the settings that `run` would refuse, by their keys in the configuration file."""
    from hsmctl.screens.views.custom_keys import checked_keys
    from hsmctl.screens.widgets.theme import checked_theme

    from hsmctl.base.errors import UsageError

    try:
        checked_theme(ui.theme)
    except UsageError as error:
        yield "ui.theme", error
    try:
        checked_keys(ui.keys)
    except UsageError as error:
        yield "ui.keys", error


def _opened(
    connection: Connection, elsewhere: OtherContexts | None, contexts: Sequence[str], regions: Sequence[str]
) -> OpenedContexts:
    """Open the current context, or all contexts and regions asked for."""
    from hsmctl.screens.state.session_group import OpenedContexts, open_contexts

    if elsewhere is None or not (contexts or regions):
        return OpenedContexts((connection,))
    return open_contexts(elsewhere, contexts or (None,), regions)


def _app(
    opened: OpenedContexts,
    ui: Ui,
    theme: str,
    elsewhere: OtherContexts | None = None,
    forms: CommandForms | None = None,
    *,
    ascii_only: bool = False,
    handles_signals: bool = False,
) -> HsmctlApp:
    """Create the app with the configured theme and keys; `theme` is the default."""
    from hsmctl.screens.app import HsmctlApp
    from hsmctl.screens.views.custom_keys import checked_keys
    from hsmctl.screens.widgets.theme import checked_theme as checked_theme

    chosen = checked_theme(ui.theme) or theme
    first, *others = opened.connections
    return HsmctlApp(
        first,
        theme=chosen,
        ascii_only=ascii_only,
        elsewhere=elsewhere,
        forms=forms,
        keymap=checked_keys(ui.keys),
        handles_signals=handles_signals,
        others=others,
        closed=opened.closed,
    )


def password_asker(app: HsmctlApp) -> Callable[[Prompt], Secret]:
    """Return a function that service threads call; it blocks until a password is entered or refused."""
    from concurrent.futures import Future

    from hsmctl.base.errors import UsageError

    repeated: dict[str, Secret] = {}

    def ask(prompt: Prompt) -> Secret:
        from hsmctl.screens.widgets.password_window import PasswordWindow

        from hsmctl.base.secret import PromptKind

        if prompt in repeated:
            return repeated.pop(prompt)
        answer: Future[Secret | None] = Future()
        app.call_from_thread(app.push_screen, PasswordWindow(prompt), answer.set_result)
        given = answer.result()
        if given is None:
            raise UsageError(prompt, "no password was entered", "try again")
        if prompt.kind is PromptKind.NEW_PASSWORD:
            repeated[prompt.repeated()] = given
        return given

    return ask


def _exit_code(code: int) -> int:
    """Turn the app's return value into an exit code: success, a bug, or 128 plus the signal that ended it."""
    from hsmctl.base.errors import ExitCode

    return code if code > 128 else ExitCode.BUG if code else ExitCode.OK
