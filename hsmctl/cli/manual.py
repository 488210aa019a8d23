"""Prints pages of the manual and other long texts, for commands such as `hsmctl help`.

On a terminal, a page is formatted and goes through a pager if it is too long. In a pipe it stays plain Markdown.
"""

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
    return show_markdown(session, manual_text(name))


def show_markdown(session: Session, text: str) -> int:
    """Print a part of the manual."""
    if session.out.stdout.isatty():
        from hsmctl.cli.markdown_text import render_markdown

        text = render_markdown(text, min(shutil.get_terminal_size().columns - 1, USUAL_WIDTH))
    return show_text(session, text)


def show_text(session: Session, text: str) -> int:
    """Print a text, through a pager if it does not fit the terminal, and return the exit code.

    Control characters are not escaped, so the text must be hsmctl's own.
    """
    LINE.end()
    out = session.out
    text = out.adapt_to_stdout(text.removesuffix("\n"))
    if out.stdout.isatty() and text.count("\n") + 1 >= shutil.get_terminal_size().lines:
        with alarm_paused():
            click.echo_via_pager(text)
    else:
        out.write(text)
    return ExitCode.OK
