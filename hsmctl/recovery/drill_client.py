"""Reads the temporary cluster of a restore test through cloudhsm-cli on a client host.

`drills.py` uses `DrillReader` to choose the host and to read that cluster. If there are differences, it also reads what
changed in the source cluster between the manifest and the backup.

If the host's cloudhsm-cli accepts a second configuration file (`own_file`), its regular file is not touched. Otherwise
the temporary cluster is added to the regular file while it is read, with the documented `configure-cli add-cluster`.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime

from hsmctl.aws.cluster import Cluster
from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, HsmctlError, Unreachable
from hsmctl.base.fanout import run_within
from hsmctl.base.settings.hints import ADDRESS, set_client
from hsmctl.base.text_format import pluralize
from hsmctl.cluster.audit_logs import MEDIUM_LOG, AuditLogs, LogRequest
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.rules.audit_log import CREATES, TOMBSTONE
from hsmctl.cluster.rules.log_search import key_and_user_searches
from hsmctl.connection import Service
from hsmctl.host.io.cli_console import CliConsole
from hsmctl.host.rules.client_check import ClientState, ConfiguredCluster
from hsmctl.net.rules.endpoint import parse_client_source
from hsmctl.recovery.io.drill_hosts import HostDrillFiles
from hsmctl.recovery.rules.drill import RestoredContents
from hsmctl.recovery.rules.drill_steps import DrillClient
from hsmctl.recovery.rules.interim import InterimEvidence, log_period
from hsmctl.recovery.rules.manifest import Manifest, key_entries, user_entries
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.evidence.key_events import handle_of


class DrillReader(Service):
    """Chooses, configures and uses the client host that reads a restore test's temporary cluster."""

    def choose(self, source: str, host: str | None, group: str) -> DrillClient:
        """Choose the client host; raise Conflict if it could not read a temporary cluster.

        Args:
            source: The id of the cluster whose backup is tested.
            host: The operator's choice; None for the first host that serves the source cluster.
            group: The source cluster's security group if the temporary cluster is in the same VPC, and otherwise empty.
        """
        state = self.connection.clients.inspect(host or self.connection.console.serving_host(source))
        _source_cluster_index(state, source)
        own_file = self.use(HostDrillFiles).takes_own_file(state.host)
        if not own_file:
            _check_can_add(state)
        return DrillClient(name=state.host, peers=self._peers_to_allow(state.host, group), own_file=own_file)

    def read(self, host: str, cluster: Cluster, manifest: Manifest, *, own_file: bool) -> RestoredContents:
        """Read the users of a temporary cluster, and the keys of the manifest's crypto users. No key is used.

        Those users are `manifest.listed_by`: the ones that listed the keys when the manifest was made. One whose keys
        cannot be read now is returned in `unread`, with the reason.
        """
        try:
            config = self._configure(host, cluster, manifest.cluster_id, own_file=own_file)
            with self.connection.console.open(cluster.cluster_id, host, config) as console:
                _check_connected(console, cluster)
                return self._read_contents(console, manifest)
        finally:
            with suppress(HsmctlError):  # a later step tries again, after the HSMs are deleted
                self.unconfigure(host, cluster.cluster_id, own_file=own_file)

    def read_interim(
        self,
        host: str,
        manifest: Manifest,
        backup_at: datetime,
        failed_users: Collection[str],
        references: Sequence[str],
    ) -> InterimEvidence:
        """Collect evidence of what changed in the source cluster between the manifest and the backup.

        That is its audit logs and, if the manifest is the older and the cluster can still be read, its current keys and
        users (`today`). The backup then lies between two listings: a key that is the same in the manifest and today
        must be in the backup too.

        Args:
            backup_at: When the backup was taken.
            failed_users: The crypto users whose keys could not be read from the backup. They do not log in again.
            references: The key references of the keys that differ.
        """
        evidence = self._read_audit_logs(manifest.cluster_id, *log_period(manifest.taken_at, backup_at), references)
        users = tuple(user for user in manifest.listed_by if user not in failed_users)

        def read_today() -> RestoredContents:
            with self.connection.console.open(manifest.cluster_id, host) as console:
                return self._read_contents(console, replace(manifest, listed_by=users))

        if manifest.taken_at <= backup_at:
            with suppress(HsmctlError):  # without it the logs decide, or the verdict is unknown
                today = run_within(read_today, host, clock=self.clock)
                evidence = replace(evidence, today=(*today.users, *today.keys))
        return evidence

    def _read_audit_logs(
        self, cluster_id: str, since: datetime, until: datetime, references: Sequence[str]
    ) -> InterimEvidence:
        """Read the audit log of each HSM for a period; a large log is searched for the differing keys instead.

        In the result, `log_failure` says why entries may be missing. `left_out` has the opcodes that create or delete
        keys and were too frequent to be read for all keys.
        """
        try:
            hsm_ids = [stream for stream in self.use(AwsAuditLog).streams(cluster_id, since) if stream != cluster_id]
        except HsmctlError as error:
            return InterimEvidence(log_failure=str(error))
        searches = key_and_user_searches(map(handle_of, references))
        request = LogRequest(cluster_id=cluster_id, since=since, until=until, whole_up_to=MEDIUM_LOG, searches=searches)
        logs = self.use(AuditLogs).read(request, hsm_ids)
        return InterimEvidence(
            logs={hsm_id: log.entries for hsm_id, log in logs.items()},
            log_failure=next((log.doubt for log in logs.values() if log.doubt), ""),
            left_out=frozenset(
                opcode for log in logs.values() for opcode in log.left_out_opcodes({*CREATES, TOMBSTONE})
            ),
        )

    def unconfigure(self, host: str, cluster_id: str, *, own_file: bool) -> None:
        """Remove the configuration of a temporary cluster, if the host has one."""
        if own_file:
            self.use(HostDrillFiles).remove(host, cluster_id)
        elif any(
            configured.cluster_id == cluster_id
            for configured in _configured_clusters(self.connection.clients.inspect(host))
        ):
            self.connection.clients.configure(host, "cli", ["remove-cluster", "--cluster-id", cluster_id])

    def _configure(self, host: str, cluster: Cluster, source: str, *, own_file: bool) -> str:
        """Configure cloudhsm-cli for the temporary cluster; return the path of its separate file, or else ""."""
        self.unconfigure(host, cluster.cluster_id, own_file=own_file)
        state = self.connection.clients.inspect(host)
        index = _source_cluster_index(state, source)
        if own_file:
            return self.use(HostDrillFiles).write(host, cluster, index)
        _check_can_add(state)
        self.connection.clients.configure(
            host, "cli", _add_cluster_arguments(cluster, _configured_clusters(state)[index])
        )
        return ""

    def _read_contents(self, console: CliConsole, manifest: Manifest) -> RestoredContents:
        """Read a cluster's users, and the keys of the manifest's crypto users, with the source's passwords.

        `unread` maps each of those crypto users whose keys were not listed to the reason. The listing gives a reason
        for the users in `unlisted`. A user that is neither there nor in `listed_by` does not exist in the cluster.
        """
        users = console.users()
        listings = self.use(KeyListings)
        with asking(Asking.CHECK):
            logins = listings.logins(manifest.cluster_id, users, only=manifest.listed_by)
        listing = listings.list_on_console(console, logins)
        reasons = {other.user: other.why for other in listing.unlisted}
        unread = {
            user: reasons.get(user, "the backup does not have this user")
            for user in manifest.listed_by
            if user in reasons or user not in listing.listed_by
        }
        return RestoredContents(users=user_entries(users), keys=key_entries(listing.keys), unread=unread)

    def _peers_to_allow(self, host: str, group: str) -> tuple[str, ...]:
        """Return the CIDR blocks or the security group from which the temporary cluster must accept the host.

        They come from the host's `source` in the context, or else are the source cluster's group. Raises Conflict if
        there are none.
        """
        source = next((entry.source for entry in self.context.clients if entry.name == host), "")
        peers = self._resolve_prefixes(source, host) if source else tuple(group.split())
        if not peers:
            region = self.account.region
            why = f"the temporary cluster's security group must allow it, and its address in {region} is unknown"
            raise Conflict(f"client {host}", why, "give its IPv4 address: " + set_client(host, source=ADDRESS))
        return peers

    def _resolve_prefixes(self, source: str, host: str) -> tuple[str, ...]:
        """Resolve a client's `source` (an AWS resource id, address or CIDR) to CIDR blocks; none for IPv6."""
        client = parse_client_source(source, host)
        if source.startswith(("sg-", "subnet-")):
            origins = self.use(AwsClusterGroups).origins(self.account.region, source)
            return tuple(dict.fromkeys(origin.prefix for origin in origins))
        # `families` has the IP version of an address or CIDR, and is empty for the id of an AWS resource.
        if not client.families:
            addresses = self.use(AwsClusterGroups).addresses(self.account.region, source)
            return tuple(f"{address}/32" for address in addresses)
        if client.families == (4,):
            return (str(client.cidr or f"{client.address}/32"),)
        return ()


def _configured_clusters(state: ClientState) -> tuple[ConfiguredCluster, ...]:
    """Return the clusters in the host's configuration of cloudhsm-cli."""
    configurations = (component.configuration for component in state.components if component.name == "cli")
    return next((configuration.clusters for configuration in configurations if configuration), ())


def _source_cluster_index(state: ClientState, source: str) -> int:
    """Return the index of the configured cluster whose certificates the temporary cluster needs.

    That is the source cluster, or else the only one. Raises Conflict if there is neither.
    """
    ids = [configured.cluster_id for configured in _configured_clusters(state)]
    if source not in ids and len(ids) != 1:
        why = "a restore test takes the customer CA and the client certificate from the configuration of cloudhsm-cli"
        hint = Command("client configure", state.host, cluster=SAME_CLUSTER) + ", or choose another --client"
        raise Conflict(f"{source} is not configured on {state.host}", why, hint)
    if source in ids:
        return ids.index(source)
    return 0


def _check_can_add(state: ClientState) -> None:
    """Raise Conflict unless a second cluster can be added to the host's configuration of cloudhsm-cli.

    hsmctl must be allowed to change the file. Every cluster that is already in the file must also have an id.
    """
    what = (
        f"cloudhsm-cli on {state.host} does not accept a second configuration file, and no cluster can be "
        "added to its own"
    )
    if state.locked:
        raise Conflict(what, state.locked, state.unlock)
    if not all(configured.cluster_id for configured in _configured_clusters(state)):
        raise Conflict(
            what, "the cluster in that configuration has no ID", "run there: configure-cli --cluster-id CLUSTER"
        )


def _add_cluster_arguments(cluster: Cluster, template: ConfiguredCluster) -> list[str]:
    """Return the arguments of `configure-cli` that add the cluster, with the certificates of `template`."""
    options = {
        "--cluster-id": cluster.cluster_id,
        "--region": cluster.region,
        "--hsm-ca-cert": template.ca_file,
        "--client-cert-hsm-tls-file": template.client_certificate,
        "--client-key-hsm-tls-file": template.client_key,
    }
    return ["add-cluster", *(word for pair in options.items() if pair[1] for word in pair)]


def _check_connected(console: CliConsole, cluster: Cluster) -> None:
    """Refuse to read if the host is not connected to exactly the temporary cluster's number of HSMs."""
    hint = f"allow {console.host} to reach the subnet on TCP 2223 to 2225, and check its customer CA"
    what = f"{console.host} did not connect to the temporary cluster"
    try:
        connected = len(console.hsms())
    except HsmctlError as error:
        raise Unreachable(what, str(error), hint) from error
    if connected != len(cluster.active_hsms):
        raise Unreachable(what, f"it reports {pluralize(connected, 'HSM')}, not {len(cluster.active_hsms)}", hint)
