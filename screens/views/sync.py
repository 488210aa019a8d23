"""The sync matrix of a cluster, and what each replica holds of the selected key."""

from __future__ import annotations

from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.check_summary import AgreeingKeys
from hsmctl.screens.state.command import ArgumentKind, UiCommand, bindings
from hsmctl.screens.state.command_list import ALL_KEYS, CHECK, EVIDENCE, FILTER, HELP, HOLD, KEY, LINE, RELEASE
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.short_names import cluster_name
from hsmctl.screens.state.sync_check import SyncCheck
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.check_verdict import result_lines
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.views.sync_history import history_lines, replica_lines
from hsmctl.screens.views.sync_key_details import key_holding_lines, key_title
from hsmctl.screens.views.sync_matrix import Line, matrix_columns, matrix_rows, row_identity
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.legend import with_legend
from hsmctl.screens.widgets.table import Table
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted
from hsmctl.sync.rules.comparison import Report

if TYPE_CHECKING:
    from hsmctl.screens.views.base_screen import BaseScreen

    from hsmctl.connection import Connection
    from hsmctl.sync.support_evidence import EvidenceFile

_OWN = (CHECK, ALL_KEYS, HOLD, RELEASE, EVIDENCE)


class SyncScreen(ClusterBaseScreen):
    """The sync matrix."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *_OWN)
    BINDINGS = bindings(_OWN)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (ALL_KEYS, CHECK, EVIDENCE, KEY, FILTER, LINE, HELP)

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._unfolded = False
        self._searching = False
        self._shown: SyncCheck | None = None
        self.matrix: Table[Line] = Table((), row_identity, id="matrix")
        super().__init__(session, cluster, ("sync",), self.matrix)

    @property
    def check(self) -> SyncCheck:
        """The cluster's last check."""
        return self.session.fleet.check(self._cluster)

    @property
    def data_time(self) -> datetime | None:
        """When the last complete reading ended."""
        return self.check.at

    @property
    def selected_id(self) -> str | None:
        """The label of the selected key."""
        line = self.matrix.current
        return None if line is None or isinstance(line, AgreeingKeys) else str(line.identity)

    def show(self) -> None:
        """Show the check, complete or not."""
        check = self.check
        self.verdict.draw(lambda room: self._verdict(room.width))
        shown, self._shown = self._shown, check
        if shown is None or shown.judgement is not check.judgement or shown.waiting_for != check.waiting_for:
            self._fill()

    async def action_filter(self) -> None:
        """Search all keys, including those that agree."""
        self._searching = True
        self._fill()
        await super().action_filter()

    def filter_rows(self, query: str) -> None:
        """Filter all keys. Without a query, keys that agree are combined again."""
        if self._searching != bool(query):
            self._searching = bool(query)
            self._fill()
        self.matrix.filter_rows(query)

    def describe(self, width: int) -> Description | None:
        """All details of the selected key, or of the replicas."""
        line = self.matrix.current
        if line is None or isinstance(line, AgreeingKeys):
            told = replica_lines(self.check, Size(width, 100))
            return (cluster_name(self.cluster), told) if told else None
        return key_title(line), key_holding_lines(line, self.check, width, whole=True)

    def action_open(self) -> None:
        """Show the keys that agree one by one, or the details of the selected key."""
        if isinstance(self.matrix.current, AgreeingKeys):
            self.action_all()
        else:
            self.action_describe()

    def action_all(self) -> None:
        """Show all keys, or only those that differ."""
        self._unfolded = not self._unfolded
        self._fill()

    async def action_evidence(self, name: str = "") -> None:
        """Save the differences to a file."""
        await save_evidence(self, name)

    def on_resize(self) -> None:
        """Make the columns for the new width, now and once the layout has its final sizes."""
        self._fill()
        self.call_after_refresh(self._fill)

    def _fill(self) -> None:
        check = self.check
        self.matrix.set_empty_text(_words(check))
        shown = matrix_rows(check, unfolded=self._unfolded or self._searching)
        self.matrix.show(shown, matrix_columns(check, self.matrix.size.width or self.size.width))

    def _verdict(self, width: int) -> list[Spans]:
        """The result of the check, a hold, and the earlier checks."""
        lines = result_lines(self.check, width)
        hold = self.session.fleet.holds.get(self._cluster.cluster_id)
        if hold is not None:
            lines += note_lines(sign(Mark.ATTENTION), f"on hold by {hold.set_by}: {hold.reason}", width)
        return [*lines, *history_lines(self.check, self.session.connection.clock.now())]

    def _detail(self, room: Size) -> list[Spans]:
        line = self.matrix.current
        if line is None or isinstance(line, AgreeingKeys):
            return with_legend(list(replica_lines(self.check, room)), room.width, room.height)
        lines = [
            ((" ", TextRole.PLAIN), (key_title(line), TextRole.STRONG)),
            *key_holding_lines(line, self.check, room.width),
        ]
        below = room.height - len(lines) - 1
        if below > len(self.check.replicas):
            lines += [(), *replica_lines(self.check, Size(room.width, below))]
        return with_legend(lines, room.width, room.height)


def _words(check: SyncCheck) -> tuple[Spans, ...]:
    """The text of an empty matrix."""
    if check.running:
        return (((f"{Mark.PENDING.glyph} reading {len(check.replicas)} replicas", TextRole.ACCENT),),)
    if check.error:
        return (
            (sign(Mark.UNREADABLE), (f" {check.error}", TextRole.PLAIN)),
            ((check.error.hint, TextRole.ACCENT),),
        )
    if check.report is None:
        return (
            (("The keys of this cluster were not compared yet.", TextRole.STRONG),),
            (("Each row is a key, each column a replica. Differences come first.", TextRole.MUTED),),
            ((CHECK.key, TextRole.ACCENT), ("  compares them now; it only reads attributes", TextRole.MUTED)),
        )
    return ((("no key found on any replica", TextRole.MUTED),),)


async def save_evidence(screen: BaseScreen, name: str) -> None:
    """Save the cluster's last check; without a file name, ask for one and suggest one."""
    cluster = screen.cluster
    check = screen.session.fleet.check(cluster) if cluster else None
    if cluster is None or check is None or check.report is None or check.running:
        screen.warn("there is no check to save; press c to compare the replicas")
    elif not name:
        await screen.ask_line(f"evidence {screen.arguments(ArgumentKind.BUNDLE)[0]}")
    else:
        try:
            found = await call(partial(_write, screen.session.connection, name.strip(), cluster, check.report))
        except HsmctlError as error:
            screen.warn(f"{error}: {error.hint}")
        else:
            said = f"{counted(found.keys, 'key')}, without labels, ids and users; SHA-256 {found.sha256[:16]}…"
            screen.notify(f"saved {name.strip()}: {said}", markup=False)


def _write(connection: Connection, name: str, cluster: Cluster, report: Report) -> EvidenceFile:
    """Write the file, on a thread."""
    from hsmctl.sync.support_evidence import HISTORY, EvidenceFacts, write

    now, context = connection.clock.now(), connection.context
    made = EvidenceFacts(
        at=now,
        environment=context.kind,
        region=cluster.region,
        clusters=(cluster,),
        history=connection.history.checks(None, now - HISTORY),
    )
    return write(Path(name).expanduser().absolute(), report, made, names=False)
