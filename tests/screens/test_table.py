"""The table draws only visible rows, keeps the cursor on its item, and works at any size with any text."""

from collections.abc import Sequence
from typing import ClassVar

import pytest
from textual.app import App, ComposeResult
from textual.screen import Screen

from hsmctl.screens.frame.problem_panel import split_title
from hsmctl.screens.widgets.column import TableColumn, fit_spans, merge_spans, wrap_spans, wrap_text
from hsmctl.screens.widgets.glyph import ROLES, TextRole
from hsmctl.screens.widgets.table import Table

pytestmark = pytest.mark.extended


class Counted:
    """Items that count how often they are drawn."""

    def __init__(self) -> None:
        self.drawn = 0

    def text(self, item: int) -> str:
        self.drawn += 1
        return f"item {item}"


class RoleScreen(Screen[None]):
    """A screen with the styles of all roles."""

    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)


class TableApp(App[None]):
    """An app with a table of numbers."""

    def __init__(self, items: Sequence[int]) -> None:
        super().__init__()
        self.counted = Counted()
        self.items = items

    def get_default_screen(self) -> RoleScreen:
        return RoleScreen()

    def compose(self) -> ComposeResult:
        columns: tuple[TableColumn[int], ...] = (
            TableColumn(heading=("ITEM",), text=self.counted.text, width=10, grows=True),
            TableColumn(heading=("HEX",), text=hex, width=8, align_right=True, from_width=40),
        )
        table: Table[int] = Table(columns, lambda item: item, id="table")
        yield table

    @property
    def table(self) -> Table[int]:
        """The table."""
        return self.query_one("#table", Table)

    def on_mount(self) -> None:
        self.table.show(self.items)
        self.table.focus()


def texts(table: Table[int]) -> list[str]:
    return [table.render_line(y).text.rstrip() for y in range(table.size.height)]


async def test_only_what_is_on_the_screen_is_drawn() -> None:
    app = TableApp(range(16_666))
    async with app.run_test(size=(60, 20)) as pilot:
        await pilot.pause()
        begun = app.counted.drawn
        assert begun <= 400  # rows measured for the widths, and visible rows
        await pilot.press("end")
        assert app.table.current == 16_665
        assert "item 16665" in texts(app.table)[-1]
        assert app.counted.drawn - begun <= 60


async def test_the_cursor_stays_with_its_item_and_no_other_takes_its_place() -> None:
    app = TableApp([1, 2, 3])
    async with app.run_test() as pilot:
        table = app.table
        table.show([9, 1, 2, 3])
        assert table.current == 1
        table.show([3, 2, 9])
        assert table.current is None
        table.show([3, 2, 1])
        assert table.current == 1
        table.show([3, 2, 9])
        await pilot.press("down")
        assert table.current == 9
        table.expect_other_items()
        table.show([4, 5])
        assert table.current == 5
        table.show([])
        table.show([6, 7])
        assert table.current == 6


async def test_only_the_named_result_of_a_change_is_selected() -> None:
    app = TableApp([1, 2])
    async with app.run_test():
        app.table.select_result(app.table.rows.columns[0].text(4), [1, 2])
        app.table.show([1, 2, 3])
        assert app.table.current == 1
        app.table.clear()
        app.table.show([1, 2, 3, 4, 5])
        assert app.table.current == 4


async def test_a_filter_keeps_the_cursor_and_says_when_nothing_matches() -> None:
    app = TableApp(range(100))
    async with app.run_test() as pilot:
        await pilot.press(*["down"] * 12)
        app.table.filter_rows("item:1")
        assert app.table.current == 12
        assert app.table.counts == (19, 100)
        app.table.filter_rows("hex:0x63")
        assert app.table.current == 99
        app.table.filter_rows("nobody")
        assert app.table.counts == (0, 100)
        assert "no row matches" in "".join(texts(app.table))
        app.table.filter_rows("")
        assert app.table.counts == (100, 100)


async def test_columns_give_way_in_a_narrow_terminal_and_come_back() -> None:
    app = TableApp(range(50))
    async with app.run_test(size=(60, 20)) as pilot:
        assert "Hex" in texts(app.table)[0]
        await pilot.resize_terminal(30, 8)
        await pilot.pause()
        assert "Hex" not in texts(app.table)[0]
        assert all(len(line) <= 30 for line in texts(app.table))
        await pilot.resize_terminal(120, 40)
        await pilot.pause()
        assert "Hex" in texts(app.table)[0]


async def test_the_mouse_moves_the_cursor() -> None:
    app = TableApp(range(50))
    async with app.run_test(size=(60, 20)) as pilot:
        await pilot.click("#table", offset=(5, 4))
        assert app.table.current == 3


def test_text_is_cut_by_cells_not_by_characters() -> None:
    wide = list(fit_spans((("鍵鍵鍵", TextRole.PLAIN), ("abc", TextRole.BAD)), 6))
    assert wide == [("鍵鍵 …", TextRole.PLAIN)]
    assert list(fit_spans((("abc", TextRole.PLAIN),), 5, right=True)) == [
        ("  ", TextRole.PLAIN),
        ("abc", TextRole.PLAIN),
    ]


@pytest.mark.parametrize(
    ("says", "title", "rest"),
    [
        ("key db-kek is missing", "Key db-kek is missing", ""),
        ("app1 cannot reach 3 HSMs: no route to 10.0.0.7", "app1 cannot reach 3 HSMs", "No route to 10.0.0.7."),
        (
            "c is open to anyone who can reach it until then",
            "c: open",
            "c is open to anyone who can reach it until then.",
        ),
        (
            "app2 did not connect (no HSM: none has answered)",
            "c: open",
            "app2 did not connect (no HSM: none has answered).",
        ),
    ],
)
def test_a_long_problem_has_a_title_and_loses_no_word(says, title, rest):
    assert split_title(says, "c: open", 40) == (title, rest)


def test_a_line_is_cut_only_at_its_end():
    spans = (("orders is open to takeover by anyone until it is activated", TextRole.PLAIN),)
    assert next(fit_spans(spans, 40))[0].rstrip() == "orders is open to takeover by anyone …"


def test_a_command_is_not_broken_inside_an_option():
    command = "aws ec2 authorize --group-id sg-1 --ip-permissions 'IpProtocol=tcp,FromPort=2223,ToPort=2225' --dry-run"
    assert wrap_text(command, 30) == [
        "aws ec2 authorize",
        "--group-id sg-1",
        "--ip-permissions",
        "'IpProtocol=tcp,FromPort=2223,",
        "ToPort=2225'",
        "--dry-run",
    ]


def test_words_for_nothing_are_broken_between_words_and_go_on_below_their_beginning() -> None:
    words = ((":add", TextRole.ACCENT), ("  " + "makes one here " * 3, TextRole.MUTED))
    first, second = wrap_spans(words, 40)
    assert first == (words[0], ("  makes one here makes one here", TextRole.MUTED))
    assert second == ((" " * 6, TextRole.PLAIN), ("makes one here", TextRole.MUTED))
    assert list(wrap_spans((), 40)) == [(("", TextRole.PLAIN),)]


def test_blanks_join_what_they_follow_but_never_spread_a_loud_sign() -> None:
    assert list(merge_spans([("a", TextRole.GOOD), ("  ", TextRole.PLAIN), ("b", TextRole.PLAIN)])) == [
        ("a  ", TextRole.GOOD),
        ("b", TextRole.PLAIN),
    ]
    assert list(merge_spans([("?", TextRole.LOUD), ("  ", TextRole.PLAIN)])) == [
        ("?", TextRole.LOUD),
        ("  ", TextRole.PLAIN),
    ]
