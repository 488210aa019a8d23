"""Drives the interactive mode of cloudhsm-cli through a terminal.

`CliChannel` uses a `CliDialog` to type a command, reply to its questions (such as "Enter password:"), and parse what is
printed before the next prompt. A secret is sent only after the question for it (user guide, CloudHSM CLI modes), and
must not appear in the output. An unexpected question ends the session; hsmctl does not guess a reply.
"""

import re
from collections.abc import Callable, Mapping
from contextlib import suppress

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, TimedOut, Unreachable
from hsmctl.base.secret import Secret
from hsmctl.base.settings.entries import CliMode
from hsmctl.base.settings.hints import FILE, NAME, set_client
from hsmctl.base.text_format import printable
from hsmctl.host.io.cli_answers import (
    LOG_START,
    CliAnswer,
    CliExchange,
    CliListener,
    UnknownFormat,
    answer,
    command_name,
    envelopes,
    ignore_exchange,
    strip_terminal_codes,
    without_log,
    without_password,
)
from hsmctl.host.io.terminal import Terminal
from hsmctl.host.rules.skipped_hosts import ConnectionLost

type Reply = Secret | Callable[[], str]
"""The answer to a question: a secret, or a function that makes it, such as one that signs a file."""

PASSWORD = "password"  # noqa: S105 - a word of the question
"""A part of the question for a password. Like the next two constants, it is a key of `replies`."""
SIGNED_TOKEN = "signed token file path"  # noqa: S105
PUBLIC_KEY = "public key PEM file path"

_PROMPT = re.compile(r"[^\"'{}]{0,200}>[ ]?")
"""`aws-cloudhsm > `. Users report that it names user and cluster if there are several, so only the end is fixed."""
_QUESTION = re.compile(r"([^\"{}]{0,200}(?:password|file path)[^\"{}]{0,200}):[ ]?", re.IGNORECASE)
_ANY_QUESTION = re.compile(r"[^\"{}]{1,200}[:?][ ]?")
_QUESTION_SECONDS = 10.0
_MISSING = re.compile(r": (?:not found|No such file or directory)\s*\Z")
"""The messages of a shell if there is no such program."""
_FORBIDDEN = re.compile(r": Permission denied\s*\Z")
_SAFE_COMMAND_LINE = re.compile(r'(?:[\w ./:=@+-]|"[^"\\\x00-\x1f\x7f-\x9f]*")+')
_START = "cloudhsm-cli interactive"
_MAX_QUESTIONS = 4
_MAX_OUTPUT_BYTES = 64 * 1024 * 1024
"""The longest output of one command; 16,000 users take 4 MB."""
_END_BYTES = 4096
"""The part at the end of the output in which a prompt or a question is searched for."""


class CliDialog:
    """One interactive session; not shared between threads."""

    def __init__(
        self,
        terminal: Terminal,
        clock: Clock,
        seconds: float,
        client: str = NAME,
        listener: CliListener = ignore_exchange,
    ) -> None:
        """Wait for the first prompt. `seconds` is the time limit for each command, and `listener` gets all output.

        Raises:
            Unreachable: there was no prompt in time.
            UsageError: the program ended because of its configuration.
        """
        self._terminal = terminal
        self._client = client
        self._clock = clock
        self._seconds = seconds
        self._listener = listener
        self.secrets_sent = 0
        self._is_at_prompt = True
        self._read(_START, self._deadline())

    def ask(self, line: str, replies: Mapping[str, Reply] | None = None) -> CliAnswer:
        """Run a command and return its answer.

        Raises Unreachable after an unexpected question, or if there is no answer, so that the command may or may not
        have run. Raises Denied if the terminal printed a secret, and another HsmctlError if the command failed.

        Args:
            replies: The replies to the command's questions, keyed by a part of the question's text.
        """
        check_line(line)
        command = command_name(line)
        deadline = self._deadline()
        self._is_at_prompt = False
        self._terminal.send(line.encode() + b"\n")
        printed = self._read(command, deadline)
        questions_asked = 0
        while question := _pending_question(printed):
            questions_asked += 1
            if questions_asked > _MAX_QUESTIONS:
                raise Unreachable(
                    command, f"it repeated the prompt: {question}", Command("client check", cluster=SAME_CLUSTER)
                )
            printed = self._reply(command, question, replies or {}, deadline)
        if _ends_with_prompt(printed):
            self._is_at_prompt = True
            printed = printed.removesuffix(_last_line(printed))
        with suppress(HsmctlError):  # a name in the answer may contain the password, so only errors are masked
            return answer(command, printed)
        passwords = (reply for reply in (replies or {}).values() if isinstance(reply, Secret))
        return answer(command, without_password(printed, *passwords))

    def close(self) -> None:
        """End the session, and with it the tokens that were created in it."""
        if self._is_at_prompt:  # a question that still waits would take this for the password
            self._terminal.send(b"quit\n")
        self._terminal.close()

    def _reply(self, command: str, question: str, replies: Mapping[str, Reply], deadline: float) -> str:
        """Answer a question and return the next output."""
        reply = next((reply for part, reply in replies.items() if part.casefold() in question.casefold()), None)
        if reply is None:
            raise UnknownFormat(command, f"unknown question: {question}")
        text = reply.reveal() if isinstance(reply, Secret) else reply()
        self._terminal.send(text.encode() + b"\n")
        if not isinstance(reply, Secret):
            return self._read(command, deadline)
        self.secrets_sent += 1
        printed = self._read(command, deadline, reply)
        if text.strip() in map(str.strip, printed.splitlines()):  # the prompt or an answer may merely contain it
            raise Denied(
                command, "the terminal printed the password", "change that password, because others may have read it"
            )
        return printed

    def _read(self, command: str, deadline: float, *passwords: Secret) -> str:
        """Read until the prompt or a question, and give the listener the output without the `passwords`.

        Raises:
            Unreachable: the program ended, or there was no output in time.
        """
        printed = bytearray()
        began = self._clock.monotonic()
        try:
            return self._read_into(printed, command, deadline)
        finally:
            text = without_password(printed.decode("utf-8", "replace"), *passwords)
            self._listener(CliExchange(command, text, self._clock.monotonic() - began, CliMode.INTERACTIVE))

    def _read_into(self, printed: bytearray, command: str, deadline: float) -> str:
        """Append output to `printed` until a prompt or question, and return it as plain text.

        Raises an error that explains the cause if the program ends first.
        """
        while chunk := self._receive(printed, command, deadline):
            printed += chunk
            if len(printed) > _MAX_OUTPUT_BYTES:
                why = f"it printed more than {_MAX_OUTPUT_BYTES // 1024**2} MB without a result"
                raise Unreachable(command, why, "run the command on that host by hand")
            tail = _last_lines(printed)
            # Test the cheap tail first. A log line in it may hide the prompt, so that also calls for the full test.
            if _ends_with_prompt(tail) or _pending_question(_last_line(tail)) or LOG_START.search(tail):
                text = without_log(strip_terminal_codes(printed.decode("utf-8", "replace")))
                if _ends_with_prompt(text) or _pending_question(text):
                    return text
        text = strip_terminal_codes(printed.decode("utf-8", "replace"))
        check_program_ran(text, self._client)
        if "Error:" in without_log(text):
            answer(command, text)  # raises the error that the program printed
        if command == _START and text.strip():
            raise Unreachable(
                "cloudhsm-cli did not start",
                printable(" ".join(text.split())[-300:]),
                Command("client check", cluster=SAME_CLUSTER),
            )
        raise ConnectionLost(
            command,
            "the connection closed before the result arrived",
            "the command may have run; check before you repeat it",
        )

    def _receive(self, printed: bytearray, command: str, deadline: float) -> bytes:
        """Receive more output. Raise UnknownFormat if the program seems to wait at a question in other words."""
        line = _last_line(_last_lines(printed))
        patience_ends = self._clock.monotonic() + _QUESTION_SECONDS
        if not _ANY_QUESTION.fullmatch(line) or LOG_START.search(line) or deadline <= patience_ends:
            return self._terminal.receive(deadline)
        try:
            return self._terminal.receive(patience_ends)
        except TimedOut as error:
            raise UnknownFormat(command, f"unknown question: {printable(line.strip())}") from error

    def _deadline(self) -> float:
        return self._clock.monotonic() + self._seconds


def check_line(line: str) -> None:
    """Raise ValueError if a line could be more than one command."""
    if not _SAFE_COMMAND_LINE.fullmatch(line):
        raise ValueError("a command can contain only words, paths and options")


def check_program_ran(printed: str, client: str) -> None:
    """Raise Conflict if the output is that of a shell which could not start cloudhsm-cli on this client host."""
    text = without_log(strip_terminal_codes(printed))
    if _MISSING.search(text):
        fix = "install it, or give its actual path: " + set_client(client, cli=FILE)
        raise Conflict("no cloudhsm-cli on this host", text.strip(), fix)
    if _FORBIDDEN.search(text):
        fix = "check its file mode, and that its file system is not mounted with noexec"
        raise Conflict("cloudhsm-cli cannot be run on this host", text.strip(), fix)


def _last_lines(printed: bytearray) -> str:
    """Return the end of the output as plain text; cleaning all of it after each chunk would be quadratic."""
    text = strip_terminal_codes(printed[-_END_BYTES:].decode("utf-8", "replace"))
    if len(printed) > _END_BYTES and "\n" not in text:  # only the end of a long line
        return ""
    return text


def _last_line(text: str) -> str:
    return text[text.rfind("\n") + 1 :]


def _ends_with_prompt(text: str) -> bool:
    """Whether the output ends with the prompt."""
    line = _last_line(text)
    return _PROMPT.fullmatch(line) is not None and not LOG_START.search(line)


def _pending_question(text: str) -> str:
    """Return the question at the end of the output; empty if there is none, or the command has answered.

    A command has answered once the output contains an "envelope", its JSON object with `error_code`.
    """
    question = _QUESTION.fullmatch(_last_line(text))
    if question and not LOG_START.search(question[0]) and not any(envelopes(text)):
        return question[1].strip()
    return ""
