"""The entry points of the terminal UI, which is written with Textual and installed as `hsmctl.screens`.

`hsmctl ui` calls `run` for the interactive UI, `welcome` if nothing is configured yet, and `screenshot` for an SVG
picture. In all of them `command` is the `Session` of that shell command, and `ui` is the `[ui]` section of the
configuration. Textual loads slowly, so it is imported only inside the functions.
"""

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, ExitCode, HsmctlError, UsageError
from hsmctl.screens.state.session.other_contexts import OtherContexts

if TYPE_CHECKING:
    from hsmctl.base.settings import Ui
    from hsmctl.cli.session import Session
    from hsmctl.screens.app import HsmctlApp
    from hsmctl.screens.state.session.session_group import OpenedContexts


def run(
    command: Session,
    ui: Ui,
    contexts: Sequence[str] = (),
    regions: Sequence[str] = (),
    words: Sequence[str] = (),
) -> int:
    """Run the interactive UI and return its exit code.

    Raises UsageError if `words` name no screen or `ui` names an unknown theme or command, and HsmctlError if no context
    can be opened. An exception that ended the UI is raised again after the terminal is restored.

    Args:
        contexts: The contexts to show together; empty for the current one.
        regions: The regions to show together; empty for each context's own.
        words: The screen to open and its argument, as they are typed after `:` in the UI.
    """
    theme, ascii_only = _detect_terminal(command)

    from hsmctl.screens.signals import drop_pending_output
    from hsmctl.screens.widgets.password_window import password_asker

    first_screen = named_screen(words, lambda name: bool(contexts or regions) or _may_be_cluster(command, name))
    opened_contexts = _open_chosen_contexts(command, contexts, regions)
    app = _create_app(
        opened_contexts,
        ui,
        theme,
        OtherContexts(command),
        ascii_only=ascii_only,
        handles_signals=True,
        first_screen=first_screen,
    )
    for connection in opened_contexts.connections:
        connection.ask = password_asker(app, app.look_anew)
    app.run()
    drop_pending_output()
    if app.bug is not None:
        raise app.bug
    if not app.return_code:  # after a signal, the terminal may be gone
        for line in app.open_change_lines():
            command.out.say(line)
    return _exit_code(app.return_code or 0)


def _may_be_cluster(command: Session, name: str) -> bool:
    """Return whether a word can name a cluster. If AWS does not answer, the UI opens and says why."""
    try:
        command.cluster_id(name)
    except HsmctlError as error:
        return not isinstance(error, Conflict | UsageError)
    return True


def named_screen(words: Sequence[str], is_cluster: Callable[[str], bool] = lambda _: False) -> tuple[str, str] | None:
    """Return the name of the screen that `words` ask for and its argument, or None without words.

    A single word that names a cluster opens the overview of that cluster. Raises UsageError if there is no such screen,
    or if it is given an argument and takes none.
    """
    if not words:
        return None
    from hsmctl.screens.frame.unavailable_command import find_command
    from hsmctl.screens.state.commands.command_list import NOUNS

    name, *rest = words
    screen = find_command(name, NOUNS)
    if screen is None and not rest and (name.startswith("cluster-") or is_cluster(name)):
        return "overview", name
    if screen is None:
        screens = ", ".join(noun.offered_name for noun in NOUNS)
        raise UsageError(f"screen or cluster {name}", "it does not exist", f"name a cluster, or one of {screens}")
    if rest and not screen.takes:
        raise UsageError(f"screen {name}", "it takes no name", f"hsmctl ui {screen.offered_name}")
    return screen.name, " ".join(rest)


def welcome(command: Session, ui: Ui) -> int | None:
    """Run the first-start app, in which the user saves a context or starts the lab.

    Return None if the UI should open next; the choice is then among the options of `command`. Return an exit code if
    the user has quit.

    Raises UsageError if `ui` names an unknown theme. An exception that ended the app is raised again after the terminal
    is restored.
    """
    theme, ascii_only = _detect_terminal(command)

    from hsmctl.screens.first_start import FirstStartApp
    from hsmctl.screens.signals import drop_pending_output
    from hsmctl.screens.widgets.theme import validate_theme

    app = FirstStartApp(command, theme=validate_theme(ui.theme) or theme, ascii_only=ascii_only, handles_signals=True)
    options = app.run()
    drop_pending_output()
    if app.bug is not None:
        raise app.bug
    if options is None:
        return _exit_code(app.return_code or 0)
    command.typed.update(options)
    return None


def _detect_terminal(command: Session) -> tuple[str, bool]:
    """Return the theme that this terminal needs (empty for the default), and whether it has only ASCII.

    This function imports Textual, so it sets Textual's frame rate first.
    """
    # The repaint after a key press then waits 8 ms at most instead of 17. Textual reads this on import.
    os.environ.setdefault("TEXTUAL_FPS", "120")
    if not command.out.colour:  # --no-color
        os.environ["NO_COLOR"] = "1"

    from rich.console import Console

    from hsmctl.screens.widgets.theme import default_theme

    encoding = (sys.stdout.encoding or "").lower()
    ascii_only = "utf" not in encoding or os.environ.get("TERM") in ("linux", "vt100", "vt220")
    return default_theme(Console().color_system), ascii_only


def screenshot(
    command: Session,
    ui: Ui,
    line: str,
    *,
    size: tuple[int, int],
    keys: Sequence[str] = (),
    contexts: Sequence[str] = (),
    regions: Sequence[str] = (),
) -> str:
    """Draw a screen as SVG without a terminal, after all its data has arrived.

    Raises UsageError if the screen does not exist or `ui` names an unknown theme or command, and HsmctlError if no
    context can be opened.

    Args:
        line: The screen to open and its argument, as they are typed after `:`.
        size: The columns and rows of the picture.
        keys: The keys to press before the picture is taken.
    """
    import asyncio

    from hsmctl.screens.picture import draw_screen
    from hsmctl.screens.widgets.theme import DARK

    os.environ.pop("NO_COLOR", None)  # it is about the terminal, and a picture is a file
    opened_contexts = _open_chosen_contexts(command, contexts, regions)
    return asyncio.run(draw_screen(_create_app(opened_contexts, ui, DARK.name, start_on=""), line, size, keys))


def invalid_settings(ui: Ui) -> Iterator[tuple[str, UsageError]]:
    """Yield the key and the error of each `[ui]` setting that `run` would refuse."""
    from hsmctl.screens.frame.custom_keys import validate_keys
    from hsmctl.screens.widgets.theme import validate_theme

    try:
        validate_theme(ui.theme)
    except UsageError as error:
        yield "ui.theme", error
    try:
        validate_keys(ui.keys)
    except UsageError as error:
        yield "ui.keys", error


def _open_chosen_contexts(command: Session, contexts: Sequence[str], regions: Sequence[str]) -> OpenedContexts:
    """Open the current context, or all contexts and regions asked for."""
    from hsmctl.screens.state.session.session_group import OpenedContexts, open_contexts

    if not (contexts or regions):
        return OpenedContexts((command.connection,))
    return open_contexts(OtherContexts(command), contexts or (None,), regions)


def _create_app(
    opened: OpenedContexts,
    ui: Ui,
    theme: str,
    other_contexts: OtherContexts | None = None,
    *,
    ascii_only: bool = False,
    handles_signals: bool = False,
    start_on: str = "overview",
    first_screen: tuple[str, str] | None = None,
) -> HsmctlApp:
    """Create the app with the configured theme and keys; `theme` is the default."""
    from hsmctl.screens.app import HsmctlApp
    from hsmctl.screens.frame.custom_keys import validate_keys
    from hsmctl.screens.widgets.theme import validate_theme

    theme_name = validate_theme(ui.theme) or theme
    first, *others = opened.connections
    return HsmctlApp(
        first,
        theme=theme_name,
        ascii_only=ascii_only,
        other_contexts=other_contexts,
        keymap=validate_keys(ui.keys),
        handles_signals=handles_signals,
        others=others,
        closed=opened.closed,
        start_on=start_on,
        first_screen=first_screen,
    )


def _exit_code(code: int) -> int:
    """Turn the app's return value into an exit code: success, a bug, or 128 plus the signal that ended it."""
    if code > 128:
        return code
    if code:
        return ExitCode.BUG
    return ExitCode.OK
