"""Finds the Availability Zones in which AWS will probably not create an HSM, or no client would reach it.

Some zones have no CloudHSM, yet AWS accepts a subnet there. Before a plan is made, `HsmZones.doubts` names such zones
from AWS's list and from recent failures in the journal, so that the plan avoids them or warns.

`check_failure` gives up a zone. One that has an HSM, or had one before parking, is worth more than a short disturbance.
So `check_first_failure` keeps it, and the old address, until a later command or resume fails there too.
"""

import logging
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from http import HTTPStatus
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import Cluster, ClusterState, Hsm, HsmState
from hsmctl.aws.errors import http_status, is_refused_as_sent, is_service_error
from hsmctl.base.command import Command, OptionValue
from hsmctl.base.errors import Denied, HsmctlError, NotFound
from hsmctl.change.rules.client_options import ALLOW_STALE
from hsmctl.change.rules.operation import FailedUnanswered, OperationFailed, RefusedOnce
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.hsm_steps import HsmCreation
from hsmctl.cluster.rules.parking import old_addresses
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.cluster.rules.scale import ZoneChoice, emptiest_zones
from hsmctl.cluster.rules.zone_doubts import ZoneDoubts, zone_doubts
from hsmctl.connection import Service

if TYPE_CHECKING:
    from hsmctl.net.rules.last_path import ClientPath

_logger = logging.getLogger(__name__)
_LISTED_ZONES = "zones with CloudHSM"


class HsmZones(Service):
    """Keeps plans from asking again and again for an HSM in a zone that has none to give."""

    def read_ahead(self) -> None:
        """Start to read AWS's list of zones."""
        self.account.prefetch(_LISTED_ZONES, self.use(AwsClusterPlacement).hsm_zones)

    def unlisted_zones(self, zones: Iterable[str]) -> list[str]:
        """Return the zones for which AWS does not list CloudHSM; none if it gives no list."""
        listed_zones = self.account.read_once(_LISTED_ZONES, self.use(AwsClusterPlacement).hsm_zones)
        return sorted(set(zones) - listed_zones) if listed_zones else []

    def doubts(self, cluster: Cluster) -> ZoneDoubts:
        """Return the zones of an existing or planned cluster that will probably get no HSM."""
        operations = self.connection.operations.current()
        doubts = zone_doubts(cluster, self.unlisted_zones(cluster.subnets), operations, self.clock.now())
        full = {zone: f"AWS has no free address in the subnet of {zone}" for zone in self._full_zones(cluster)}
        return replace(
            doubts, reasons={**{zone: why for zone, why in doubts.reasons.items() if zone not in full}, **full}
        )

    def _full_zones(self, cluster: Cluster) -> list[str]:
        """Return the zones whose subnet has no free address; none if EC2 does not tell."""
        subnet_ids = tuple(sorted(cluster.subnets.values()))

        def read() -> list[str]:
            try:
                return [subnet.zone for subnet in self.use(AwsClusterPlacement).subnets(subnet_ids) if subnet.free == 0]
            except HsmctlError as error:
                level = logging.INFO if isinstance(error, Denied | NotFound) else logging.WARNING
                _logger.log(level, "could not check whether a subnet is full: %s", error)
                return []

        return self.account.read_once(("full subnets", *subnet_ids), read) if subnet_ids else []

    def choice(self, cluster: Cluster) -> ZoneChoice:
        """Return what decides where the cluster grows. A zone is avoided if no client with a `source` reaches it.

        That does not hold for those that a parked cluster had, nor if it would leave no zone.
        """
        from hsmctl.net.client_paths import ClientPathReader  # slow to import

        paths = [path for path in self.use(ClientPathReader).paths_to_all_zones(cluster) if path.has_source]
        blocked = Counter(zone for path in paths for zone in path.blocked_zones)
        former_zones = old_addresses(cluster, self.connection.operations.current()).keys()
        choice = ZoneChoice(preferred=former_zones, blocked=blocked, avoided=self.doubts(cluster).avoided)
        unreached = {zone for zone, count in blocked.items() if count == len(paths)}
        if not existing_hsms(cluster):
            unreached -= former_zones
        if unreached.union(choice.avoided).issuperset(cluster.subnets):
            return choice
        return replace(choice, avoided=unreached.union(choice.avoided))

    def choice_to_shrink(self, cluster: Cluster) -> ZoneChoice:
        """Like `choice`, but a zone also counts as blocked for a host that connects only to the HSMs of others."""
        choice = self.choice(cluster)
        blocked = Counter(choice.blocked)
        for path, open_hsms in self._connected_hsms(cluster):
            blocked.update({*cluster.active_zones} - {hsm.zone for hsm in open_hsms} - path.blocked_zones.keys())
        return replace(choice, blocked=blocked)

    def missed_hsms(self, cluster: Cluster) -> Mapping[str, int]:
        """Count for each HSM the hosts that connect only to others."""
        views = self._connected_hsms(cluster)
        return Counter(hsm.hsm_id for _, open_hsms in views for hsm in cluster.active_hsms if hsm not in open_hsms)

    def _connected_hsms(self, cluster: Cluster) -> Iterator[tuple[ClientPath, list[Hsm]]]:
        """Yield each client whose host connects to an HSM, with all for which its test has not failed."""
        from hsmctl.net.client_connections import ClientConnections  # slow to import
        from hsmctl.net.client_paths import ClientPathReader

        paths = self.use(ClientPathReader).paths_to_all_zones(cluster)
        hosts = [path.client for path in paths if path.client in self.connection.clients.names()]
        connections = self.use(ClientConnections).paths(replace(cluster, hsms=cluster.active_hsms), hosts)
        for path in paths:
            ways = connections.get(path.client, {})
            if any(way.is_open for way in ways.values()):
                untested_or_open = {hsm_id for hsm_id, way in ways.items() if not way.is_blocked}
                yield path, [hsm for hsm in cluster.active_hsms if hsm.hsm_id in untested_or_open]

    def check_first_failure(self, error: HsmctlError, before: Cluster, creation: HsmCreation) -> None:
        """Advise another try if AWS has failed in a zone that has an HSM, or had one before parking.

        After a service error, raises OperationFailed, so that neither way on is blocked by an open operation. After an
        internal failure the HSM may still come, so only the hint of that error grows.
        """
        zone = creation.zone
        former_zones = old_addresses(before, self.connection.operations.current())
        has_worked = zone in former_zones or any(not hsm.creation_failed for hsm in existing_hsms(before, zone))
        may_pass = is_service_error(error) or _is_unanswered(error)
        if not (has_worked and may_pass and self._accepts_hsm(before, may_be_degraded=True)):
            return
        addition = self._addition_elsewhere(before, creation) if len(before.subnets) > 1 else ""
        if _is_unanswered(error):
            if addition:
                error.hint += "; for another AZ, abandon the operation and run " + addition
            return
        fix = "run the command again in a minute"
        if creation.needed_for:
            options = {"--repair": True, **_client_options(creation)}
            repair = Command("hsm replace", creation.needed_for, cluster=before.cluster_id, options=options)
            fix = "try again in a minute: " + repair
        if addition:
            fix += "; or use another AZ: " + addition
        raise RefusedOnce(f"AWS has refused the new HSM in {zone}", error.why, fix) from error.__cause__

    def may_refuse_address(self, error: HsmctlError, before: Cluster) -> bool:
        """Return whether an order's address can explain its refusal; `before` was read before the order."""
        return is_refused_as_sent(error) and self._accepts_hsm(before, may_be_degraded=True)

    def check_failure(self, error: HsmctlError, before: Cluster, creation: HsmCreation, *, is_repeated: bool) -> None:
        """Give up a zone in which AWS has refused a repeated order, or has had a second internal failure.

        A missing permission, a quota, a lost answer and a state of the cluster that explains the error are left to the
        caller. Raises OperationFailed, because resuming would only ask for that zone again.

        Args:
            before: The cluster as it was read before the request.
            is_repeated: Whether the previous order in that zone has failed too.
        """
        zone = creation.zone
        is_unanswered = _is_unanswered(error)
        if is_unanswered:
            is_zone_at_fault = is_repeated and self._accepts_hsm(before, may_be_degraded=True)
        else:
            is_zone_at_fault = is_refused_as_sent(error) and self._accepts_hsm(before, may_be_degraded=False)
        if not is_zone_at_fault or len(before.subnets) < 2:
            return
        lacks_cloudhsm = not is_unanswered and (not existing_hsms(before, zone) or zone in error.why)
        why = "may have no CloudHSM" if lacks_cloudhsm else "may be out of service"
        fix = f"that AZ {why}; cluster up and scale use the others when you run them again. For one HSM: "
        fix += self._addition_elsewhere(before, creation)
        if is_unanswered:
            raise FailedUnanswered(f"cloudhsm:CreateHsm failed again in {zone}", error.why, fix) from error
        raise OperationFailed(f"cloudhsm:CreateHsm refused in {zone}", error.why, fix) from error

    def _accepts_hsm(self, before: Cluster, *, may_be_degraded: bool) -> bool:
        """Return whether nothing in the cluster's state explains a failure, neither before the order nor now."""
        clusters = (before, self.account.cluster(before.cluster_id))
        return all(_is_ready_for_order(cluster, may_be_degraded=may_be_degraded) for cluster in clusters)

    def _addition_elsewhere(self, cluster: Cluster, creation: HsmCreation) -> Command:
        """Return the command that adds the HSM in the best other zone."""
        reasons = {zone: reason for zone, reason in self.doubts(cluster).reasons.items() if zone != creation.zone}
        avoided = ZoneDoubts(cluster, {**reasons, creation.zone: ""}).avoided
        (zone,) = emptiest_zones(cluster, 1, blocked=self.choice(cluster).blocked, avoided=avoided)
        reason = f"replacing {creation.needed_for}" if creation.needed_for else creation.reason or ""
        options = {"--zone": zone, "--allow-degraded": reason, **_client_options(creation)}
        return Command("hsm add", cluster=cluster.cluster_id, options=options)


def _client_options(creation: HsmCreation) -> dict[str, OptionValue]:
    return {
        "--update-clients": creation.updates_clients,
        "--no-update-clients": creation.skips_clients,
        ALLOW_STALE: creation.stale_reason or "",
    }


def _is_unanswered(error: HsmctlError) -> bool:
    return (http_status(error) or 0) >= HTTPStatus.INTERNAL_SERVER_ERROR


def _is_ready_for_order(cluster: Cluster, *, may_be_degraded: bool) -> bool:
    if cluster.state is ClusterState.UNINITIALIZED:
        return not cluster.hsms
    is_changing = any(hsm.state in (HsmState.CREATE_IN_PROGRESS, HsmState.DELETE_IN_PROGRESS) for hsm in cluster.hsms)
    is_serving = cluster.state is ClusterState.ACTIVE or (may_be_degraded and cluster.state is ClusterState.DEGRADED)
    return is_serving and not is_changing
