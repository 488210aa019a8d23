"""The Network tab: a matrix of which client can reach which HSM, and the selected path in detail.

Results have two sources, both kept in a `Reachability`: the analysis of AWS's network configuration, with a
`PairResult` for each client and HSM, and *probes*, which are real connection tests from client hosts.

A matrix row is a `PathsOfClient`. Each column is an Availability Zone with a cell for each HSM; the *pitch* is the
width of that cell.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import groupby
from typing import ClassVar

from textual import on, work
from textual.app import ComposeResult
from textual.geometry import Size
from textual.worker import Worker

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import commands_in
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.base.text_format import join_first_names, list_names, shorten
from hsmctl.base.time_limit import end_of_limit
from hsmctl.net.host_probes import HostProbes
from hsmctl.net.rules.finding import NetFinding, NetVerdict, PairResult
from hsmctl.net.rules.past_probe import PastProbe
from hsmctl.screens.frame.cluster_screen import ClusterBaseScreen
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.fix import form_line, open_fix, step_action
from hsmctl.screens.state.background.background_threads import stream
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import CLIENT, CLIENTS, DESCRIBE, FIX, NEXT_HSM, PROBE, SHELL
from hsmctl.screens.state.commands.shared_forms import ADD_CLIENT, COLLECT, EXPOSURE, LINKS
from hsmctl.screens.state.content.reachability import Answers, PathsOfClient, Reachability, failed_paths, is_repair
from hsmctl.screens.state.content.read_network import parse_typed_client, read_paths
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.signs import (
    NO_FINDING,
    client_subject,
    deciding_problem,
    hsm_health_subject,
    sign_of,
)
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.state.words.shell_commands import for_shell
from hsmctl.screens.views.net.cause import cause_lines, command_lines
from hsmctl.screens.views.net.panels import ALL_LINES, PathPanels, Selection
from hsmctl.screens.views.net.path import path_lines
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.clipboard import copy_text
from hsmctl.screens.widgets.column import TableColumn, fit_spans, wrap_spans
from hsmctl.screens.widgets.facts import error_details, error_lines
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, role, sign
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.tinted import TintedDetail
from hsmctl.screens.widgets.window import TextWindow
from hsmctl.status.rules.client_faults import client_faults
from hsmctl.status.rules.client_findings import last_probes
from hsmctl.status.rules.problem import Cause, Problem

_PITCHES = (18, 16, 14, 12, 3, 2)
"""The possible widths of an HSM's cell, widest first. If none fits, the width is 1."""
_MIN_PITCH_FOR_NAMES = 12
"""From this width on, a column has the HSM's id and a word beside each sign."""
_LINK_WIDTH = 16
_PORT_WIDTH = 9


def client_columns(
    reachability: Reachability, known_problems: KnownProblems, zones: Mapping[str, str], chosen_hsm: str, width: int
) -> tuple[TableColumn[PathsOfClient], ...]:
    """Return the columns for this width; none before the first result. `zones` gives the zone of each HSM."""
    if not reachability.pairs:
        return ()
    client_width = min(
        28, max(len("Client"), *(len(reachability.client_name(pair)) for pair in reachability.pairs)) + 2
    )
    groups = [(zone, list(hsms)) for zone, hsms in groupby(reachability.hsms, key=lambda hsm: zones.get(hsm, ""))]
    port = TableColumn(heading=("PORT",), text=_port_text, role=TextRole.MUTED, width=_PORT_WIDTH)
    ports = []
    if len({(pair.port, pair.family) for pair in reachability.pairs}) > 1:
        ports.append(port)
    # The width that is left for each HSM, after the other columns and the gaps between them.
    room = (width - client_width - _LINK_WIDTH - (_PORT_WIDTH + 2) * len(ports) - 3 - len(groups)) // len(
        reachability.hsms
    )
    pitch = next((pitch for pitch in _PITCHES if pitch <= room), 1)
    return (
        TableColumn(
            heading=("CLIENT",),
            text=lambda paths: paths.name,
            draw=lambda paths: (
                sign(sign_of(client_subject(paths.name), known_problems, reachability.mark(reachability.worst(paths)))),
                (f" {paths.name}", TextRole.STRONG),
            ),
            width=client_width,
        ),
        TableColumn(heading=("CONNECTS THROUGH",), text=_link_name, role=TextRole.MUTED, width=_LINK_WIDTH),
        *ports,
        *(_zone_column(reachability, zone, hsms, chosen_hsm, pitch) for zone, hsms in groups),
    )


def _zone_column(
    reachability: Reachability, zone: str, hsms: Sequence[str], chosen_hsm: str, pitch: int
) -> TableColumn[PathsOfClient]:
    """Return the column for the HSMs of one zone."""
    width = pitch * len(hsms)
    ids = "".join(f" {shorten(hsm, pitch - 1)}".ljust(pitch) for hsm in hsms)
    if width > 5:
        title = f" AZ {zone[-2:]}"
    else:
        title = zone[-min(2, width) :]

    def text(paths: PathsOfClient) -> str:
        return " ".join(_search_text(reachability, paths.pairs[hsm]) for hsm in hsms if hsm in paths.pairs)

    def draw(paths: PathsOfClient) -> Spans:
        cells = (_cell(reachability, paths.pairs.get(hsm), chosen_hsm, pitch) for hsm in hsms)
        return tuple(span for cell in cells for span in cell)

    def values_to_save(paths: PathsOfClient) -> dict[str, str]:
        return {hsm: str(paths.pairs[hsm].verdict) for hsm in hsms if hsm in paths.pairs}

    heading_lines = (title, ids) if pitch >= _MIN_PITCH_FOR_NAMES else (title,)
    return TableColumn(heading=heading_lines, text=text, draw=draw, width=width, sortable=False, saved=values_to_save)


def _search_text(reachability: Reachability, pair: PairResult) -> str:
    code = pair.primary.code if pair.primary else ""
    return f"{reachability.word(pair)} {code}"


def _cell(reachability: Reachability, pair: PairResult | None, chosen_hsm: str, pitch: int) -> Iterator[Span]:
    """Draw the result of a path; if the path is open, the HSM's own problem instead. An arrow marks the chosen HSM."""
    if pair is None:
        return fit_spans((), pitch)
    mark = reachability.mark(pair)
    result = reachability.word(pair)
    problem = reachability.hsm_problems.get(pair.hsm)
    if problem and mark.tone is Tone.GOOD:
        mark = problem.mark
        result = problem.brief
    arrow = ""
    if pitch > 1:
        arrow = "›" if pair.hsm == chosen_hsm else " "
    word = ""
    if pitch >= _MIN_PITCH_FOR_NAMES:
        word = f" {result}"
    word_role = TextRole.MUTED if mark.tone is Tone.GOOD else role(mark)
    return fit_spans(((arrow, TextRole.ACCENT), sign(mark), (word, word_role)), pitch)


def _port_text(paths: PathsOfClient) -> str:
    return f"{paths.port} IPv{paths.family}"


def _link_name(paths: PathsOfClient) -> str:
    return next((pair.link for pair in paths.pairs.values() if pair.link), "")


_EXPOSURE = EXPOSURE._replace(key="e")

_NO_HSM: tuple[Spans, ...] = ((("This cluster has no active HSM.", TextRole.STRONG),),)
_HOW_TO_ADD: tuple[Spans, ...] = (
    (
        (
            "A client uses the HSMs. It can be an instance, a network interface, an IP address or a range.",
            TextRole.MUTED,
        ),
    ),
    (("@", TextRole.ACCENT), ("                            opens Clients, where + adds a host", TextRole.MUTED)),
    ((":client i-0a1b2c3d4e5f60718", TextRole.ACCENT), ("  shows the paths of any other", TextRole.MUTED)),
)


class NetScreen(ClusterBaseScreen):
    """The matrix of clients and HSMs."""

    commands: ClassVar[tuple[UiCommand, ...]] = (
        *ClusterBaseScreen.commands,
        NEXT_HSM,
        PROBE,
        CLIENT,
        ADD_CLIENT,
        _EXPOSURE,
        LINKS,
        COLLECT,
    )
    reload_seconds = 120.0

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._added_clients: tuple[str, ...] = ()
        """Clients added here, besides those of the context."""
        self._reachability = Reachability()
        self._analyzed_verdicts: set[tuple[str, str, str]] = set()
        """Those of the last reading, with which the probe results were compared."""
        self._read_at: datetime | None = None
        self._activity = ""
        self._probe_epoch = session.epoch
        self._error: HsmctlError | None = None
        self._chosen_hsm = ""
        """The HSM chosen by the operator; empty shows the worst path of each client."""
        self.matrix: Table[PathsOfClient] = Table(
            (), lambda paths: (paths.name, paths.client, paths.port, paths.family), id="net"
        )
        self._shown_problems = KnownProblems()
        self._verdict: tuple[Mark, str, str] | None = None
        super().__init__(session, cluster, self.matrix)
        self.detail = TintedDetail(id="detail")
        self._panels = PathPanels(self.detail)

    @property
    def data_time(self) -> datetime | None:
        """Return when the network was read."""
        return self._read_at

    @property
    def pair(self) -> PairResult | None:
        """Return the path shown in detail: from the selected client to the chosen HSM, or its worst one."""
        paths = self.matrix.current
        if paths:
            return self._reachability.shown_path(paths, self._chosen_hsm)
        return None

    @property
    def selected_fix(self) -> Fix:
        """Return the commands for the shown path if it is blocked, else the next step of another kind of problem.

        If the cluster's security group does not allow the client, hsmctl's own command (`admission`) is preferred to
        the AWS CLI command. The fix of another client is never offered.
        """
        pair = self.pair
        if pair and (advice := self._reachability.due_link_advice(pair)):
            return Fix(says=advice, title="Name the links")
        if findings := self._to_copy:
            return Fix(command="\n".join(finding.fix for finding in findings))
        if pair and pair.primary:
            _, command = self._reachability.admission(pair)
            return Fix(command=command, title="Allow the host") if command else Fix.from_hint(pair.primary.fix)
        problem = (
            (self._reachability.client_problem(pair) or self._reachability.hsm_problems.get(pair.hsm)) if pair else None
        )
        problem = problem or self.problem
        if problem and problem.cause is not Cause.PATH:
            return problem.next_step
        return NO_FIX

    @property
    def _to_copy(self) -> Sequence[NetFinding]:
        """Return the causes whose AWS CLI commands `f` shows and copies."""
        pair = self.pair
        return self._reachability.to_copy(pair) if pair else ()

    @property
    def _network_clients(self) -> list[ClientEntry]:
        """The clients that have a path. The lab's entry for this machine has none in the emulated network."""
        entries = self.session.connection.context_of(self.cluster).clients
        return [entry for entry in entries if entry.host or entry.source or not self.session.conveniences.one_machine]

    @property
    def _unchecked_clients(self) -> str:
        """Return a sentence about the clients that the matrix cannot show; empty if there are none."""
        names = [entry.name for entry in self._network_clients if not entry.source]
        return f"Did not check {join_first_names(names, 2)}: the setting source is missing." if names else ""

    @property
    def selected_id(self) -> str | None:
        """Return the id of the HSM."""
        return self.pair.hsm if self.pair else None

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer."""
        if not self._reachability.pairs:
            return ADD_CLIENT, CLIENTS, CLIENT, _EXPOSURE
        commands = []
        pair = self.pair
        if any(map(is_repair, self._to_copy)):
            commands.append(FIX._replace(label="copy fix"))
        elif pair and pair.primary and is_repair(pair.primary):
            commands.append(FIX)
        elif fix := self.selected_fix:
            commands.append(FIX if step_action(fix).line else FIX._replace(label="next step"))
        commands += [PROBE, NEXT_HSM]
        if not self.has_class("-narrow"):
            commands.append(SHELL)
        return *commands, ADD_CLIENT, DESCRIBE, _EXPOSURE, CLIENTS

    def body(self) -> ComposeResult:
        """Lay out the banner, the matrix, and the panels that explain the selected path."""
        self.list_panel.entitle("Clients and HSMs")
        yield from (self.verdict, self.list_panel, self._panels)

    def list_note(self, shown: int, total: int) -> str:
        """Count the rows only if they are filtered, or too many to be seen at once."""
        if shown < total or total > 2:
            return super().list_note(shown, total)
        return ""

    def on_mount(self) -> None:
        """Read the network."""
        super().on_mount()
        self.verdict.draw(self._verdict_lines)
        self.read()

    def describe(self, width: int) -> Description | None:
        """Describe the path's causes and fixes, all its hops, its links and its tests, or the error."""
        selection = self._selection
        room = Size(width, ALL_LINES)
        if selection is None:
            if self._error:
                return error_details(self._error, self.runnable)
            return None
        pair = selection.pair
        title = f"Path {selection.paths.name} → {pair.hsm}"
        if pair.primary:
            title += f" · {pair.primary.code}"
        path = path_lines(self._reachability, pair, room)
        parts = self._detail(room), path, selection.link_lines(room), selection.test_lines(room)
        return title, [line for part in parts if part for line in (*part, ())][:-1]

    def action_refresh(self) -> None:
        """Read the network again."""
        self.read()

    @property
    def read_errors(self) -> Sequence[HsmctlError]:
        """Return why the network could not be read."""
        return (self._error,) if self._error else ()

    def reload(self) -> None:
        """Read the network again."""
        self.read()

    def forget(self) -> None:
        """Discard the analyzed paths. The probe results stay until the next read shows whether they still apply."""
        self._reachability = Reachability(answers=self._reachability.answers)
        self._read_at = None
        self._error = None
        self._chosen_hsm = ""
        self.matrix.set_empty_text(())
        self.table.clear()
        self._redraw_matrix()

    def select_client(self, name: str) -> None:
        """Show the worst path of a client, as soon as it is listed."""
        self.matrix.select_when_listed(name)
        if self._chosen_hsm:
            self._chosen_hsm = ""
            self._redraw_matrix()

    def action_next_hsm(self) -> None:
        """Show the path to the next HSM."""
        hsms = self._reachability.hsms
        if self.pair:
            self._chosen_hsm = hsms[(hsms.index(self.pair.hsm) + 1) % len(hsms)]
            self._show_rows()

    async def action_fix(self) -> None:
        """Open the fix of the shown path. If it has none, go to the client that has a problem."""
        problem = self.problem
        selected = self.matrix.current
        pair = self.pair
        if pair and self._to_copy:
            lines = command_lines(self._reachability, pair)
            self.app.push_screen(TextWindow("Next step", lines, self.selected_fix.command))
            self.action_copy_fix()
        elif fix := self.selected_fix:
            action = step_action(fix)
            if not fix.shell_line:  # here the operator expects to paste a command
                action = action._replace(copied="")
            if action.line == self.noun:  # this screen is open already, so the command's options matter
                action = action._replace(line=form_line(commands_in(action.copied)[0]))
            await open_fix(self, self.runner, action)
        elif problem and selected and problem.client != selected.name:
            self.select_client(problem.client)
        elif self._read_at is None and self._activity:
            self.notify("The network is still being read")
        else:
            await super().action_fix()

    def action_copy_fix(self) -> None:
        """Copy all commands that repair the selected client's paths, or else its next step."""
        if count := len(self._to_copy):
            copy_text(self.app, self.selected_fix.command, shown_as=f"{count} commands" if count > 1 else "the command")
        else:
            super().action_copy_fix()

    def action_client(self, word: str = "") -> None:
        """Add a client to this screen only. `word` is an instance, network interface, IP address or range."""
        try:
            parse_typed_client(word)
        except UsageError as error:
            self.warn(error_text(error))
        else:
            self._added_clients = (*self._added_clients, word)
            self.read()

    def action_probe(self) -> None:
        """Read the network again, check the cluster, and try to reach the HSMs from every client host."""
        self.read()
        checking = self.hsmctl_app.check_without_prompt(self.cluster)
        if any(entry.has_login for entry in self.session.connection.context_of(self.cluster).clients):
            self._repeat_overruled_probe(self.probe(), checking)
        else:
            self.warn("this context has no client host to test from")

    @work(group="second probe", exclusive=True)
    async def _repeat_overruled_probe(self, probing: Worker[Answers], checking: Worker[None]) -> None:
        """Wait for a probe and a simultaneous check of the cluster, and probe again if they disagree.

        Both store their results, and the check stores a passed test for each host that connects to every HSM. So it can
        overwrite a probe that has just failed. The header, which reads the stored results, would then say that there
        are no problems while this screen shows a failed path. A second probe stores its result last.

        Args:
            probing: The worker that runs `probe`. Its result is used, because `read` may have dropped the answers.
            checking: The worker that runs the check.
        """
        # A newer probe can cancel either worker. Cancelling this one must cancel neither.
        await asyncio.shield(asyncio.gather(probing.wait(), checking.wait(), return_exceptions=True))
        passed_paths = {path for path, test in self._past_tests().items() if test.verdict is NetVerdict.REACHABLE}
        if passed_paths & failed_paths(probing.result or {}):
            self.probe()

    @work(group="net", exclusive=True)
    async def read(self) -> None:
        """Read and analyze the network in the background; the old result stays until then.

        Probe results are kept only if no path's verdict has changed and the session's epoch, a counter that rises
        whenever a change makes earlier reads outdated, is still the same.
        """
        self._show_activity("reading")
        try:
            reachability = await read_paths(self.session, self.cluster, self._added_clients)
            verdicts = set(_path_verdicts(reachability))
            answers_still_hold = self._probe_epoch == self.session.epoch and self._analyzed_verdicts <= verdicts
            self._analyzed_verdicts = verdicts
            answers = self._reachability.answers if answers_still_hold else {}
            self._reachability = replace(reachability, answers=answers)
            self._error = None
            self._read_at = self.session.connection.clock.now()
            why_empty = ((self._unchecked_clients or "This context has no clients.", TextRole.STRONG),)
            empty_text = (why_empty, *_HOW_TO_ADD) if self.cluster.active_hsms else _NO_HSM
            self.matrix.set_empty_text(empty_text)
        except HsmctlError as error:
            self._error = error
            self.matrix.set_empty_text(error_lines(error, self.size.width, self.runnable))
        finally:
            self._show_activity("")
            self._redraw_matrix()

    @work(group="probe", exclusive=True)
    async def probe(self) -> Answers:
        """Probe in the background, show results as they arrive, and return them."""
        connection = self.session.connection
        cluster = self.cluster
        entries = self._network_clients
        clients = [entry.name for entry in entries if entry.has_login]
        if untested := [entry.name for entry in entries if not entry.has_login]:
            self.warn(f"Did not test {list_names(untested)}, where hsmctl has no login.")
        answers: Answers = {}
        self._reachability = replace(self._reachability, answers=answers)
        self._probe_epoch = self.session.epoch
        self._show_activity("testing")
        try:
            until = end_of_limit(connection.clock)
            async for batch in stream(lambda: connection.use(HostProbes).probe(cluster, clients, deadline=until)):
                for pair, outcome in batch:
                    answer = outcome.error if isinstance(outcome, Failed) else outcome.value
                    answers = {**answers, (pair.client, pair.target.hsm_id): answer}
                self._reachability = replace(self._reachability, answers=answers)
                self._redraw_matrix()
        except HsmctlError as error:
            self.warn(error_text(error))
        finally:
            self._show_activity("")
            self._redraw_matrix()
        await self.session.read_stored(cluster)
        if failed_paths(answers):
            return answers  # a check of the hosts would replace its result
        if any(problem.cause in (Cause.NOT_CONNECTED, Cause.CLIENT_SETUP) for problem in self.known_problems.problems):
            await self.session.check_hosts(cluster)  # a host that could not connect may do so now
        return answers

    def show(self) -> None:
        """Redraw if the stored probe results or the known problems have changed, for example by a test in a shell."""
        if self._past_tests() != self._reachability.past_tests or self.known_problems != self._shown_problems:
            self._redraw_matrix()

    def _past_tests(self) -> dict[tuple[str, str], PastProbe]:
        facts = self.fleet.facts(self.cluster)
        if facts is None:
            return {}
        return {(probe.client, probe.hsm_id): probe for probe in last_probes(facts)}

    def _hsm_problems(self) -> Iterator[tuple[str, Problem]]:
        """Yield each HSM that has a problem of its own, with the worst one."""
        known_problems = self.known_problems
        for hsm_id in self._reachability.hsms:
            if problem := deciding_problem(hsm_health_subject(hsm_id), known_problems, NO_FINDING):
                yield hsm_id, for_shell(problem, self.session.connection.context, self.cluster.cluster_id)

    def _client_problems(self) -> dict[str, Problem]:
        cluster_id = self.cluster.cluster_id
        faults = client_faults(self.known_problems.problems, cluster_id)
        return {name: for_shell(fault, self.session.connection.context, cluster_id) for name, fault in faults.items()}

    def on_resize(self) -> None:
        """Make the columns for the new width."""
        self._redraw_matrix()

    def _show_activity(self, busy: str) -> None:
        self._activity = busy
        self.verdict.update()
        self.update_header()

    def _redraw_matrix(self) -> None:
        """Show the result."""
        self._reachability = replace(
            self._reachability,
            past_tests=self._past_tests(),
            hsm_problems=dict(self._hsm_problems()),
            client_problems=self._client_problems(),
        )
        self._verdict = None
        if self._reachability.pairs:
            self._verdict = self._reachability.verdict(self._zones)
        self._shown_problems = self.known_problems
        self.set_class(not self._reachability.pairs, "-empty")
        self._show_rows()
        self.verdict.update()

    def _show_rows(self) -> None:
        width = self.app.size.width - 2
        columns = client_columns(self._reachability, self.known_problems, self._zones, self._chosen_hsm, width)
        self.matrix.show(self._reachability.client_paths, columns)
        self.matrix.reveal_new_first_row()
        self._show_path()

    @property
    def _zones(self) -> dict[str, str]:
        return {hsm.hsm_id: hsm.zone for hsm in self.cluster.hsms}

    def _verdict_lines(self, room: Size) -> list[Spans]:
        reachability = self._reachability
        now = self.session.connection.clock.now()
        if self._error:
            return verdict_lines(Mark.UNREADABLE, "unknown", f"Could not read the network: {self._error}", room.width)
        if self._verdict is None:
            if self._read_at is None:
                return verdict_lines(Mark.PENDING, "checking", "Reading the network configuration", room.width)
            return verdict_lines(Mark.UNPROVEN, "not checked", "There is no path to check", room.width)
        note = " and ".join(sorted({f"TCP {pair.port} · IPv{pair.family}" for pair in reachability.pairs}))
        counts = f"{reachability.summary(now)} {self._unchecked_clients}".rstrip()
        summary = wrap_spans((SPACE, (counts, TextRole.MUTED)), room.width)
        if self._activity:
            shown_note = f"{self._activity}…"
        else:
            shown_note = note
        mark, word, sentence = self.banner_verdict(self._verdict)
        faulty = {hsm: problem for hsm, problem in reachability.hsm_problems.items() if problem.mark is Mark.BAD}
        if faulty and mark.tone is Tone.GOOD:
            mark = Mark.ATTENTION
            word = "HSM fault"
            faults = [f"{hsm}: {problem.brief}" for hsm, problem in faulty.items()]
            sentence = join_first_names(faults, 2)
        return [*verdict_lines(mark, word, sentence, room.width, shown_note, is_busy=bool(self._activity)), *summary]

    @property
    def _selection(self) -> Selection | None:
        paths = self.matrix.current
        pair = self.pair
        if paths is None or pair is None:
            return None
        now = self.session.connection.clock.now()
        return Selection(self._reachability, paths, pair, self.cluster, self.known_problems, now)

    @on(Table.Moved)
    def _show_path(self) -> None:
        self._panels.show(self._selection)
        self.update_header()

    def _detail(self, room: Size) -> list[Spans]:
        pair = self.pair
        return cause_lines(self._reachability, pair, room) if pair else []


def _path_verdicts(reachability: Reachability) -> Iterator[tuple[str, str, str]]:
    """Return the analyzed verdict of each client and HSM. If one changes, the probe results are discarded."""
    return ((pair.client, pair.hsm, pair.verdict) for pair in reachability.pairs)
