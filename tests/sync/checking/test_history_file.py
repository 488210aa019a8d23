"""Proves that the history in SQLite works like the one in memory, also with old, new and damaged files."""

import sqlite3
import stat
from contextlib import closing
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from support.state.memory_history import MemoryHistory
from support.state.remembered import said
from support.sync.readings import NOW, key, reading, unreadable

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.state.io.history_file import MEMORY, VERSION, History, SqliteHistory
from hsmctl.state.rules.observation import Memory
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.sync.rules.checking.history import past_comparison
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.token.rules.replica import Reading

FIXTURES = Path(__file__).parents[2] / "data" / "history"
LATER = NOW + timedelta(minutes=5)


@pytest.fixture(params=["sqlite", "memory"])
def history(request: pytest.FixtureRequest, tmp_path: Path) -> History:
    if request.param == "memory":
        return MemoryHistory()
    return SqliteHistory(tmp_path / "state" / "history.sqlite")


def checked(history: History, at: datetime, *readings: Reading) -> PastCheck:
    report = compare(readings)
    found = past_comparison(report, at)
    history.record(found, frozenset(row.identity for row in report.rows))
    return found


def test_a_check_without_replicas_says_nothing_about_the_ages_of_keys(history: History) -> None:
    report = replace(past_comparison(compare([reading("a", key())]), NOW), replicas=())
    history.record(report, frozenset())
    checked(history, NOW, reading("a", key()))
    history.record(report, frozenset())
    assert history.sighted("a") == {key().identity: NOW}


def test_what_was_recorded_comes_back_whole_and_in_order(history: History) -> None:
    first = checked(history, NOW, reading("a", key()), reading("b"))
    second = checked(history, LATER, reading("a", key("\n odd \x1b")), unreadable("b"))
    other = checked(history, LATER, reading("x", key()))

    assert history.checks("a b", NOW) == (first, second)
    assert history.checks("a b", LATER) == (second,)
    assert set(history.checks(None, NOW)) == {first, second, other}
    assert history.checks("nobody", NOW) == ()


def test_a_key_keeps_the_time_of_the_first_check_that_found_it(history: History) -> None:
    assert history.sighted("a") == {}
    checked(history, NOW, reading("a", key("old")))
    checked(history, LATER, reading("a", key("old"), key("new")))
    assert history.sighted("a") == {key("old").identity: NOW, key("new").identity: LATER}
    assert history.sighted("b") == {}


def test_a_key_that_went_and_came_back_is_new_and_one_that_nobody_could_look_for_is_not(history: History) -> None:
    checked(history, NOW, reading("a", key("x")), reading("b"))
    checked(history, LATER, unreadable("a"), reading("b"))
    checked(history, LATER, reading("a", key("x")), reading("b"))
    assert history.sighted("a b") == {key("x").identity: NOW}
    checked(history, LATER, reading("a"), reading("b"))
    again = LATER + timedelta(minutes=1)
    checked(history, again, reading("a", key("x")), reading("b"))
    assert history.sighted("a b") == {key("x").identity: again}


def test_the_file_is_for_its_owner_alone_and_forgets_in_the_end(tmp_path: Path) -> None:
    file = tmp_path / "state" / "history.sqlite"
    history = SqliteHistory(file)
    assert history.checks(None, NOW) == ()
    assert not file.exists()
    checked(history, NOW, reading("a", key()))
    assert (stat.S_IMODE(file.stat().st_mode), stat.S_IMODE(file.parent.stat().st_mode)) == (0o600, 0o700)
    late = checked(history, NOW + MEMORY + timedelta(days=1), reading("a", key()))
    assert history.checks(None, NOW) == (late,)


@pytest.mark.parametrize("version", range(1, VERSION + 1))
def test_a_file_of_every_released_version_is_read(tmp_path: Path, version: int) -> None:
    file = tmp_path / "history.sqlite"
    with closing(sqlite3.connect(file)) as database:
        database.executescript((FIXTURES / f"{version}.sql").read_text())
    (check,) = SqliteHistory(file).checks("a b", datetime.min.replace(tzinfo=NOW.tzinfo))
    assert (check.verdict, check.keys, [each.name for each in check.replicas]) == ("not in sync", 1, ["a", "b"])
    assert [(str(each.identity), each.replica, str(each.cell)) for each in check.troubles] == [
        ("db-kek", "b", "missing")
    ]


def test_a_newer_file_and_one_that_is_none_are_refused_with_a_clear_line(tmp_path: Path) -> None:
    newer, none = tmp_path / "newer.sqlite", tmp_path / "none.sqlite"
    with closing(sqlite3.connect(newer)) as database:
        database.execute(f"PRAGMA user_version = {VERSION + 1}")
    none.write_text("this is no database, and long enough to look like one" * 20)

    with pytest.raises(Conflict, match=f"its format is {VERSION + 1}"):
        SqliteHistory(newer).checks(None, NOW)
    with pytest.raises(Unreachable, match="file is not a database"):
        SqliteHistory(none).checks(None, NOW)


def test_a_rival_who_writes_for_long_is_not_waited_for(tmp_path: Path) -> None:
    file = tmp_path / "history.sqlite"
    checked(SqliteHistory(file), NOW, reading("a", key()))
    with closing(sqlite3.connect(file, isolation_level=None)) as rival:
        rival.execute("BEGIN IMMEDIATE")
        with pytest.raises(Unreachable, match="locked"):
            checked(SqliteHistory(file), LATER, reading("a", key()))
    assert len(SqliteHistory(file).checks(None, NOW)) == 1


def test_observations_are_kept_by_cluster(history: History) -> None:
    memory = Memory(observations=(said("users", "", "locked"),), check_times=frozenset({NOW}))
    assert history.memory("one") == Memory()
    for cluster in ("one", "two"):
        history.change_memory(cluster, lambda _: memory)
    history.change_memory("one", lambda stored: replace(stored, rows_until=LATER))
    assert history.memory("one") == replace(memory, rows_until=LATER)
    assert history.memory("two") == memory


def test_a_clock_that_was_years_ahead_neither_hides_later_checks_nor_deletes_all(history: History) -> None:
    made = [checked(history, at, reading("a", key())) for at in (*[NOW] * 5, NOW + 3 * MEMORY, LATER)]
    assert list(history.checks(None, NOW))[-5:] == made[-5:]
