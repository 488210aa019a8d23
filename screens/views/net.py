"""Which client reaches which HSM: as AWS configures it, as probes measured it, and one path in detail."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime
from typing import ClassVar

from hsmctl.screens.state.background_threads import stream
from hsmctl.screens.state.command import UiCommand, bindings
from hsmctl.screens.state.command_list import CLIENT, DESCRIBE, FILTER, FIX, HELP, LINE, NEXT_HSM, PROBE
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.reachability import ClientPaths, Reachability
from hsmctl.screens.state.read_network import checked_client, read_paths
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.views.net_matrix import client_columns
from hsmctl.screens.views.net_paths import client_path_lines, fix_command, path_lines
from hsmctl.screens.widgets.facts import error_details, error_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age
from hsmctl.host.rules.probe import probe_targets
from hsmctl.net.probe import NetProbes
from hsmctl.net.rules.finding import PairResult

PROBE_SECONDS = 20.0
"""Time limit for the client hosts to try all HSMs."""

_ASKING: tuple[Spans, ...] = (((f"{Mark.PENDING.glyph} reading the network configuration from AWS", TextRole.ACCENT),),)
_NO_HSM: tuple[Spans, ...] = ((("This cluster has no active HSM.", TextRole.STRONG),),)
_NOBODY: tuple[Spans, ...] = (
    (("This context has no clients.", TextRole.STRONG),),
    (
        (
            "A client uses the HSMs. It can be an instance, a network interface, an IP address or a range.",
            TextRole.MUTED,
        ),
    ),
    ((":client i-0a1b2c3d4e5f60718", TextRole.ACCENT), ("  adds one now", TextRole.MUTED)),
    (
        ("[[context.NAME.clients]]", TextRole.ACCENT),
        ("     in the configuration file adds one for good", TextRole.MUTED),
    ),
)


class NetScreen(ClusterBaseScreen):
    """The matrix of clients and HSMs."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, NEXT_HSM, PROBE, CLIENT, FIX)
    BINDINGS = bindings([NEXT_HSM, PROBE, CLIENT, FIX])
    reload_seconds = 120.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (NEXT_HSM, PROBE, FIX, DESCRIBE, FILTER, LINE, HELP)

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._asked: tuple[str, ...] = ()
        """Clients added here, besides those of the context."""
        self._known = Reachability()
        self._at: datetime | None = None
        self._busy = ""
        self._probed_in, self._probed_at = session.epoch, session.connection.clock.now()
        self._error: HsmctlError | None = None
        self._hsm = ""
        """The HSM chosen by the operator; empty shows the worst path of each client."""
        self.matrix: Table[ClientPaths] = Table(
            (), lambda ways: (ways.client, ways.port, ways.family), id="net", empty=_ASKING
        )
        super().__init__(session, cluster, ("net",), self.matrix)

    @property
    def data_time(self) -> datetime | None:
        """When the network was read."""
        return self._at

    @property
    def pair(self) -> PairResult | None:
        """The path shown in detail: from the selected client to the chosen HSM, or its worst one."""
        ways = self.matrix.current
        return self._known.shown_path(ways, self._hsm) if ways else None

    @property
    def selected_id(self) -> str | None:
        """The id of the HSM."""
        return self.pair.hsm if self.pair else None

    def on_mount(self) -> None:
        """Read the network."""
        super().on_mount()
        self.verdict.draw(lambda _: [((" ", TextRole.PLAIN), *self._sum())])
        self.read()

    def describe(self, width: int) -> Description | None:
        """The whole path, or the error."""
        if self.pair is None:
            return error_details(self._error) if self._error else None
        title = f"{self._known.client_name(self.pair)} → {self.pair.hsm}"
        return title, list(path_lines(self._known, self.pair, width, whole=True))

    def action_refresh(self) -> None:
        """Read the network again."""
        self.read()

    def reload(self) -> None:
        """Read the network again."""
        self.read()

    def action_next_hsm(self) -> None:
        """Show the path to the next HSM."""
        hsms = self._known.hsms
        if self.pair:
            self._hsm = hsms[(hsms.index(self.pair.hsm) + 1) % len(hsms)]
            self._fill()

    def action_fix(self) -> None:
        """Copy the command that fixes the path. It is never run automatically."""
        command = fix_command(self.pair) if self.pair else ""
        if command:
            self.app.copy_to_clipboard(command)
            self.notify(f"copied {command}", markup=False)
        else:
            self.warn("no problem is known here")

    def action_client(self, word: str = "") -> None:
        """Add a client."""
        try:
            checked_client(word)
        except UsageError as error:
            self.warn(f"{error}; {error.hint}")
        else:
            self._asked = (*self._asked, word)
            self.read()

    def action_probe(self) -> None:
        """Try to reach the HSMs from every client host."""
        if any(entry.host for entry in self.session.connection.context.clients):
            self.probe()
        else:
            self.warn("this context has no client host to test from")

    @work(group="net", exclusive=True)
    async def read(self) -> None:
        """Read and explain the network in the background; the old result stays until then."""
        self._tell("reading")
        try:
            found = await read_paths(self.session.connection, self.cluster, self._asked)
            same = self._probed_in == self.session.epoch and set(_verdicts(self._known)) <= set(_verdicts(found))
            self._known = replace(found, answers=self._known.answers if same else {})
            self._error, self._at = None, self.session.connection.clock.now()
            self.matrix.set_empty_text(_NOBODY if self.cluster.active_hsms else _NO_HSM)
        except HsmctlError as error:
            self._error = error
            self.matrix.set_empty_text(error_lines(error, self.size.width))
        finally:
            self._tell("")
            self._fill()

    @work(group="probe", exclusive=True)
    async def probe(self) -> None:
        """Probe in the background and show results as they arrive."""
        connection, cluster = self.session.connection, self.cluster
        clients = [entry.name for entry in connection.context.clients if entry.host]
        targets = probe_targets(cluster, (2223,))
        self._known = replace(self._known, answers={})
        self._probed_in, self._probed_at = self.session.epoch, connection.clock.now()
        self._tell("probing")
        try:
            until = connection.clock.monotonic() + PROBE_SECONDS
            async for batch in stream(lambda: connection.use(NetProbes).probe(clients, targets, deadline=until)):
                for pair, outcome in batch:
                    answer = outcome.error if isinstance(outcome, Failed) else outcome.value
                    self._known = self._known.with_answer(pair.client, pair.target.hsm_id, answer)
                self._fill()
        except HsmctlError as error:
            self.warn(f"{error}; {error.hint}")
        finally:
            self._tell("")
            self._fill()

    def on_resize(self) -> None:
        """Make the columns for the new width."""
        self._fill()

    def _tell(self, busy: str) -> None:
        self._busy = busy
        self.verdict.refresh()
        self.update_header()

    def _fill(self) -> None:
        zones = {hsm.hsm_id: hsm.zone for hsm in self.cluster.hsms}
        self.matrix.show(self._known.ways, client_columns(self._known, zones, self._hsm, self.size.width))
        self.verdict.refresh()
        self.detail.draw(self._detail)

    def _sum(self) -> Spans:
        pending: Spans = (sign(Mark.PENDING), (f" {self._busy}  ", TextRole.ACCENT)) if self._busy else ()
        if not self._known.pairs:
            return pending
        if self._error:
            return *pending, sign(Mark.UNREADABLE), (f" refresh failed: {self._error}", TextRole.BAD)
        mark, words = self._known.summary()
        words += f", {age(self.session.connection.clock.now(), self._probed_at)} ago" if self._known.answers else ""
        return *pending, sign(mark), (f" {words}", role(mark))

    def _detail(self, room: Size) -> list[Spans]:
        """The path to the chosen HSM, then the client's other paths."""
        ways = self.matrix.current
        return client_path_lines(self._known, ways, self.pair, room) if ways and self.pair else []


def _verdicts(known: Reachability) -> Iterator[tuple[str, str, str]]:
    """What probe results were compared with; when it changes, they are dropped."""
    return ((pair.client, pair.hsm, pair.verdict) for pair in known.pairs)
