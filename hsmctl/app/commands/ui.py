"""The command `ui`, which opens the terminal UI or saves one of its screens as an SVG picture.

The UI itself is the package `hsmctl.screens`, which is imported only when this command runs. This module checks the
options, starts the lab if it is needed, asks for MFA codes while the terminal is still free, and sends the log to a
file.
"""

import os
import re
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, TextIO

import click

from hsmctl.aws.mfa_codes import MFA_CODES
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Denied, ExitCode, UsageError
from hsmctl.base.output_files import FileKind, write_output
from hsmctl.base.private_files import private_folder
from hsmctl.base.settings import Flags
from hsmctl.base.settings.loader import config_path, folders, read_ui, selected_context
from hsmctl.cli.parameters import Completed, OutputPath, Rare, split_names
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb

_PICTURE = FileKind(mode=0o600, failure=UsageError)
_SMALLEST = 20
_LARGEST = 500
"""Smallest and largest number of columns and lines of a screenshot."""


class Size(click.ParamType[tuple[int, int]]):
    """A size in columns and lines, such as 120x40."""

    name = "size"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> tuple[int, int]:
        """Return columns and lines."""
        match = re.fullmatch(r"([0-9]{1,4})x([0-9]{1,4})", str(value))
        if match is None or not all(_SMALLEST <= int(side) <= _LARGEST for side in match.groups()):
            self.fail(f"{value} is not a size; give columns and lines from 20 to 500, such as 120x40", param, ctx)
        return int(match[1]), int(match[2])


@verb(
    "ui",
    "hsmctl ui --lab",
    "hsmctl -c prod ui orders",
    "hsmctl -c prod ui key dev",
    "hsmctl ui --contexts prod,staging --regions all",
    "hsmctl ui --lab --screenshot 'sync lab' --out sync.svg --size 120x40",
    limit="",
    repeats=True,
    chooses_context=True,
)
@click.argument("words", nargs=-1, metavar="[SCREEN] [NAME]")
@click.option("--cluster", "name", type=Completed("cluster"), metavar="CLUSTER", help="Same as NAME.")
@click.option(
    "--screenshot", "line", cls=Rare, metavar="SCREEN", help="Save this screen as a picture; same words as after `:`."
)
@click.option(
    "--out",
    "-o",
    "file",
    cls=Rare,
    type=OutputPath(_PICTURE),
    metavar="FILE.svg",
    help="File for the picture.",
)
@click.option(
    "--size", cls=Rare, type=Size(), default="120x40", show_default=True, help="Columns and lines of the picture."
)
@click.option(
    "--press",
    "keys",
    cls=Rare,
    metavar="KEYS",
    default="",
    help="Keys to press before the picture, separated by commas.",
)
@click.option("--theme", cls=Rare, metavar="NAME", default="", help="Colour theme, such as hsmctl-contrast.")
@click.option("--regions", metavar="R1,R2|all", default="", help="Show the clusters of these regions, or of all.")
@click.option(
    "--contexts", type=Completed("contexts"), metavar="C1,C2", default="", help="Show the clusters of these contexts."
)
def noun(
    session: Session,
    words: tuple[str, ...],
    name: str | None,
    line: str | None,
    file: Path | None,
    size: tuple[int, int],
    keys: str,
    theme: str,
    regions: str,
    contexts: str,
) -> int:
    """Open the terminal UI.

    SCREEN is the screen to begin with, such as key or sync; NAME is its cluster or token. A cluster alone opens its
    overview.

    Without a configuration file it first offers to do what `config setup` does, or to start the lab.
    With --lab it starts a lab as `lab up --demo` does, if there is none.
    """
    configured_ui = read_ui(config_path(session.environ))
    ui = replace(configured_ui, theme=theme or configured_ui.theme)
    if (line is None) != (file is None):
        raise UsageError(
            "ui", "--screenshot and --out must be given together", "--screenshot clusters --out clusters.svg"
        )
    if words and line is not None:
        raise UsageError("ui", "the screen is named twice", f"--screenshot '{' '.join(words)}'")
    if name and line is not None:
        line = f"{line} {name}"
    elif name:
        words = (*(words or ("overview",)), name)
    scope = {"contexts": split_names(contexts), "regions": split_names(regions)}
    # Imported by name: commands must stay free of Textual.
    screens: Any = import_module("hsmctl.screens")
    if line is not None and file is not None:
        _sign_in(session, contexts)
        picture = partial(screens.screenshot, session, ui, line, size=size, keys=split_names(keys), **scope)
        return _save_screenshot(session, file, picture)
    if sys.stderr is None or not all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stdout)):
        raise UsageError(
            "ui", "it needs a terminal", Command("status", cluster=SAME_CLUSTER) + " shows problems without one"
        )
    start_missing_lab(session)
    with _open_log(folders(session.environ).state_folder) as stream, _errors_on_terminal():
        session.log_to(stream)
        if callable(signal.getsignal(signal.SIGINT)):
            signal.signal(signal.SIGINT, signal.default_int_handler)  # asyncio replaces only this handler by its own
        if not (contexts or regions) and _is_first_start(session):
            code = screens.welcome(session, ui)
            if code is not None:
                return int(code)
        _sign_in(session, contexts)
        return int(screens.run(session, ui, words=words, **scope))


@contextmanager
def _errors_on_terminal() -> Iterator[None]:
    """Undo a redirection of standard error for the `with` block, because Textual draws there."""
    sys.stderr.flush()
    redirected = os.dup(2)
    if not os.isatty(2):
        os.dup2(1, 2)
    try:
        yield
    finally:
        os.dup2(redirected, 2)
        os.close(redirected)


def _sign_in(session: Session, contexts: str) -> None:
    """Ask for the MFA codes of AWS profiles at the terminal.

    This opens the session's connection, so the context must have been chosen before.
    """
    if os.isatty(0):
        session.ask_for_mfa(split_names(contexts))
        MFA_CODES.raise_if_interrupted()


def start_missing_lab(session: Session) -> None:
    """Do what `lab up --demo` does, if --lab is given and there is no lab yet."""
    if not session.flags.lab or (folders(session.environ).lab_home / "context.toml").exists():
        return
    from hsmctl.lab_client.lab import LabRunner
    from hsmctl.lab_client.values import DEMO

    session.out.say("Starting the lab; hsmctl lab down stops it.")
    for line in session.without_context.use(LabRunner).up(DEMO):
        session.out.say(line)


def _is_first_start(session: Session) -> bool:
    """Return whether there is no configuration file, and no option or variable selects a context."""
    is_selected = session.flags != Flags() or selected_context(session.flags, session.environ)
    return not (is_selected or os.path.lexists(config_path(session.environ)))


def _save_screenshot(session: Session, file: Path, picture: Callable[[], str]) -> int:
    """Call `picture` to draw the screen, and write the SVG text that it returns to a new file."""
    with _open_log(session.connection.settings.state_folder) as stream:
        session.log_to(stream)
        svg = picture()
    write_output(file, _PICTURE, svg.encode())
    return ExitCode.OK


def _open_log(folder: Path) -> TextIO:
    """Open the log file for everything that would otherwise be printed across the screen."""
    try:
        path = private_folder(folder) / "ui.log"
        return os.fdopen(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600), "a")
    except OSError as error:
        raise Denied(str(folder), error.strerror or str(error), "set HSMCTL_STATE_HOME to another folder") from error
