"""The base of screens about all contexts and regions shown."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.session_group import SessionGroup
from hsmctl.screens.views.base_screen import BaseScreen
from hsmctl.screens.widgets.table import Table
from textual import on

if TYPE_CHECKING:
    from hsmctl.screens.state.problem import Problem


class OverallScreen(BaseScreen):
    """A screen whose context is that of the selected cluster."""

    def __init__(self, sessions: SessionGroup, path: Sequence[str], table: Table[Any]) -> None:
        self._sessions = sessions
        super().__init__(sessions.members[0], path, table)

    @property
    def session(self) -> ContextSession:
        """The context and region of the selected cluster; the first ones if there is none."""
        return (self._sessions.of(self.cluster) if self.cluster else None) or self._sessions.members[0]

    @property
    def fleet(self) -> FleetState:
        """What is known about all contexts and regions shown."""
        return self._sessions.fleet

    def is_same(self, other: object) -> bool:
        """Return whether the other screen is of the same kind; there is only one of each."""
        return type(other) is type(self)

    def open_problem(self, problem: Problem) -> None:
        """Open the screen that shows a problem best."""
        if problem.cluster is None and problem.noun == "operation":
            self.hsmctl_app.go(problem.noun, None, problem.about)
        elif problem.cluster is None:
            self.action_describe()
        else:
            self.hsmctl_app.go(problem.noun, problem.cluster, problem.hsms[0] if problem.noun == "hsm" else "")

    @on(Table.Moved)
    def _show_context(self) -> None:
        if self._sessions.many:
            self.update_header()
