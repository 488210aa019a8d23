"""The base of the screens that cover all open contexts and regions at once, such as the list of clusters.

Commands act in the context and region of the selected row, so `session` changes as the cursor moves.
"""

from typing import Any

from textual import on

from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.session.session_group import SessionGroup
from hsmctl.screens.widgets.table import Table


class OverallScreen(BaseScreen):
    """A screen whose context is that of the selected cluster."""

    def __init__(self, sessions: SessionGroup, table: Table[Any]) -> None:
        self._sessions = sessions
        super().__init__(sessions.members[0], table)

    @property
    def session(self) -> ContextSession:
        """Return the context and region of the selected cluster or token; the first ones if there is none."""
        if self.token:
            return self.token.session
        if self.cluster and (session := self._sessions.of(self.cluster)):
            return session
        return self._sessions.members[0]

    @property
    def fleet(self) -> FleetState:
        """Return what is known about all contexts and regions shown."""
        return self._sessions.fleet

    @on(Table.Moved)
    def _show_context(self) -> None:
        if self._sessions.many:
            self.update_header()
