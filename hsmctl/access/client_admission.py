"""Plans and runs `client add` and `client remove`.

`client add` allows a host in the cluster's security group, gets the steps for its CA and addresses from `ClientSetups`,
and tests the connection. If the network is in the way, it reports what `net explain` finds. `client remove` only
revokes the host's rules in the security group.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import override

from hsmctl.access.actions import AccessAction
from hsmctl.access.client_checks import ClientChecks
from hsmctl.access.client_setup import ClientSetups
from hsmctl.access.client_steps import CertificatePaths, ClientSteps
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.cluster_section import own_section
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import AlreadyExists, Conflict, HsmctlError
from hsmctl.base.evidence import Ok
from hsmctl.base.findings import FindingLevel
from hsmctl.base.polling import Wait
from hsmctl.base.settings.hints import config_unset
from hsmctl.base.text_format import list_names
from hsmctl.base.time_limit import end_of_limit, seconds_left
from hsmctl.change.action import Action, served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.operation import Operation, OperationFailed, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.admission import Admissions
from hsmctl.cluster.host_problems import HostProblems
from hsmctl.cluster.io.security_groups import AwsClusterGroups, revoke_command
from hsmctl.cluster.rules.admission import (
    ClientOrigin,
    InboundRule,
    is_admitted,
    is_part_of_host,
    is_rule_for_host,
    is_single_address,
    is_wider_than_host,
    may_need_rule,
)
from hsmctl.cluster.rules.host_tests import retired_host
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import ClientAspect
from hsmctl.host.rules.probe import ProbeAnswer
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.explain import explain, load
from hsmctl.net.host_probes import HostProbes
from hsmctl.net.rules.endpoint import parse_client_source
from hsmctl.net.rules.finding import FindingCode, NetFinding

_MAX_REPORTED_OBSTACLES = 3
"""The maximum number of network problems that are reported for one host."""


class ClientAdmissions(Service):
    """Plans and runs `client add` and `client remove`."""

    def playbook(self) -> Playbook:
        """Return the playbook that runs the steps of all client plans."""
        setup_playbook = self.use(ClientSteps).playbook()
        own_actions = served_by(self, AdmitHost, RevokeHost, ConnectHost)
        return replace(setup_playbook, actions={**setup_playbook.actions, **own_actions})

    def plan_add(
        self, cluster: Cluster, host: str, peers: Sequence[str] = (), ca: str = "", pair: CertificatePaths | None = None
    ) -> Plan:
        """Plan the rule, CA and addresses that a host still lacks, and a connection test.

        Planning needs no connection to an HSM. Before the initialization there is no test, because the HSM has no
        certificate that a client would accept.

        Raises Conflict if the cluster has no ACTIVE HSM, if there is nothing to do or test, or for the reasons of
        `ClientSetups.plan_set_up`.

        Args:
            peers: The peers to allow instead of the narrowest rule for the host.
            ca: The file of the customer CA; empty for the configured one.
            pair: The client certificate and key to configure for mutual TLS, if any.
        """
        cluster_id = cluster.cluster_id
        if not cluster.active_hsms:
            raise Conflict(
                f"{cluster_id} has no ACTIVE HSM", "a client needs one", Command("hsm add", cluster=cluster_id)
            )
        setup = self.use(ClientSetups).plan_set_up(cluster, host, ca, pair)
        if peers:
            new_peers: tuple[str, ...] | None = self.use(AwsClusterGroups).peers_without_rule(cluster, peers)
        else:
            new_peers = self.use(Admissions).missing_peers(cluster, host)
        steps = list(setup.steps)
        if new_peers:
            says = f"allow {', '.join(new_peers)} in the cluster's security group, {cluster.security_group}"
            steps.insert(
                0,
                AdmitHost(cluster=cluster_id, host=host, peers=new_peers).step(
                    says, short=f"allow {host} in the cluster's security group"
                ),
            )
        warnings = tuple(self._addition_warnings(cluster, host, new_peers))
        if cluster.state is ClusterState.UNINITIALIZED:
            untested = f"the connection is not tested, because {cluster_id} is not initialized yet"
            if not steps:
                raise AlreadyExists(
                    f"{host} is set up already", untested, Command("cluster init status", cluster=cluster_id)
                )
            warnings += (untested,)
        else:
            test = ConnectHost(cluster=cluster_id, host=host, peers=new_peers or ())
            steps.append(test.step(f"test that {host} connects to every HSM"))
        title = f"add client {host} to {cluster_id}"
        settings = self._host_settings(cluster, host)
        return replace(setup, title=title, steps=tuple(steps), warnings=warnings, settings=settings)

    def plan_remove(self, cluster: Cluster, host: str) -> Plan:
        """Plan to take back the rules that hsmctl added and only this host needs. The host itself is not contacted.

        Raises:
            Conflict: there is no such rule.
        """
        revocable, kept_rules = self.split_revocable_rules(cluster, host)
        kept_reasons = kept_rules.values()
        if not revocable:
            fix: str = Command("net exposure", cluster=cluster.cluster_id)
            if shared_rules := [rule for rule in kept_rules if rule.is_own and rule.peer != cluster.security_group]:
                fix += f"; only to cut off all of {shared_rules[0].peer}: " + revoke_command(cluster, shared_rules[0])
            why = "; ".join(kept_reasons) or f"no rule in {cluster.security_group} is known to be for it"
            raise Conflict(f"no rule to take back for {host}", why, fix)
        peers = tuple(rule.peer for rule in revocable)
        says = f"take back the rule for {', '.join(peers)} in {cluster.security_group}"
        step = RevokeHost(cluster=cluster.cluster_id, host=host, peers=peers).step(
            says, short=f"take back the rule for {host} in the security group"
        )
        warnings = [f"{host} can still connect: {reason}" for reason in kept_reasons]
        if not kept_reasons:
            warnings.append(f"applications on {host} can no longer connect to the HSMs")
        ranges = [peer for peer in peers if "/" in peer and not is_single_address(peer)]
        warnings += [f"the rule admits every other address in {peer} too" for peer in ranges]
        warnings.append(
            f"the files on {host} stay, with the HSMs' addresses; to remove it from the context: "
            + config_unset(f"clients.{host}")
        )
        warnings.append("to use it for another cluster: " + Command("client configure", host, cluster=Blank("CLUSTER")))
        title = f"remove client {host} from {cluster.cluster_id}"
        plan = self.connection.plan("client", title, None, (step,), subject=f"client-{host}", warnings=tuple(warnings))
        return replace(plan, checked_actions=(step.action,))

    def split_revocable_rules(self, cluster: Cluster, host: str) -> tuple[list[InboundRule], dict[InboundRule, str]]:
        """Return the host's rules that can be taken back, and why each of its other rules stays.

        A rule can go if hsmctl added it, it is not the one for the cluster's own group, and no other machine may
        need it. Each rule is judged as if the revocable ones before it were gone, so that two rules cannot stand in for
        each other.
        """
        admissions = self.use(Admissions)
        rules = self.use(AwsClusterGroups).inbound_rules(cluster)
        origins = admissions.origins(host)
        other_names = [entry.name for entry in self.connection.context_of(cluster).clients if entry.name != host]
        other_origins = {name: admissions.origins(name) for name in other_names}
        remaining = list(rules)
        revocable = []
        kept_rules = {}
        for rule in rules:
            if not is_rule_for_host(rule, host, origins):
                continue
            other_peers = [other.peer for other in remaining if other is not rule]
            dependent_hosts = [
                name for name in other_names if may_need_rule(other_origins[name], rule.peer, other_peers)
            ]
            reason = _reason_to_keep(rule, cluster, dependent_hosts)
            if not reason and is_wider_than_host(rule.peer, origins):
                reason = self._use_by_others(cluster, rule.peer, origins, other_peers)
            if reason:
                kept_rules[rule] = reason
            else:
                remaining.remove(rule)
                revocable.append(rule)
        return revocable, kept_rules

    def _use_by_others(
        self, cluster: Cluster, peer: str, origins: Sequence[ClientOrigin], other_peers: Sequence[str]
    ) -> str:
        """Say which machines beside the host, registered or not, only this peer's rule admits; empty if none."""
        interfaces = self.use(AwsClusterGroups).admitted_by(cluster, peer)
        if "/" in peer and not interfaces:
            return f"other hosts in {peer} may need its rule, and hsmctl cannot list them"
        hsm_interfaces = {hsm.eni_id for listed in self.account.describe_clusters() for hsm in listed.hsms}
        addresses = [
            interface.prefix.removesuffix("/32")
            for interface in interfaces
            if interface.interface_id not in hsm_interfaces
            and not is_part_of_host(interface, origins)
            and not is_admitted(interface, other_peers)
        ]
        if addresses:
            return f"{list_names(addresses)} may need the rule for {peer}"
        return ""

    def _addition_warnings(self, cluster: Cluster, host: str, new_peers: Sequence[str] | None) -> Iterator[str]:
        """Yield warnings about what would keep the host from connecting even after the plan has run.

        Args:
            new_peers: The peers that the plan allows; None if the host's origin is unknown.
        """
        if new_peers is None:
            yield (
                f"no rule is added, because {host} has no source in this account and region; "
                "if the cluster's security group does not allow it yet, add --admit PREFIX"
            )
        origins = self.use(Admissions).origins(host)
        will_be_admitted = bool(new_peers) and (
            not origins or any(is_admitted(origin, new_peers or ()) for origin in origins)
        )
        obstacles, unread = self.network_obstacles(cluster, host)
        # The missing rule in the cluster's security group is no obstacle if this plan adds it.
        if will_be_admitted:
            obstacles = [finding for finding in obstacles if finding.code is not FindingCode.SG_INGRESS_NO_MATCH]
        for finding in obstacles[:_MAX_REPORTED_OBSTACLES]:
            yield f"{host} will not connect: {_finding_text(finding)}; fix: " + finding.fix
        if unread and not obstacles:
            yield f"could not check the network between {host} and the HSMs: {unread}"

    def _host_settings(self, cluster: Cluster, host: str) -> NewSettings | None:
        """Return the setting that lists the host for this cluster; None if it is already one of its hosts."""
        if host in self.connection.host_names(cluster, [host]):
            return None
        section = own_section(self.context, cluster, self.account.describe_clusters)
        return NewSettings(
            about=f"{host} as a host of the cluster", values={"clients": host}, section=section, add=True
        )

    def network_obstacles(self, cluster: Cluster, host: str) -> tuple[list[NetFinding], str]:
        """Return the findings of `net explain` that block the host, and why the analysis is incomplete.

        The reason names the first data that could not be read (`holes`); it is empty if everything could be read. A
        host without a `source` setting cannot be analyzed, and has neither findings nor a reason.
        """
        source = next((entry.source for entry in self.context.clients if entry.name == host), "")
        if not source:
            return [], ""
        client = parse_client_source(source, host)
        endpoints = Endpoints(cluster=without_absent_hsms(cluster), clients=(client,), families=client.families or (4,))
        try:
            collection = self.use(NetCollector).collect(endpoints)
            inquiry = load(collection.document)
        except HsmctlError as error:
            return [], str(error)
        pairs = explain(replace(inquiry, families=endpoints.families, asked=None, expects_hosts=True)).pairs
        by_fix = {finding.fix: finding for pair in pairs for finding in pair.findings if finding.blocks}
        unread_reason = next((f"{hole.action}: {hole.why}" for hole in collection.holes), "")
        return list(by_fix.values()), unread_reason


@dataclass(frozen=True, kw_only=True)
class _AdmissionStep(Action[ClientAdmissions]):
    """A step about a cluster, a client host, and the peers to allow or revoke."""

    cluster: str
    host: str
    peers: tuple[str, ...] = ()


class AdmitHost(_AdmissionStep):
    """Allows the peers in the cluster's security group."""

    action = AccessAction.ADMIT_HOST
    permissions = ("ec2:AuthorizeSecurityGroupIngress",)
    impact = Impact.NONE
    is_repeatable = True

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "calling AuthorizeSecurityGroupIngress"
        self.service.use(AwsClusterGroups).admit(self.service.account.cluster(self.cluster), self.peers, self.host)
        return {"allowed": ", ".join(self.peers)}


class RevokeHost(_AdmissionStep):
    """Takes back the rules for the peers."""

    action = AccessAction.REVOKE_HOST
    permissions = ("ec2:RevokeSecurityGroupIngress",)
    impact = Impact.REMOVES_ACCESS
    is_repeatable = True

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        """Refuse if no rule can be taken back any more, unless an earlier attempt may have done that."""
        if operation.changed:
            return ()
        return self.service.plan_remove(self.service.account.cluster(self.cluster), self.host).checks

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Take back those of the planned rules that are still there, and that no other client needs by now."""
        cluster = self.service.account.cluster(self.cluster)
        yield "calling RevokeSecurityGroupIngress"
        revocable, kept_rules = self.service.split_revocable_rules(cluster, self.host)
        for rule in revocable:
            if rule.peer in self.peers:
                self.service.use(AwsClusterGroups).revoke(cluster, rule)
        self.service.use(HostProblems).store(self.cluster, [retired_host(self.host)])
        return {"cluster_id": self.cluster, "kept": "; ".join(kept_rules.values())}


class ConnectHost(_AdmissionStep):
    """Tests that the host connects to every HSM."""

    action = AccessAction.CONNECT_HOST
    effect = Effect.WAIT
    impact = Impact.NONE

    @override
    def uses(self, results: StepResults) -> Uses:
        return Uses(clients=(self.host,))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Test the connection. Its failure ends the operation, because running the command again does what is left.

        Raises:
            OperationFailed: the host does not connect to every ACTIVE HSM.
        """
        host = self.host
        cluster = self.service.account.cluster(self.cluster)
        yield f"connecting from {host}"
        connects, says, fix = self._test_connection(cluster, host)
        if connects:
            return {"cluster_id": self.cluster, "client": host, "connection": says}
        obstacles, _unread = self.service.network_obstacles(cluster, host)
        if obstacles:
            says = "; ".join(map(_finding_text, obstacles[:_MAX_REPORTED_OBSTACLES]))
            details = Command("net explain", cluster=self.cluster, options={"--client": host})
            fix = (
                obstacles[0].fix
                + "; then run again: "
                + Command("client add", host, cluster=self.cluster, repeats=True)
                + ". For the whole path: "
                + details
            )
        raise OperationFailed(f"{host} is configured, but does not connect to every HSM", says, fix)

    def _test_connection(self, cluster: Cluster, host: str) -> tuple[bool, str, str]:
        """Return whether the host connects, what was seen, and the next step if it does not.

        The connection test of `client check` decides. A host without cloudhsm-cli has no such finding; there it is
        enough that every HSM answers a probe with TLS.
        """
        ((_, outcome),) = self.service.use(ClientChecks).check(cluster, [host], seconds=seconds_left(), connect=True)
        if not isinstance(outcome, Ok):
            return False, str(outcome.error), outcome.error.hint
        for finding in outcome.value:
            if finding.what == ClientAspect.CONNECTION:
                return finding.level is FindingLevel.OK, finding.says, finding.fix
        deadline = end_of_limit(self.service.clock)
        probes = self.service.use(HostProbes).probe(cluster, [host], deadline=deadline)
        answers = [isinstance(probe, Ok) and probe.value.answer is ProbeAnswer.OPEN_TLS_SERVER for _, probe in probes]
        says = f"{sum(answers)} of {len(answers)} HSMs answer with TLS; more cannot be tested without cloudhsm-cli"
        return (
            bool(answers) and all(answers),
            says,
            Command("net probe", cluster=cluster.cluster_id, options={"--client": host}),
        )


def _reason_to_keep(rule: InboundRule, cluster: Cluster, dependent_hosts: Sequence[str]) -> str:
    """Return why a rule must stay, or an empty string if it can be revoked."""
    if rule.peer == cluster.security_group:
        return f"it is a member of the cluster's security group, {rule.peer}"
    if not rule.is_own:
        return f"hsmctl did not add the rule for {rule.peer}"
    if dependent_hosts:
        return f"{list_names(dependent_hosts)} may need the rule for {rule.peer}"
    return ""


def _finding_text(finding: NetFinding) -> str:
    return f"{finding.sentence.removesuffix('.')} ({finding.code})"
