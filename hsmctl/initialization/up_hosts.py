"""Chooses the client hosts that `cluster up` configures for a cluster, and checks that they can be changed.

The "main" host activates the cluster, creates its users and runs the sync check; the others only get the HSM addresses
and the CA's certificate. A host that is configured for another cluster is left out with a warning, unless
`--switch-client` allows taking it.

`UpHosts.choose` reads and chooses the hosts. `change_checks` and `ca_file_checks` then give the plan its preconditions
about the main host.

A "side" file is a configuration file that none of the SDK's configure tools writes.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import chain

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.cluster_section import new_section
from hsmctl.base.command import Command, waive
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.settings.hints import HOST, NAME, set_client
from hsmctl.base.text_format import shell_word
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.plan import Plan, Precondition
from hsmctl.cluster.io.cluster_ca import CustomerCas
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.retired_clusters import retired_ids
from hsmctl.connection import Service
from hsmctl.host.rules.client_check import ClientState
from hsmctl.host.rules.serving import hsm_addresses
from hsmctl.initialization.io.activation import CliActivation
from hsmctl.initialization.rules.deleted_hosts import may_restore
from hsmctl.initialization.rules.host_use import (
    OtherUse,
    addresses_must_be_of_cluster,
    are_abandoned,
    foreign_side_entries,
    former_addresses,
    last_owners,
    names_cluster,
    other_clusters,
    other_use,
    sign_of_use,
)
from hsmctl.initialization.rules.options import SWITCH_CLIENT
from hsmctl.initialization.rules.up_steps import has_addresses, needs_activation, needs_signature
from hsmctl.status.deleted_backups import DeletedBackups


@dataclass(frozen=True, slots=True, kw_only=True)
class UpHost:
    """A client host, and what its current configuration means for one cluster."""

    state: ClientState
    use: OtherUse
    """The other clusters that the host is configured for; false if there are none."""
    is_configured: bool
    """Whether the host needs no change: the cluster is initialized, and the host has its addresses and its CA."""
    is_orphaned: bool = False
    """Whether the cluster that it is configured for is deleted, and it is free for this one."""
    deleted_ids: tuple[str, ...] = ()
    """The deleted clusters whose restore it waits for, if `use` names no others."""

    @property
    def name(self) -> str:
        """Return its name in the context."""
        return self.state.host

    @property
    def can_be_switched(self) -> bool:
        """Whether each component has at most one cluster; of several, hsmctl could not choose the one to replace."""
        configurations = (component.configuration for component in self.state.components if component.own_tool)
        return all(len(configuration.clusters) <= 1 for configuration in configurations if configuration)

    @property
    def has_cli(self) -> bool:
        """Return whether it has a configuration of cloudhsm-cli; a host can have the library alone."""
        return any(component.name == "cli" for component in self.state.components)


@dataclass(frozen=True, slots=True, kw_only=True)
class ChosenHosts:
    """The client hosts of a cluster."""

    main: UpHost
    """The host that activates the cluster, creates its users and checks it."""
    others: tuple[UpHost, ...]
    warnings: tuple[str, ...]
    """One warning for each host that is left out."""
    to_list: tuple[str, ...] = ()
    """The hosts to list in the cluster's own section of the settings; empty if no list is needed. A list is needed if
    the context would otherwise also give the cluster the hosts of another."""


class UpHosts(Service):
    """Reads a cluster's client hosts, and takes none from another cluster without permission."""

    def choose(self, cluster: Cluster, *, may_switch: bool) -> ChosenHosts:
        """Choose the cluster's main host and its other hosts, and say why the rest are left out.

        If no host qualifies as the main one, the first is returned all the same, and `change_checks` can refuse the
        plan.

        Raises Conflict if the context has no client host for the cluster.

        Args:
            may_switch: Whether the cluster's first host, and those that its own section of the settings lists, may be
                taken from another cluster.
        """
        first_name = self.use(CliActivation).host(cluster)
        names = self.connection.host_names(cluster)
        outcomes = dict(fan_out(names, self.connection.clients.inspect, clock=self.clock))
        switchable_names: Sequence[str] = ()
        if may_switch:
            switchable_names = (first_name, *self._listed_names(cluster))
        main = None
        hosts: list[UpHost] = []
        reasons_by_name: dict[str, str] = {}
        read_errors = []
        for name in names:
            outcome = outcomes[name]
            if isinstance(outcome, Failed):
                if main is None and needs_activation(cluster):
                    raise outcome.error
                read_errors.append(outcome.error)
                reasons_by_name[name] = f"it cannot be read ({outcome.error})"
                continue
            if any(self._is_same_client(outcome.value, earlier.state) for earlier in hosts):
                continue
            host = self.assess_host(outcome.value, cluster)
            hosts.append(host)
            is_switched = name in switchable_names and host.can_be_switched
            if host.use and not host.is_configured and not is_switched:
                reasons_by_name[name] = f"it is configured for another cluster ({host.use})"
                if host.deleted_ids:
                    reasons_by_name[name] = f"it waits for the restore of the deleted {', '.join(host.deleted_ids)}"
            elif name not in (first_name, *switchable_names) and (doubt := self._why_maybe_in_use(host, cluster)):
                reasons_by_name[name] = doubt
            elif main is None and host.has_cli:
                main = host
            elif host.state.locked and not host.is_configured:
                reasons_by_name[name] = f"its CloudHSM client cannot be changed ({host.state.locked})"
        if main is None and read_errors:
            raise read_errors[0]
        main = main or hosts[0]
        reasons_by_name.pop(main.name, None)
        others = tuple(host for host in hosts if host is not main and host.name not in reasons_by_name)
        warnings = [left_out_warning(name, why, cluster) for name, why in reasons_by_name.items()]
        hosts_of_other_clusters = [host.name for host in hosts if host.use and host.name in reasons_by_name]
        to_list: tuple[str, ...] = ()
        # Without a list of its own, the cluster would get the hosts of other clusters again in later commands.
        if hosts_of_other_clusters and not self._listed_names(cluster):
            own_names = [host.name for host in (main, *others)]
            if cluster.active_hsms:  # a host that is down may be serving it
                own_names += [name for name in names if isinstance(outcomes[name], Failed)]
            context_names = {client.name for client in self.context.clients}
            to_list = tuple(name for name in own_names if name in context_names)
        return ChosenHosts(main=main, others=others, warnings=tuple(warnings), to_list=to_list)

    def activation_host_name(self, cluster: Cluster) -> str | None:
        """Return the host that would activate the cluster: the main one, else the first; None without any."""
        names = self.connection.host_names(cluster)
        if len(names) > 1:
            with suppress(HsmctlError):
                return self.choose(cluster, may_switch=False).main.name
        return next(iter(names), None)

    def activation_check(self, name: str, cluster: Cluster) -> Precondition:
        """Check that the named host can be configured for the cluster without taking it from another.

        A host that serves other clusters passes if its cloudhsm-cli also has an entry with this cluster's id.
        """
        check = Precondition(
            what=f"{name} is free to activate the cluster",
            problem="no client host could activate the cluster",
            holds=False,
        )
        try:
            host = self.assess_host(self.connection.clients.inspect(name), cluster)
        except HsmctlError as error:
            return replace(check, unknown=True, why=str(error), fix=error.hint)
        if host.use and not names_cluster(host.state, cluster):
            why = f"{name} is configured for {host.use}, and the cluster has no other host that is free"
            return replace(check, why=why, fix=self.busy_host_advice(host, cluster))
        return replace(check, holds=True)

    def new_host_advice(self, cluster: Cluster) -> str:
        """Return how to give the cluster a client host of its own."""
        advice = "add a host with cloudhsm-cli that serves no other cluster: " + set_client(NAME, host=HOST)
        if self._listed_names(cluster):
            advice += ", then " + new_section(self.context, cluster).command({"clients": NAME}, add=True)
        return advice

    def busy_host_advice(self, host: UpHost, cluster: Cluster) -> str:
        """Return what to do instead of taking a host: restore its deleted cluster if possible, or add another host."""
        if host.deleted_ids and (deleted := self.use(DeletedBackups).find(host.deleted_ids)):
            return f"its keys are in {deleted.backup.backup_id}; to restore them: " + deleted.restore
        return self.new_host_advice(cluster)

    def assess_host(self, state: ClientState, cluster: Cluster) -> UpHost:
        """Return whether a host is configured for this cluster, and which other clusters it is configured for.

        An entry that has no cluster id and none of this cluster's addresses normally counts as use by another cluster;
        its addresses are in `use.addresses`. There are two exceptions. Addresses are ignored if the journal shows that
        their HSMs were deleted, and no other cluster claims them (`former_addresses`). And the host counts as free if
        it trusts this cluster's CA, and the addresses can only be from before this cluster was parked (left without
        HSMs).

        A host of a deleted cluster is free as `rules/deleted_hosts.py` says.
        """
        trusts_cluster = all(self.is_cluster_ca(pem, cluster) for pem in state.ca_files.values())
        is_configured = has_addresses(state, cluster) and trusts_cluster and not needs_signature(cluster)
        use = other_use(state, cluster)
        if use.addresses:
            clusters = self.account.describe_clusters()
            others = other_clusters(cluster, clusters)
            use = other_use(state, cluster, former_addresses(self._account_operations(), cluster, clusters))
            if state.ca_files and trusts_cluster and addresses_must_be_of_cluster(use, cluster, others):
                use = OtherUse()
        host = UpHost(state=state, use=use, is_configured=is_configured)
        if not use or not (deleted_ids := self._deleted_clusters_of(host, cluster)):
            return host
        clusters = self.account.describe_clusters()
        lost_ids = deleted_ids - retired_ids(self._account_operations())
        awaited_ids = sorted(lost_id for lost_id in lost_ids if not may_restore(cluster, lost_id, clusters))
        if host.can_be_switched and not awaited_ids:
            return replace(host, use=OtherUse(), is_orphaned=True)
        return replace(host, deleted_ids=tuple(awaited_ids))

    def _deleted_clusters_of(self, host: UpHost, cluster: Cluster) -> set[str]:
        """Return the deleted clusters that the host may be configured for; none if it may also serve one that exists.

        A cluster that AWS does not list may be in another account, unless this one has its backup, or the journal its
        deletion. An address without a cluster id belongs to its last owner in the journal. Others are a deleted
        cluster's if they lie in its subnets, and the host trusts its CA.
        """
        clusters = self.account.describe_clusters()
        others = other_clusters(cluster, clusters)
        deleted = [other for other in clusters if other.state is ClusterState.DELETED]
        operations = self._account_operations()
        owners = last_owners(operations, cluster.region)
        cluster_ids = {*host.use.cluster_ids, *(owners[address] for address in host.use.addresses if address in owners)}
        for other in others:
            if other.cluster_id in cluster_ids or hsm_addresses(other) & {*host.use.addresses}:
                return set()
        unlisted_ids = {*host.use.cluster_ids} - {other.cluster_id for other in deleted} - retired_ids(operations)
        if not all(self.use(DeletedBackups).find([cluster_id]) for cluster_id in unlisted_ids):
            return set()
        addresses = [address for address in host.use.addresses if address not in owners]
        if not addresses:
            return cluster_ids
        ranges_by_id = {other.cluster_id: self._ranges_of(other) for other in deleted if self._trusts(host, other)}
        if not are_abandoned(addresses, list(chain.from_iterable(ranges_by_id.values())), others):
            return set()
        return cluster_ids | {
            cluster_id
            for cluster_id, ranges in ranges_by_id.items()
            if any(are_abandoned([address], ranges, others) for address in addresses)
        }

    def _trusts(self, host: UpHost, cluster: Cluster) -> bool:
        ca_files = host.state.ca_files.values()
        return bool(cluster.certificates.cluster) and any(self.is_cluster_ca(pem, cluster) for pem in ca_files)

    def _ranges_of(self, cluster: Cluster) -> list[str]:
        subnets = self.use(AwsClusterPlacement).subnets(list(cluster.subnets.values())) if cluster.subnets else ()
        return [subnet.cidr for subnet in subnets if subnet.cidr]

    def is_cluster_ca(self, pem: str, cluster: Cluster) -> bool:
        """Return whether this is the certificate of the cluster's CA; any is, if the cluster has none yet."""
        with suppress(Conflict):
            # `expires_at` raises Conflict if this CA did not issue the cluster's certificate.
            return bool(self.use(CustomerCas).expires_at(pem, cluster))
        return False

    def outdated_ca_files(self, state: ClientState, cluster: Cluster, anchor: str | None) -> list[str]:
        """Return the host's CA files that `anchor` must be written to; None is a CA that is yet to be created.

        A file that has the cluster's CA and lasts as long is kept, because it may be renewed or hold further CAs. An
        older one is kept too if the host serves this cluster and another.
        """
        expires_at = self.use(CustomerCas).expires_at
        serves_others = other_use(state, cluster) or foreign_side_entries(state, cluster)
        is_shared = serves_others and has_addresses(state, cluster)
        paths = []
        for path, pem in state.ca_files.items():
            if anchor and cluster.certificates.cluster and self.is_cluster_ca(pem, cluster):
                if not is_shared and expires_at(pem, cluster) < expires_at(anchor, cluster):
                    paths.append(path)
            elif pem.split() != (anchor or "").split():
                paths.append(path)
        return paths

    def _why_maybe_in_use(self, host: UpHost, cluster: Cluster) -> str:
        """Return why a host that seems free may still belong to another cluster; empty if nothing suggests it."""
        if host.is_configured:
            return ""
        has_other_ca = any(pem and not self.is_cluster_ca(pem, cluster) for pem in host.state.ca_files.values())
        return sign_of_use(host.state, cluster, has_other_ca=has_other_ca)

    def _account_operations(self) -> list[Operation]:
        """Return the journal's operations in the current AWS account.

        The journal is shared, and a cluster of another account would look deleted although it may only be parked.
        """
        accounts = ("", self.account.caller().account)
        return [operation for operation in self.connection.operations.all() if operation.plan.account in accounts]

    def _is_same_client(self, state: ClientState, other: ClientState) -> bool:
        """Return whether two hosts are the same machine with the same configuration files, as in the lab."""
        paths = [component.path for component in state.components]
        other_paths = [component.path for component in other.components]
        return self.context.conveniences.one_machine and paths == other_paths

    def _listed_names(self, cluster: Cluster) -> tuple[str, ...]:
        """Return the hosts that the cluster's own section of the settings lists."""
        for key in (cluster.cluster_id, cluster.name):
            table = self.context.cluster.get(key)
            if table and table.clients is not None:
                return table.clients
        return ()


def left_out_warning(host: str, why: str, cluster: Cluster) -> str:
    """Return the warning about a host that is not set up, with the command that sets it up."""
    command = Command("client fix", host, cluster=cluster.cluster_id or cluster.name)
    return f"{host} is not set up: {why}; to give it to this cluster later: " + command


def switch_reason(plan: Plan) -> str:
    """Return the reason given with `--switch-client` for taking the main host from another cluster, or ""."""
    return next((check.waived for check in plan.preconditions if check.waiver == SWITCH_CLIENT), "")


def change_checks(host: UpHost, advice: str) -> Iterator[Precondition]:
    """Yield the checks that the host's Client SDK can be changed, and is not configured for another cluster."""
    name = host.name
    yield Precondition(
        what=f"the CloudHSM client of {name} can be changed",
        problem=f"the CloudHSM client of {name} cannot be changed",
        holds=not host.state.locked,
        why=host.state.locked,
        fix=host.state.unlock,
    )
    fix = advice
    waiver = ""
    if host.can_be_switched:
        fix += "; if " + shell_word(name) + " no longer needs these HSMs: " + waive(SWITCH_CLIENT)
        waiver = SWITCH_CLIENT
    yield Precondition(
        what=f"{name} is not configured for another cluster",
        problem=f"{name} is configured for {'a deleted' if host.deleted_ids else 'another'} cluster",
        holds=not host.use,
        why=", ".join(host.deleted_ids) or str(host.use),
        fix=fix,
        waiver=waiver,
    )


def ca_file_checks(state: ClientState, cluster: Cluster, paths: Sequence[str]) -> Iterator[Precondition]:
    """Yield a failed precondition for each existing CA file among `paths` that another cluster's side file names."""
    name = state.host
    for entry in foreign_side_entries(state, cluster):
        if entry.ca_file in paths and state.ca_files[entry.ca_file]:
            yield Precondition(
                what=f"no other cluster needs {entry.ca_file} on {name}",
                problem=f"another cluster needs {entry.ca_file} on {name}",
                holds=False,
                why="a further configuration file names it, and the plan would replace it",
                fix="use another client host; if that file is no longer used: " + waive(SWITCH_CLIENT),
                waiver=SWITCH_CLIENT,
            )
