"""The screen that lists the problems of all clusters, worst first, each with its next step.

The screen reads nothing itself: it shows the problems that its `SessionGroup` has collected in `fleet`.
"""

from datetime import datetime
from typing import ClassVar

from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.overall_screen import OverallScreen
from hsmctl.screens.frame.problem_panel import problem_columns, problem_keys, show_problems
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import CHECK, FILTER, FIX, OPEN
from hsmctl.screens.state.session.session_group import SessionGroup
from hsmctl.screens.state.verdicts.problem_names import problem_name
from hsmctl.screens.views.fleet.table import fleet_verdict
from hsmctl.screens.widgets.check_verdict import hsm_tiles
from hsmctl.screens.widgets.facts import problem_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.tiles import tile_lines
from hsmctl.status.rules.problem import Problem


class AttentionScreen(OverallScreen):
    """A table of the problems of all clusters, with the details of the selected one."""

    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, FIX, CHECK, FILTER)
    commands: ClassVar[tuple[UiCommand, ...]] = (*OverallScreen.commands, CHECK)
    has_verdict = True
    spans_clusters = True

    def __init__(self, sessions: SessionGroup) -> None:
        self.problems: Table[Problem] = Table(
            (), lambda problem: problem.identity, id="problems", empty=((("Nothing to list", TextRole.MUTED),),)
        )
        super().__init__(sessions, self.problems)

    @property
    def cluster(self) -> Cluster | None:
        """Return the cluster of the selected finding."""
        if self.problems.current:
            return self.problems.current.cluster
        return super().cluster

    @property
    def problem(self) -> Problem | None:
        """Return the selected problem."""
        return self.problems.current

    @property
    def selected_id(self) -> str | None:
        """Return the HSM of the selected finding, or its cluster."""
        if self.problem and self.problem.hsms:
            return self.problem.hsms[0]
        if self.cluster:
            return self.cluster.cluster_id
        return None

    @property
    def data_time(self) -> datetime | None:
        """Return when the findings were read."""
        return self.fleet.status_read_at

    def show(self) -> None:
        """Show the problems, and a verdict that also says what has not been checked yet."""
        problems = self._sessions.problems
        fleet = self.fleet
        self.verdict.draw(lambda room: fleet_verdict(fleet, problems, room.width))
        columns = problem_columns(self.problems, problems, self.session.connection.clock.now, of_several=True)
        show_problems(self.problems, problems, columns)

    def describe(self, width: int) -> Description | None:
        """Describe the selected finding in full."""
        problem = self.problems.current
        if problem:
            return (problem_name(problem) or "finding", problem_lines((problem,), width))
        return None

    def action_open(self) -> None:
        """Open the screen about the selected finding."""
        if self.problems.current:
            self.navigation.open_problem(self.problems.current)

    def _detail(self, room: Size) -> list[Spans]:
        """Return the selected problem in full, the keys that act on it, and a tile for each HSM of its cluster.

        The keys are left out if the problem has a repair checklist of several steps (`progress`). The tiles appear only
        if the problem names an HSM. `room` is the size of the pane.
        """
        problem = self.problems.current
        if problem is None:
            return []
        action = self._selected_action
        lines = problem_lines((problem,), room.width, with_command=not (action and action.line))
        if not (problem.remedy.repair and problem.remedy.repair.progress):
            lines += [(), problem_keys(problem, 0)]
        if problem.cluster and problem.hsms:
            lines += [(), *tile_lines(hsm_tiles(problem.cluster, self.fleet), room - (0, len(lines) + 1))]
        return lines
