"""Plans the changes of `client configure`, `client fix`, `client install-ca` and `client add`.

Each method reads a client host into a `ClientState`, compares it with the cluster, and returns a `Plan` whose steps
`client_steps.py` builds and runs.

Throughout, `pair` is a client certificate with its key for mutual TLS, and `ca` is the path of the customer CA's file,
or empty for the configured one.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace

from hsmctl.access.actions import AccessAction
from hsmctl.access.ca_files import CaFiles
from hsmctl.access.client_checks import (
    BEFORE_TLS,
    FIXED_BY_ADDRESSES,
    ClientChecks,
    cluster_entries,
    configured_addresses,
)
from hsmctl.access.client_steps import (
    CertificatePaths,
    EditAddresses,
    InstallCa,
    absolute_ca_steps,
    address_step,
    ca_files_of,
    certificate_steps,
    final_check_step,
    fix_steps,
    install_ca_step,
    switch_step,
    with_unreachable_hosts,
    writes_addresses,
)
from hsmctl.access.key_packages import KeyPackages
from hsmctl.access.mtls_guard import MtlsGuard
from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import own_section
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, OtherCa, Unreachable, UsageError
from hsmctl.base.evidence import Failed, Outcome
from hsmctl.base.fanout import fan_out
from hsmctl.base.text_format import list_names
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.uses import absolute
from hsmctl.cluster.rules.client_ownership import Ownership, ownership
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import (
    UNCONFIGURED,
    ClientAspect,
    ClientFinding,
    ClientState,
    Component,
    expected_addresses,
    is_relative,
)
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.state.rules.initialization import ANCHOR

_MULTI_CLUSTER_FIX = (
    "run the configure tool on that host, with remove-cluster --cluster-id ID and add-cluster --cluster-id ID"
)


class NothingToFix(Conflict):
    """A host has no finding with a fix."""


class PackagesUnavailable(NothingToFix):
    """A host only lacks the packages for key operations, and they cannot be installed.

    In a plan for several hosts this is a warning, and does not block the others.
    """


class ClientSetups(Service):
    """Plans changes to the client hosts of the context; `ClientSteps` runs them."""

    def plan_configure(
        self, cluster: Cluster, host: str, pair: CertificatePaths | None = None, *, may_switch: bool = False
    ) -> Plan:
        """Plan to write the addresses of the cluster's HSMs, and a client certificate if given, into every component.

        Only with `may_switch` does it take over a component that has another cluster's id. If the host gets a
        certificate or comes from another cluster, the plan checks that mutual TLS would accept it.

        Raises Conflict if the host has no client, a component is configured for other clusters, or the certificate or
        its key is missing or cannot be used.
        """
        state = self._read_changeable_host(host)
        if pair:
            pair = pair.absolute_on_host(host)
        steps = self._configure_steps(cluster, state, pair, may_switch=may_switch)
        plan = self._plan(cluster, state, f"configure the CloudHSM client of {host}", steps, pair)
        if cluster.state in BEFORE_TLS or any(
            self.use(ClientChecks).ca_expiry(pem, cluster) for pem in state.ca_files.values()
        ):
            return plan
        install = Command("client install-ca", host, cluster=cluster.cluster_id)
        untrusted = f"the CA of {cluster.cluster_id} was not found on {host}, which needs it to connect: " + install
        return replace(plan, warnings=(*plan.warnings, untrusted))

    def plan_set_up(self, cluster: Cluster, host: str, ca: str = "", pair: CertificatePaths | None = None) -> Plan:
        """Plan what a host lacks to be a client: the CA first, as in AWS's guide, then the addresses.

        Raises Conflict if the host serves another cluster, if addresses are needed and it uses a tunnel, or for the
        reasons of `plan_configure` and `plan_install_ca`.
        """
        state = self.connection.clients.inspect(host)
        owners = self.ownership()
        if owners.serves_only_others(state, cluster.cluster_id):
            switch = Command("client configure", host, cluster=cluster.cluster_id)
            why = "its applications would lose that cluster"
            raise Conflict(
                f"{host} serves {list_names(sorted(owners.configured_cluster_ids(state)))}",
                why,
                "to switch it first: " + switch,
            )
        ca_paths = dict.fromkeys(
            path for component in state.components for path in ca_files_of(component, cluster.cluster_id)
        )
        # `ca_expiry` is None for a file that is unreadable or is not the cluster's CA.
        untrusted_paths = [
            path
            for path in ca_paths
            if not is_relative(path) and not self.use(ClientChecks).ca_expiry(state.ca_files.get(path, ""), cluster)
        ]
        steps: list[Step] = []
        if untrusted_paths:
            pem = self._read_customer_ca(ca, cluster)
            steps += [install_ca_step(state, path, pem) for path in untrusted_paths]
        findings = self.use(ClientChecks).configuration_findings(cluster, state)
        if pair:
            pair = pair.absolute_on_host(host)
        if pair or any(finding.fix and finding.what in FIXED_BY_ADDRESSES for finding in findings):
            _check_no_tunnel(cluster, findings)
            steps += self._configure_steps(cluster, state, pair)
        steps = [*self._absolute_ca_steps(cluster, state, ca), *self._spare_other_cas(cluster, state, steps)]
        plan = self._plan(cluster, state, f"set up the CloudHSM client of {host}", steps, pair, joins=True)
        if not steps:
            return replace(plan, steps=())
        _check_changeable(state)
        return plan

    def plan_several(
        self,
        cluster: Cluster,
        hosts: Sequence[str],
        title: str,
        plan_one: Callable[[str], Plan],
        *,
        keeps_tunnels: bool = False,
    ) -> Plan:
        """Join the plans of several hosts into one; with no `hosts`, of all that serve no other cluster.

        A host for which nothing can be planned becomes an unmet precondition, so that its error hides no other host's.
        A host that was not named and does not answer is left out instead, and the operation ends as partly done.

        Raises Conflict if no host needs a change.

        Args:
            keeps_tunnels: Whether a host with a tunnel is changed only if it is named in `hosts`.
        """
        names = tuple(dict.fromkeys(hosts)) or self.connection.host_names(cluster, self.connection.clients.names())
        owners = self.ownership()

        def plan_or_warning(host: str) -> Plan | str:
            if not hosts:
                state = self.connection.clients.inspect(host)
                if owners.serves_only_others(state, cluster.cluster_id):
                    return f"{host} is left out, because it serves another cluster"
                if keeps_tunnels and state.has_tunnel:
                    return f"{host} is left out, because it uses a tunnel; name it to connect without the tunnel"
            return plan_one(host)

        outcomes = dict(fan_out(names, plan_or_warning, clock=self.clock))
        steps: list[Step] = []
        warnings = []
        obstacles = []
        unreachable_hosts = []
        planned_hosts = [host for host in names if _is_plan(outcomes[host])]
        for host in names:
            outcome = outcomes[host]
            if isinstance(outcome, Failed):
                if isinstance(outcome.error, PackagesUnavailable):
                    warnings.append(f"key operations on {host} are not prepared: {outcome.error}")
                elif isinstance(outcome.error, Unreachable) and planned_hosts and not hosts:
                    warnings.append(f"{host} is left out, because it does not answer: " + outcome.error.why)
                    unreachable_hosts.append(host)
                elif not isinstance(outcome.error, NothingToFix):
                    obstacles.append(_unplannable_host_check(host, outcome.error, planned_hosts))
            elif isinstance(outcome.value, str):
                warnings.append(outcome.value)
            else:
                steps += [
                    replace(step, says=f"{host}: {step.says}", short=step.short and f"{host}: {step.short}")
                    for step in outcome.value.steps
                ]
                warnings += outcome.value.warnings
                obstacles += outcome.value.preconditions
        if unreachable_hosts:
            steps[-1] = with_unreachable_hosts(steps[-1], unreachable_hosts, cluster.cluster_id)
        if not steps and not obstacles:
            why = "; ".join(warnings) or "no host needs a change"
            raise Conflict("nothing to change", why, Command("client check", cluster=cluster.cluster_id))
        return self.connection.plan(
            "client",
            title,
            None,
            tuple(steps),
            tuple(obstacles),
            subject="clients",
            warnings=tuple(dict.fromkeys(warnings)),
        )

    def ownership(self) -> Ownership:
        """Return the lookup of which cluster has, or last had, each HSM address."""
        return ownership(self.account.describe_clusters(), self.journal.summary().addresses)

    def plan_fix(self, cluster: Cluster, host: str, ca: str = "", wheels: str = "") -> Plan:
        """Plan to fix every finding that hsmctl can fix, and to install the packages for key operations.

        If the packages cannot be downloaded, the other steps are planned with a warning, and without other steps
        PackagesUnavailable is raised. A faulty `wheels` folder is always an error.

        Raises NothingToFix if no finding has a fix, and Conflict if the remaining fixes must be made by hand, or for
        the reasons of `plan_configure` and `plan_install_ca`.

        Args:
            wheels: A folder with the wheels of those packages; empty to download them.
        """
        state = self.connection.clients.inspect(host)
        findings = self.use(ClientChecks).configuration_findings(cluster, state)
        to_fix = {finding.what for finding in findings if finding.fix}
        pem = self._read_customer_ca(ca, cluster) if ClientAspect.CA in to_fix else ""
        if to_fix.intersection(FIXED_BY_ADDRESSES):
            _check_no_tunnel(cluster, findings)
            self._configurable_components(cluster, state)  # raises if addresses cannot be written
        steps = fix_steps(state, findings, _addresses_by_component(cluster, state), pem, cluster.cluster_id)
        steps = [*self._absolute_ca_steps(cluster, state, ca), *self._spare_other_cas(cluster, state, steps)]
        if steps:
            _check_changeable(state)
        title = f"fix the CloudHSM client of {host}"
        try:
            steps += self.use(KeyPackages).steps_if_needed(host, wheels)
        except (Unreachable, UsageError) as error:
            if wheels:
                raise
            if not steps:
                raise PackagesUnavailable(error.what, error.why, error.hint) from error
            # Applications wait for the other steps, and need no packages.
            plan = self._plan(cluster, state, title, steps)
            return replace(plan, warnings=(*plan.warnings, f"key operations on {host} are not prepared: {error}"))
        if not steps:
            _check_no_tunnel(cluster, findings, NothingToFix)
            why = "hsmctl cannot fix the remaining findings" if to_fix else "nothing to fix"
            refusal = Conflict if to_fix else NothingToFix
            raise refusal(
                f"client {host}", why, Command("client check", host, cluster=SAME_CLUSTER, options={"-o": "wide"})
            )
        return self._plan(cluster, state, title, steps)

    def plan_install_ca(self, cluster: Cluster, host: str, ca: str = "") -> Plan:
        """Plan to write the customer CA, from a file or the context, to the files that the host uses for the cluster.

        Raises:
            Conflict: there is no customer CA, it is not the cluster's, the host has no client, or another cluster
                needs the file.
        """
        pem = self._read_customer_ca(ca, cluster)
        state = self._read_changeable_host(host)
        if not state.ca_files:
            raise Conflict(
                f"no CA file configured on {host}",
                "its client is not configured yet",
                Command("client configure", host, cluster=SAME_CLUSTER),
            )
        steps = [install_ca_step(state, path, pem) for path in state.ca_files if not is_relative(path)]
        steps = [*self._absolute_ca_steps(cluster, state, ca), *self._spare_other_cas(cluster, state, steps)]
        if not steps:
            why = "its path is relative, and no configure tool can change it"
            raise Conflict(f"the CA file of {host}", why, Command("client check", host, cluster=SAME_CLUSTER))
        return self._plan(cluster, state, f"install the customer CA on {host}", steps)

    def _absolute_ca_steps(self, cluster: Cluster, state: ClientState, ca: str) -> list[Step]:
        """Return the steps for the cluster's CA files that the host names by a relative path."""
        if not any(map(is_relative, state.ca_files)) or self.ownership().serves_only_others(state, cluster.cluster_id):
            return []
        findings = self.use(ClientChecks).configuration_findings(cluster, state)
        return absolute_ca_steps(state, findings, self._read_customer_ca(ca, cluster), cluster.cluster_id)

    def _spare_other_cas(self, cluster: Cluster, state: ClientState, steps: Sequence[Step]) -> list[Step]:
        """Leave out the steps that write a CA file which only other clusters use, if this one has a file.

        Raises Conflict if a remaining step would replace the CA of another cluster.
        """
        cluster_id = cluster.cluster_id
        switches = any(map(writes_addresses, steps))
        own_paths = self.use(CaFiles).own_paths(state, cluster_id, switches=switches)
        kept_steps = []
        for step in steps:
            if step.action != AccessAction.INSTALL_CA:
                kept_steps.append(step)
                continue
            file = replace(InstallCa.of(step.inputs), ca_of=cluster_id, switches="yes" if switches else None)
            if own_paths and file.path in state.ca_files.keys() - own_paths:
                continue
            self.use(CaFiles).check_replaceable(state, cluster_id, file.path, file.pem or "", switches=switches)
            kept_steps.append(replace(step, inputs=file.stored()))
        return kept_steps

    def _read_customer_ca(self, path: str, cluster: Cluster) -> str:
        """Return the customer CA in PEM, from `path` or else from the file in the settings.

        Raises Conflict if no certificate is found, or it is not the cluster's CA.
        """
        customer_cas = self.use(ClientChecks).customer_cas(cluster)
        try:
            pem = customer_cas.read_local_ca(absolute(path))
            customer_cas.expires_at(pem, cluster)
        except Conflict as error:
            if path and isinstance(error, OtherCa):
                fix = "give --ca the certificate with which the cluster was initialized"
                raise OtherCa(f"{path} is {error.what}", error.why, fix) from error
            anchor = self.connection.initializations.document(cluster.cluster_id, ANCHOR)
            if path or not anchor:
                raise
            customer_cas.expires_at(anchor, cluster)
            return anchor
        return pem

    def _read_changeable_host(self, host: str) -> ClientState:
        """Read the client of a host that is to be changed.

        Raises:
            Denied: the login cannot change its files.
        """
        state = self.connection.clients.inspect(host)
        _check_changeable(state)
        return state

    def _configure_steps(
        self, cluster: Cluster, state: ClientState, pair: CertificatePaths | None, *, may_switch: bool = False
    ) -> list[Step]:
        """Return the steps that write the addresses, and any client certificate, with the configure tools."""
        if pair:
            self._check_pair(state.host, pair)
        addresses = _addresses_by_component(cluster, state)
        steps: list[Step] = []
        for component in self._configurable_components(cluster, state, may_switch=may_switch):
            if pair and len(cluster_entries(component)) > 1:
                why = "it is configured for several clusters, so the configure tool does not accept a certificate"
                raise Conflict(f"{state.host}: {component.path}", why, _MULTI_CLUSTER_FIX)
            own_addresses = addresses[component.name]
            if old_id := _other_cluster_id(component, cluster.cluster_id):
                steps.append(switch_step(state.host, component, old_id, cluster.cluster_id, own_addresses))
            else:
                steps.append(address_step(state.host, component, cluster.cluster_id, own_addresses))
            steps += certificate_steps(state.host, component.name, pair)
        return steps

    def _configurable_components(
        self, cluster: Cluster, state: ClientState, *, may_switch: bool = False
    ) -> Sequence[Component]:
        """Return the components that can be configured for the cluster.

        Raises:
            Conflict: the cluster has no HSM, or a component is damaged or configured only for other clusters.
        """
        if not expected_addresses(cluster.hsms, ()):
            raise Conflict(
                f"{cluster.cluster_id} has no HSM",
                "there is no address to configure",
                Command("hsm add", cluster=SAME_CLUSTER),
            )
        for component in state.components:
            if component.is_damaged and component.own_tool:
                raise component.damage_on(state.host)
            configuration = component.configuration
            if configuration is None or not configuration.clusters:
                continue
            if len(configuration.clusters) > 1 and not configuration.entry_for(cluster.cluster_id):
                why = "it is configured for several clusters, so the configure tool does not accept addresses"
                raise Conflict(f"{state.host}: {component.path}", why, _MULTI_CLUSTER_FIX)
            other_id = _other_cluster_id(component, cluster.cluster_id)
            if component.own_tool and other_id and not may_switch:
                switch = Command("client configure", state.host, cluster=cluster.cluster_id)
                fix = "to switch the host and its applications to this cluster: " + switch
                raise Conflict(
                    f"{state.host}: {component.path}",
                    f"it is configured for {other_id}, not for {cluster.cluster_id}",
                    fix,
                )
        return [component for component in state.components if component.own_tool]

    def _check_pair(self, host: str, pair: CertificatePaths) -> None:
        """Check that a client certificate and its key exist on the host, and belong together."""
        if "-----BEGIN CERTIFICATE-----" not in self.connection.clients.read(host, pair.certificate):
            raise Conflict(
                f"{host}: {pair.certificate}", "not a certificate in PEM", "give the path of the client certificate"
            )
        self.connection.clients.check_key(host, pair.key, pair.certificate)

    def _plan(
        self,
        cluster: Cluster,
        state: ClientState,
        title: str,
        steps: Sequence[Step],
        pair: CertificatePaths | None = None,
        *,
        joins: bool = False,
    ) -> Plan:
        """Build the plan for one host from its steps, adding a final check and the warnings.

        Mutual TLS must accept a host that `joins`, comes from another cluster, or gets the certificate of `pair`.
        """
        sets_addresses = any(map(writes_addresses, steps))
        addresses = _addresses_by_component(cluster, state) if sets_addresses else {}
        check = final_check_step(state.host, addresses, pair, cluster.cluster_id)
        warnings = []
        if {step.action for step in steps} != {AccessAction.INSTALL_PACKAGES}:
            warnings.append("running applications keep the old configuration until they are restarted")
        entries = [entry for component in state.components for entry in cluster_entries(component, cluster.cluster_id)]
        if sets_addresses and any(entry.tunnel for entry in entries):
            warnings.insert(0, f"{state.host} uses a tunnel now; afterwards it must reach the HSMs directly")
        served_ids = [other.cluster_id for other in self.use(ClientChecks).other_served_clusters(cluster, state)]
        edits = [EditAddresses.of(step.inputs) for step in steps if step.action == AccessAction.EDIT_ADDRESSES]
        served_ids += sorted({edit.replaces for edit in edits if edit.replaces} - {*served_ids})
        if sets_addresses:
            served_ids += sorted(self._owners_of_written_entries(cluster, state) - {cluster.cluster_id, *served_ids})
        if served_ids:
            warnings.insert(
                0, f"{state.host} serves {list_names(served_ids)} now; its applications may lose that cluster"
            )
            warnings += self._host_list_advice(state.host, cluster, served_ids)
        steps = [replace(step, inputs={**step.inputs, "taken_from": " ".join(served_ids)}) for step in steps]
        moves = sets_addresses and self.ownership().serves_only_others(state, cluster.cluster_id)
        mtls_checks: tuple[Precondition, ...] = ()
        if joins or moves or pair:
            mtls_checks = self.use(MtlsGuard).check_host(cluster, state, pair.certificate if pair else "")
        return Plan(
            title=f"{title} for {cluster.cluster_id}",
            region=cluster.region,
            account=self.account.caller().account,
            made_at=self.clock.now(),
            cluster_id=None,
            subject=f"client-{state.host}",
            steps=(*steps, check),
            preconditions=mtls_checks,
            noun="client",
            warnings=tuple(warnings),
            checked_actions=(AccessAction.CONFIGURE_CLIENT, AccessAction.EDIT_ADDRESSES),
        )

    def _owners_of_written_entries(self, cluster: Cluster, state: ClientState) -> set[str]:
        """Return the ids of the clusters whose entries get this cluster's addresses."""
        owners = self.ownership()
        components = [component for component in state.components if component.own_tool]
        entries = [entry for component in components for entry in cluster_entries(component, cluster.cluster_id)]
        return {owner_id for entry in entries for owner_id in owners.owners_of(entry)}

    def _host_list_advice(self, host: str, cluster: Cluster, old_ids: Sequence[str]) -> Iterator[str]:
        """Yield the commands that move a host in the context from its old clusters to this one."""
        for old_cluster in self.account.describe_clusters():
            if old_cluster.cluster_id in old_ids and self.use(ExpectedClients).is_listed_for(old_cluster, host):
                yield f"afterwards, to take {host} off the hosts of {old_cluster.cluster_id}: " + self.use(
                    ClientChecks
                ).unlist_command(old_cluster, host)
        if not self.connection.host_names(cluster, (host,)):
            add = own_section(self.context, cluster, self.account.describe_clusters).command(
                {"clients": host}, add=True
            )
            yield f"afterwards, to list {host} as a host of {cluster.cluster_id}: " + add


def _check_changeable(state: ClientState) -> None:
    """Raise Denied if hsmctl's login on the host cannot change the client's files."""
    if state.locked:
        raise Denied(f"the CloudHSM client of {state.host}", state.locked, state.unlock)


def _check_no_tunnel(cluster: Cluster, findings: Sequence[ClientFinding], refusal: type[Conflict] = Conflict) -> None:
    """Refuse a host with a tunnel, which may be its only way to the HSMs; `client configure` changes those."""
    for finding in findings:
        if finding.what == ClientAspect.TUNNEL:
            configure = Command("client configure", finding.host, cluster=cluster.cluster_id)
            why = f"{finding.component} connects through a tunnel, so the addresses are left as they are"
            raise refusal(f"client {finding.host}", why, "only to connect without the tunnel: " + configure)


def _is_plan(outcome: Outcome[Plan | str]) -> bool:
    return not isinstance(outcome, Failed) and not isinstance(outcome.value, str)


def _unplannable_host_check(host: str, error: HsmctlError, planned_hosts: Sequence[str]) -> Precondition:
    """Return the failed precondition for a host for which no plan could be made."""
    fix = "name only the other hosts"
    if planned_hosts:
        fix += f": {' '.join(planned_hosts)}"
    if error.hint:
        fix = error.hint + "; or " + fix
    what = f"{host} can be changed"
    return Precondition(what=what, problem=f"{host} cannot be changed", holds=False, why=str(error), fix=fix)


def _addresses_by_component(cluster: Cluster, state: ClientState) -> Mapping[str, tuple[str, ...]]:
    """Return the HSMs' addresses for each component; one that has none gets the IP version of the others."""
    configured = {
        component.name: sorted(configured_addresses(component, cluster.cluster_id) - {UNCONFIGURED})
        for component in state.components
    }
    on_host = [address for addresses in configured.values() for address in addresses]
    return {name: expected_addresses(cluster.hsms, addresses or on_host[:1]) for name, addresses in configured.items()}


def _other_cluster_id(component: Component, cluster_id: str) -> str:
    """Return the cluster id in a component's only entry if it differs from this one; else empty."""
    entries = cluster_entries(component)
    if len(entries) == 1 and entries[0].cluster_id != cluster_id:
        return entries[0].cluster_id
    return ""
