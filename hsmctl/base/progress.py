"""Where long work says how far it has come; on a terminal, `cli.progress_line` shows the newest message."""

from __future__ import annotations

import logging

PROGRESS = logging.getLogger("hsmctl.progress")
"""Takes short messages at the level DEBUG, such as `3 of 5 answered`."""
PROGRESS.propagate = False
PROGRESS.setLevel(logging.DEBUG)
