"""Tests that damage in the state folder is named with a repair, and that a garbled journal is still read."""

import shutil
import sqlite3
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
from support.command_run import hsmctl
from support.full_disk import full_disk
from support.prompt_shell import words_at_prompt
from support.world import FakeClock, World

from hsmctl.app.root import run
from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.change.rules.operation import OperationState, operations
from hsmctl.state.io import journal_lines as journals
from hsmctl.state.io.hold_files import VERSION as HOLD_VERSION
from hsmctl.state.io.initialization_files import VERSION as CEREMONY_VERSION
from hsmctl.state.io.journal_file import FileJournal
from hsmctl.state.io.state_check import state_problems
from hsmctl.token.io.pin_breaker import VERSION as BREAKER_VERSION

STORED = Path(__file__).parents[1] / "data" / "state" / "0.1.0-1" / "state"
HOLD = "holds/cluster-qqcw353rthy.json"


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """A state folder that an earlier version has written."""
    folder = tmp_path / "state"
    shutil.copytree(STORED, folder)
    for path in (folder, *folder.rglob("*")):
        path.chmod(0o700 if path.is_dir() else 0o600)
    return folder


def cut(path: Path) -> None:
    path.write_bytes(path.read_bytes()[: path.stat().st_size // 2])


def empty(path: Path) -> None:
    path.write_bytes(b"")


def newer(path: Path) -> None:
    if path.suffix == ".sqlite":
        sqlite3.connect(path).execute("PRAGMA user_version = 9").connection.close()
        return
    path.write_bytes(path.read_bytes().replace(b'"v": 1', b'"v": 9').replace(b'"v":1', b'"v":9'))


def opened(path: Path) -> None:
    path.chmod(0o644)


def test_the_state_of_an_earlier_version_has_no_problem(state: Path) -> None:
    assert list(state_problems(state, FakeClock(), id)) == []
    assert {journals.VERSION, HOLD_VERSION, CEREMONY_VERSION, BREAKER_VERSION} == {1}


@pytest.mark.parametrize(
    ("name", "damage", "says", "next_step"),
    [
        (HOLD, cut, "is damaged", "mv "),
        (HOLD, empty, "is empty", "hsmctl sync check; if the HSMs agree: mv "),
        (HOLD, newer, "has format 9", "update hsmctl"),
        (HOLD, opened, "other users can open", "chmod 600"),
        ("breaker.json", cut, "is damaged", "mv "),
        ("breaker.key", empty, "is empty", "mv "),
        ("ceremony/cluster-o22t6xnx4sl/ceremony.json", cut, "is damaged", "mv "),
        ("history.sqlite", cut, "is damaged", "mv "),
        ("history.sqlite", newer, "has format 9", "update hsmctl"),
        ("journal.jsonl", newer, "its format is 9", "update hsmctl"),
        ("holds", lambda path: path.chmod(0o755), "other users can open", "chmod 700"),
    ],
)
def test_each_damage_is_named_with_its_repair(
    name: str, damage: Callable[[Path], None], says: str, next_step: str, state: Path
) -> None:
    damage(state / name)
    (problem,) = state_problems(state, FakeClock(), id)
    assert says in problem.says
    assert str(state / name) in problem.says
    assert next_step in problem.next_step


def test_doctor_repairs_modes_and_damaged_lines_of_the_journal(state: Path) -> None:
    journal = state / "journal.jsonl"
    lines = journal.read_bytes().splitlines(keepends=True)
    journal.write_bytes(b"".join((*lines[:2], b"\x01" + lines[2], *lines[3:])))
    opened(state / "breaker.json")
    ran = hsmctl(World(), "doctor", folder=state)
    assert ran.code == ExitCode.NO
    assert "line 3 of" in ran.out

    ran = hsmctl(World(), "doctor", "--repair", folder=state)
    assert (ran.code, ran.err.count("repaired: ")) == (ExitCode.OK, 2)
    assert journal.read_bytes().startswith(b"".join(lines[:2]))


@pytest.mark.parametrize("seed", range(40))
def test_a_journal_with_turned_bytes_is_read_as_far_as_possible(seed: int, state: Path) -> None:
    journal, chance = state / "journal.jsonl", Random(seed)
    data = bytearray(journal.read_bytes())
    for _ in range(8):
        data[chance.randrange(len(data))] = chance.randrange(256)
    journal.write_bytes(data)
    with suppress(HsmctlError):
        found = operations(FileJournal(journal, FakeClock()).records())
        assert all(each.state in OperationState for each in found)
    assert list(state_problems(state, FakeClock(), id))


READERS = {
    "journal.jsonl": "operation list",
    "history.sqlite": "sync history --since 36500d",
    "breaker.json": "login status",
    HOLD: "sync hold list",
}


def command(state: Path, words: str) -> int:
    """Run a command on the real files."""
    return run(words.split(), environ={"HSMCTL_STATE_HOME": str(state), "HSMCTL_CONFIG": str(state / "none")})


def garbled(path: Path) -> None:
    """Misspell a field; the file stays valid JSON or SQLite."""
    path.write_bytes(path.read_bytes().replace(b'at"', b'ax"', 1).replace(b"verdict", b"verdicx"))


@pytest.mark.parametrize("damage", [cut, garbled, newer])
@pytest.mark.parametrize("name", READERS)
def test_a_damaged_file_is_named_and_left_as_it_is_and_the_others_are_read(name, damage, state, capsys) -> None:
    damage(state / name)
    before = (state / name).read_bytes()
    for file, words in READERS.items():
        code, said = command(state, words), capsys.readouterr().err
        if file == name:
            assert Path(name).stem in said.splitlines()[0]
            assert code != ExitCode.BUG
        else:
            assert code == ExitCode.OK
    assert doctor_names(state, name, capsys)
    assert (state / name).read_bytes() == before


def doctor_names(state: Path, name: str, capsys) -> bool:
    return command(state, "doctor -o json") == ExitCode.NO and name in capsys.readouterr().out


@pytest.mark.parametrize("name", ["breaker.key", "ceremony/cluster-qqcw353rthy/signed.pem"])
def test_doctor_is_satisfied_once_its_advice_is_followed(name, state, capsys) -> None:
    cut(state / name)
    assert doctor_names(state, name, capsys)
    (state / name).rename(state / f"{name}.damaged")
    assert not doctor_names(state, name, capsys)


def test_everything_is_read_on_a_full_disk(state, capsys) -> None:
    with full_disk():
        codes = {command(state, words) for words in READERS.values()}
    assert codes == {ExitCode.OK}


@pytest.mark.parametrize("name", ["file", "file/state", "broken-link"])
def test_doctor_fails_on_a_state_folder_that_cannot_be_made(tmp_path: Path, name: str) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "broken-link").symlink_to("unmounted/state")
    ran = hsmctl(World(), "doctor", folder=tmp_path / name, environ={"HSMCTL_CONFIG": str(tmp_path / "config.toml")})
    assert ran.code == ExitCode.NO
    assert "set HSMCTL_STATE_HOME" in ran.out


def test_the_advice_for_a_folder_with_a_control_character_can_be_printed_and_pasted(tmp_path: Path) -> None:
    folder = tmp_path / "a\nb"
    folder.mkdir()
    folder.chmod(0o755)
    (problem,) = state_problems(folder, FakeClock(), Path.read_text)
    assert problem.next_step.isprintable()
    assert words_at_prompt(f"hsmctl {problem.next_step}") == ["hsmctl", "chmod", "700", str(folder)]
