"""Updates the HSM addresses on client hosts while HSMs are added or deleted (`--update-clients`).

A client starts only if one of its configured addresses is an HSM, and a new HSM gets a new address.
`ClientUpdates.choice` takes a plan that changes HSMs and returns its variants: one updates all hosts, one only warns,
and the default updates just the hosts that would lose their last valid address. In each, the last step reads the hosts
again, reports on them and stores their problems for `status`.

A host is *outdated* if its addresses are not exactly those of the HSMs, and *stranded* if one of its SDK components has
no valid address at all.
"""

import json
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import partial
from typing import ClassVar, override

from hsmctl.access.actions import AccessAction
from hsmctl.access.client_setup import ClientSetups
from hsmctl.access.client_steps import CertificatePaths, ClientSteps, address_step, certificate_steps
from hsmctl.access.new_hsm_reach import NewHsmReach, check_new_hsm_is_reached
from hsmctl.access.reach_check import missed_hsm_ids, with_check_of_deletion
from hsmctl.access.recheck import Rechecks
from hsmctl.aws.cluster import Cluster, Hsm, usual_address
from hsmctl.base.command import SAME_CLUSTER, Command, OptionAdvice, waive
from hsmctl.base.errors import HsmctlError, Partial, Unreachable
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.polling import Wait, outlast_outage
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.change.action import Action, served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.client_options import ALLOW_STALE
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.shared_inputs import ClusterAddresses
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.host_problems import HostProblems
from hsmctl.cluster.hsms import ONE_HSM_WARNING
from hsmctl.cluster.key_availability import KeyAvailability
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.client_ownership import STRANDED, OwnEntry, Ownership
from hsmctl.cluster.rules.host_tests import CLI, WHOLE_HOST, FurtherAspect, HostResults, HostTest
from hsmctl.cluster.rules.hsm_steps import HsmCreation, HsmDeletion
from hsmctl.cluster.rules.safety_checks import existing_hsms, has_keys
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import UNCONFIGURED, ClientAspect, ClientState, expected_addresses
from hsmctl.host.rules.serving import hsm_addresses
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.state.rules.observation import Topic
from hsmctl.sync.removing.removal_check import RemovalCheck
from hsmctl.sync.rules.removing.last_copy import LastCopyInputs

_LEFT_BEHIND = "clients_left_behind"
"""The result that names the hosts which an update has left without a valid address, as a JSON list."""
_NOT_UPDATED = "clients_not_updated"
"""The result that names the hosts whose failed update the operator has accepted."""
_LAST_ACTIONS = (
    ClusterAction.WAIT_HSM,
    ClusterAction.WAIT_GONE,
    ClusterAction.WAIT_BACKUP,
    ClusterAction.CHECK_ADDRESSES,
    ClusterAction.FINISH_REPAIR,
    AccessAction.UPDATE_CLIENTS,
)
"""The steps with which a change of HSMs can end."""


class RequiredHosts(StrEnum):
    """The hosts that must have a valid address after an update."""

    KNOWN = "known"
    """The hosts that are known to belong to the cluster."""
    ALL = "all"
    """Also the hosts that cannot be read, or whose addresses belong to no known cluster."""


@dataclass(frozen=True, kw_only=True)
class ReportInputs(Inputs):
    """What the last step of a plan requires of the client hosts."""

    required_hosts: RequiredHosts | None = None
    allow_stale: str = ""
    """The reason for accepting hosts without a valid address."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanChoice:
    """One change of HSMs, planned with updates of the client hosts and without them."""

    updating: Plan
    leaving_alone: Plan
    default: Plan
    """For an operator who has chosen neither: it strands no host."""

    def updating_plan(self, reason: str) -> Plan:
        """Return the updating plan; with a reason, it accepts hosts that cannot be updated."""
        inputs = replace(ReportInputs.of(self.updating.steps[-1].inputs), allow_stale=reason)
        plan = _with_creations(self.updating, lambda creation: replace(creation, stale_reason=reason or None))
        return _with_last_inputs(plan, inputs).with_waivers({ALLOW_STALE: reason})

    def default_plan(self, reason: str) -> Plan:
        """Return the default plan; with a reason, it strands the hosts that cannot be updated, and no others."""
        return self.default.with_waivers({ALLOW_STALE: reason})


@dataclass(frozen=True, slots=True)
class _ClassifiedHosts:
    """The client hosts of a cluster, grouped by whether they can be updated.

    They are in the order of the settings. The hosts of other clusters appear only in `states`, unless they are
    unreadable.
    """

    serving: dict[str, list[OwnEntry]] = field(default_factory=dict)
    """By host, the entries for the cluster that a configure tool writes, so that hsmctl can update them."""
    unmanaged: dict[str, list[OwnEntry]] = field(default_factory=dict)
    """The entries for the cluster that no configure tool writes."""
    tunneled: list[str] = field(default_factory=list)
    """The hosts that connect through a tunnel, whose addresses must not be changed."""
    unowned: list[str] = field(default_factory=list)
    """The hosts with addresses of no known cluster."""
    locked: dict[str, ClientState] = field(default_factory=dict)
    """Those of the serving hosts whose files hsmctl's login cannot change."""
    unread: dict[str, HsmctlError] = field(default_factory=dict)
    """The error of each host that could not be read, or has an unreadable configuration."""
    states: list[ClientState] = field(default_factory=list)
    """All hosts that were read."""

    @property
    def entries(self) -> dict[str, list[OwnEntry]]:
        """Return all entries for the cluster, by host."""
        names = self.serving | self.unmanaged
        return {host: [*self.serving.get(host, ()), *self.unmanaged.get(host, ())] for host in names}


class ClientUpdates(Service):
    """Adds the client hosts to plans that add or delete HSMs, and runs that part of them."""

    def choice(self, plan: Plan) -> PlanChoice | None:
        """Return the plan with and without updates of the hosts; None if it changes no HSM that clients use.

        A plan that removes all HSMs leaves no address to write, so all variants are the same and only warn.

        The updating variant ends as partly done if a host of the cluster is left without a valid address. If the plan
        keeps the cluster's size, or gives HSMs to a cluster without ACTIVE ones, that also applies to hosts that cannot
        be read or assigned to a cluster (`RequiredHosts.ALL`).
        """
        if (
            plan.noun != "cluster"
            or not plan.cluster_id
            or not (_creations(plan) or _deletions(plan) or _keeps_size(plan))
        ):
            return None
        cluster = self.account.cluster(plan.cluster_id)
        if not has_keys(cluster) or not self._host_names(cluster):
            return None
        hosts = self._read_and_classify_hosts(cluster)
        if not _creations(plan) and not _remaining_hsms(cluster, _deleted_ids(plan)):
            parking = _with_final_report(_with_warnings(plan, _parking_warnings(hosts)), cluster)
            parking = self._require_host_for_key_checks(parking, cluster, hosts)
            return PlanChoice(updating=parking, leaving_alone=parking, default=parking)
        plan = _with_warnings(_with_availability_warnings(plan, hosts), _skipped_warnings(cluster, hosts))
        required = ReportInputs(required_hosts=RequiredHosts.KNOWN)
        if _keeps_size(plan) or not cluster.active_hsms:
            required = ReportInputs(required_hosts=RequiredHosts.ALL)
        leaving_alone = self._require_host_for_key_checks(
            _with_stale_host_warnings(plan, cluster, hosts), cluster, hosts
        )
        if self.context.update_clients:
            leaving_alone = _with_creations(leaving_alone, lambda creation: replace(creation, skips_clients=True))
        updating = _with_creations(plan, lambda creation: replace(creation, updates_clients=True))
        updating = _with_refusals(updating, _unmanaged_checks(plan, cluster, hosts))
        return PlanChoice(
            updating=_with_last_inputs(_with_final_report(_with_update_steps(updating, hosts), cluster), required),
            leaving_alone=_with_final_report(leaving_alone, cluster),
            default=_with_final_report(self._stranding_no_host(plan, cluster, hosts), cluster),
        )

    def _stranding_no_host(self, plan: Plan, cluster: Cluster, hosts: _ClassifiedHosts) -> Plan:
        """Update the hosts whose last valid address the plan deletes, and refuse it for those that cannot be."""
        names = _losing_last_address(plan, cluster, hosts.serving)
        locked = _ClassifiedHosts(locked={host: hosts.locked[host] for host in names if host in hosts.locked})
        plan = _with_refusals(plan, (*_cannot_update_checks(locked), *_unmanaged_checks(plan, cluster, hosts)))
        updated = {host: hosts.serving[host] for host in names if host not in hosts.locked}
        others = {host: entries for host, entries in hosts.serving.items() if host not in updated}
        plan = _with_stale_host_warnings(plan, cluster, replace(hosts, serving=others))
        if updated:
            return _with_update_steps(plan, _ClassifiedHosts(serving=updated))
        return self._require_host_for_key_checks(plan, cluster, hosts)

    def as_in(self, plan: Plan, confirmed: Plan) -> Plan:
        """Return the same variant of the plan as the `confirmed` one is."""
        choice = self.choice(plan)
        if choice is None:
            return plan
        if all(step.action != AccessAction.UPDATE_CLIENTS for step in confirmed.steps):
            return choice.leaving_alone
        report = ReportInputs.of(confirmed.steps[-1].inputs)
        return choice.updating_plan(report.allow_stale) if report.required_hosts else choice.default

    def _require_host_for_key_checks(self, plan: Plan, cluster: Cluster, hosts: _ClassifiedHosts) -> Plan:
        """Add a failed precondition if the plan would stop halfway for lack of a connected host.

        If the settings have a stored login (`reads_keys`), the keys are listed through a client host before each
        deletion, so that no last copy is lost. That needs a host with the address of an HSM that still exists at the
        last of these checks. Without an update, the hosts may know only HSMs that are deleted by then.
        """
        deleted_ids = _deleted_before_last_key_check(plan)
        if not deleted_ids or not hosts.serving or not self.use(RemovalCheck).reads_keys(cluster):
            return plan
        kept_addresses = _addresses(_remaining_hsms(cluster, deleted_ids))
        configured = {
            address
            for entries in hosts.serving.values()
            for own_entry in entries
            for address in own_entry.entry.addresses
        }
        if configured & kept_addresses:
            return plan
        names = list(hosts.serving)
        obstacle = Precondition(
            what="a client host can check the keys before each deletion",
            problem="no client host could check the keys before the last deletions",
            holds=False,
            why=f"the addresses on {list_names(names)} are those of HSMs that are deleted before",
            fix="first run " + _configure_command(names, cluster),
        )
        return replace(plan, preconditions=(*plan.preconditions, obstacle))

    def extend_playbook(self, playbook: Playbook) -> Playbook:
        """Return the cluster playbook, extended by the update step and by the final report on the hosts."""
        actions = {**playbook.actions, **served_by(self, UpdateClients)}

        def check_result(plan: Plan, results: StepResults) -> None:
            check_new_hsm_is_reached(plan, results)
            playbook.check_result(plan, results)
            _check_no_host_left_behind(plan, results)

        return replace(playbook, actions=actions, around_run=self._run_and_report, check_result=check_result)

    def _host_names(self, cluster: Cluster) -> tuple[str, ...]:
        return self.connection.host_names(cluster, self.connection.clients.names())

    def _read_and_classify_hosts(self, cluster: Cluster) -> _ClassifiedHosts:
        names = self._host_names(cluster)
        outcomes = dict(fan_out(names, self._read_host_with_retry, clock=self.clock))
        owners = self.use(ClientSetups).ownership()
        hosts = _ClassifiedHosts()
        for name in names:
            outcome = outcomes[name]
            if isinstance(outcome, Failed):
                hosts.unread[name] = outcome.error
            else:
                hosts.states.append(outcome.value)
                _classify(hosts, outcome.value, cluster, self.with_listed_ownership(owners, outcome.value, cluster))
        return hosts

    def _read_host_with_retry(self, host: str) -> ClientState:
        """Read a host, with one retry: a lost connection must not leave it out of the whole change."""
        try:
            return self.connection.clients.inspect(host)
        except Unreachable:
            return self.connection.clients.inspect(host)

    def with_listed_ownership(self, owners: Ownership, state: ClientState, cluster: Cluster) -> Ownership:
        """Count a host's unknown addresses as this cluster's, if the settings list the host only for it.

        A machine without the journal, such as a CI runner, cannot tell otherwise. Only a section that is named by the
        cluster's id counts, because other regions can reuse names.
        """
        section_names = [
            name for name, section in self.context.cluster.items() if state.host in (section.clients or ())
        ]
        if section_names != [cluster.cluster_id] or owners.configured_cluster_ids(state):
            return owners
        # `former` maps an address that no HSM has now to the cluster that had it last.
        return replace(owners, former=dict.fromkeys(_configured_addresses(state), cluster.cluster_id))

    def _run_and_report(self, step: Step, results: StepResults, run: Wait[StepResults]) -> Wait[StepResults]:
        """Run a step; if it is the last of its plan, then read the hosts and add a report to its results.

        The last step is recognized by the inputs that `_with_final_report` has added.
        """
        step_results = yield from run
        if step.action not in _LAST_ACTIONS or ClusterAddresses.of(step.inputs).cluster_addresses is None:
            return step_results
        cluster = yield from outlast_outage(partial(self.account.cluster, results["cluster_id"]), self.clock)
        if not _remaining_hsms(cluster, ()):  # a parked cluster has no addresses to configure
            return step_results
        yield "reading the client hosts"
        report = yield from outlast_outage(partial(self._final_report, cluster, step, results), self.clock)
        return {**step_results, **report}

    def _final_report(self, cluster: Cluster, step: Step, results: StepResults) -> StepResults:
        """Read the hosts, store their problems, and return what the plan says about them."""
        hsms = _remaining_hsms(cluster, ())
        hosts = self._read_and_classify_hosts(cluster)
        required = ReportInputs.of(step.inputs)
        left_behind = self._hosts_without_valid_address(cluster, hsms, hosts, required)
        self._store_problems(cluster, hsms, hosts, left_behind)
        self.use(KeyAvailability).remember(cluster, hosts.states)
        for state in hosts.states:  # another cluster can get the addresses that a host had before
            self.use(ExpectedClients).remember(state)
        step_results = {**_host_results(cluster, hsms, hosts)}
        if step.action == ClusterAction.FINISH_REPAIR:
            step_results |= self.use(NewHsmReach).test(cluster, list(hosts.entries), results)
        if left_behind and required.required_hosts and not required.allow_stale:
            return {**step_results, _LEFT_BEHIND: json.dumps(list(left_behind))}
        return step_results

    def _hosts_without_valid_address(
        self, cluster: Cluster, hsms: Sequence[Hsm], hosts: _ClassifiedHosts, required: ReportInputs
    ) -> dict[str, str]:
        """Return the hosts without a valid address, each with its sentence for `status`.

        `required.required_hosts` is set only after an update.
        """
        addresses = _addresses(hsms)
        requires_all = required.required_hosts is RequiredHosts.ALL
        sentences = {}
        if requires_all:
            for host in hosts.unread:
                sentences[host] = f"{host} could not be read and updated, so it may have no valid HSM address"
        for state in hosts.states:
            has_only_unknown_addresses = state.host in hosts.unowned and addresses.isdisjoint(
                _configured_addresses(state)
            )
            if (
                has_only_unknown_addresses
                and required.required_hosts
                and (requires_all or self._is_intended_for_cluster(cluster, state.host))
            ):
                sentences[state.host] = f"{state.host} has no address of an HSM in this region, and was not updated"
        for host in _stranded_hosts(hosts, addresses):
            sentences[host] = f"{host} has no valid HSM address, so applications cannot start there"
        return sentences

    def _is_intended_for_cluster(self, cluster: Cluster, host: str) -> bool:
        """Return whether the settings list the host for this cluster, or there is no other cluster."""
        return self.use(ExpectedClients).is_listed_for(cluster, host) or len(self.account.clusters()) == 1

    def _store_problems(
        self, cluster: Cluster, hsms: Sequence[Hsm], hosts: _ClassifiedHosts, left_behind: Mapping[str, str]
    ) -> None:
        """Tell `status` about hosts without a valid address, and clear what an update or a new HSM has fixed.

        Args:
            left_behind: The sentence for each host without a valid address, by its name.
        """
        names = dict.fromkeys((*hosts.entries, *left_behind))
        others = (other for other in self.account.clusters() if other.cluster_id != cluster.cluster_id)
        foreign = {address for other in others for address in _addresses(other.hsms)}
        results = [_address_results(host, hosts, hsms, foreign, left_behind.get(host, "")) for host in names]
        self.use(HostProblems).store(cluster.cluster_id, results)
        if not _outdated_hosts(hosts, hsms) and not left_behind:
            self.use(Rechecks).check(cluster.cluster_id, (Topic.CLIENT, Topic.ADDRESSES))


@dataclass(frozen=True, kw_only=True)
class UpdateClients(Action[ClientUpdates]):
    """Writes the HSM addresses to all hosts at once. It raises Partial if one was not updated; the others were."""

    action = AccessAction.UPDATE_CLIENTS
    permissions = ("cloudhsm:DescribeClusters",)
    impact = Impact.REPLACES
    is_checked_in_run = True
    is_repeatable = True
    reasons: ClassVar[Mapping[str, str]] = {ALLOW_STALE: "allow_failure"}

    hosts: str
    """Their names, as a JSON list."""
    leaving: tuple[str, ...] = ()
    """The ids of the HSMs that later steps delete."""
    allow_failure: str | None = None
    """The reason, given to `operation resume`, for going on without the hosts whose update fails."""

    @classmethod
    @override
    def upgrade(cls, step: Step, plan: Plan, updates: ClientUpdates) -> Step:
        """Return an update that takes no address from a client that needs the HSM.

        It drops the plan's reason, which was given for hosts that the step leaves out, not for a new failure.
        """
        if cls.of(step.inputs).leaving:
            step = with_check_of_deletion(step, plan)
        return replace(step, inputs={**step.inputs, "allow_failure": ""})

    @override
    def uses(self, results: StepResults) -> Uses:
        return Uses(clients=tuple(json.loads(self.hosts)))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        names = json.loads(self.hosts)
        yield f"configuring {list_names(names)}"
        cluster = self.service.account.cluster(results["cluster_id"])
        work = partial(
            self._update_host,
            cluster,
            _remaining_hsms(cluster, self.leaving),
            self.service.use(ClientSetups).ownership(),
        )
        outcomes = dict(fan_out(names, work, clock=self.service.clock))
        errors = {name: outcome.error for name, outcome in outcomes.items() if isinstance(outcome, Failed)}
        if errors and self.allow_failure:
            return {_NOT_UPDATED: ", ".join(sorted(errors))}
        if errors:
            failed_names = sorted(errors)
            fix = (
                "fix what "
                + Command("client check", *failed_names, cluster=cluster.cluster_id)
                + f" reports, and resume the operation; to go on without the update, add {ALLOW_STALE} REASON"
            )
            raise Partial(f"{list_names(failed_names)} could not be updated", str(errors[failed_names[0]]), fix)
        return {}

    def _update_host(self, cluster: Cluster, hsms: Sequence[Hsm], owners: Ownership, host: str) -> None:
        """Write the addresses of these HSMs into the host's entries for the cluster, and read them back.

        Whether a configure tool keeps the client certificate when it gets addresses is UNCONFIRMED. So if an entry had
        a certificate and has lost it, the certificate is configured again.
        """
        client_steps = self.service.use(ClientSteps)
        state = self.service.connection.clients.inspect(host)
        own_entries = _entries_with_own_tool(
            self.service.with_listed_ownership(owners, state, cluster).entries(state, cluster.cluster_id)
        )
        outdated = [own_entry for own_entry in own_entries if not _has_exact_addresses(own_entry, hsms)]
        if not outdated or not hsms:
            return
        for own_entry in outdated:
            addresses = expected_addresses(hsms, own_entry.entry.addresses)
            client_steps.run(address_step(host, own_entry.component, cluster.cluster_id, addresses))
        written = _entries_with_own_tool(
            owners.entries(self.service.connection.clients.inspect(host), cluster.cluster_id)
        )
        written_by_path = {own_entry.component.path: own_entry for own_entry in written}
        for own_entry in outdated:
            written_entry = written_by_path.get(own_entry.component.path)
            if written_entry is None or not _has_exact_addresses(written_entry, hsms):
                raise Partial(f"{host}: {own_entry.component.path}", "it still has other addresses")
            if own_entry.entry.client_certificate and not written_entry.entry.client_certificate:
                pair = CertificatePaths(own_entry.entry.client_certificate, own_entry.entry.client_key)
                client_steps.run(*certificate_steps(host, own_entry.component.name, pair))


def _address_results(
    host: str, hosts: _ClassifiedHosts, hsms: Sequence[Hsm], foreign: set[str], says: str
) -> HostResults:
    """Return whether each component of a host has a valid address.

    Args:
        foreign: The addresses of other clusters, of which a component must have none.
        says: The sentence if the host was left without one; if no component is known to be, it is the whole host's.
    """
    failed = []
    passed = []
    for own_entry in hosts.entries.get(host, ()):
        component = own_entry.component.name
        test = HostTest(host, component, ClientAspect.ADDRESSES)
        if _addresses(hsms).isdisjoint(own_entry.entry.addresses):
            failed.append(test.failure(says, STRANDED))
        elif foreign.isdisjoint(own_entry.entry.addresses):
            passed.append(test)
        if component == CLI and _has_exact_addresses(own_entry, hsms):
            passed.append(HostTest(host, CLI, FurtherAspect.CURRENT_ADDRESSES))
    whole_host = HostTest(host, WHOLE_HOST, ClientAspect.ADDRESSES)
    if says and not failed:
        failed.append(whole_host.failure(says, STRANDED))
    elif host not in hosts.unread:
        passed.append(whole_host)
    return HostResults(host=host, failed=failed, passed=passed, replaced_topics=(Topic.ADDRESSES,))


def _check_no_host_left_behind(plan: Plan, results: StepResults) -> None:
    """Raise Partial if hosts were left without a valid address, so that a script does not use them."""
    is_waived = any(check.waiver == ALLOW_STALE and check.waived for check in plan.preconditions)
    accepted_names = results.get(_NOT_UPDATED, "").split(", ")
    names = [name for name in json.loads(results.get(_LEFT_BEHIND, "[]")) if name not in accepted_names]
    if names and not is_waived:
        configure = Command("client configure", *names, cluster=plan.cluster_id)
        raise Partial(
            f"no valid HSM address was found on {list_names(names)}",
            f"the HSMs of {plan.cluster_id} are ready, but not every client host could be updated",
            "for hosts of this cluster, run " + configure + f"; to accept this next time, add {ALLOW_STALE} REASON",
        )


def _keeps_size(plan: Plan) -> bool:
    """Return whether the plan scales a cluster to the size that it already has, or is a repair that keeps its HSM."""
    return {step.action for step in plan.steps} in ({ClusterAction.WAIT_HSM}, {ClusterAction.FINISH_REPAIR})


def _with_availability_warnings(plan: Plan, hosts: _ClassifiedHosts) -> Plan:
    """Replace the general warning about a single HSM with the hosts that will then refuse keys.

    The general warning stays if some hosts could not be read or assigned to a cluster.
    """
    if ONE_HSM_WARNING not in plan.warnings or not hosts.entries:
        return plan
    warnings = [warning for warning in plan.warnings if warning != ONE_HSM_WARNING or hosts.unread or hosts.unowned]
    hosts_by_tools: dict[str, list[str]] = {}
    for host, entries in hosts.entries.items():
        if tools := [
            f"configure-{own_entry.component.name}" for own_entry in entries if own_entry.entry.availability_check
        ]:
            hosts_by_tools.setdefault(", ".join(tools), []).append(host)
    for tool_names, names in hosts_by_tools.items():
        warnings.append(
            f"with one HSM, the key availability check on {', '.join(names)} refuses every key; "
            f"run {tool_names} there with --disable-key-availability-check"
        )
    return replace(plan, warnings=tuple(warnings))


def _classify(hosts: _ClassifiedHosts, state: ClientState, cluster: Cluster, owners: Ownership) -> None:
    """Add one host to the groups of `hosts` that apply to it."""
    own_entries = owners.entries(state, cluster.cluster_id)
    if managed := _entries_with_own_tool(own_entries):
        hosts.serving[state.host] = managed
        if state.locked:
            hosts.locked[state.host] = state
    if unmanaged := [own_entry for own_entry in own_entries if not own_entry.component.own_tool]:
        hosts.unmanaged[state.host] = unmanaged
    for component in state.components:
        if component.is_damaged:
            hosts.unread[state.host] = component.damage_on(state.host)
        elif component.configuration is None:
            hosts.unread[state.host] = HsmctlError(component.path, component.problem)
    cluster_ids = owners.configured_cluster_ids(state)
    may_serve = cluster.cluster_id in cluster_ids or (not cluster_ids and _configured_addresses(state))
    if may_serve and state.has_tunnel:
        hosts.tunneled.append(state.host)
    elif may_serve and not own_entries:
        hosts.unowned.append(state.host)


def _configured_addresses(state: ClientState) -> set[str]:
    configurations = [component.configuration for component in state.components if component.configuration]
    entries = [entry for configuration in configurations for entry in configuration.clusters]
    return {address for entry in entries for address in entry.addresses} - {UNCONFIGURED}


def _entries_with_own_tool(own_entries: Sequence[OwnEntry]) -> list[OwnEntry]:
    return [own_entry for own_entry in own_entries if own_entry.component.own_tool]


def _has_exact_addresses(own_entry: OwnEntry, hsms: Sequence[Hsm]) -> bool:
    """Return whether an entry has exactly the addresses of these HSMs."""
    return set(own_entry.entry.addresses) == set(expected_addresses(hsms, own_entry.entry.addresses))


def _outdated_hosts(hosts: _ClassifiedHosts, hsms: Sequence[Hsm]) -> list[str]:
    return [
        host
        for host, entries in hosts.serving.items()
        if not all(_has_exact_addresses(own_entry, hsms) for own_entry in entries)
    ]


def _stranded_hosts(hosts: _ClassifiedHosts, valid_addresses: Collection[str]) -> list[str]:
    """Return the hosts on which a component has none of these addresses."""
    return [
        host
        for host, entries in hosts.entries.items()
        if any(set(own_entry.entry.addresses).isdisjoint(valid_addresses) for own_entry in entries)
    ]


def _remaining_hsms(cluster: Cluster, leaving_ids: Collection[str]) -> list[Hsm]:
    return [hsm for hsm in existing_hsms(cluster) if hsm.hsm_id not in leaving_ids and not hsm.creation_failed]


def _addresses(hsms: Sequence[Hsm]) -> set[str]:
    return {usual_address(address) for hsm in hsms for address in (hsm.address, hsm.address6) if address}


def _creations(plan: Plan) -> list[HsmCreation]:
    return [HsmCreation.of(step.inputs) for step in plan.steps if step.action == ClusterAction.CREATE_HSM]


def _with_creations(plan: Plan, change: Callable[[HsmCreation], HsmCreation]) -> Plan:
    steps = (
        step.with_inputs(change(HsmCreation.of(step.inputs))) if step.action == ClusterAction.CREATE_HSM else step
        for step in plan.steps
    )
    return replace(plan, steps=tuple(steps))


def _deletions(plan: Plan) -> list[HsmDeletion]:
    return [HsmDeletion.of(step.inputs) for step in plan.steps if step.action == ClusterAction.DELETE_HSM]


def _deleted_ids(plan: Plan) -> tuple[str, ...]:
    return tuple(deletion.hsm for deletion in _deletions(plan))


def _deleted_before_last_key_check(plan: Plan) -> list[str]:
    """Return the ids of the HSMs that are already deleted when the keys are checked for the last time.

    A check that the operator has allowed to be skipped does not count.
    """
    deleted_ids: list[str] = []
    gone_at_check: list[str] = []
    for step in plan.steps:
        for check in step.preconditions:
            if check.key == SafetyCheck.LAST_COPY and not LastCopyInputs.of(check.inputs).unchecked_reason:
                gone_at_check = deleted_ids.copy()
        if step.action == ClusterAction.DELETE_HSM:
            deleted_ids.append(HsmDeletion.of(step.inputs).hsm)
    return gone_at_check


def _with_update_steps(plan: Plan, hosts: _ClassifiedHosts) -> Plan:
    """Add an update before the plan's first deletion, and one after its last creation if no deletion follows.

    The first writes only the addresses of the HSMs that remain, so that a host never depends on an HSM that is about to
    go. The second adds the new HSMs, whose addresses are known only once they exist. For example, "create, wait,
    delete" becomes "create, wait, update, delete". A plan that only waits gets the second update.

    A host that is locked or unreadable is not updated. It is a failed precondition only if the plan deletes an HSM.
    """
    names = [host for host in hosts.serving if host not in hosts.locked]
    obstacles = tuple(_cannot_update_checks(hosts))
    if _deletions(plan):
        plan = replace(plan, preconditions=(*plan.preconditions, *obstacles))
    locked = hosts.locked.items()
    plan = _with_warnings(plan, [f"{host} is not updated: {state.locked}; " + state.unlock for host, state in locked])
    if not names:
        return plan
    steps = list(plan.steps)
    actions = [step.action for step in steps]
    changes = [action for action in actions if action in (ClusterAction.CREATE_HSM, ClusterAction.DELETE_HSM)]
    if actions == [ClusterAction.FINISH_REPAIR]:
        steps.insert(0, _update_step(names, ()))
    elif not changes or changes[-1] == ClusterAction.CREATE_HSM:
        # This is the index just after the last step that waits for a new HSM.
        after_last_wait = len(actions) - actions[::-1].index(ClusterAction.WAIT_HSM)
        steps.insert(after_last_wait, _update_step(names, ()))
    if ClusterAction.DELETE_HSM in actions:
        steps.insert(actions.index(ClusterAction.DELETE_HSM), _update_step(names, _deleted_ids(plan)))
    return replace(plan, steps=tuple(steps))


def _update_step(names: Sequence[str], leaving_ids: tuple[str, ...]) -> Step:
    which = "the remaining HSMs" if leaving_ids else "all HSMs"
    update = UpdateClients(hosts=json.dumps(names), leaving=leaving_ids)
    says = f"write the addresses of {which} to {', '.join(names)}"
    counted = f"write the addresses of {which} to {pluralize(len(names), 'client host')}"
    return update.step(says, short=counted)


def _cannot_update_checks(hosts: _ClassifiedHosts) -> Iterator[Precondition]:
    """Yield a failed precondition for each host that cannot be updated.

    A deletion could take the last valid address from such a host.
    """
    reasons = {host: (state.locked, state.unlock) for host, state in hosts.locked.items()}
    reasons |= {
        host: (str(error), Command("client check", host, cluster=SAME_CLUSTER)) for host, error in hosts.unread.items()
    }
    for host, (why, fix) in reasons.items():
        yield _cannot_update(host, why, fix)


def _unmanaged_checks(plan: Plan, cluster: Cluster, hosts: _ClassifiedHosts) -> Iterator[Precondition]:
    """Yield a failed precondition for each host with a file that only a person can save from losing its addresses."""
    for host, entries in _losing_last_address(plan, cluster, hosts.unmanaged).items():
        paths = list_names([own_entry.component.path for own_entry in entries])
        why = f"{paths} would have no valid HSM address, and no configure tool manages it"
        yield _cannot_update(host, why, "add the address of an HSM that remains, by hand")


def _cannot_update(host: str, why: str, fix: str) -> Precondition:
    return Precondition(
        what=f"{host} can be updated",
        problem=f"{host} cannot be updated",
        holds=False,
        why=why,
        fix="to go on without this host: " + waive(ALLOW_STALE) + "; else " + fix,
        waiver=ALLOW_STALE,
    )


def _with_refusals(plan: Plan, checks: Iterable[Precondition]) -> Plan:
    """Add the failed checks, except to a repair, for which the other hosts are waiting."""
    if plan.steps[-1].action == ClusterAction.FINISH_REPAIR:
        return plan
    return replace(plan, preconditions=(*plan.preconditions, *checks))


def _valid_addresses_after(plan: Plan, cluster: Cluster, host: str) -> set[str]:
    """Return the addresses that are known to lead a host to an HSM after the plan."""
    reached_hsms = _remaining_hsms(cluster, {*_deleted_ids(plan), *missed_hsm_ids(plan, host)})
    return _addresses(reached_hsms) | _reused_addresses(plan)


def _reused_addresses(plan: Plan) -> set[str]:
    return {creation.address for creation in _creations(plan) if creation.address}


def _losing_last_address(
    plan: Plan, cluster: Cluster, entries_by_host: Mapping[str, Sequence[OwnEntry]]
) -> dict[str, list[OwnEntry]]:
    """Return the entries whose last valid address is that of an HSM which the plan deletes, by host."""
    deleted = _addresses([hsm for hsm in cluster.hsms if hsm.hsm_id in _deleted_ids(plan)])
    losing: dict[str, list[OwnEntry]] = {}
    for host, entries in entries_by_host.items():
        valid = _valid_addresses_after(plan, cluster, host)
        for own_entry in entries:
            if valid.isdisjoint(own_entry.entry.addresses) and not deleted.isdisjoint(own_entry.entry.addresses):
                losing.setdefault(host, []).append(own_entry)
    return losing


def _with_stale_host_warnings(plan: Plan, cluster: Cluster, hosts: _ClassifiedHosts) -> Plan:
    """Return the plan with warnings about the hosts that it leaves outdated or stranded.

    Stranded hosts are also named in the title, which the operator confirms. A new HSM that is created at a given
    address makes that address valid, and such a plan has no warning about merely outdated hosts.
    An address that a host does not reach is not valid for it.
    """
    if _keeps_size(plan):
        return plan
    stranded = []
    if existing_hsms(cluster):  # else it depends on which of the old addresses AWS gives back
        stranded = [
            host
            for host in hosts.entries
            if host in _stranded_hosts(hosts, _valid_addresses_after(plan, cluster, host))
        ]
    outdated = [host for host in hosts.serving if host not in stranded]
    if outdated and not _reused_addresses(plan):
        plan = _with_warnings(
            plan, [f"{', '.join(outdated)} will not be updated; " + _update_advice(outdated, cluster)]
        )
    if not stranded:
        return plan
    warning = (
        f"{', '.join(stranded)} will have NO VALID HSM ADDRESS, so applications cannot start there; "
        + _update_advice(stranded, cluster)
    )
    title = f"{plan.title}, leaving {list_names(stranded)} without a valid HSM address"
    return replace(plan, title=title, warnings=(warning, *plan.warnings))


def _update_advice(names: Sequence[str], cluster: Cluster) -> str:
    return (
        OptionAdvice("add --update-clients", in_window='tick "Update the client hosts"')
        + ", or run afterwards: "
        + _configure_command(names, cluster)
    )


def _parking_warnings(hosts: _ClassifiedHosts) -> Iterator[str]:
    for host, error in hosts.unread.items():
        yield f"client {host} could not be read ({error}); if it serves this cluster, the old addresses stay on it"
    if hosts.serving:
        names = ", ".join(hosts.serving)
        yield f"the old addresses stay on {names}; to update them when you add HSMs again, " + OptionAdvice(
            "use --update-clients", in_window='leave "Update the client hosts" ticked'
        )


def _skipped_warnings(cluster: Cluster, hosts: _ClassifiedHosts) -> Iterator[str]:
    """Yield a warning for each host and file that hsmctl will not update."""
    for host, error in hosts.unread.items():
        command = _configure_command([host], cluster)
        yield f"client {host} could not be read ({error}); if it serves this cluster, run afterwards: " + command
    for host in hosts.tunneled:
        yield f"client {host} has a tunnel, which hsmctl does not update; check that it leads to an HSM that remains"
    for host in hosts.unowned:
        command = _configure_command([host], cluster)
        yield f"the addresses on client {host} do not show whom it serves; if this cluster, run afterwards: " + command
    for host, entries in hosts.unmanaged.items():
        paths = [own_entry.component.path for own_entry in entries]
        yield f"no configure tool manages {', '.join(paths)} on client {host}; edit the addresses by hand"


def _host_results(cluster: Cluster, hsms: Sequence[Hsm], hosts: _ClassifiedHosts) -> Mapping[str, str]:
    """Return the step results that tell the operator the state of each host's addresses."""
    texts = dict.fromkeys(hosts.serving, "its addresses are valid")
    for host in _outdated_hosts(hosts, hsms):
        texts[host] = "has a valid address, but is outdated: " + _configure_command([host], cluster)
    for host in _stranded_hosts(hosts, _addresses(hsms)):
        texts[host] = "needs new addresses: " + _configure_command([host], cluster)
    for host, error in hosts.unread.items():
        texts[host] = f"not checked ({error}): " + Command("client check", host, cluster=SAME_CLUSTER)
    return {f"client {host}": text for host, text in texts.items()}


def _configure_command(names: Sequence[str], cluster: Cluster) -> str:
    return Command("client configure", *names, cluster=cluster.cluster_id)


def _with_warnings(plan: Plan, warnings: Iterable[str]) -> Plan:
    return replace(plan, warnings=(*plan.warnings, *warnings))


def _with_final_report(plan: Plan, cluster: Cluster) -> Plan:
    """Add the cluster's present addresses to the last step, which makes that step report on the hosts."""
    return _with_last_inputs(plan, ClusterAddresses(cluster_addresses=tuple(sorted(hsm_addresses(cluster)))))


def _with_last_inputs(plan: Plan, inputs: Inputs) -> Plan:
    *earlier_steps, last_step = plan.steps
    return replace(plan, steps=(*earlier_steps, last_step.with_inputs(inputs)))
