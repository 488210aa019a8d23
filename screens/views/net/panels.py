"""The panels below the Network tab's matrix, which explain the selected path: its cause and fix first."""

from collections.abc import Sequence
from datetime import datetime
from functools import partial
from typing import NamedTuple

from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import pluralize
from hsmctl.net.rules.finding import PairResult
from hsmctl.screens.state.content.reachability import PathsOfClient, Reachability
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.verdicts.signs import hsm_subject, sign_of
from hsmctl.screens.views.net.cause import cause_lines, cause_title, probe_words
from hsmctl.screens.views.net.links import link_lines
from hsmctl.screens.views.net.path import hop_lines, path_lines
from hsmctl.screens.widgets.detail import Detail, in_columns
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, sign
from hsmctl.screens.widgets.panel import Area, Panel
from hsmctl.screens.widgets.tinted import TintedDetail

ALL_LINES = 10_000
"""A height at which nothing is left out."""
_FRAME = Size(3, 2)
"""What a panel's border and padding take."""
_LEAST_TABLE_HEIGHT = 3
"""A table with fewer lines is left out: they hold its heading, its worst row, and the count of the others."""
_ROOMY_HEIGHT = 20
"""From this height on, the links are shown."""
_MAX_LINKS = 6
"""The most rows in the Links panel. The details window lists all links."""


class Selection(NamedTuple):
    """The path that the panels explain, with all that is known about it."""

    reachability: Reachability
    paths: PathsOfClient
    pair: PairResult
    cluster: Cluster
    known_problems: KnownProblems
    now: datetime

    def has_client_panels_of(self, other: Selection) -> bool:
        """Return whether the links and tests are those of `other`; they do not depend on the chosen HSM."""
        return self.reachability is other.reachability and self._replace(pair=other.pair, now=other.now) == other

    def link_lines(self, room: Size) -> list[Spans]:
        """Return the table of the client's links; nothing if it has none."""
        links = self.reachability.links.get(self.paths.client, ())
        return link_lines(links, self.reachability.histories, self.now, room.width)

    def tested_pairs(self) -> list[PairResult]:
        """Return the client's paths to the present HSMs; nothing unless one of them was tested."""
        hsm_ids = {hsm.hsm_id for hsm in self.cluster.hsms}
        pairs = [pair for pair in self.paths.pairs.values() if pair.hsm in hsm_ids]
        if any(self.reachability.answer(pair) or self.reachability.past_test(pair) for pair in pairs):
            return pairs
        return []

    def _test_mark(self, pair: PairResult) -> Mark:
        """A path that the configuration allows gets no tick here until it was tested."""
        is_tested = self.reachability.answer(pair) or self.reachability.past_test(pair)
        mark = self.reachability.mark(pair)
        return Mark.UNPROVEN if mark.tone is Tone.GOOD and not is_tested else mark

    def test_lines(self, room: Size) -> Sequence[Spans]:
        """Return the client's test of each HSM, worst first and in as many columns as fit; nothing without a test."""
        reachability = self.reachability
        hsms = {hsm.hsm_id: hsm for hsm in self.cluster.hsms}
        pairs = self.tested_pairs()
        if not pairs:
            return ()
        marks = {pair.hsm: sign_of(hsm_subject(pair.hsm), self.known_problems, self._test_mark(pair)) for pair in pairs}
        pairs.sort(key=lambda pair: rank(marks[pair.hsm]))
        addresses = {
            name: (hsm.address6 if self.paths.family == 6 else hsm.address) or "" for name, hsm in hsms.items()
        }
        name_width = max(map(len, hsms))
        address_width = max(len("Address"), *map(len, addresses.values()))
        heading: Spans = ((f" {'HSM':<{name_width + 2}}  AZ  {'Address':<{address_width}}  Test", TextRole.MUTED),)
        rows: list[Spans] = [
            (
                *(SPACE, sign(marks[pair.hsm]), (f" {pair.hsm:<{name_width}}", TextRole.PLAIN)),
                (f"  {hsms[pair.hsm].zone[-2:]}  {addresses[pair.hsm]:<{address_width}}  ", TextRole.MUTED),
                (probe_words(reachability, pair), TextRole.PLAIN),
            )
            for pair in pairs
        ]
        width = max(sum(len(text) for text, _ in row) for row in rows) + 3
        column_count = max(1, room.width // width)
        row_count = max(1, min(len(rows), room.height - 1))
        capacity = column_count * row_count
        if len(rows) > capacity:
            hidden = pairs[capacity - 1 :]
            more = f" {pluralize(len(hidden), 'more HSM')}", TextRole.MUTED
            rows[capacity - 1 :] = [(SPACE, sign(marks[hidden[0].hsm]), more)]
        columns = [[heading, *rows[start : start + row_count]] for start in range(0, len(rows), row_count)]
        return in_columns(columns, width)


class PathPanels(Area):
    """Shares its height among the cause and fix, the path, the links and the tests. Empty panels are left out."""

    def __init__(self, cause: TintedDetail) -> None:
        """Create the panels. The screen draws the pane `cause`, because its keys scroll it."""
        self._selection: Selection | None = None
        self._path = TintedDetail()
        self._links = Detail()
        self._tests = Detail()
        self._cause_panel = Panel("", cause, id="cause")
        self._path_panel = Panel("", self._path, note="from the AWS configuration", id="path")
        self._links_panel = Panel("", self._links, id="links")
        self._tests_panel = Panel("", self._tests, id="targets")
        panels = self._cause_panel, self._path_panel, self._links_panel, self._tests_panel
        for panel in panels:
            panel.display = False
        super().__init__(*panels, id="explained", classes="rest")
        self.styles.layout = "grid"

    def show(self, selection: Selection | None) -> None:
        """Explain this path; without one, show nothing."""
        shown = self._selection
        has_client_panels = bool(shown and selection and selection.has_client_panels_of(shown))
        if shown and selection and has_client_panels and selection.pair is shown.pair:
            return
        self._selection = selection
        if selection:
            client = selection.paths.name
            self._cause_panel.entitle(cause_title(selection.reachability, selection.pair))
            self._path_panel.entitle(f"Path {client} → {selection.pair.hsm}")
            self._path.draw(partial(path_lines, selection.reachability, selection.pair))
            if not has_client_panels:
                self._links_panel.entitle(f"Links of {client}")
                self._tests_panel.entitle(f"Tests from {client}")
                self._links.draw(selection.link_lines)
                self._tests.draw(selection.test_lines)
        self._fit()

    def on_resize(self) -> None:
        """Share the new height."""
        self._fit()

    def _fit(self) -> None:
        """Size the panels. Unlike `size`, `outer_size` keeps its value while one panel fills the screen."""
        panels = self._cause_panel, self._path_panel, self._links_panel, self._tests_panel
        heights = _heights(self._selection, self.outer_size) if self._selection else (0, 0, 0, 0)
        for panel, height in zip(panels, heights, strict=True):
            panel.display = bool(height)
        # A height on the panel itself would also hold while it is enlarged.
        self.styles.grid_rows = [height for height in heights if height] or None


def _heights(selection: Selection, room: Size) -> tuple[int, int, int, int]:
    """Return the heights of the panels for the cause, the path, the links and the tests; 0 leaves one out.

    The causes and fixes are served first. They leave room for the failed hop.
    Then come the links if the screen is large, the path, the notes beside the causes, and the tests.
    """
    pair = selection.pair

    def inside(height: int) -> Size:
        return Size(room.width - _FRAME.width, height - _FRAME.height)

    def framed(line_count: int, available: int, least: int = 1) -> int:
        if not line_count or available - _FRAME.height < min(least, line_count):
            return 0
        return min(line_count + _FRAME.height, available)

    def essential_lines(height: int) -> int:
        return len(cause_lines(selection.reachability, pair, inside(height), with_notes=False))

    is_roomy = room.height >= _ROOMY_HEIGHT
    available = room.height - _LEAST_TABLE_HEIGHT - _FRAME.height
    cause = framed(essential_lines(available), available)
    links = 0
    if is_roomy:
        link_count = min(_MAX_LINKS + 1, len(selection.link_lines(inside(available))))
        links = framed(link_count, available - cause, least=link_count)
    path = framed(len(hop_lines(pair.forward, pair.reply)) + 1, room.height - cause - links, _LEAST_TABLE_HEIGHT)
    available = room.height - links - path
    cause = framed(
        len(cause_lines(selection.reachability, pair, inside(available))),
        available,
        1 if cause else _LEAST_TABLE_HEIGHT,
    )
    available -= cause
    tested_count = len(selection.tested_pairs())
    tests = framed(tested_count + 1, available, _LEAST_TABLE_HEIGHT) if tested_count else 0
    return cause, path, links, tests
