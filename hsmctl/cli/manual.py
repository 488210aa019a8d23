"""The pages of the manual: rendered and paged on a terminal, as they are stored in a pipe."""

from __future__ import annotations

import shutil

import click

from hsmctl.base.alarm import alarm_paused
from hsmctl.base.errors import ExitCode
from hsmctl.base.manual_pages import manual_text
from hsmctl.cli.progress_line import LINE
from hsmctl.cli.session import Session
from hsmctl.cli.table import USUAL_WIDTH


def show_page(session: Session, name: str) -> int:
    """Print a page of the manual, or a named section."""
    text = manual_text(name)
    if session.out.stdout.isatty():
        from hsmctl.cli.markdown_text import rendered

        text = rendered(text, min(shutil.get_terminal_size().columns - 1, USUAL_WIDTH))
    return show_text(session, text)


def show_text(session: Session, text: str) -> int:
    """Print a text of hsmctl's own; on a terminal with fewer lines through a pager, as man does."""
    LINE.end()
    out = session.out
    text = out.adapted(text.removesuffix("\n"))
    if out.stdout.isatty() and text.count("\n") + 1 >= shutil.get_terminal_size().lines:
        with alarm_paused():
            click.echo_via_pager(text)
    else:
        out.write(text)
    return ExitCode.OK
