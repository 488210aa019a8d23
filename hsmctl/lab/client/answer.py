"""The output format and error types of the lab's emulated cloudhsm-cli.

A command prints `{"error_code": 0, "data": …}`, or error_code 1 if its handler raises CommandError (user guide,
cloudhsm_cli-reference). A SetupError, raised before the command runs, is printed as `Error: "…"` on standard error, not
as JSON. The exit codes and the choice of stream are UNCONFIRMED: not verified against the real tool.
"""

import json
from typing import TextIO

type Data = object
"""The `data` of an answer: any JSON value."""


class SetupError(Exception):
    """The tool failed before it ran the command, because of its configuration or connection."""


class CommandError(Exception):
    """The command failed with this message."""


def answer_text(code: int, data: Data) -> str:
    """Format a command's answer as cloudhsm-cli prints it; `code` is 0 for success and 1 for failure."""
    return json.dumps({"error_code": code, "data": data}, indent=2) + "\n"


def setup_error_text(error: SetupError) -> str:
    """Format an error that occurred before the command could run."""
    return f"Error: {json.dumps(str(error))}\n"


def write_now(stream: TextIO, text: str) -> None:
    """Print without buffering."""
    stream.write(text)
    stream.flush()
