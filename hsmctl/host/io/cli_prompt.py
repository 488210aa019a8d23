"""An interactive session of cloudhsm-cli: send a command, answer its questions, read its answer.

A secret is sent only after the question for it (user guide, CloudHSM CLI modes), and must not appear in the output. An
unexpected question ends the session; hsmctl does not guess an answer.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.secret import Secret
from hsmctl.base.settings.entries import CliMode
from hsmctl.base.settings.hints import FILE, NAME, set_client
from hsmctl.base.text_format import printable
from hsmctl.host.io.cli_answers import (
    LOG_START,
    CliAnswer,
    CliExchange,
    CliListener,
    answer,
    cleaned,
    command_name,
    envelopes,
    ignore_exchange,
    without_log,
    without_password,
)
from hsmctl.host.io.terminal import Terminal

Reply = Secret | Callable[[], str]
"""The answer to a question: a secret, or a function that makes it, such as one that signs a file."""

PASSWORD = "password"  # noqa: S105 - a word of the question
SIGNED_TOKEN = "signed token file path"  # noqa: S105
PUBLIC_KEY = "public key PEM file path"

_PROMPT = re.compile(r"[^\"'{}]{0,200}>[ ]?")
"""`aws-cloudhsm > `. Users report that it names user and cluster if there are several, so only the end is fixed."""
_QUESTION = re.compile(r"([^\"{}]{0,200}(?:password|file path)[^\"{}]{0,200}):[ ]?", re.IGNORECASE)
_MISSING = re.compile(r": (?:not found|No such file or directory)\s*\Z")
"""The messages of a shell if there is no such program."""
_FORBIDDEN = re.compile(r": Permission denied\s*\Z")
_LINE = re.compile(r'(?:[\w ./:=@+-]|"[^"\\\x00-\x1f\x7f-\x9f]*")+')
_START = "cloudhsm-cli interactive"
_MOST_QUESTIONS = 4
_MOST_BYTES = 64 * 1024 * 1024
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
        self._read(_START, self._deadline())

    def ask(self, line: str, replies: Mapping[str, Reply] | None = None) -> CliAnswer:
        """Run a command and return its answer. `replies` has the answers to its questions, by a part of the question.

        Raises:
            Unreachable: no answer, so the command may have been run or not; or an unexpected question.
            Denied: the terminal printed a secret.
            HsmctlError: the command failed.
        """
        check_line(line)
        what = command_name(line)
        deadline = self._deadline()
        self._terminal.send(line.encode() + b"\n")
        printed = self._read(what, deadline)
        questions_asked = 0
        while question := _question(printed):
            questions_asked += 1
            if questions_asked > _MOST_QUESTIONS:
                raise Unreachable(
                    what, f"it repeated the prompt: {question}", Command("client check", cluster=SAME_CLUSTER)
                )
            printed = self._reply(what, question, replies or {}, deadline)
        if _ends_with_prompt(printed):
            printed = printed.removesuffix(_last_line(printed))
        return answer(what, printed)

    def close(self) -> None:
        """End the session, and with it the tokens that were created in it."""
        self._terminal.send(b"quit\n")
        self._terminal.close()

    def _reply(self, what: str, question: str, replies: Mapping[str, Reply], deadline: float) -> str:
        """Answer a question and return the next output."""
        reply = next((reply for part, reply in replies.items() if part.casefold() in question.casefold()), None)
        if reply is None:
            raise Unreachable(what, f"unknown question: {question}", "update hsmctl")
        text = reply.reveal() if isinstance(reply, Secret) else reply()
        self._terminal.send(text.encode() + b"\n")
        if not isinstance(reply, Secret):
            return self._read(what, deadline)
        printed = self._read(what, deadline, reply)
        if text in printed:
            raise Denied(
                what, "the terminal printed the password", "change that password, because others may have read it"
            )
        return printed

    def _read(self, what: str, deadline: float, *passwords: Secret) -> str:
        """Read until the prompt or a question, and give the listener the output without the `passwords`.

        Raises:
            Unreachable: the program ended, or there was no output in time.
        """
        printed = bytearray()
        began = self._clock.monotonic()
        try:
            return self._read_into(printed, what, deadline)
        finally:
            text = without_password(printed.decode("utf-8", "replace"), *passwords)
            self._listener(CliExchange(what, text, self._clock.monotonic() - began, CliMode.INTERACTIVE))

    def _read_into(self, printed: bytearray, what: str, deadline: float) -> str:
        while part := self._terminal.receive(deadline):
            printed += part
            if len(printed) > _MOST_BYTES:
                why = f"it printed more than {_MOST_BYTES // 1024**2} MB without a result"
                raise Unreachable(what, why, "run the command on that host by hand")
            end = _last_lines(printed)
            if _ends_with_prompt(end) or _question(_last_line(end)) or LOG_START.search(end):
                text = without_log(cleaned(printed.decode("utf-8", "replace")))
                if _ends_with_prompt(text) or _question(text):
                    return text
        text = cleaned(printed.decode("utf-8", "replace"))
        check_program_ran(text, self._client)
        if "Error:" in without_log(text):
            answer(what, text)  # raises the error that the program printed
        if what == _START and text.strip():
            raise Unreachable(
                "cloudhsm-cli did not start",
                printable(" ".join(text.split())[-300:]),
                Command("client check", cluster=SAME_CLUSTER),
            )
        raise Unreachable(
            what,
            "the connection closed before the result arrived",
            "the command may have run; check before you repeat it",
        )

    def _deadline(self) -> float:
        return self._clock.monotonic() + self._seconds


def check_line(line: str) -> None:
    """Raise ValueError if a line could be more than one command."""
    if not _LINE.fullmatch(line):
        raise ValueError("a command can contain only words, paths and options")


def check_program_ran(printed: str, client: str) -> None:
    """Raise Conflict if the output is that of a shell which could not start cloudhsm-cli on this client host."""
    text = without_log(cleaned(printed))
    if _MISSING.search(text):
        fix = "install it, or give its actual path: " + set_client(client, cli=FILE)
        raise Conflict("no cloudhsm-cli on this host", text.strip(), fix)
    if _FORBIDDEN.search(text):
        fix = "check its file mode, and that its file system is not mounted with noexec"
        raise Conflict("cloudhsm-cli cannot be run on this host", text.strip(), fix)


def _last_lines(printed: bytearray) -> str:
    """The last lines of the output. To clean all of it after each part would take time that grows with its square."""
    text = cleaned(printed[-_END_BYTES:].decode("utf-8", "replace"))
    if len(printed) > _END_BYTES and "\n" not in text:  # only the end of a long line
        return ""
    return text


def _last_line(text: str) -> str:
    return text[text.rfind("\n") + 1 :]


def _ends_with_prompt(text: str) -> bool:
    """Whether the output ends with the prompt."""
    line = _last_line(text)
    return _PROMPT.fullmatch(line) is not None and not LOG_START.search(line)


def _question(text: str) -> str:
    """The question at the end of the output; empty if there is none, or an answer is already there."""
    question = _QUESTION.fullmatch(_last_line(text))
    if question and not LOG_START.search(question[0]) and not any(envelopes(text)):
        return question[1].strip()
    return ""
