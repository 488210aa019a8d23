"""Finds the JSON answer in the output of cloudhsm-cli, and turns failures into errors.

Prompts and log lines can surround the JSON, and some failures are printed as `Error: "..."` without JSON. Output
without JSON becomes an error with the original text. A JSON answer that cannot be read is an error too, never an empty
answer.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.host.rules.cli_messages import as_error

_ESCAPE = re.compile(r"\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[()][0-9A-Za-z]|[=>78cDEHMNOZ])")
"""Terminal control sequences: CSI, OSC and short ones (ECMA-48)."""
_EARLY = re.compile(r"^\s*Error: *(.*)$", re.MULTILINE)
_OBJECT = re.compile(r'\{\s*"')
_MOST_BROKEN = 100
"""How many unreadable objects are skipped; each of them costs a pass over the whole text."""
_DECODER = json.JSONDecoder()


@dataclass(frozen=True, slots=True)
class CliAnswer:
    """The data of a successful answer: a text, an object, or nothing."""

    data: Any = None

    @property
    def members(self) -> dict[str, Any]:
        """The members of an object; empty if the answer is a text or nothing."""
        return self.data if isinstance(self.data, dict) else {}

    @property
    def says(self) -> str:
        """The text of the answer, or its member `message`."""
        said = self.data if isinstance(self.data, str) else self.members.get("message")
        return said if isinstance(said, str) else ""


def answer(what: str, stdout: str, stderr: str = "") -> CliAnswer:
    """Parse the answer of a command; `what` names the command in errors.

    Raises:
        Unreachable: the output contains no readable answer.
        HsmctlError: the command failed; the type depends on its message.
    """
    envelope = next(envelopes(stdout), None) or next(envelopes(stderr), None)
    if envelope is None:
        raise _without_envelope(what, stdout, stderr)
    code, data = envelope["error_code"], envelope.get("data")
    if isinstance(code, bool) or not isinstance(code, int):
        raise Unreachable(f"{what}: unreadable answer", f"error_code is {code!r}", "update hsmctl")
    if code != 0:
        raise as_error(what, _sentence(data) or f"error_code {code}")
    return CliAnswer(data)


def envelopes(text: str) -> Iterator[dict[str, Any]]:
    """Every JSON object with an error_code in a text, in order."""
    plain, end, broken = cleaned(text), 0, 0
    while broken < _MOST_BROKEN and (start := _OBJECT.search(plain, end)):
        found, end = _object_at(plain, start.start())
        broken += found is None
        if isinstance(found, dict) and "error_code" in found:
            yield found


def cleaned(text: str) -> str:
    """The text without terminal control sequences. Lines that end with a backslash are joined with the next one."""
    return _ESCAPE.sub("", text).replace("\r\n", "\n").replace("\r", "\n").replace("\\\n", "")


def _object_at(text: str, place: int) -> tuple[object, int]:
    """The JSON value that begins at this index, and the index after it; None if there is none."""
    try:
        return _DECODER.raw_decode(text, place)
    except (ValueError, RecursionError):
        return None, place + 1


def _sentence(data: object) -> str:
    """The message of a failure."""
    if isinstance(data, str):
        return data
    return "" if data is None else json.dumps(data)


def _without_envelope(what: str, stdout: str, stderr: str) -> HsmctlError:
    """The error of a command that printed no JSON. The cause is its configuration, connection or arguments."""
    said = [line.strip() for line in cleaned(f"{stderr}\n{stdout}").splitlines() if line.strip()]
    early = _EARLY.search("\n".join(said))
    if early:
        return as_error(what, early[1].strip().strip('"'))
    if not said:
        return Unreachable(what, "it printed nothing", "hsmctl client check")
    error = as_error(what, " ".join(said[:5]))
    # Without JSON the command has not reached an HSM, so it cannot be an error of the device.
    return error if error.exit_code != 7 else Unreachable(what, error.why, "hsmctl client check")
