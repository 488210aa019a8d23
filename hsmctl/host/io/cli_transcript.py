"""Records what cloudhsm-cli prints, by command, to find where it differs from what hsmctl expects.

A caller such as `doctor` passes a `CliTranscript` as the listener of `cli_trial`, a context manager inside which all
output of cloudhsm-cli goes to that listener. Afterwards it reads the differences from `surprises`. A successful answer,
which is a JSON object (the "envelope") with `error_code` 0, is kept only as its shape: its members and their types.
"""

import threading
from collections.abc import Collection
from dataclasses import dataclass, field

from hsmctl.base.errors import Unreachable, UsageError
from hsmctl.host.io.cli_answers import CliExchange, control_sequences, find_envelope, strip_terminal_codes, without_log
from hsmctl.host.io.cli_single import REFUSED_LOGIN
from hsmctl.host.rules.answer_shapes import Shape, differences
from hsmctl.host.rules.cli_messages import find_known_messages
from hsmctl.token.rules.key_availability import KeyUnavailable

START = "cloudhsm-cli interactive"
_LAST_SEQUENCES = 12
_MAY_FAIL = (START, "login", "quorum token-sign list")
"""The commands whose failure is not a surprise. Single commands can replace the interactive mode, a password can be
wrong, and releases differ in who may list tokens."""
_CAUSES_ELSEWHERE = (Unreachable, UsageError, KeyUnavailable)
"""The errors of known messages that are about the network, the configuration or the cluster, not about the command."""


@dataclass(kw_only=True)
class CommandRecord:
    """All runs of one command. It has the names of users and keys, but no password."""

    runs: int = 0
    slowest_seconds: float = 0.0
    shape: Shape = field(default_factory=Shape)
    """The JSON members and types of the successful answers; empty if there was none."""
    other_output: list[str] = field(default_factory=list)
    """Each different text that it printed instead of a successful answer: errors, prompts and questions."""
    control_sequences: list[str] = field(default_factory=list)
    """The latest terminal control sequences that the command printed."""

    @property
    def is_refused(self) -> bool:
        """Whether cloudhsm-cli seems to reject the command itself, as an unsupported release may.

        That is so if it has printed something but has never succeeded, which leaves `shape.types` empty. It is not so
        if the last text looks like a wrong password, or is a known message with a cause in `_CAUSES_ELSEWHERE`.
        """
        if self.shape.types or not self.other_output:
            return False
        if REFUSED_LOGIN.search(self.other_output[-1]):  # a single command logs in by itself
            return False
        messages = find_known_messages(self.other_output[-1])
        return not any(issubclass(message.error, _CAUSES_ELSEWHERE) for message in messages)


class CliTranscript:
    """A listener for `cli_trial`; several threads may call it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.records: dict[str, CommandRecord] = {}
        """By the command without its options."""

    def __call__(self, exchange: CliExchange) -> None:
        """Add what the program has printed."""
        envelope = find_envelope(exchange.printed)
        with self._lock:
            record = self.records.setdefault(exchange.command, CommandRecord())
            record.runs += 1
            record.slowest_seconds = max(record.slowest_seconds, exchange.seconds)
            record.control_sequences = [*record.control_sequences, *control_sequences(exchange.printed)]
            del record.control_sequences[:-_LAST_SEQUENCES]
            if envelope is not None and envelope["error_code"] == 0:
                record.shape.add(envelope)
                return
            text = without_log(strip_terminal_codes(exchange.printed)).strip()
            if text and text not in record.other_output:
                record.other_output.append(text)

    def has_answered(self, command: str) -> bool:
        """Return whether a command has succeeded at least once."""
        return command in self.records and bool(self.records[command].shape.types)

    def surprises(self, commands: Collection[str] | None = None) -> list[str]:
        """Describe each refused command and each unexpected JSON member, without names of users or keys.

        Args:
            commands: The commands to report on; None means all.
        """
        with self._lock:
            records = dict(self.records)
        sentences = []
        for command, record in records.items():
            if commands is not None and command not in commands:
                continue
            if record.is_refused and command not in _MAY_FAIL:
                sentences.append(f"{command} was refused, or did not answer with the documented JSON")
            sentences += differences(command, record.shape)
        return sentences
