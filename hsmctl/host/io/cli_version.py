"""Extracts the release number, such as `5.17.2`, from the output of `cloudhsm-cli --version`.

`CliConsole.version` runs the command on a client host, with or without a terminal. `client` is the name of that host,
for the hint in an error.
"""

import re

from hsmctl.base.errors import Conflict
from hsmctl.base.settings.hints import FILE, NAME, set_client
from hsmctl.base.text_format import printable
from hsmctl.host.io.cli_answers import strip_terminal_codes
from hsmctl.host.io.terminal import Terminal

_VERSION = re.compile(r"^(?:[\w -]*cloudhsm[\w -]* )?v?(\d+\.\d+\.\d+\S*)(?: .*)?$", re.MULTILINE | re.IGNORECASE)
"""A line such as `cloudhsm-cli 5.17.2`; a login script can print lines of its own around it."""
_MAX_OUTPUT_BYTES = 64 * 1024


def read_version(terminal: Terminal, deadline: float, client: str = NAME) -> str:
    """Read a terminal until the program ends, and return the release that it printed.

    Raises Conflict if it printed none, and Unreachable if it printed nothing before `deadline`, a value of
    `time.monotonic()`.
    """
    printed = b""
    while len(printed) < _MAX_OUTPUT_BYTES and (chunk := terminal.receive(deadline)):
        printed += chunk
    return parse_version(printed, client)


def parse_version(printed: bytes, client: str) -> str:
    """Return the release in the output of the program on a client host; raises Conflict if there is none."""
    text = strip_terminal_codes(printed.decode("utf-8", "replace"))
    if versions := _VERSION.findall(text):
        return str(versions[-1])
    why = printable(" ".join(text.split())[-300:]) or "it printed nothing"
    fix = "install the build for this distribution, or give its path: " + set_client(client, cli=FILE)
    raise Conflict("cloudhsm-cli --version", why, fix)
