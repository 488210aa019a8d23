"""What is wrong with a cluster as a side effect of faults and of the operator's work. It may page, but need not."""

from support.year.faults import can_be_listed, can_be_tested
from support.year.troubles import CHECKS, Trouble, next_client_check, next_counts


def conditions_of(year, cluster):
    """Return troubles that come and go.

    What a routine job has planned is none of them while the job runs. Nor is what it leaves undone without a cause.
    """
    team = year.team
    cloud = year.cloud
    operator = year.operator

    def is_small():
        zones = {hsm.zone for hsm in cloud.held[cluster.cluster_id].hsms if hsm.hsm_id in cluster.reached}
        return len(zones) < 2 and bool(cloud.states(cluster.cluster_id)) and not operator.is_at_job(cluster)

    def has_outdated(host):
        addresses = team.addresses(cluster, cluster.hsms)
        return bool(addresses) and {*host.addresses} != {*addresses} and not operator.is_at_job(cluster)

    def trouble(lasts, *topics, **more):
        return Trouble(cluster=cluster, lasts=lasts, topics=frozenset(topics), **more)

    def side_effect(lasts, *topics, **more):
        def has_cause():
            return year.has_trouble(cluster) or operator.is_called(cluster) or cloud.is_replacing(cluster.cluster_id)

        return trouble(lambda: lasts() and has_cause(), *topics, **more)

    def outdated(name, *topics, **more):
        host = team.hosts[name]
        return side_effect(
            lambda: has_outdated(host), *topics, name=name, can_be_checked=lambda: can_be_tested(year, host), **more
        )

    used_host, *spare_hosts = (name for name, host in team.hosts.items() if host.cluster is cluster)
    return [
        trouble(lambda: bool(cloud.obstacles), *CHECKS, "hsm", "capacity"),
        trouble(lambda: team.has_old_password, *CHECKS, can_be_checked=lambda: can_be_listed(year, cluster)),
        side_effect(is_small, *CHECKS, "hsm", "zones", "reach", proof_after=next_counts),
        side_effect(lambda: operator.has_grown(cluster), "operation"),
        side_effect(lambda: cluster in operator.enlarged_clusters, name="one HSM too many"),
        side_effect(lambda: bool(operator.open_operations(cluster)), "operation"),
        side_effect(lambda: cluster.cluster_id in operator.held_ids, "hold"),
        outdated(used_host, *CHECKS),
        *(outdated(name, proof_after=next_client_check) for name in spare_hosts),
    ]
