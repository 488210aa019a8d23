"""The data behind the Clients screen: one `ClientRow` for each client host of the context.

`read_host` runs the checks of `hsmctl client check` on a host, and `read_probes` loads the stored probes. A row
combines both with the problems that `status` reports for the host. From these it derives its texts, its mark and the
suggested fix.
"""

from collections.abc import Collection, Iterable, Sequence
from datetime import datetime
from typing import NamedTuple

from hsmctl.access.client_checks import FIXED_BY_ADDRESSES, ClientChecks
from hsmctl.access.client_setup import ClientSetups
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.fanout import run_within
from hsmctl.base.findings import FindingLevel
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.base.text_format import join_first_names, pluralize
from hsmctl.base.time_limit import end_of_limit
from hsmctl.connection import Connection
from hsmctl.host.rules.client_check import ClientAspect, ClientFinding, ClientState
from hsmctl.host.rules.serving import hsm_addresses
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import PastProbe, past_probes
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.verdicts.signs import (
    NO_FINDING,
    client_subject,
    sign_of,
)
from hsmctl.state.recall import recall_if_readable
from hsmctl.status.rules.problem import Cause, Problem, StatusTopic

_FIXED_BY_HSMCTL = (*FIXED_BY_ADDRESSES, ClientAspect.CA, ClientAspect.FILE_MODE, ClientAspect.RETRY_MODE)
"""The topics of the findings for which `client fix` has a step."""
_BRIEFS = {
    (ClientAspect.ADDRESSES, FindingLevel.WARN): "outdated HSM addresses",
    (ClientAspect.ADDRESSES, FindingLevel.BAD): "wrong or no HSM addresses",
    (ClientAspect.TUNNEL, FindingLevel.WARN): "behind a tunnel: cluster unknown",
    (ClientAspect.CA, FindingLevel.BAD): "not the cluster's CA",
    (ClientAspect.AVAILABILITY, FindingLevel.WARN): "availability check is off",
    (ClientAspect.AVAILABILITY, FindingLevel.BAD): "refuses keys with one HSM",
}
"""Short texts, by topic and level, for the findings whose message is too long for a row."""


class ClusterCheck(NamedTuple):
    """What was found on a host for one cluster."""

    cluster: Cluster
    findings: Sequence[ClientFinding]


class HostReading(NamedTuple):
    """The client installation of a host, and its check for each cluster that it should serve."""

    state: ClientState
    checks: Sequence[ClusterCheck]
    is_set_up: bool
    """Whether it is configured for any cluster of the region."""
    at: datetime


class ClientRow(NamedTuple):
    """What is known about one client of the context."""

    entry: ClientEntry
    given: Sequence[Cluster]
    """The clusters to which the context's settings assign this host."""
    outcome: Outcome[HostReading] | None = None
    """The result of reading the host; None until it has answered, and for a host that cannot be asked."""
    probes: Sequence[PastProbe] = ()
    path_problems: Sequence[Problem] = ()
    """The problems that `status` finds on the network path from this host, worst first."""
    known: KnownProblems = KnownProblems()
    """All known problems of the host's clusters."""

    @property
    def name(self) -> str:
        """The host's name in the context."""
        return self.entry.name

    @property
    def is_readable(self) -> bool:
        """Whether hsmctl can run programs on the host, remotely or because it is this machine."""
        return self.entry.has_login

    @property
    def reading(self) -> HostReading | None:
        """What was read from the host; None if it has not answered or the read failed."""
        if isinstance(self.outcome, Ok):
            return self.outcome.value
        return None

    @property
    def error(self) -> HsmctlError | None:
        """The error that kept the host from being read, if any."""
        if isinstance(self.outcome, Failed):
            return self.outcome.error
        return None

    @property
    def is_behind_tunnel(self) -> bool:
        """Whether the host was read, but checked for no cluster because a tunnel hides which one it uses.

        With a tunnel, the client's configuration names a forwarded local port instead of an HSM's address.
        """
        return self.reading is not None and not self.reading.checks and self.reading.state.has_tunnel

    @property
    def clusters(self) -> Sequence[Cluster]:
        """The clusters that the host was checked for.

        Until the host has answered, this is its assigned cluster, provided it has exactly one.
        """
        if self.reading:
            return [check.cluster for check in self.reading.checks]
        if len(self.given) == 1:
            return self.given
        return ()

    @property
    def problems(self) -> list[tuple[Cluster, ClientFinding]]:
        """Return the findings that did not pass, worst first."""
        if self.reading is None:
            return []
        findings = [(check.cluster, finding) for check in self.reading.checks for finding in check.findings]
        problems = [problem for problem in findings if problem[1].level is not FindingLevel.OK]
        return sorted(problems, key=lambda problem: rank(problem[1].level.mark))

    @property
    def cluster(self) -> Cluster | None:
        """The cluster that commands for this host act on: that of its worst finding, or else its first."""
        if problems := self.problems:
            return problems[0][0]
        return next(iter(self.clusters), None)

    @property
    def sdk(self) -> str:
        """The versions of the Client SDK components on the host, separated by commas."""
        if self.reading is None:
            return ""
        return ", ".join(sorted({component.version for component in self.reading.state.components} - {""}))

    @property
    def configuration(self) -> tuple[Mark, str]:
        """The mark and a few words for the host's configuration."""
        mark, words = self._check_result
        if mark.tone is Tone.GOOD and self.problem and not self.path_problems:
            return self.problem.mark, self.problem.says
        if self.path_problems and rank(self.path_problems[0].mark) < rank(mark):
            return self.path_problems[0].mark, f"network: {self.path_problems[0].brief}"
        return mark, words

    @property
    def _check_result(self) -> tuple[Mark, str]:
        if not self.is_readable:
            return Mark.UNPROVEN, "not checked: it has no SSH host"
        if self.error:
            return Mark.UNREADABLE, f"UNKNOWN: {self.error.why or self.error}"
        if self.reading is None:
            return Mark.PENDING, "checking"
        if problems := self.problems:
            worst = problems[0][1]
            return worst.level.mark, _BRIEFS.get((worst.what, worst.level)) or finding_words(worst)
        if self.is_behind_tunnel:
            return Mark.UNPROVEN, "behind a tunnel: cluster unknown"
        if not self.reading.checks:
            return Mark.ATTENTION, "configured for no cluster here"
        findings = [finding for check in self.reading.checks for finding in check.findings]
        if sum(finding.what == ClientAspect.CONNECTION for finding in findings) < len(self.reading.checks):
            return NO_FINDING, "passed; connection not tested"
        return NO_FINDING, "passed and connected"

    @property
    def failed_probes(self) -> list[PastProbe]:
        """The stored connection tests that did not reach their HSM or could not be tried, worst first."""
        failed = [probe for probe in self.probes if probe.verdict is not NetVerdict.REACHABLE]
        return sorted(failed, key=lambda probe: rank(probe.verdict.mark))

    @property
    def last_test(self) -> tuple[Mark, str, datetime] | None:
        """The mark of the stored tests, the HSMs reached as in `2/3`, and the time of the oldest test."""
        if not self.probes:
            return None
        hsms = {probe.hsm_id for probe in self.probes}
        failed = self.failed_probes
        reached = hsms - {probe.hsm_id for probe in failed}
        mark = NO_FINDING
        if failed:
            mark = failed[0].verdict.mark
        return mark, f"{len(reached)}/{len(hsms)}", min(probe.at for probe in self.probes)

    @property
    def last_connection(self) -> tuple[Mark, str, datetime] | None:
        """The mark, word and time of cloudhsm-cli's attempt to connect during the check, if it made one.

        Only a complete success is also stored as a connection test.
        """
        if self.reading is None:
            return None
        findings = (finding for check in self.reading.checks for finding in check.findings)
        levels = {finding.level for finding in findings if finding.what == ClientAspect.CONNECTION}
        if not levels:
            return None
        if levels == {FindingLevel.OK}:
            return NO_FINDING, "connected", self.reading.at
        return min((level.mark for level in levels), key=rank), "failed", self.reading.at

    @property
    def mark(self) -> Mark:
        """The row's status symbol: the worst of the host's check, its last test and its known problems.

        `sign_of` adds the problems that `status` reports. It also turns a pass into "not checked" if that list is out
        of date.
        """
        marks = [self.configuration[0]]
        if test := self.last_test:
            marks.append(test[0])
        return sign_of(client_subject(self.name), self.known, min(marks, key=rank))

    @property
    def problem(self) -> Problem | None:
        """The worst problem that `status` reports for this host, if any."""
        return next(filter(client_subject(self.name), self.known.problems), None)

    @property
    def fix(self) -> Fix:
        """Return the next step; a command if hsmctl has one."""
        if self.error:
            return Fix(says=self.error.hint)
        if self.reading and not self.reading.is_set_up and self.given:
            return self._client_command_fix("add", "Set it up")
        step = self.problem.next_step if self.problem else NO_FIX
        is_client_check = isinstance(step.command, Command) and step.command.verb == "client check"
        if step and not is_client_check:
            return step
        for cluster, finding in self.problems:
            if finding.what == ClientAspect.CONFIGURATION and not isinstance(finding.fix, Command):
                return Fix(says=finding.fix)
            if finding.what in _FIXED_BY_HSMCTL and finding.what != ClientAspect.OTHER_CLUSTER:
                return self._client_command_fix("fix", "Fix its configuration", cluster)
        if self.failed_probes or self.path_problems:
            explain = Command("net explain", cluster=SAME_CLUSTER, options={"--client": self.name})
            return Fix(command=explain, title="Show the blocked hop")
        if not self.problems:
            return NO_FIX
        worst = self.problems[0][1]
        for problem in self.known.problems:
            if set(problem.hsms) & set(worst.unhealthy_hsms):
                return problem.next_step
        return Fix(says=worst.fix)

    def _client_command_fix(self, verb: str, title: str, cluster: Cluster | None = None) -> Fix:
        """Return a fix that runs `hsmctl client VERB` for this host."""
        cluster = cluster or self.cluster
        cluster_id = cluster.cluster_id if cluster else SAME_CLUSTER
        return Fix(command=Command(f"client {verb}", self.name, cluster=cluster_id), title=title)


def finding_words(finding: ClientFinding) -> str:
    """Return a finding's message, prefixed with its topic unless the message already names that."""
    if finding.what in (ClientAspect.CONNECTION, ClientAspect.PORT, ClientAspect.OTHER_CLUSTER):
        return finding.says
    return f"{finding.what}: {finding.says}"


def clients_verdict(rows: Sequence[ClientRow]) -> tuple[Mark, str, str]:
    """Return the mark, word and sentence of the screen's banner. Only hosts that were read count as passed."""
    if not rows:
        return Mark.UNPROVEN, "empty", "No client hosts"
    total = pluralize(len(rows), "client")
    rows_with_problems = [row for row in rows if row.mark in (Mark.BAD, Mark.ATTENTION, Mark.PARTIAL)]
    unreadable_names = [row.name for row in rows if row.mark is Mark.UNREADABLE]
    if rows_with_problems:
        summary = (
            f"Problems on {len(rows_with_problems)} of {total}: "
            f"{join_first_names([row.name for row in rows_with_problems], 3)}"
        )
        if unreadable_names:
            summary += f"; could not check {join_first_names(unreadable_names, 2)}"
        if any(row.mark is Mark.BAD for row in rows_with_problems):
            return Mark.BAD, "failed", summary
        return Mark.ATTENTION, "warning", summary
    if unreadable_names:
        return (
            Mark.UNREADABLE,
            "unknown",
            f"Could not check {len(unreadable_names)} of {total}: {join_first_names(unreadable_names, 3)}",
        )
    readable = [row for row in rows if row.is_readable]
    if awaited_names := [row.name for row in readable if row.outcome is None]:
        return Mark.PENDING, "checking", f"Waiting for {join_first_names(awaited_names, 3)}"
    if not readable:
        return Mark.UNPROVEN, "not checked", "No client has an SSH host; Network (5) shows their paths"
    behind_tunnel = sum(row.is_behind_tunnel for row in readable)
    if behind_tunnel == len(readable):
        return Mark.UNPROVEN, "not checked", f"{pluralize(behind_tunnel, 'client')} behind a tunnel: cluster unknown"
    summary = f"No problems found on {pluralize(len(readable) - behind_tunnel, 'client')}"
    if behind_tunnel:
        summary += f"; {behind_tunnel} behind a tunnel not checked"
    if unchecked := len(rows) - len(readable):
        summary += f"; {unchecked} without an SSH host not checked"
    return NO_FINDING, "passed", summary


def path_problems(problems: Iterable[Problem], host: str) -> list[Problem]:
    """Return the problems of a host's network path.

    Problems that come from client checks and connection tests are left out, because the row reads those itself.
    """
    host_problems = (problem for problem in problems if problem.client == host and problem.topic is StatusTopic.REACH)
    check_causes = (Cause.CLIENT_SETUP, Cause.PROBE_FAILED, Cause.NOT_CONNECTED)
    return [problem for problem in host_problems if problem.cause not in check_causes and problem.error is None]


def clusters_assigned_to(connection: Connection, clusters: Iterable[Cluster], host: str) -> list[Cluster]:
    """Return the clusters to which the context's settings assign a host."""
    return [cluster for cluster in clusters if connection.host_names(cluster, (host,))]


def read_host(connection: Connection, host: str) -> HostReading:
    """Check a host for the clusters that it serves or should serve.

    Raises HsmctlError if the host or AWS did not answer in time.
    """
    state = run_within(lambda: connection.clients.inspect(host), host, clock=connection.clock)
    clusters = connection.account.clusters()
    served_ids = connection.use(ClientSetups).ownership().configured_cluster_ids(state)
    assigned = clusters_assigned_to(connection, clusters, host)
    expected_clusters = [
        cluster
        for cluster in clusters
        if cluster.cluster_id in served_ids or connection.use(ExpectedClients).is_listed_for(cluster, host)
    ]
    if not expected_clusters and len(assigned) == 1:
        expected_clusters = assigned
    checks = []
    for cluster in expected_clusters:
        findings = connection.use(ClientChecks).check_state(
            cluster, state, connect_until=end_of_limit(connection.clock)
        )
        checks.append(ClusterCheck(cluster, findings))
    return HostReading(state, checks, is_set_up=bool(served_ids), at=connection.clock.now())


def read_probes(
    connection: Connection, clusters: Iterable[Cluster], unhealthy_ids: Collection[str] = ()
) -> dict[str, list[PastProbe]]:
    """Return the stored connection tests by cluster id, without those of HSMs that are gone."""
    probes = {}
    for cluster in clusters:
        addresses = hsm_addresses(cluster)
        memory = recall_if_readable(connection.history, cluster.cluster_id, connection.clock.now())
        stored = past_probes(memory.observations, unhealthy_ids)
        probes[cluster.cluster_id] = [probe for probe in stored if probe.address in addresses]
    return probes
