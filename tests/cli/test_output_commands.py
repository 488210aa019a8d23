"""Tests text output: narrow terminals, ASCII, colours and wide characters."""

import json
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from support.command_run import hsmctl
from support.world import NOW, World

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import ExitCode
from hsmctl.base.json_encoding import json_text, json_value
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import age, instant, pluralize, shorten
from hsmctl.cli.output import Format
from hsmctl.cli.table import Column, details, display_width, table
from hsmctl.cli.time_options import TimeOption
from hsmctl.cli.view import Case, MonitoringResult


@dataclass(frozen=True)
class Row:
    name: str
    size: int


ROWS = [Row("key-aaaaaaaaaaaaaaaaaaaaaaaa", 5), Row("hsm-b", 12_345)]
COLUMNS: tuple[Column[Row], ...] = (
    Column(title="NAME", cell=lambda row: row.name, shrinks=True),
    Column(title="SIZE", cell=lambda row: f"{row.size:,}", right=True),
    Column(title="NEVER", cell=lambda _: ""),
    Column(title="MORE", cell=lambda row: "x" * row.size if row.size < 9 else "y", wide=True),
)


def test_numbers_are_right_aligned_and_empty_columns_are_left_out() -> None:
    assert table(COLUMNS, ROWS, wide=False, width=None) == [
        "NAME                            SIZE",
        "key-aaaaaaaaaaaaaaaaaaaaaaaa       5",
        "hsm-b                         12,345",
    ]


def test_labels_are_shortened_in_the_middle_on_narrow_terminals_only() -> None:
    narrow = table(COLUMNS, ROWS, wide=False, width=24)
    assert narrow[1] == "key-aaa…aaaaaaaa       5"
    assert max(map(len, narrow)) == 24
    assert table(COLUMNS, ROWS, wide=True, width=24)[1].startswith(ROWS[0].name)


@pytest.mark.parametrize(
    "cell", ["cluster-a2b3c4d5e6f (orders)", "backup-q2w3e4r5t6y", "c388c55f-5728-4048-a789-c869d7924f44"]
)
def test_an_id_that_commands_take_is_never_shortened(cell) -> None:
    assert table(COLUMNS, [Row(cell, 5)], wide=False, width=5)[1].startswith(cell)


def test_a_shortened_label_keeps_a_minimum_length() -> None:
    assert len(table(COLUMNS, ROWS, wide=False, width=5)[1].split()[0]) == 13


def test_a_table_without_rows_is_empty() -> None:
    assert table(COLUMNS, [], wide=False, width=None) == []


@pytest.mark.parametrize(("text", "width"), [("abc", 3), ("鍵", 2), ("e\u0301", 1), ("✓", 1)])
def test_display_width_counts_terminal_columns(text: str, width: int) -> None:
    assert display_width(text) == width


def test_an_emoji_of_several_characters_takes_two_columns() -> None:
    assert display_width("\U0001f469\u200d\U0001f4bb") == display_width("\u2764\ufe0f") == 2


def test_details_leave_out_what_is_empty() -> None:
    assert details([("a", "1"), ("longer", "2"), ("gone", "")]) == ["a       1", "longer  2"]


def test_times_counts_and_names() -> None:
    ages = [timedelta(seconds=12), timedelta(minutes=5), timedelta(hours=4), timedelta(days=3)]
    assert [age(NOW, NOW - each) for each in ages] == ["12 s", "5 min", "4 h", "3 d"]
    assert age(NOW, None) == instant(None) == "–"
    assert age(NOW, NOW + timedelta(hours=1)) == "0 s"
    assert (pluralize(1, "key"), pluralize(1204, "key")) == ("1 key", "1,204 keys")
    assert (shorten("abcdefgh", 5), shorten("abc", 5)) == ("ab…gh", "abc")


def test_the_offset_of_a_time_counts() -> None:
    typed = TimeOption().convert("2026-11-28T02:10+01:00", None, None)
    assert instant(typed.at(NOW)) == "2026-11-28 01:10:00 UTC"
    assert instant(datetime.fromisoformat("2026-11-28T02:10-05:00")) == "2026-11-28 07:10:00 UTC"


@pytest.mark.parametrize(
    ("environ", "encoding"), [({"LC_ALL": "C"}, "utf-8"), ({"LANG": "POSIX"}, "utf-8"), ({}, "iso-8859-1")]
)
def test_marks_have_an_ascii_form(environ: dict[str, str], encoding: str) -> None:
    out = hsmctl(World(), "hsm", "list", environ=environ, encoding=encoding).out
    assert out.isascii()
    assert out.splitlines()[1].startswith("+  hsm-")


def test_a_utf_8_locale_keeps_the_marks() -> None:
    assert "✓" in hsmctl(World(), "hsm", "list", environ={"LC_ALL": "C.UTF-8", "LANG": "C"}).out


def test_colours_only_on_terminals_and_not_with_no_color() -> None:
    assert "\x1b[32m✓\x1b[0m" in hsmctl(World(), "hsm", "list", terminal=True).out
    assert "\x1b" not in hsmctl(World(), "hsm", "list").out
    assert "\x1b" not in hsmctl(World(), "hsm", "list", terminal=True, environ={"NO_COLOR": "1"}).out
    assert "\x1b" not in hsmctl(World(), "hsm", "list", "--no-color", terminal=True).out


def test_the_locale_never_changes_json() -> None:
    arguments = ("key", "list", "-o", "json")
    plain = hsmctl(World(), *arguments, environ={"LC_ALL": "C"}, encoding="ascii", terminal=True)
    assert plain.out == hsmctl(World(), *arguments).out


def test_values_are_encoded_as_documented() -> None:
    local = datetime(2026, 11, 23, 4, 0, tzinfo=UTC).astimezone()
    assert json_value({"at": local, "id": b"\x0a\xff", "state": ClusterState("TELEPORTING"), "exit": ExitCode.NO}) == {
        "at": "2026-11-23T04:00:00Z",
        "id": "0aff",
        "state": "teleporting",
        "exit": 1,
    }
    with pytest.raises(TypeError):
        json_value(object())


PLAIN = st.none() | st.booleans() | st.integers() | st.floats() | st.text()


# A machine that is busy draws slowly, and neither that nor the time of one example says anything about the layout.
@settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.recursive(PLAIN, lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner), max_leaves=20))
def test_indented_json_equals_that_of_the_standard_library(value: object) -> None:
    assert json_text(value) == json.dumps(value, indent=2)


def test_a_document_is_written_as_it_is_encoded_also_where_its_parts_repeat() -> None:
    part = Case(labels={"hsm": "é"}, level=NagiosState.CRITICAL, seconds={"open": 0.5})
    other = MonitoringResult(level=NagiosState.OK, says="", figures={}, cases=(part, replace(part, says="x"), part))
    document = {"first": part, 2: [other, (), b"\x00\xff", Format.JSON, datetime(2026, 1, 2, tzinfo=UTC)]}
    assert json_text(document) == json.dumps(json_value(document), indent=2)


@pytest.mark.parametrize("mark", Mark)
def test_a_mark_has_the_same_width_beside_wide_characters(mark: Mark) -> None:
    assert display_width(f"{mark.glyph}鍵") == display_width(mark.glyph) + 2
