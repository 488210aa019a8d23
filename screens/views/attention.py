"""Everything that needs attention, worst first, each with its next step."""

from __future__ import annotations

from datetime import datetime
from typing import ClassVar

from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import FILTER, HSM, OPEN, REFRESH
from hsmctl.screens.state.problem import Problem
from hsmctl.screens.state.session_group import SessionGroup
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.check_verdict import hsm_tiles
from hsmctl.screens.views.fleet_empty import ASKING
from hsmctl.screens.views.fleet_table import no_problem_line, problem_columns
from hsmctl.screens.views.overall_screen import OverallScreen
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.facts import problem_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole
from hsmctl.screens.widgets.legend import with_legend
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.tiles import tile_lines
from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster

_NEXT: TableColumn[Problem] = TableColumn(
    heading=("NEXT",),
    text=lambda problem: problem.next_step,
    role=TextRole.ACCENT,
    width=20,
    grows=True,
    from_width=150,
)


class AttentionScreen(OverallScreen):
    """The findings of all clusters."""

    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, HSM, REFRESH, FILTER)

    def __init__(self, sessions: SessionGroup) -> None:
        self.problems: Table[Problem] = Table((), lambda problem: problem.identity, id="problems")
        super().__init__(sessions, ("fleet", "attention"), self.problems)

    @property
    def cluster(self) -> Cluster | None:
        """The cluster of the selected finding."""
        return self.problems.current.cluster if self.problems.current else super().cluster

    @property
    def selected_id(self) -> str | None:
        """The HSM of the selected finding, or its cluster."""
        hsms = self.problems.current.hsms if self.problems.current else ()
        return hsms[0] if hsms else self.cluster.cluster_id if self.cluster else None

    @property
    def data_time(self) -> datetime | None:
        """When the findings were read."""
        return self.fleet.status_read_at

    def body(self) -> ComposeResult:
        """Findings and details."""
        yield self.problems
        yield self.detail

    def show(self) -> None:
        """Show the findings, or how far it is known that there are none."""
        found, none = self._sessions.problems, (("There is no cluster.", TextRole.MUTED),)
        self.problems.set_empty_text(ASKING if self.fleet.clusters is None else (no_problem_line(self.fleet) or none,))
        self.problems.show(found, (*problem_columns(found), _NEXT))

    def describe(self, width: int) -> Description | None:
        """The selected finding in full."""
        problem = self.problems.current
        return (problem.brief or "finding", problem_lines((problem,), width)) if problem else None

    def action_open(self) -> None:
        """Open the screen about the selected finding."""
        if self.problems.current:
            self.open_problem(self.problems.current)

    def _detail(self, room: Size) -> list[Spans]:
        problem = self.problems.current
        if problem is None:
            return []
        lines = problem_lines((problem,), room.width)
        if problem.cluster:
            lines += [(), *tile_lines(hsm_tiles(problem.cluster, self.fleet), room - (0, len(lines) + 1))]
        return with_legend(lines, room.width, room.height)
