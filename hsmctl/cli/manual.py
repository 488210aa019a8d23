"""The pages of the manual."""

from __future__ import annotations

import shutil
from pathlib import Path

import click

from hsmctl.base.errors import ExitCode
from hsmctl.cli.session import Session

_PACKAGE = Path(__file__).parents[1]


MANUAL = _PACKAGE / "manual"


def show_page(session: Session, name: str) -> int:
    """Print a page of the manual."""
    return _write(session, (MANUAL / f"{name}.md").read_text())


def _write(session: Session, text: str) -> int:
    """Print the text; on a terminal with fewer lines through a pager, as man does."""
    lines = text.removesuffix("\n").split("\n")
    if session.out.stdout.isatty() and len(lines) >= shutil.get_terminal_size().lines:
        click.echo_via_pager(text)
    else:
        session.out.text(lines)
    return ExitCode.OK
