"""The screen of a context's client hosts: their clusters, SDK version, configuration and last test.

The screen checks each host in the background, as `hsmctl client check` does, and keeps the result as a `HostReading`. A
probe is called a test on the screen.
"""

from asyncio import Semaphore
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import ClassVar

from textual import work
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Ok
from hsmctl.base.findings import FindingLevel
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import age
from hsmctl.base.time_limit import end_of_limit
from hsmctl.connection import Connection
from hsmctl.host.rules.client_check import ClientAspect
from hsmctl.net.host_probes import HostProbes
from hsmctl.net.rules.past_probe import PastProbe
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.fix import fix_action
from hsmctl.screens.frame.row_data import RowData
from hsmctl.screens.state.background.background_threads import THREADS, call
from hsmctl.screens.state.commands.command import UiCommand, form_command, report_command
from hsmctl.screens.state.commands.command_list import DESCRIBE, FIX, PROBE, SHELL
from hsmctl.screens.state.commands.shared_forms import ADD_CLIENT, COLLECT, EXPOSURE, LINKS
from hsmctl.screens.state.content.client_rows import (
    ClientRow,
    ClusterCheck,
    HostReading,
    clients_verdict,
    clusters_assigned_to,
    finding_words,
    path_problems,
    read_host,
    read_probes,
)
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_problems import problems_of
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.hints import error_hint, error_text
from hsmctl.screens.state.words.shell_commands import for_shell
from hsmctl.screens.state.words.short_names import cluster_name
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import heading
from hsmctl.screens.widgets.facts import Fact, finding_lines, muted_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, keycap, role, sign
from hsmctl.screens.widgets.table import Table

ADD = ADD_CLIENT._replace(label="add")
REMOVE = form_command(
    "remove_client",
    "take this host out of the cluster's security group",
    "client",
    "remove",
    label="remove",
    key="ctrl+d",
)._replace(at_once=True)
CHECK_HOSTS = UiCommand(name="check_clients", label="check", help="check every host again, and the cluster", key="c")
TEST = PROBE._replace(help="test the connection from this host to every HSM", key="T")
CONFIGURE = form_command("configure", "write the HSMs' addresses to this host", "client", "configure", key="w")
FORMS = (
    CONFIGURE,
    form_command("fix_client", "fix what the check found on this host", "client", "fix", label="fix configuration"),
    form_command("install_ca", "install the customer CA on this host", "client", "install-ca", label="install CA"),
    form_command("add_trust_anchor", "register the CA of client certificates", "mtls", "register"),
    form_command("remove_trust_anchor", "remove a CA of client certificates", "mtls", "deregister"),
    form_command("enforce_mtls", "require a client certificate", "mtls", "enforce", label="enforce mTLS"),
    form_command("release_mtls", "allow clients without a certificate", "mtls", "release", label="stop enforcing mTLS"),
)
MTLS = report_command("mtls_status", "show trust anchors and client certificates", "mtls", "status", label="show mTLS")
_COMMANDS_NEEDING_HOST = (TEST, SHELL, *(command for command in FORMS if command.form[0] == "client"))
"""The commands that are unavailable for a client on which hsmctl cannot run anything."""
_MAX_PARALLEL_HOSTS = THREADS // 2
"""The most hosts that are read at a time, so that hosts that hang leave threads for everything else."""
_NO_HOST: tuple[Spans, ...] = (
    (("This context has no client host.", TextRole.STRONG),),
    (("A client host runs the CloudHSM client. hsmctl reaches it with SSH.", TextRole.MUTED),),
    (),
    keycap("+", "Add a client host"),
)


class ClientsScreen(BaseScreen):
    """A row for each client of the context, worst first.

    `fleet` is what the session knows of all clusters and their status. `show` runs whenever data change, and starts a
    check of each readable host that has no result yet. `_readings` keeps each host's last result or error in
    `outcomes`, and the hosts that are being checked in `awaited`. A finished check redraws the screen; `reload` checks
    all hosts again, and the old results stay until the new ones arrive.

    `_probes` has the stored test results by cluster id, and `_testing` the hosts whose test is running.
    """

    commands: ClassVar[tuple[UiCommand, ...]] = (
        *BaseScreen.commands,
        ADD,
        REMOVE,
        CHECK_HOSTS,
        TEST,
        *FORMS,
        MTLS,
        EXPOSURE,
        LINKS,
        COLLECT,
    )
    has_verdict = True
    spans_clusters = True

    def __init__(self, session: ContextSession) -> None:
        self._readings: RowData[HostReading] = RowData(self)
        self._probes: Mapping[str, Sequence[PastProbe]] = {}
        self._testing: set[str] = set()
        self._host_slots = Semaphore(_MAX_PARALLEL_HOSTS)
        self.hosts: Table[ClientRow] = Table(self._columns(), lambda row: row.name, id="clients", empty=_NO_HOST)
        super().__init__(session, self.hosts)

    @property
    def cluster(self) -> Cluster | None:
        """Return the cluster of the selected host; else the last one shown, or the only one."""
        if self.hosts.current and self.hosts.current.cluster:
            return self.hosts.current.cluster
        return self.hsmctl_app.last_cluster or super().cluster

    @property
    def selected_id(self) -> str | None:
        """Return the name of the selected host."""
        if self.hosts.current:
            return self.hosts.current.name
        return None

    @property
    def selected_fix(self) -> Fix:
        """Return the next step for the selected host."""
        if self.hosts.current:
            return self.hosts.current.fix
        return NO_FIX

    @property
    def data_time(self) -> datetime | None:
        """Return when the last host answered."""
        return self._readings.at

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer that apply to the selected host."""
        if self.hosts.current is None:
            return (ADD,)
        every_command = (ADD, CHECK_HOSTS, TEST, CONFIGURE, REMOVE, SHELL, DESCRIBE)
        commands = tuple(command for command in every_command if not self.why_unfit(command))
        if fix_action(self.selected_fix):
            return FIX, *commands
        return commands

    def on_screen_resume(self) -> None:
        """Show the tests that were run on another screen."""
        self._read_probes()

    @property
    def read_errors(self) -> Sequence[HsmctlError]:
        """Return why hosts could not be checked."""
        return self._readings.errors

    def reload(self) -> None:
        """Check all hosts again; AWS is asked once for all of them."""
        self._start_host_checks([row.name for row in self._rows() if row.is_readable])
        self.show()

    def forget(self) -> None:
        """Discard the results of all host checks."""
        self._readings.forget()

    def select_client(self, name: str) -> None:
        """Move the cursor to the named host as soon as the table lists it."""
        self.hosts.select_when_listed(name)

    def _start_host_checks(self, hosts: Sequence[str]) -> None:
        """Start a background check of each host. The checks share one cache of AWS's answers."""
        connection = self.session.connection.for_one_reading()
        for host in hosts:
            self._readings.read(host, partial(self._check_host, connection, host))

    def why_unfit(self, command: UiCommand) -> str:
        """Return why a command does not apply to the selected client, or an empty string if it does.

        Nothing can be run on a client that is known only by its network source in AWS.
        """
        row = self.hosts.current
        if row and not row.is_readable and command in _COMMANDS_NEEDING_HOST:
            return f"{row.name} has no SSH host"
        return ""

    def show(self) -> None:
        """Show the results so far, and start checking the hosts that have no result yet."""
        unread = (row.name for row in self._rows() if row.is_readable and row.outcome is None)
        if new_hosts := [host for host in unread if host not in self._readings.awaited]:
            self._start_host_checks(new_hosts)
        # Problems first. All marks from PENDING on rank alike, so a row stays in place when its check passes.
        rows = sorted(self._rows(), key=lambda row: min(rank(row.mark), rank(Mark.PENDING)))
        self.hosts.show(rows)
        self.hosts.point_out_new_rows()
        note = ""
        if self._readings.awaited:
            note = "checking…"
        verdict = self.banner_verdict(clients_verdict(rows))
        self.verdict.draw(lambda room: verdict_lines(*verdict, room.width, note, is_busy=bool(note)))
        self.detail.update()

    def tick(self) -> None:
        """Update the ages, including those of the tests."""
        super().tick()
        if self.on_top:
            self.hosts.redraw()

    def action_refresh(self) -> None:
        """Check all hosts again."""
        self.reload()

    def action_check_clients(self) -> None:
        """Check all hosts again, and the cluster of the selected one.

        If there is no such cluster, all clusters and their status are read again instead.
        """
        self.reload()
        if self.cluster:
            self.hsmctl_app.check_without_prompt(self.cluster)
        else:
            self.hsmctl_app.look(afresh=True)

    def action_probe(self) -> None:
        """Test the connections of the selected host."""
        row = self.hosts.current
        if row is None:
            self.warn("no host is selected")
        elif not row.entry.has_login:
            self.warn(f"{row.name} has no SSH host to test from")
        elif not any(cluster.active_hsms for cluster in row.clusters):
            self.warn(f"{row.name} has no cluster with an ACTIVE HSM to test")
        elif row.name not in self._testing:
            self._test_connections(row)

    async def action_shell(self, name: str = "") -> None:
        """Open a shell on the selected host."""
        await super().action_shell(name or self.selected_id or "")

    def form_values(self, form: Form) -> FieldValues | None:
        """Return the initial values of a form: the selected host and its cluster.

        The result maps field names to their values. If several clusters are possible, that field stays empty, so that
        the operator chooses. With a selected host, the option for all hosts is turned off.
        """
        row = self.hosts.current
        if form.path[0] != "client":
            return self.cluster_values(form)
        clusters: Sequence[Cluster] = self.fleet.clusters or ()
        host = self._host_of(form)
        if row and host:
            clusters = row.clusters or clusters
        values = {}
        if len(clusters) == 1 and form.field("cluster"):
            values["cluster"] = (clusters[0].cluster_id,)
        if host:
            values["host"] = (host,)
        if host and form.field("all_hosts"):
            return {**values, "all_hosts": ()}
        return values

    def form_subject(self, form: Form) -> Sequence[Spans]:
        """Return the line above a form that names the host to change."""
        if host := self._host_of(form):
            return [((f"  {host}", TextRole.STRONG),)]
        return ()

    def _host_of(self, form: Form) -> str:
        """Return the name of the selected host if the form acts on it, else an empty string.

        The form that adds a client gets the name only if the host is not set up yet.
        """
        row = self.hosts.current
        if row is None or form.path[0] != "client" or not form.field("host"):
            return ""
        lacks_set_up = row.reading is not None and not row.reading.is_set_up
        if form.path == ADD.form and not lacks_set_up:
            return ""
        return row.name

    def _rows(self) -> Iterator[ClientRow]:
        """Yield a row for each client in the settings, with its check result, probes and problems."""
        connection = self.session.connection
        for entry in connection.context.clients:
            assigned_clusters = clusters_assigned_to(connection, self.fleet.clusters or (), entry.name)
            row = ClientRow(entry, assigned_clusters, self._readings.outcomes.get(entry.name))
            stored_probes = (probe for cluster in row.clusters for probe in self._probes.get(cluster.cluster_id, ()))
            problems = [problem for cluster in row.clusters for problem in problems_of(cluster, self.fleet)]
            problems.sort(key=lambda problem: problem.severity.rank)
            yield row._replace(
                probes=[probe for probe in stored_probes if probe.client == entry.name],
                path_problems=path_problems(problems, entry.name),
                known=KnownProblems(problems, bool(self.fleet.old_statuses)),
            )

    async def _check_host(self, connection: Connection, host: str) -> HostReading:
        """Check one host, and pass its findings on to the session, so that other screens show them too."""
        # The session drops the findings if this counter of changes rises during the check.
        changes = self.session.changes
        async with self._host_slots:
            reading = await call(partial(read_host, connection, host))
        for check in reading.checks:
            await self.session.share_hosts(check.cluster, changes, {host: Ok(tuple(check.findings))})
        await self._load_stored_probes()
        return reading

    @work(group="probes", exclusive=True)
    async def _read_probes(self) -> None:
        await self._load_stored_probes()
        self.show()

    async def _load_stored_probes(self) -> None:
        clusters = self.fleet.clusters or ()
        unhealthy_ids: set[str] = set()
        for facts in filter(None, map(self.fleet.facts, clusters)):
            unhealthy_ids.update(hsm.hsm_id for hsm in facts.cluster.hsms if facts.is_unhealthy(hsm.hsm_id))
        try:
            self._probes = await call(partial(read_probes, self.session.connection, clusters, unhealthy_ids))
        except HsmctlError as error:
            self.warn(error_text(error))

    @work(group="test")
    async def _test_connections(self, row: ClientRow) -> None:
        """Probe the HSMs of each of the host's clusters, and show the stored results."""
        self._testing.add(row.name)
        self.hosts.redraw()
        try:
            for cluster in row.clusters:
                await call(partial(_probe, self.session.connection, row.name, cluster))
                await self.session.read_stored(cluster)
        except HsmctlError as error:
            self.warn(error_text(error))
        finally:
            self._testing.discard(row.name)
        await self._load_stored_probes()
        self.update_data(self.fleet)

    def _test_cell(self, row: ClientRow) -> Spans:
        """Return the LAST TEST cell: the stored probes, or else cloudhsm-cli's connection during the check."""
        if row.name in self._testing:
            return sign(Mark.PENDING), (" testing", TextRole.MUTED)
        test = row.last_test or row.last_connection
        if test is None:
            return (("no result", TextRole.MUTED),)
        mark, reached, tested_at = test
        return sign(mark), (f" {reached}", TextRole.PLAIN), (f" {self._age(tested_at)}", TextRole.MUTED)

    def _age(self, moment: datetime) -> str:
        return f"{age(self.session.connection.clock.now(), moment)} ago"

    def _columns(self) -> tuple[TableColumn[ClientRow], ...]:
        def test_text(row: ClientRow) -> str:
            return "".join(text for text, _ in self._test_cell(row))

        return (
            TableColumn(heading=("CLIENT",), text=lambda row: row.name, draw=_name_cell, width=8, grows=True),
            TableColumn(heading=("CLUSTER",), text=_cluster_names, width=8, grows=True),
            TableColumn(heading=("SDK",), text=lambda row: row.sdk or "–", width=6, grows=True),
            TableColumn(
                heading=("CONFIGURATION",),
                text=lambda row: row.configuration[1],
                draw=_configuration_cell,
                width=20,
                fills=True,
            ),
            TableColumn(heading=("LAST TEST",), text=test_text, draw=self._test_cell, width=9, grows=True),
            TableColumn(heading=("FIX",), text=_fix_title, role=TextRole.ACCENT, width=4, grows=True, from_width=100),
        )

    def _detail(self, room: Size) -> list[Spans]:
        row = self.hosts.current
        if row is None:
            return []
        lines = list(self._problem_lines(row, room.width))
        if action := fix_action(row.fix):
            lines += [keycap("f", action.title), ()]
        lines += section("Host", _host_facts(row), room.width)
        if not row.is_readable:
            lines += muted_lines("Only its network path is known, which Network (5) shows.", room.width)
        if row.reading:
            for check in row.reading.checks:
                lines += section(f"Passed for {cluster_name(check.cluster)}", _passed_facts(check), room.width)
            lines.append(heading("Components"))
            for component in row.reading.state.components:
                words = " ".join(filter(None, (component.name, component.version, component.path)))
                lines += muted_lines(words, room.width)
        return lines

    def _problem_lines(self, row: ClientRow, width: int) -> Iterator[Spans]:
        """Yield the host's read error, configuration problems, blocked paths and failed probes."""
        if row.error:
            hint = self.runnable(error_hint(row.error))
            yield from finding_lines(Mark.UNREADABLE, str(row.error), "Next: " + hint, width)
        components: dict[tuple[Mark, str, str], list[str]] = {}  # components often have the same problem
        for cluster, finding in row.problems:
            says = finding_words(finding)
            if len(row.clusters) > 1:
                says += f" ({cluster_name(cluster)})"
            fix = for_shell(finding.fix, self.session.connection.context, cluster.cluster_id)
            components.setdefault((finding.level.mark, says, fix), []).append(finding.component)
        for (mark, says, fix), names in components.items():
            yield from finding_lines(mark, f"{', '.join(names)}: {says}", f"Next: {fix}", width)
        for problem in row.path_problems:
            yield from finding_lines(problem.mark, problem.says, "", width)
        for probe in row.failed_probes:
            title = f"The test {self._age(probe.at)} did not reach {probe.hsm_id}"
            yield from finding_lines(probe.verdict.mark, title, capital(probe.why), width)


def _probe(connection: Connection, host: str, cluster: Cluster) -> None:
    """Test a host's connections, on a thread; the results are stored."""
    deadline = end_of_limit(connection.clock)
    list(connection.use(HostProbes).probe(cluster, [host], deadline=deadline))


def _name_cell(row: ClientRow) -> Spans:
    return sign(row.mark), (f" {row.name}", TextRole.STRONG)


def _cluster_names(row: ClientRow) -> str:
    return ", ".join(map(cluster_name, row.clusters)) or "–"


def _configuration_cell(row: ClientRow) -> Spans:
    mark, words = row.configuration
    if mark.tone is Tone.GOOD:
        return ((words, TextRole.MUTED),)
    return ((words, role(mark)),)


def _fix_title(row: ClientRow) -> str:
    if action := fix_action(row.fix):
        return action.title
    if row.fix:
        return "See details"
    return ""


def _host_facts(row: ClientRow) -> Iterator[Fact]:
    entry = row.entry
    yield "SSH", "@".join(filter(None, (entry.user, entry.host)))
    yield "Port", str(entry.port or "")
    yield "Reached with", " ".join(entry.exec[:1])
    yield "In AWS", entry.source


def _passed_facts(check: ClusterCheck) -> Iterable[Fact]:
    """Return the checks that passed in every SDK component, each once, without the version check."""
    failed = {finding.what for finding in check.findings if finding.level is not FindingLevel.OK}
    passed = (finding for finding in check.findings if finding.what not in (*failed, ClientAspect.VERSION))
    return dict.fromkeys((finding.what, finding.says) for finding in passed)
