"""Checks that each client host could still connect with mutual TLS after a change.

The check runs before mTLS is enforced, a trust anchor is removed or a certificate is configured, and before a host
joins a cluster or a backup is restored.

The result is preconditions for the plan. A host that would be cut off gives a failed one, which refuses the change. A
host *in doubt*, for which the answer is uncertain, gives one that is marked unknown and only names it.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from hsmctl.access.client_checks import BEFORE_TLS, ClientChecks
from hsmctl.access.mtls_policy import MtlsPolicies
from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.base.command import Blank, Command, waive
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.evidence import Failed, Grade, Ok
from hsmctl.base.fanout import fan_out
from hsmctl.base.findings import FindingLevel
from hsmctl.base.text_format import and_more
from hsmctl.base.time_limit import end_of_limit
from hsmctl.change.rules.plan import Plan, Precondition
from hsmctl.cluster.clusters import Clusters
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import ClientAspect, ClientState, certificate_command
from hsmctl.host.rules.mtls import HostTrust, MtlsPolicy
from hsmctl.host.rules.probe import PORTS
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.rules.endpoint import parse_client_source
from hsmctl.net.rules.exposure import Registered, find_exposure

ALLOW_UNREACHABLE = "--allow-unreachable"
_TLS_ASPECTS = (ClientAspect.CERTIFICATE, ClientAspect.CA, ClientAspect.LIBRARY)


class MtlsGuard(Service):
    """Builds the preconditions on mutual TLS; there are none if every host is sure to connect."""

    def check_policy(
        self, cluster: Cluster, new_policy: MtlsPolicy, before: MtlsPolicy | None = None
    ) -> tuple[Precondition, ...]:
        """Check every client host of the cluster against the policy that applies after a change.

        Each host is read, and its certificates are judged against the new anchors. A host that is configured only for
        other clusters passes, because the change cannot affect it.

        A host with a certificate uses it whether or not mTLS is enforced, and AWS drops the connections of a removed
        anchor. A host that does not answer refuses the change too, unless mTLS is known not to be enforced; it is then
        only named, like a client on which hsmctl has no login. `--allow-unreachable` can waive every refusal.

        Args:
            before: The policy before the change. If it is given, a certificate that it already rejects is no objection.
                Otherwise a host's programs must also be able to start, since only that proves their certificates.
        """
        policies = self.use(MtlsPolicies)

        def judge_host(host: str) -> HostTrust:
            state = self.connection.clients.inspect(host)
            if self.use(ClientChecks).other_served_clusters(cluster, state):
                return HostTrust(host=host)
            trust = policies.judge_certificates(state, cluster.cluster_id, new_policy.anchors)
            if before is None:
                return self._with_failed_starts(cluster, state, trust)
            if trust.problems:
                earlier_problems = policies.judge_certificates(state, cluster.cluster_id, before.anchors).problems
                new_problems = {name: why for name, why in trust.problems.items() if name not in earlier_problems}
                return replace(trust, problems=new_problems)
            return trust

        hosts = self.connection.host_names(cluster, self.connection.clients.names())
        outcomes = dict(fan_out(hosts, judge_host, clock=self.clock))
        trusts = []
        for host in hosts:
            outcome = outcomes[host]
            if isinstance(outcome, Failed):
                trusts.append(HostTrust(host=host, unread=str(outcome.error)))
            else:
                trusts.append(outcome.value)
        without_login = [entry.name for entry in self.connection.context_of(cluster).clients if entry.name not in hosts]
        strict_policy = replace(new_policy, is_enforced=True)
        checks = _connectivity_preconditions(trusts, strict_policy)
        # Reading the enforcement needs a login, so it is done only if the answer matters.
        if (
            any(check.unknown for check in checks)
            and policies.with_enforcement(cluster, new_policy).is_enforced is not False
        ):
            fix = "find out why it cannot be read: " + Command("client check", cluster=cluster.cluster_id)
            checks = tuple(replace(check, holds=False, fix=fix) if check.unknown else check for check in checks)
        unreadable = [HostTrust(host=host, unread="hsmctl has no login there") for host in without_login]
        notes = (*_connectivity_preconditions(unreadable, strict_policy), *_untested_preconditions(trusts))
        return (*map(allow_unreachable_waiver, checks), *notes)

    def _with_failed_starts(self, cluster: Cluster, state: ClientState, trust: HostTrust) -> HostTrust:
        """Add the components that cannot use their key, certificate or CA file, and a library that does not start."""
        checks = self.use(ClientChecks)
        findings = checks.configuration_findings(cluster, state)
        if not trust.problems:
            findings += checks.library_findings(cluster, state, findings, end_of_limit(self.clock))
        errors = [finding for finding in findings if finding.level is FindingLevel.BAD and finding.what in _TLS_ASPECTS]
        errors = [error for error in errors if error.component not in trust.problems and not error.is_of_observer]
        return replace(
            trust,
            problems={**trust.problems, **{error.component: error.says for error in errors}},
            fix=errors[0].fix if errors and not trust.problems else "",
            untested=next((finding.says for finding in findings if finding.is_untested or finding.is_of_observer), ""),
        )

    def check_sources(self, cluster: Cluster) -> Precondition:
        """Check that the network lets only registered clients reach the HSMs; any other may lack a certificate."""
        check = Precondition(
            what="only registered clients can reach the HSMs",
            problem="hosts other than the registered clients may reach the HSMs",
            holds=False,
            grade=Grade.INFERRED,
            fix="list the sources: "
            + Command("net exposure", cluster=cluster.cluster_id)
            + ", then register them as clients, or "
            + waive("--allow-sources", "add"),
            waiver="--allow-sources",
        )
        try:
            sources = self._other_sources(cluster)
        except HsmctlError as error:
            return replace(check, unknown=True, why=str(error))
        return replace(check, holds=not sources, why=", ".join(sources))

    def _other_sources(self, cluster: Cluster) -> list[str]:
        """Return the unregistered sources that reach the HSMs, and what could not be checked."""
        entries = self.use(ExpectedClients).entries(cluster)
        clients = tuple(parse_client_source(entry.source, entry.name) for entry in entries if entry.source)
        families = dict.fromkeys(family for client in clients for family in client.families or (4,))
        ends = Endpoints(cluster=without_absent_hsms(cluster), clients=clients, families=tuple(families) or (4,))
        snapshot = self.use(NetCollector).collect_exposure(ends).snapshot
        exposure = find_exposure(
            snapshot, Registered(clients=clients, hsms=ends.hsms), tuple(PORTS), members_known=True
        )
        gaps = [gap.sentence.removesuffix(".") for gap in exposure.gaps]
        if len(gaps) > 1:
            gaps = [gaps[0], f"{and_more(len(gaps) - 1)} could not be checked"]
        return [*(access.source.name for access in exposure.opened), *gaps]

    def check_host(self, cluster: Cluster, state: ClientState, new_path: str = "") -> tuple[Precondition, ...]:
        """Check a host that joins a cluster, or that gets the certificate at `new_path` on the host.

        There is nothing to check before the cluster is initialized (`BEFORE_TLS`). If the policy is unknown, or only
        derived from the journal because no host connects, the lenient rules of `_check_unconnected` apply. Otherwise
        the host's certificates are judged against the anchors. A client that has a certificate uses mTLS whether or
        not it is enforced, so a new one must be trusted. AWS does not say what a cluster without anchors does with it.
        """
        if cluster.state in BEFORE_TLS:
            return ()
        policies = self.use(MtlsPolicies)
        policy = policies.current(cluster)
        if policy is None or policy.is_derived:
            checks = self._check_unconnected(cluster, state, policy, new_path)
        elif policy.anchors:
            trust = policies.judge_certificates(state, cluster.cluster_id, policy.anchors, new_path)
            if new_path:
                policy = replace(policy, is_enforced=True)
            elif trust.problems:
                policy = policies.with_enforcement(cluster, policy)
            checks = _connectivity_preconditions([trust], policy)
        elif new_path:
            doubt = "the cluster has no trust anchor, and may reject every client certificate"
            checks = _connectivity_preconditions([HostTrust(host=state.host, unread=doubt)], None)
        else:
            return ()
        if not new_path:
            return checks
        register = Command("mtls register", Blank("FILE"), cluster=cluster.cluster_id)
        fix = "give a valid certificate of a registered CA, or first register its CA: " + register
        return tuple(replace(check, fix=fix) for check in checks)

    def _check_unconnected(
        self, cluster: Cluster, state: ClientState, derived: MtlsPolicy | None, new_path: str
    ) -> tuple[Precondition, ...]:
        """Check a host of a cluster whose policy cannot be read, because no host connects to it.

        The change may be the only way to connect again. So it is refused only if the certificate at `new_path` is
        faulty in itself, for example expired. `derived` is the policy according to the journal, which may be outdated,
        so a host that it rejects is only in doubt.
        """
        policies = self.use(MtlsPolicies)
        doubt = ""
        if new_path:
            own_trust = policies.judge_certificates(state, cluster.cluster_id, None, new_path)
            if own_trust.problems:
                return _connectivity_preconditions([own_trust], None)
            doubt = "no host could read the trust anchors"
        if derived and derived.anchors and derived.is_enforced is not False:
            doubt = policies.judge_certificates(state, cluster.cluster_id, derived.anchors, new_path).reason or doubt
        return _connectivity_preconditions([HostTrust(host=state.host, unread=doubt)], None)

    def check_restore(self, backup: Backup, states: Iterable[ClientState]) -> tuple[Precondition, ...]:
        """Check hosts against the trust anchors and the enforcement that come back with a backup.

        The backup's policy is reconstructed from the original cluster and from the journal. That misses changes made
        elsewhere, so a certificate is in doubt unless the journal shows its trust anchor. A doubt refuses nothing, and
        there is none without a sign of mutual TLS.
        """
        policies = self.use(MtlsPolicies)
        policy = policies.policy_of_backup(backup)
        original_id = backup.source_cluster or backup.cluster_id
        has_changed = policies.has_changed_since(backup)
        if policy and not policy.anchors and not has_changed:
            return ()
        states = tuple(states)
        checks: tuple[Precondition, ...] = ()
        if policy and policy.anchors:
            trusts = [policies.judge_certificates(state, original_id, policy.anchors) for state in states]
            checks = _connectivity_preconditions(trusts, policy)
            judged_hosts = {trust.host for trust in trusts if trust.problems or trust.unread}
            states = tuple(state for state in states if state.host not in judged_hosts)
        doubts = [HostTrust(host=state.host, unread=policies.restore_doubt(backup, state)) for state in states]
        checks += _connectivity_preconditions(doubts, None)
        if policy is None and not checks and (has_changed or policies.should_have_readable_anchors(original_id)):
            why = f"the trust anchors of {original_id} could not be read"
            return (Precondition(what="the backup's mutual TLS accepts the hosts", holds=True, unknown=True, why=why),)
        fix = (
            "restore a newer backup, or give the host a certificate of a CA that was registered when this one was "
            "taken; run there: configure-cli --client-cert-hsm-tls-file FILE --client-key-hsm-tls-file FILE"
        )
        return tuple(replace(check, fix=fix) for check in checks)

    def add_restore_warnings(self, plan: Plan, backup_id: str) -> Plan:
        """Return the plan with a warning about the original cluster's hosts that a restore would reject.

        The plan of a restore sets up no host, so this does not refuse it. Hosts in doubt are named among its checks.
        """
        backup = self.use(Clusters).backup(backup_id)
        checks = self.check_restore(backup, self._read_hosts(backup.source_cluster or backup.cluster_id))
        warnings = [f"{check.problem}: {check.why}" for check in checks if not check.holds]
        doubts = [check for check in checks if check.holds]
        return replace(plan, warnings=(*plan.warnings, *warnings), preconditions=(*plan.preconditions, *doubts))

    def _read_hosts(self, cluster_id: str) -> Iterator[ClientState]:
        """Yield the hosts of a cluster that answer; none is asked before the first is needed."""
        try:
            hosts = self.connection.host_names(cluster_id, self.connection.clients.names())
        except Conflict, UsageError:  # the cluster is gone, and its settings are found by its name
            hosts = self.connection.clients.names()
        outcomes = dict(fan_out(hosts, self.connection.clients.inspect, clock=self.clock))
        yield from (outcome.value for outcome in map(outcomes.get, hosts) if isinstance(outcome, Ok))


def allow_unreachable_waiver(check: Precondition) -> Precondition:
    """Let the option --allow-unreachable waive a failed check, for a command that has this option."""
    if check.holds:
        return check
    return replace(check, waiver=ALLOW_UNREACHABLE, fix=check.fix + ", or " + waive(ALLOW_UNREACHABLE, "add"))


def _untested_preconditions(trusts: Sequence[HostTrust]) -> Iterator[Precondition]:
    """Name the hosts that pass, but on which something could not be tested. That refuses nothing."""
    if notes := {trust.host: trust.untested for trust in trusts if trust.untested and not trust.problems}:
        why = "; ".join(f"{host}: {note}" for host, note in notes.items())
        yield Precondition(what=f"applications on {', '.join(notes)} can start", holds=True, unknown=True, why=why)


def _connectivity_preconditions(trusts: Sequence[HostTrust], policy: MtlsPolicy | None) -> tuple[Precondition, ...]:
    """Return a failed precondition for the hosts that would be cut off, and one for those in doubt.

    If mTLS is enforced, any problem cuts the host off. If that is unknown, a rejected certificate cuts it off, and a
    missing one leaves it in doubt. If mTLS is not enforced, a missing certificate is fine, and a rejected one leaves
    the host in doubt. An unread host without problems is in doubt, unless mTLS is known not to be enforced.

    Args:
        policy: The policy to judge by; None if it is unknown.
    """
    is_enforced = policy.is_enforced if policy else None
    cut_off = []
    doubts = {}
    for trust in trusts:
        if not trust.problems:
            if trust.unread and is_enforced is not False:
                doubts[trust.host] = trust.unread
        elif is_enforced:
            cut_off.append(trust)
        elif trust.lacks_only_certificates:
            if is_enforced is None:
                doubts[trust.host] = f"{trust.reason}, and whether mTLS is enforced could not be read"
        elif is_enforced is None:
            cut_off.append(trust)
        else:  # AWS does not say whether an HSM that needs no certificate ignores a bad one
            doubts[trust.host] = f"{trust.reason}; the HSMs may reject it although mTLS is not enforced"
    checks = []
    if cut_off:
        names = ", ".join(trust.host for trust in cut_off)
        checks.append(
            Precondition(
                what=f"{names} can connect afterwards",
                problem=f"{names} could not connect afterwards",
                holds=False,
                grade=Grade.INFERRED,
                why="; ".join(f"{trust.host}: {trust.reason}" for trust in cut_off),
                inputs={"hosts": " ".join(trust.host for trust in cut_off)},
                fix=cut_off[0].fix or "first set a certificate: " + certificate_command(cut_off[0].host),
            )
        )
    if doubts:
        why = "; ".join(f"{host}: {doubt}" for host, doubt in doubts.items())
        checks.append(
            Precondition(
                what=f"{', '.join(doubts)} can connect afterwards",
                holds=True,
                unknown=True,
                why=why,
                inputs={"hosts": " ".join(doubts)},
            )
        )
    return tuple(checks)
