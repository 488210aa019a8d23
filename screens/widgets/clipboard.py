"""Copies text to the operator's clipboard, for every copy command of the UI.

The text is sent to the terminal as an escape sequence, which the terminal may ignore and never acknowledges. So it is
also piped to a clipboard program such as `pbcopy` or `xclip`, whose exit code shows whether it worked.
"""

import os
import subprocess
from contextlib import suppress
from functools import partial
from typing import Any

from textual.app import App

from hsmctl.screens.state.background.background_threads import call

_XCLIP = ("xclip", "-selection", "clipboard")
_PROGRAMS = (("pbcopy",), ("wl-copy",), _XCLIP)
_TIMEOUT_SECONDS = 2.0


def copy_text(app: App[Any], text: str, *, shown_as: str = "", title: str = "") -> None:
    """Copy the text, and show a notification that says whether that is known to have worked.

    Args:
        shown_as: What the notification shows instead of the text.
    """

    async def copy_and_report() -> None:
        outcome = "Sent to the terminal's clipboard, if it has one"
        if not app.is_headless and await call(partial(copy_with_program, text)):
            outcome = "Copied"
        app.notify(f"{outcome}: {shown_as or text}", title=title, markup=False)

    app.copy_to_clipboard(text)
    app.run_worker(copy_and_report(), description="")


def copy_with_program(text: str) -> bool:
    """Return whether a program took the text. Over SSH, only X11 leads back to the operator's desktop."""
    programs = (_XCLIP,) if os.environ.get("SSH_CONNECTION") else _PROGRAMS
    for program in programs:
        with suppress(OSError, subprocess.SubprocessError):
            subprocess.run(  # noqa: S603
                program,
                input=text.encode(),
                stdout=subprocess.DEVNULL,  # wl-copy and xclip stay in the background, and would keep a pipe open
                stderr=subprocess.DEVNULL,
                timeout=_TIMEOUT_SECONDS,
                check=True,
                start_new_session=True,
            )
            return True
    return False
