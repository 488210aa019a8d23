"""The faults of a year. Each knows from the model whether it lasts, and whether any check could see it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from support.model.team import FIRST_HOST, LOCAL, SECOND_HOST
from support.model.timeline import MINUTE
from support.model.true_cluster import USERS, TrueCluster


@dataclass(eq=False, kw_only=True)
class Fault:
    cluster: TrueCluster
    names: tuple[str, ...]
    """A page about it has one of these words."""
    lasts: Callable[[], bool]
    mend: Callable[[], object]
    """What somebody does by hand, or AWS Support."""
    is_visible: Callable[[], bool] = lambda: True
    """Whether the monitors could see it now. Each exception has its reason beside it."""
    kind: str = ""
    machine: object = None
    """The machine on which it must be repaired, if that is not the operator's."""


def can_be_listed(year, cluster):
    """Keys and users show only through a host that reaches every HSM."""
    hosts = [host for host in year.team.hosts.values() if host.cluster is cluster and "silent" not in host.faults]
    reached = next(filter(None, map(year.team.reached_from, hosts)), [])
    return len(reached) == len(cluster.hsms) > 1


def _item_fault(year, cluster, name, harm):
    right = next(iter(cluster.copies(name).values()))

    def mend():
        if cluster.hsms:
            hsm = next(iter(cluster.hsms.values()))
            hsm.shelf(name)[name] = right
            cluster.record(next(iter(cluster.hsms)))
            cluster.repair(name)

    harm()
    return Fault(
        cluster=cluster,
        names=(name,),
        lasts=lambda: any(hsm.shelf(name).get(name) != right for hsm in cluster.hsms.values()),
        mend=mend,
        # If a new HSM has spread a fault to all before any check, nothing differs.
        is_visible=lambda: cluster.differs(name) and can_be_listed(year, cluster),
    )


def missing_key(year, cluster):
    label = year.chance.choice(list(cluster.owners))
    return _item_fault(year, cluster, label, lambda: cluster.lose(label, [year.chance.choice(cluster.reached)]))


def last_copy(year, cluster):
    label = year.chance.choice(list(cluster.owners))
    others = year.chance.sample(list(cluster.hsms), len(cluster.hsms) - 1)
    return _item_fault(year, cluster, label, lambda: cluster.lose(label, others))


def differing_key(year, cluster):
    label = year.chance.choice(list(cluster.owners))
    hsm_id = year.chance.choice(cluster.reached)
    return _item_fault(year, cluster, label, lambda: cluster.alter(label, hsm_id, is_genuine=False))


def missing_user(year, cluster):
    return _item_fault(year, cluster, USERS[-1], lambda: cluster.lose(USERS[-1], [year.chance.choice(cluster.reached)]))


def failed_hsm(year, cluster):
    """AWS replaces it after minutes or hours."""
    hsm_id = year.chance.choice(cluster.reached)
    cluster.set_dead(hsm_id, is_dead=True)
    year.cloud.replace_if_failed(cluster.cluster_id, hsm_id, year.chance.choice((10, 25, 60, 240)) * MINUTE)

    def mend():
        year.cloud.begin_replacement(cluster.cluster_id, hsm_id)

    return Fault(
        cluster=cluster,
        names=(hsm_id,),
        lasts=lambda: hsm_id in cluster.hsms,
        mend=mend,
        is_visible=lambda: not year.cloud.obstacles,  # AWS tells it only through CloudWatch
    )


def _host_fault(year, cluster, fault, *, needs_client_check=False):
    name = cluster.host if cluster is year.team.billing else year.chance.choice((FIRST_HOST, SECOND_HOST))
    host = year.team.hosts[name]
    earlier_checks = year.client_checks[name]
    host.faults.add(fault)

    def is_visible():
        """A sync check uses the first host that works, and no library. The rest waits for a client check."""
        if "silent" in host.faults:
            return False
        return (name == cluster.host and not needs_client_check) or year.client_checks[name] > earlier_checks

    return Fault(
        cluster=cluster,
        names=(name, "client host"),
        lasts=lambda: fault in host.faults,
        mend=lambda: host.faults.discard(fault),
        is_visible=is_visible,
    )


def wrong_ca(year, cluster):
    return _host_fault(year, cluster, "wrong CA")


def no_route(year, cluster):
    return _host_fault(year, cluster, "no route")


def broken_library(year, cluster):
    return _host_fault(year, cluster, "library", needs_client_check=True)


def broken_local(year, _):
    """One of two application servers that run hsmctl themselves gets a wrong CA."""
    server = year.chance.choice(year.servers)
    host = server.hosts[LOCAL]
    earlier_checks = year.client_checks[server.name]
    host.faults.add("wrong CA")
    return Fault(
        cluster=year.team.orders,
        names=(LOCAL,),
        lasts=lambda: "wrong CA" in host.faults,
        mend=host.faults.clear,
        is_visible=lambda: year.client_checks[server.name] > earlier_checks,  # no other machine reaches it
        machine=server,
    )


def silent_hosts(year, cluster):
    """Only a machine that has tried them itself can tell that from a lack of access, so the cron job must fail."""
    hosts = [host for host in year.team.hosts.values() if host.cluster is cluster]
    for host in hosts:
        host.faults.add("silent")
    return Fault(
        cluster=cluster,
        names=(year.CRON_FAILED,),
        lasts=lambda: all("silent" in host.faults for host in hosts),
        mend=lambda: [host.faults.discard("silent") for host in hosts],
    )


FAULTS = (
    missing_key,
    last_copy,
    differing_key,
    missing_user,
    failed_hsm,
    wrong_ca,
    no_route,
    broken_library,
    broken_local,
    silent_hosts,
)
