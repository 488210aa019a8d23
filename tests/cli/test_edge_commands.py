"""Tests exit codes and the form of errors in each output format, and crash reports without secrets."""

import errno
import json
import os
from pathlib import Path

import pytest
from support.command_run import Ran, hsmctl
from support.world import World

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Conflict, Denied, DeviceError, ExitCode, HsmctlError, Partial, Unreachable, UsageError
from hsmctl.base.secret import Secret

ERRORS = [
    (HsmctlError("a thing", "a reason", "a step"), 3, "unknown"),
    (UsageError("a thing", "a reason", "a step"), 2, "usage"),
    (Unreachable("a thing", "a reason", "a step"), 3, "unknown"),
    (Denied("a thing", "a reason", "a step"), 4, "denied"),
    (Conflict("a thing", "a reason", "a step"), 5, "conflict"),
    (Partial("a thing", "a reason", "a step"), 6, "partial"),
    (DeviceError("a thing", "a reason", "a step", ckr="CKR_DEVICE_ERROR"), 7, "CKR_DEVICE_ERROR"),
]


class Failing(World):
    """A test world in which every request to AWS raises this exception."""

    def __init__(self, error: BaseException) -> None:
        super().__init__()

        def clusters(ids: object = ()) -> tuple[Cluster, ...]:
            raise error

        self.plane.clusters = clusters


@pytest.mark.parametrize(("error", "code", "word"), ERRORS, ids=[type(error).__name__ for error, _, _ in ERRORS])
def test_each_error_has_its_exit_code_and_its_form_in_each_format(error: HsmctlError, code: int, word: str) -> None:
    table = hsmctl(Failing(error), "cluster", "list")
    assert (table.code, table.out) == (code, "")
    assert table.err == "hsmctl: a thing: a reason\nhint: a step\n"

    document = hsmctl(Failing(error), "-o", "json", "cluster", "list")
    assert (document.code, document.out) == (code, "")
    assert json.loads(document.err) == {
        "error": {"code": word, "message": "a thing: a reason", "hint": "a step", "exit": code, "reason": None}
    }

    monitored = hsmctl(Failing(error), "sync", "check", "-onagios")
    assert (monitored.code, monitored.err) == (3, "")
    assert monitored.out == "LAB SYNC UNKNOWN - a thing: a reason, next: a step\n"


def test_exit_codes_never_change() -> None:
    assert {code.name: int(code) for code in ExitCode} == {
        "OK": 0,
        "NO": 1,
        "USAGE": 2,
        "UNKNOWN": 3,
        "DENIED": 4,
        "CONFLICT": 5,
        "PARTIAL": 6,
        "DEVICE": 7,
        "BUG": 70,
        "INTERRUPTED": 130,
    }


def test_an_interruption_exits_130() -> None:
    assert hsmctl(Failing(KeyboardInterrupt()), "cluster", "list").code == 130
    assert hsmctl(Failing(KeyboardInterrupt()), "sync", "check", "-o", "nagios").code == 3


def test_control_characters_and_bars_in_errors_are_escaped() -> None:
    error = Unreachable("hsm\x1b[2J", "two\nlines | and=data")
    assert hsmctl(Failing(error), "cluster", "list").err == "hsmctl: hsm\\x1b[2J: two\\x0alines | and=data\n"
    monitored = hsmctl(Failing(error), "sync", "check", "-o", "nagios").out
    assert monitored == "LAB SYNC UNKNOWN - hsm\\x1b[2J: two\\x0alines / and=data\n"


@pytest.mark.parametrize(
    ("number", "file", "code", "says"),
    [
        (errno.ENOSPC, "/s/journal.jsonl", ExitCode.UNKNOWN, "hsmctl: /s/journal.jsonl: No space left on device\n"),
        (errno.EROFS, "/a b", ExitCode.DENIED, "hsmctl: /a b: Read-only file system\nhint: ls -ld '/a b'\n"),
        (errno.EMFILE, None, ExitCode.UNKNOWN, "hsmctl: this machine: Too many open files\n"),
        (errno.ENOENT, None, ExitCode.CONFLICT, "hsmctl: the current folder: it was deleted\n"),
        (errno.EINVAL, None, ExitCode.BUG, "hsmctl: this is a bug"),
    ],
)
def test_errors_of_this_machine_are_no_bugs(number: int, file: str | None, code: ExitCode, says: str) -> None:
    ran = hsmctl(Failing(OSError(number, os.strerror(number), file)), "cluster", "list")
    assert (ran.code, ran.err[: len(says)]) == (code, says)


def bug(folder: Path) -> Ran:
    secret = Secret("correct-horse-7")
    return hsmctl(Failing(RuntimeError(f"with {secret.reveal()} pin=4711")), "cluster", "list", folder=folder)


def test_a_bug_exits_70_and_writes_a_private_traceback_without_secrets(tmp_path: Path) -> None:
    ran = bug(tmp_path / "state")
    (trace,) = (tmp_path / "state" / "crashes").iterdir()

    assert (ran.code, ran.out) == (ExitCode.BUG, "")
    assert ran.err.splitlines() == [
        "hsmctl: this is a bug in hsmctl: RuntimeError: with ••• pin=•••",
        f"hint: report it with {trace}",
    ]
    assert trace.stat().st_mode & 0o777 == 0o600
    assert trace.parent.stat().st_mode & 0o777 == 0o700
    assert "RuntimeError" in trace.read_text()
    assert "correct-horse-7" not in trace.read_text()
    assert "4711" not in trace.read_text()


def test_a_traceback_that_cannot_be_written_is_printed(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    ran = bug(tmp_path / "file" / "state")
    assert ran.code == ExitCode.BUG
    assert "Traceback (most recent call last):" in ran.err
    assert "correct-horse-7" not in ran.err


@pytest.mark.parametrize(
    ("arguments", "why", "hint"),
    [
        (["clster"], "command line: no such command 'clster'", "did you mean cluster?"),
        (["cluster", "lst"], "cluster: no such command 'lst'", "did you mean list?"),
        (["sync", "check", "--replca"], "sync check: no such option '--replca'", "did you mean --replica?"),
        (["cluster", "list", "--qqq"], "cluster list: no such option '--qqq'", "hsmctl cluster list --help"),
        (["cluster", "list", "-o", "yaml"], "cluster list: invalid value for '-o' / '--output'", "cluster list --help"),
        (["cluster", "show", "a", "b"], "cluster show: got unexpected extra argument (b)", "hsmctl cluster show"),
        (["cluster", "list", "-o", "nagios"], "-o nagios: this command is not a check", "sync check"),
    ],
)
def test_an_invalid_command_line_is_a_usage_error_with_a_hint(arguments: list[str], why: str, hint: str) -> None:
    ran = hsmctl(World(), *arguments)
    told = ran.out if "nagios" in arguments else ran.err
    assert ran.code == (3 if "nagios" in arguments else 2)
    assert why in told
    assert hint in told


def test_a_usage_error_is_unknown_to_monitoring_and_json_to_programs() -> None:
    monitored = hsmctl(World(), "sync", "check", "-o", "nagios", "--nope")
    assert (monitored.code, monitored.out[:14]) == (3, "SYNC UNKNOWN -")
    assert json.loads(hsmctl(World(), "cluster", "list", "--nope", "--output=json").err)["error"]["exit"] == 2


def test_the_shared_options_work_before_the_noun_and_after_the_verb() -> None:
    for arguments in (
        ["-o", "name", "hsm", "list"],
        ["hsm", "list", "-o", "name"],
        ["-ojson", "hsm", "list", "-oname"],
    ):
        assert hsmctl(World(), *arguments).out.startswith("hsm-aaaaaaaaaaa\n")


def test_a_noun_without_a_verb_lists_its_verbs_and_no_noun_lists_the_nouns() -> None:
    for arguments, shown in ((["cluster"], "  show  "), ([], " cluster, hsm,")):
        ran = hsmctl(World(), *arguments)
        assert (ran.code, ran.out) == (2, "")
        assert shown in ran.err
