"""Tables can be sorted, columns hidden, and the result saved as CSV, JSON or SVG."""

import csv
import json
from pathlib import Path

import pytest
from support.screens.stage import Stage, opened, staged
from support.world import HSMS, World, aes

from hsmctl.base.errors import UsageError
from hsmctl.screens.frame.export import file_name, format_of_path, format_records
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.table import SortOrder, natural_key, sorted_by

pytestmark = pytest.mark.extended


def keys(*labels: str) -> World:
    """A lab with these keys on every HSM."""
    return World(keys=tuple(aes(label, key_id=bytes([index])) for index, label in enumerate(labels)))


async def test_a_table_is_sorted_by_the_next_column_the_named_one_and_the_clicked_one() -> None:
    async with opened(keys("key-9", "key-10", "key-1")) as stage:
        await stage.press("K")
        assert _labels(stage) == ["key-1", "key-10", "key-9"]  # the original order
        await stage.press("o")
        await stage.sees_line("Key↑")
        assert _labels(stage) == ["key-1", "key-9", "key-10"]
        await stage.press("O")
        await stage.sees_line("Key↓")
        assert _labels(stage) == ["key-10", "key-9", "key-1"]
        await stage.enter("sort id")
        await stage.settle()
        assert _labels(stage) == ["key-9", "key-10", "key-1"]
        await stage.pilot.click("#keys", offset=(3, 0))
        await stage.sees_line("Key↑")
        await stage.enter("sort nonsense")
        await stage.sees("cannot sort by nonsense")


async def test_the_cursor_stays_with_its_item_when_the_order_changes() -> None:
    async with opened(keys("a", "b", "c")) as stage:
        await stage.press("K", "down", "o", "O")
        assert stage.app.screen.selected_id == "b"  # type: ignore[attr-defined]


async def test_a_column_is_hidden_and_shown_again_but_never_the_first() -> None:
    async with opened() as stage:
        await stage.press("K")
        await stage.enter("hide class")
        await stage.settle()
        assert "Class" not in stage.line("Key ")
        await stage.enter("hide class")
        await stage.sees_line("Key ", "Class")
        await stage.enter("hide key")
        await stage.sees("which column?")
        await stage.sees_line("Key ", "Class")


async def test_what_is_shown_is_saved_as_csv_and_json(tmp_path: Path) -> None:
    async with opened(keys("=cmd()", "plain", "ünï")) as stage:
        await stage.press("K")
        await stage.enter(f"save {tmp_path}/keys.csv")
        await stage.sees("saved")
        rows = list(csv.DictReader((tmp_path / "keys.csv").read_text().splitlines()))
        assert [row["key"] for row in rows] == ["'=cmd()", "plain", "ünï"]
        await stage.press("slash", *"plain", "enter")
        await stage.enter(f"save {tmp_path}/keys.json")
        await stage.settle()
        assert [row["key"] for row in json.loads((tmp_path / "keys.json").read_text())] == ["plain"]
        assert (tmp_path / "keys.json").stat().st_mode & 0o777 == 0o600


async def test_the_matrix_is_saved_with_a_column_for_each_replica(tmp_path: Path) -> None:
    world = World()
    world.tokens.held[HSMS[1]].pop(3)
    async with opened(world) as stage:
        await stage.press("s")
        await stage.enter(f"save {tmp_path}/sync.json")
        await stage.settle()
        first = json.loads((tmp_path / "sync.json").read_text())[0]
        assert (first["key"], first[HSMS[1]]) == ("db-kek-003", "missing")


async def test_the_screen_is_saved_as_a_picture(tmp_path: Path) -> None:
    async with opened() as stage:
        await stage.enter(f"save {tmp_path}/fleet.svg")
        await stage.settle()
        assert "ACTIVE" in (tmp_path / "fleet.svg").read_text()


async def test_nothing_is_written_over_and_a_format_is_needed(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "there.csv").write_text("mine")
    async with opened() as stage:
        await stage.enter("save there.csv")
        await stage.sees("the file exists")
        missing = tmp_path / "no" / "such" / "x.csv"
        await stage.enter(f"save {missing}")
        await stage.settle()
        await stage.misses("saved")
        assert not missing.parent.parent.exists()
        assert (tmp_path / "there.csv").read_text() == "mine"
        await stage.enter("save x.doc")
        await stage.sees("no known ending")


async def test_saving_without_a_name_offers_some() -> None:
    async with staged(World().hsmctl()) as stage:
        await stage.pilot.press("ctrl+s")
        await stage.sees("save fleet-20261123T021000Z.csv")
        await stage.pilot.press("tab")
        await stage.sees("save fleet-20261123T021000Z.json")


@pytest.mark.parametrize(("name", "form"), [("a.csv", "csv"), ("a.b.JSON", "json"), ("x/y.svg", "svg")])
def test_the_name_says_the_format(name: str, form: str) -> None:
    assert format_of_path(Path(name)) == form


def test_a_name_without_a_format_is_refused() -> None:
    with pytest.raises(UsageError):
        format_of_path(Path("fleet"))


def test_names_of_files_hold_nothing_odd() -> None:
    assert file_name(("fleet", "[/x]", "sync"), "20261123T021000Z", "csv") == "--x--sync-20261123T021000Z.csv"


def test_numbers_sort_as_numbers_and_an_unknown_column_sorts_nothing() -> None:
    assert sorted(["5,310", "900", "–", "12"], key=natural_key) == ["12", "900", "5,310", "–"]
    column: TableColumn[str] = TableColumn(heading=("N",), text=str, width=5)
    assert sorted_by(["b", "a"], [column], SortOrder("X")) == ["b", "a"]
    assert sorted_by(["b", "a"], [column], SortOrder.parse("n")) == ["a", "b"]
    assert str(SortOrder.parse("-n")) == "-n"


def test_records_with_other_columns_are_one_table() -> None:
    assert format_records("csv", [{"a": "1"}, {"a": "2", "b": "x"}]) == "a,b\n1,\n2,x\n"


def _labels(stage: Stage) -> list[str]:
    return [line.split()[2] for line in stage.text.splitlines() if " secret " in line and "✓ key-" in line]
