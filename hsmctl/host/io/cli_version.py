"""Reads the answer of `cloudhsm-cli --version`."""

from __future__ import annotations

import re

from hsmctl.base.errors import Conflict
from hsmctl.base.settings.hints import FILE, NAME, set_client
from hsmctl.base.text_format import printable
from hsmctl.host.io.cli_answers import cleaned
from hsmctl.host.io.terminal import Terminal

_VERSION = re.compile(r"^(?:[\w -]*cloudhsm[\w -]* )?v?(\d+\.\d+\.\d+\S*)(?: .*)?$", re.MULTILINE | re.IGNORECASE)
"""A line such as `cloudhsm-cli 5.17.2`; a login script can print lines of its own around it."""
_MOST_BYTES = 64 * 1024


def read_version(terminal: Terminal, deadline: float, client: str = NAME) -> str:
    """The release that the program in a terminal prints.

    Raises:
        Conflict: it ended without printing one.
        Unreachable: it printed nothing in time.
    """
    printed = b""
    while len(printed) < _MOST_BYTES and (part := terminal.receive(deadline)):
        printed += part
    return parse_version(printed, client)


def parse_version(printed: bytes, client: str) -> str:
    """Return the release in the output of the program on a client host; raises Conflict if there is none."""
    text = cleaned(printed.decode("utf-8", "replace"))
    if versions := _VERSION.findall(text):
        return str(versions[-1])
    why = printable(" ".join(text.split())[-300:]) or "it printed nothing"
    fix = "install the build for this distribution, or give its path: " + set_client(client, cli=FILE)
    raise Conflict("cloudhsm-cli --version", why, fix)
