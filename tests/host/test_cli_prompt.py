"""Proves that prompts, questions and answers of cloudhsm-cli are found however its output is cut, in linear time."""

import json
import time

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.host.scripted_terminal import PROMPT, ScriptedTerminal

from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Unreachable
from hsmctl.base.secret import Secret
from hsmctl.host.io import cli_prompt
from hsmctl.host.io.cli_answers import users
from hsmctl.host.io.cli_prompt import PASSWORD, CliDialog


def listing(count: int, indent: int | None = 2) -> str:
    entry = {"role": "crypto-user", "locked": "false", "mfa": [], "quorum": [], "cluster-coverage": "full"}
    found = [{"username": f"user_{number}", **entry} for number in range(count)]
    return json.dumps({"error_code": 0, "data": {"users": found}}, indent=indent) + f"\r\n{PROMPT}"


@settings(max_examples=40, deadline=None)
@given(st.integers(1, 5000), st.integers(0, 60), st.sampled_from([None, 2]))
def test_an_answer_is_whole_however_it_is_cut(size: int, count: int, indent: int | None) -> None:
    dialog = CliDialog(ScriptedTerminal([listing(count, indent)], size), SystemClock(), 5)
    assert len(users(dialog.ask("user list"))) == count


@settings(max_examples=40, deadline=None)
@given(st.integers(1, 200), st.text(alphabet="ab >:\n", max_size=50))
def test_a_password_is_sent_after_its_question_only(size: int, noise: str) -> None:
    texts = ["Enter password:", "\r\nConfirm password:", f'\r\n{{"error_code":0,"data":"ok"}}\r\n{PROMPT}']
    terminal = ScriptedTerminal([f"{noise.replace('>', '')}\n{texts[0]}", *texts[1:]], size)
    dialog = CliDialog(terminal, SystemClock(), 5)
    assert dialog.ask("user create --username a --role admin", {PASSWORD: Secret("planted")}).data == "ok"
    assert terminal.sent[1:] == [b"planted\n"] * 2


def test_the_time_for_an_answer_grows_with_its_length() -> None:
    def seconds(count: int) -> float:
        text = listing(count)
        began = time.process_time()
        CliDialog(ScriptedTerminal([text], 4096), SystemClock(), 60).ask("user list")
        return time.process_time() - began

    assert min(seconds(4000) for _ in range(3)) < 32 * min(seconds(500) for _ in range(3))


def test_output_without_an_end_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cli_prompt, "_MAX_OUTPUT_BYTES", 10_000)
    with pytest.raises(Unreachable, match="without a result"):
        CliDialog(ScriptedTerminal(["x" * 20_000], 1000), SystemClock(), 5).ask("user list")


LOG = "2027-01-05T10:00:00.000Z INFO  [700] ThreadId(1) [cloudhsm_provider] "
NOTE = "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace\r\n"
MESSAGES = (
    f"{LOG}HSMs to be removed: {{}}\r\n",
    f'{LOG}{{"error_code": 1}} -> Enter password:\r\n',
    "\x1b[2m2027-01-05T10:00:00.000Z\x1b[0m \x1b[31mERROR\x1b[0m Error: no log: Permission denied\r\n",
    f"{LOG}again\r\n" * 100,
    f"thread 'CloudHSM Worker' panicked at 'no appender: Os {{ message: \"Permission denied\" }}', a.rs:4:5\r\n{NOTE}",
    f"\r\nthread '<unnamed>' panicked at src/a.rs:4:5:\r\nno appender: Permission denied\r\n{NOTE}",
    "thread 'main' panicked at src/a.rs:4:5:\r\nno appender\r\n",
    f"thread 'main' panicked at src/a.rs:4:5:\r\nno appender\r\nstack backtrace:\r\n   0: a::b\r\n{NOTE}",
)


@pytest.mark.parametrize("size", [7, 100, 65536])
@pytest.mark.parametrize("message", MESSAGES, ids=range(len(MESSAGES)))
def test_log_lines_and_panics_disturb_nothing(message: str, size: int) -> None:
    first, rest = listing(3).split("\n", 1)
    texts = [f"{message}Enter password:{message}", f"\r\n{message}{first}\n{message}{rest}{message}"]
    terminal = ScriptedTerminal(texts, size)
    assert len(users(CliDialog(terminal, SystemClock(), 5).ask("login", {PASSWORD: Secret("planted")}))) == 3
    assert terminal.sent == [b"login\n", b"planted\n"]


def test_a_label_may_look_like_a_log_line() -> None:
    text = json.dumps({"error_code": 0, "data": {"message": f"> {LOG}"}}, indent=2)
    answer = CliDialog(ScriptedTerminal([f"{text}\n{PROMPT}"], 9), SystemClock(), 5).ask("key list")
    assert answer.data == {"message": f"> {LOG}"}
