"""The service behind `client check`: compares the CloudHSM client on a host with a cluster.

The plans in `client_setup.py` derive their steps from its findings.

A check that includes the connection test stores its results in the cluster's history, for `status`.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.access.client_results import client_results
from hsmctl.access.library_start import LibraryStarts, untested_library
from hsmctl.access.mtls_policy import MtlsPolicies, certificate_paths
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.cluster_section import own_section
from hsmctl.base.command import SAME_CLUSTER, Command, OptionValue
from hsmctl.base.errors import Conflict, HsmctlError, Unreachable
from hsmctl.base.evidence import Outcome
from hsmctl.base.fanout import fan_out, run_within
from hsmctl.base.findings import FindingLevel
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.cluster.host_problems import HostProblems
from hsmctl.cluster.key_availability import availability_results, has_single_hsm
from hsmctl.cluster.parked import ParkedClusters
from hsmctl.cluster.planned_changes import PlannedChanges
from hsmctl.cluster.rules.count_gaps import latest_hsm_counts
from hsmctl.cluster.rules.host_tests import WHOLE_HOST, HostResults, is_of_component, retired_host
from hsmctl.cluster.rules.planned_hosts import may_be_planned, with_planned_change
from hsmctl.cluster.rules.silent_hsms import uncounted_failures
from hsmctl.cluster.rules.staying import HostView, failed_hsm_ids
from hsmctl.cluster.safety_checks import KEY_COUNT_METRIC, UNHEALTHY, SafetyChecks
from hsmctl.cluster.silent_hsms import SilentHsms
from hsmctl.cluster.successors import HsmHandover, Successors
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import (
    LIBRARY,
    ClientAspect,
    ClientFinding,
    ClientState,
    Component,
    ConfiguredCluster,
    ExpectedClient,
    certificate_command,
    check_client,
    keeps_from_starting,
)
from hsmctl.host.rules.mtls import NO_CERTIFICATE
from hsmctl.host.rules.probe import LOCAL
from hsmctl.host.rules.reported import connected_hsms
from hsmctl.host.rules.serving import NotServed, hsm_addresses, judge_serving
from hsmctl.host.rules.skipped_hosts import SessionFailure, is_cut_short
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.probe import NetProbes
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.rules.certificate_list import CertificateStanding, standing_at
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.listing.recent_metrics import RecentMetrics
from hsmctl.sync.rules.advice.next_steps import unconnected_step
from hsmctl.sync.rules.advice.situation import Situation

if TYPE_CHECKING:
    from hsmctl.cluster.io.cluster_ca import CustomerCas
    from hsmctl.state.rules.certificates import SeenCertificate

FIXED_BY_ADDRESSES = (ClientAspect.ADDRESSES, ClientAspect.PORT, ClientAspect.CONFIGURATION, ClientAspect.OTHER_CLUSTER)
"""The `what` of the findings that are fixed by writing the HSMs' addresses again."""
_ALL_UNHEALTHY = "AWS reports every HSM as unhealthy"
BEFORE_TLS = (ClusterState.UNINITIALIZED, ClusterState.INITIALIZE_IN_PROGRESS)
"""The cluster states in which no client can connect, because the cluster has no certificate yet."""


class _Judgement(NamedTuple):
    findings: tuple[ClientFinding, ...]
    accepted: Collection[str] = ()
    """The components whose client certificate, or lack of one, the cluster is known to accept."""


class ClientChecks(Service):
    """Judges the client hosts of the context, and changes nothing on them."""

    def check(
        self, cluster: Cluster, hosts: Sequence[str], *, seconds: float, connect: bool = False
    ) -> Iterator[tuple[str, Outcome[tuple[ClientFinding, ...]]]]:
        """Check client hosts in parallel, and yield each host with its findings or error as they arrive.

        Args:
            hosts: The names of the hosts; empty for all hosts of the cluster.
            seconds: The time limit for all hosts together.
            connect: Whether to also start cloudhsm-cli and the PKCS#11 library on each host, without a login.
        """
        deadline = self.clock.monotonic() + seconds
        host_names = tuple(hosts) or self.connection.host_names(cluster, self.connection.clients.names())

        def check_host(host: str) -> tuple[ClientFinding, ...]:
            connect_until = None
            if connect:  # the test ends early, so that a connection that hangs does not cost the other findings
                connect_until = deadline - seconds / 10
            return self.check_state(cluster, self.connection.clients.inspect(host), connect_until=connect_until)

        return fan_out(host_names, check_host, clock=self.clock, deadline=deadline)

    def check_state(
        self, cluster: Cluster, state: ClientState, *, connect_until: float | None
    ) -> tuple[ClientFinding, ...]:
        """Return the findings for a host that has already been read; if the session fails, nothing is stored.

        Args:
            connect_until: The monotonic deadline for a connection test. With None there is no test, and the findings
                are not stored.
        """
        began = self.clock.now()
        self.use(ExpectedClients).remember(state)
        state = self._with_lost_configurations(cluster, state)
        findings, accepted = self._collect_findings(cluster, state, connect_until)
        findings = (*findings, *self._expiry_findings(cluster, state, findings))
        if any(map(may_be_planned, findings)) and (planned := self.use(PlannedChanges).find(cluster, began)):
            findings = with_planned_change(findings, state, cluster, planned)
            if planned.suspends_service(cluster):  # nothing is stored, so that no problem is closed unseen
                return findings
        if aspects := {finding.what for finding in findings if _may_follow_from_handover(finding)}:
            handover = self.use(Successors).handover(cluster, has_missed_hsm=ClientAspect.CONNECTION in aspects)
            if handover.left_ids or handover.leaves_one_hsm:  # nothing is stored here either
                return tuple(_excused_by(handover, finding) for finding in findings)
        if connect_until is not None:
            self._store_results(cluster, state, findings, accepted)
        return findings

    def _with_lost_configurations(self, cluster: Cluster, state: ClientState) -> ClientState:
        """Add the installed components that have an open problem, and no configuration any more."""
        if not state.unconfigured:
            return state
        memory = recall_if_readable(self.connection.history, cluster.cluster_id, self.clock.now())
        findings = [problem.finding for problem in unclosed_problems(memory.observations)]
        of_host = [finding for finding in findings if finding.name == state.host]
        lost = (other for other in state.unconfigured if any(is_of_component(stored, other.name) for stored in of_host))
        return replace(state, components=(*state.components, *lost))

    def note_certificates(self, cluster: Cluster, state: ClientState) -> tuple[SeenCertificate, ...]:
        """Tell `status` which certificates a host presents to a cluster, and return them."""
        notes = self.use(CertificateNotes)
        if self.other_served_clusters(cluster, state):
            notes.forget_client(cluster.cluster_id, state.host)
            return ()
        return notes.note_client(cluster.cluster_id, state)

    def _expiry_findings(
        self, cluster: Cluster, state: ClientState, findings: Sequence[ClientFinding]
    ) -> Iterator[ClientFinding]:
        """Warn of each client certificate that expires soon or has expired, unless `findings` cover it."""
        reported_components = _with_certificate_fault(findings)
        for certificate in self.note_certificates(cluster, state):
            standing = standing_at(self.clock.now(), certificate.not_after)
            if standing is not CertificateStanding.VALID and certificate.part not in reported_components:
                verb = "expired" if standing is CertificateStanding.EXPIRED else "expires"
                yield ClientFinding(
                    host=state.host,
                    component=certificate.part,
                    what=ClientAspect.CERTIFICATE_EXPIRY,
                    level=FindingLevel.WARN,
                    says=f"its client certificate {verb} on {certificate.not_after:%Y-%m-%d}",
                    fix=certificate_command(state.host),
                )

    def configuration_findings(self, cluster: Cluster, state: ClientState) -> tuple[ClientFinding, ...]:
        """Compare the files of a host with the cluster, without a connection to an HSM."""
        expiries = {path: self.ca_expiry(pem, cluster) for path, pem in state.ca_files.items()}
        trusted = {path: expires_at for path, expires_at in expiries.items() if expires_at}
        others = [other for other in self.account.describe_clusters() if other.cluster_id != cluster.cluster_id]
        foreign = {address: other.cluster_id for other in others for address in hsm_addresses(other)}
        expected = ExpectedClient(
            cluster_id=cluster.cluster_id,
            hsm_type=cluster.hsm_type,
            hsms=cluster.hsms,
            trusted=trusted,
            foreign=foreign,
            has_single_hsm=has_single_hsm(cluster),
            is_parked=self.use(ParkedClusters).parking(cluster) is not None,
        )
        return check_client(state, expected, self.clock.now())

    def other_served_clusters(self, cluster: Cluster, state: ClientState) -> tuple[Cluster, ...]:
        """Return the other clusters that a host serves, if no component of it has an address of this one."""
        own_addresses = hsm_addresses(cluster)
        if any(own_addresses & configured_addresses(component) for component in state.components):
            return ()
        clusters = self.account.describe_clusters()
        configurations = [component.configuration for component in state.components if component.configuration]
        return tuple(
            other
            for other in clusters
            if any(judge_serving(configuration, other, clusters).serves for configuration in configurations)
        )

    def remember_left_clusters(self, state: ClientState) -> None:
        """Store a problem for each cluster that lists this host although it now serves another cluster."""
        if not any(state.host in (section.clients or ()) for section in self.context.cluster.values()):
            return
        for cluster in self.account.clusters():
            is_listed = self.use(ExpectedClients).is_listed_for(cluster, state.host)
            if is_listed and (served := self.other_served_clusters(cluster, state)):
                self._store_results(cluster, state, [self._other_cluster_finding(cluster, state.host, served)], ())

    def unlist_command(self, cluster: Cluster, host: str) -> str:
        """Return the command that takes a host off a cluster's list in the context."""
        others = [entry.name for entry in self.connection.context_of(cluster).clients if entry.name != host]
        section = own_section(self.context, cluster, self.account.describe_clusters)
        return section.command({"clients": ",".join(others) or "[]"})

    def customer_cas(self, cluster: Cluster | str | None) -> CustomerCas:
        """Return the reader of the CA certificates that the settings name for a cluster."""
        from hsmctl.cluster.io.cluster_ca import CustomerCas  # loads cryptography

        return CustomerCas.for_cluster(self.connection, cluster)

    def ca_expiry(self, pem: str, cluster: Cluster) -> datetime | None:
        """Return when the CA expires; None if it is not the cluster's."""
        try:
            return self.customer_cas(cluster).expires_at(pem, cluster)
        except Conflict:
            return None

    def _store_results(
        self, cluster: Cluster, state: ClientState, findings: Sequence[ClientFinding], accepted: Collection[str]
    ) -> None:
        """Store the results of a host's tests for `status`.

        A host or component that serves another cluster has no problems here, unless the host is listed for this one. If
        the account has no such cluster, the component's earlier problems stay. The test of a host that the settings do
        not give to this cluster changes nothing, because a colleague's may do so.
        """
        host = state.host
        serving_others = {finding.component for finding in findings if finding.what == ClientAspect.OTHER_CLUSTER}
        if serving_others and self.use(ExpectedClients).is_listed_for(cluster, host):
            serving_others = set()
        components = tuple(component for component in state.components if component.name not in serving_others)
        own_state = replace(state, components=components)
        own_findings = [finding for finding in findings if finding.component not in serving_others]
        results = client_results(cluster, own_state, own_findings, accepted)
        results = results.joined(availability_results(cluster, own_state))
        installed = [
            component.name
            for component in state.components
            if component in components
            or not self.other_served_clusters(cluster, replace(state, components=(component,)))
        ]
        results = replace(results, installed=installed)
        if WHOLE_HOST in serving_others:
            results = retired_host(host)
        elif not self.connection.host_names(cluster, (host,)):
            results = HostResults(host=host)
        unhealthy_ids = {hsm_id for finding in findings for hsm_id in finding.unhealthy_hsms}
        self.use(HostProblems).store_check(cluster, results, unhealthy_ids)

    def _collect_findings(self, cluster: Cluster, state: ClientState, connect_until: float | None) -> _Judgement:
        """Return the findings about a host's configuration and, if it can be tested, its connection."""
        if served := self.other_served_clusters(cluster, state):
            return _Judgement((self._other_cluster_finding(cluster, state.host, served),))
        findings = self.configuration_findings(cluster, state)
        has_cli = any(component.name == "cli" for component in state.components)
        accepts_clients = bool(cluster.active_hsms) and cluster.state not in BEFORE_TLS
        if connect_until is None:
            return _Judgement(findings)
        accepted: Collection[str] = ()
        if has_cli and accepts_clients:
            connection = self._connection_finding(cluster, state, findings, connect_until)
            connection = self._with_outage(cluster, connection, connect_until)
            findings, accepted = self._with_certificate_findings(cluster, state, findings, connection, connect_until)
        return _Judgement((*findings, *self.library_findings(cluster, state, findings, connect_until)), accepted)

    def library_findings(
        self, cluster: Cluster, state: ClientState, findings: Sequence[ClientFinding], deadline: float
    ) -> tuple[ClientFinding, ...]:
        """Test that the PKCS#11 library starts. A failure that the cluster or the network explains is only a note.

        Args:
            findings: The findings about the configuration, and that of cloudhsm-cli's connection test if there was one.
        """
        cli_findings = [finding for finding in findings if finding.component == "cli"]
        levels = {finding.level for finding in cli_findings if finding.what == ClientAspect.CONNECTION}
        has_library = any(finding.component == LIBRARY for finding in findings)
        if has_library and FindingLevel.BAD in levels and not any(map(keeps_from_starting, cli_findings)):
            return (untested_library(state.host, "cloudhsm-cli reaches no HSM"),)
        results = self.use(LibraryStarts).test(cluster, state, findings, deadline)
        has_failed = any(result.level is FindingLevel.BAD for result in results)
        is_reached = bool(levels - {FindingLevel.BAD})
        if has_failed and not is_reached and (why := self._outage(cluster, deadline)):
            return (untested_library(state.host, why),)
        return results

    def _with_outage(self, cluster: Cluster, connection: ClientFinding, deadline: float) -> ClientFinding:
        """Say if the cluster explains a failed connection test. It stays an error, since no application can connect."""
        if connection.level is not FindingLevel.BAD or not (why := self._outage(cluster, deadline)):
            return connection
        if why == _ALL_UNHEALTHY:
            status = Command("status", cluster=cluster.cluster_id)
            hsm_ids = tuple(hsm.hsm_id for hsm in cluster.active_hsms)
            says = f"cloudhsm-cli cannot connect: {why}"
            return replace(connection, says=says, fix=status, unhealthy_hsms=hsm_ids, is_of_cluster=True)
        return replace(connection, says=f"{connection.says}; {why}", is_of_cluster=True)

    def _outage(self, cluster: Cluster, deadline: float) -> str:
        """Return what is wrong with the cluster, if that can keep every client from connecting; otherwise nothing."""
        if cluster.state.migrating or cluster.state is ClusterState.UPDATE_IN_PROGRESS:
            return f"the cluster is {cluster.state}"
        if len(self._unhealthy_ids(cluster, deadline)) == len(cluster.active_hsms):
            return _ALL_UNHEALTHY
        return ""

    def _with_certificate_findings(
        self,
        cluster: Cluster,
        state: ClientState,
        findings: Sequence[ClientFinding],
        connection: ClientFinding,
        deadline: float,
    ) -> _Judgement:
        """Add the result of the connection test, and before it the client certificates that the cluster rejects.

        Args:
            connection: The finding of the connection test.
        """
        is_connected = connection.level is not FindingLevel.BAD
        if is_connected and not any(certificate_paths(state, cluster.cluster_id).values()):
            return _Judgement((*findings, connection), _readable_components(state))
        reported = _with_certificate_fault(findings)
        is_explained = connection.is_of_cluster or connection.is_of_observer or _unusable_pair(findings)
        may_be_rejected = not (is_connected or is_explained)
        read = partial(self._certificate_findings, cluster, state, may_be_rejected=may_be_rejected)
        try:
            judged = run_within(read, "trust anchors", clock=self.clock, deadline=deadline)
        except HsmctlError:  # the connection test has said what is known
            return _Judgement((*findings, connection))
        rejections = [finding for finding in judged.findings if finding.component not in reported]
        for rejection in rejections:
            if rejection.component == "cli" and not is_connected:
                connection = replace(
                    connection, says=f"cloudhsm-cli cannot connect: {rejection.says}", fix=rejection.fix
                )
        return _Judgement((*findings, *rejections, connection), judged.accepted)

    def _certificate_findings(self, cluster: Cluster, state: ClientState, *, may_be_rejected: bool) -> _Judgement:
        """Return a finding for each component without a certificate that the cluster needs and accepts.

        Args:
            may_be_rejected: Whether cloudhsm-cli did not connect, and its own files do not explain that.
        """
        policies = self.use(MtlsPolicies)
        policy = policies.current(cluster)
        if policy is None:  # no host connects, so only a certificate's own faults are known
            all_problems = policies.judge_certificates(state, cluster.cluster_id, None).problems
            problems = {component: why for component, why in all_problems.items() if why != NO_CERTIFICATE}
            accepted = set()
        elif policy.anchors:
            trust = policies.judge_certificates(state, cluster.cluster_id, policy.anchors)
            problems = dict(trust.problems)
            accepted = set() if trust.unread else _readable_components(state) - problems.keys()
        else:
            return _Judgement((), _readable_components(state))
        is_enforced = None
        if policy and problems:
            is_enforced = policies.with_enforcement(cluster, policy).is_enforced
        level = FindingLevel.BAD if is_enforced or may_be_rejected else FindingLevel.WARN
        if is_enforced is False:
            accepted = _readable_components(state)
        findings = []
        for component, problem in problems.items():
            says = problem
            if problem == NO_CERTIFICATE:
                if is_enforced is False:
                    continue
                says += ", and the cluster enforces mTLS" if is_enforced else ", and the cluster may enforce mTLS"
            findings.append(
                ClientFinding(
                    host=state.host,
                    component=component,
                    what=ClientAspect.CERTIFICATE,
                    level=level,
                    says=says,
                    fix=certificate_command(state.host),
                    is_rejection=True,
                    is_in_doubt=is_enforced is None and (problem == NO_CERTIFICATE or not may_be_rejected),
                )
            )
        return _Judgement(tuple(findings), accepted)

    def _other_cluster_finding(self, cluster: Cluster, host: str, served: Sequence[Cluster]) -> ClientFinding:
        """Return the finding for a host that serves another cluster.

        Its fix changes the settings, not the host, so that the host's applications keep their cluster.
        """
        served_ids = [other.cluster_id for other in served]
        check = Command("client check", host, cluster=served_ids[0])
        move: str = own_section(self.context, served[0], self.account.describe_clusters).command(
            {"clients": host}, add=True
        )
        if self.use(ExpectedClients).is_listed_for(cluster, host):
            move += " and " + self.unlist_command(cluster, host)
        return ClientFinding(
            host=host,
            component="host",
            what=ClientAspect.OTHER_CLUSTER,
            level=FindingLevel.BAD,
            says=f"serves {list_names(served_ids)}, not {cluster.cluster_id}",
            fix="give it to that cluster: " + move + ", and check it with: " + check,
        )

    def _connection_finding(
        self, cluster: Cluster, state: ClientState, findings: Sequence[ClientFinding], deadline: float
    ) -> ClientFinding:
        """Test that cloudhsm-cli starts on the host and connects to the ACTIVE HSMs.

        Through a tunnel (a forwarded port), one HSM is enough.

        Args:
            findings: The findings about the host's configuration. If they explain a failure, the fix refers to them.
        """
        host = state.host
        has_tunnel = any(other.component == "cli" and other.what == ClientAspect.TUNNEL for other in findings)

        def connect() -> int:
            if has_tunnel:  # no login follows, so it does no harm if another cluster answers
                # Unlike `console.open` below, this does not check which cluster the host serves.
                with self.connection.console.consoles.open(host, cluster.cluster_id) as console:
                    return len(console.hsms())
            with self.connection.console.open(cluster.cluster_id, host) as console:
                return len(console.hsms())

        finding = partial(ClientFinding, host=host, component="cli", what=ClientAspect.CONNECTION)
        origin: dict[str, OptionValue] = {"--local": True} if host == LOCAL else {"--client": host}
        probe = Command("net probe", cluster=SAME_CLUSTER, options=origin)
        try:
            connected = run_within(connect, "cloudhsm-cli", clock=self.clock, deadline=deadline)
        except SessionFailure:
            raise
        except HsmctlError as error:
            fix = error.hint
            if any(other.component == "cli" and _is_setup_error(other) for other in findings):
                fix = "fix the other errors of cli first"
            elif isinstance(error, Unreachable):
                fix = "check that the tunnel is open" if has_tunnel else probe
            if isinstance(error, NotServed):
                return finding(level=FindingLevel.BAD, says=f"not tried: {error.why}", fix=fix)
            why = _unusable_pair(findings) or error.why or str(error)  # cloudhsm-cli itself blames the HSM
            is_own = is_cut_short(error, has_time_left=self.clock.monotonic() < deadline)
            says = f"cloudhsm-cli cannot connect: {why}"
            return finding(level=FindingLevel.BAD, says=says, fix=fix, is_of_observer=is_own)
        if has_tunnel and connected:
            return finding(level=FindingLevel.OK, says=f"connected to {pluralize(connected, 'HSM')} through the tunnel")
        says = f"connected to {connected_hsms(connected, len(cluster.active_hsms))}"
        if connected >= len(cluster.active_hsms):
            if connected < cluster.member_count:
                says = f"connected to {connected} of {cluster.member_count} ACTIVE or DEGRADED HSMs"
                reaches_working = self._misses_only_failed(cluster, HostView(host, connected), deadline)
                return finding(level=FindingLevel.OK, says=says, reaches_working=reaches_working)
            cli = next(component for component in state.components if component.name == "cli")
            self.use(NetProbes).remember_connection(cluster, host, configured_addresses(cli))
            return finding(level=FindingLevel.OK, says=says)
        level = FindingLevel.WARN if connected else FindingLevel.BAD
        finding = partial(finding, connected=connected)
        if any(other.component == "cli" and other.what == ClientAspect.ADDRESSES and other.fix for other in findings):
            return finding(level=level, says=says, fix="fix the addresses of cli first")
        unhealthy_ids = self._unhealthy_ids(cluster, deadline)
        why = f"AWS reports {list_names(unhealthy_ids)} as unhealthy"
        mute_ids: Sequence[str] = ()
        if connected + len(unhealthy_ids) < len(cluster.active_hsms) and (
            mute_ids := sorted(self.use(SafetyChecks).failures(cluster).mute_ids)
        ):
            unhealthy_ids = (*unhealthy_ids, *mute_ids)
            why = f"the metrics of {list_names(mute_ids)} have stopped too"
        if connected + len(unhealthy_ids) >= len(cluster.active_hsms):
            says += f"; {why}"
            status = Command("status", cluster=cluster.cluster_id)
            reaches_working = self._misses_only_failed(cluster, HostView(host, connected), deadline, mute_ids)
            return finding(
                level=level, says=says, fix=status, unhealthy_hsms=unhealthy_ids, reaches_working=reaches_working
            )
        return finding(level=level, says=says, fix=self._unconnected_fix(cluster, host, probe))

    def _misses_only_failed(
        self, cluster: Cluster, view: HostView, deadline: float, mute_ids: Collection[str] = ()
    ) -> bool:
        """Return whether the number of a host's connections proves that it reaches every HSM that works."""

        def find_silent() -> frozenset[str]:
            metrics = RecentMetrics(self.connection, [cluster])
            hsm_ids = [hsm.hsm_id for hsm in cluster.active_hsms]
            health = metrics.samples(UNHEALTHY, hsm_ids)
            unhealthy_ids = {hsm_id for hsm_id, is_unhealthy in latest_hsm_counts(health).items() if is_unhealthy}
            uncounted_ids = uncounted_failures(health, metrics.samples(KEY_COUNT_METRIC, hsm_ids)).union(mute_ids)
            failed_ids = failed_hsm_ids(cluster, unhealthy_ids.union(mute_ids))
            return self.use(SilentHsms).find(cluster, view, failed_ids, uncounted_ids)

        try:
            silent_ids = run_within(find_silent, "CloudWatch", clock=self.clock, deadline=deadline)
        except HsmctlError:
            return False
        return view.connected >= max(1, cluster.member_count - len(silent_ids))

    def _unhealthy_ids(self, cluster: Cluster, deadline: float) -> tuple[str, ...]:
        """Return the ACTIVE HSMs that CloudWatch reports as unhealthy; none if it cannot be read."""
        hsm_ids = [hsm.hsm_id for hsm in cluster.active_hsms]
        read = partial(RecentMetrics(self.connection, [cluster]).samples, UNHEALTHY, hsm_ids)
        try:
            samples = run_within(read, "CloudWatch", clock=self.clock, deadline=deadline)
        except HsmctlError:
            return ()
        return tuple(hsm_id for hsm_id, is_unhealthy in latest_hsm_counts(samples).items() if is_unhealthy)

    def _unconnected_fix(self, cluster: Cluster, host: str, probe: Command) -> str:
        """Return the next step for a host that misses some HSMs: a probe, or what the last probe suggests."""
        now = self.clock.now()
        observations = recall_if_readable(self.connection.history, cluster.cluster_id, now).observations
        step = unconnected_step(host, probe, Situation(cluster=cluster, now=now, observations=observations))
        if step.command == probe:
            return probe
        support = f"{step.sentence.removesuffix('.')}: " + step.command
        return support + ". If that test is older than this fault, first repeat it: " + probe


def cluster_entries(component: Component, cluster_id: str | None = None) -> tuple[ConfiguredCluster, ...]:
    """Return the cluster entries in a component's configuration; empty if that cannot be read.

    If there are several and `cluster_id` is given, only that cluster's entry is returned. A single entry is returned
    whatever its id.
    """
    if component.configuration is None:
        return ()
    entries = component.configuration.clusters
    if cluster_id and len(entries) > 1:
        return tuple(entry for entry in entries if entry.cluster_id == cluster_id)
    return entries


def configured_addresses(component: Component, cluster_id: str | None = None) -> set[str]:
    """Return the addresses in the entries that `cluster_entries` selects."""
    return {address for entry in cluster_entries(component, cluster_id) for address in entry.addresses}


def _with_certificate_fault(findings: Sequence[ClientFinding]) -> set[str]:
    """Return the components for which a fault of the client certificate or its key is reported."""
    return {finding.component for finding in findings if finding.what == ClientAspect.CERTIFICATE and finding.fix}


def _unusable_pair(findings: Sequence[ClientFinding]) -> str:
    """Return why cloudhsm-cli cannot use its client certificate or key; empty if nothing is known against them."""
    errors = (finding for finding in findings if finding.component == "cli" and finding.level is FindingLevel.BAD)
    return next((error.says for error in errors if error.what == ClientAspect.CERTIFICATE), "")


def _readable_components(state: ClientState) -> set[str]:
    return {component.name for component in state.components if component.configuration}


def _is_setup_error(finding: ClientFinding) -> bool:
    """Return whether a finding is an error however many HSMs the cluster has."""
    return finding.level is FindingLevel.BAD and finding.what != ClientAspect.AVAILABILITY


def _may_follow_from_handover(finding: ClientFinding) -> bool:
    aspects = (ClientAspect.CONNECTION, ClientAspect.AVAILABILITY)
    return finding.level is not FindingLevel.OK and finding.what in aspects


def _excused_by(handover: HsmHandover, finding: ClientFinding) -> ClientFinding:
    """Leave a host unjudged for the HSM that has left during its check, or for being left with a single one."""
    applies = handover.leaves_one_hsm if finding.what is ClientAspect.AVAILABILITY else bool(handover.left_ids)
    if not (applies and _may_follow_from_handover(finding)):
        return finding
    return replace(finding, level=FindingLevel.OK, says=f"not judged, because {handover.says}", fix="", is_pending=True)
