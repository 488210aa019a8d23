"""The faults of a year, each with its limit. Each knows from the model whether it lasts, and whether it is hidden.

A function returns None if the cluster cannot have its fault now.
"""

from dataclasses import replace

from support.model.team import LOCAL, SECOND_HOST
from support.model.timeline import HOUR, MINUTE
from support.model.true_cluster import OWNERS, UNLISTED_OWNER, USERS
from support.year.troubles import CHECKS, TICK, Fault, next_client_check, next_counts, next_tick

_NEXT_CHECK = TICK + MINUTE
_NEXT_METRICS = 15 * MINUTE
_LASTING = 30 * MINUTE
"""For what hsmctl reports only once it has lasted 15 minutes, and CloudWatch has told it so."""
_ABOVE_NOISE = HOUR
"""Applications change the counts too, so a gap of one key can take longer to stand out."""
_OF_HSMS = CHECKS | {"hsm", "zones", "state", "reach"}


def is_whole(year, cluster):
    """Every HSM that AWS lists works, so a host has no excuse for missing one."""
    return len(cluster.reached) == len(year.cloud.states(cluster.cluster_id)) > 0


def can_be_listed(year, cluster):
    """Keys and users show only through a host that reaches every HSM."""
    hosts = [host for host in year.team.hosts.values() if host.cluster is cluster and "silent" not in host.faults]
    reached = next(filter(None, map(year.team.reached_from, hosts)), [])
    return len(reached) == len(cluster.hsms) > 1


def can_log_in(year, cluster):
    return can_be_listed(year, cluster) and not year.team.has_old_password


def can_be_counted(year, cluster):
    """The listed keys are taken from the counts."""
    are_measured = all(hsm.is_measured(year.now - 10 * MINUTE) for hsm in cluster.hsms.values())
    return can_log_in(year, cluster) and are_measured and not year.cloud.obstacles


def _item_fault(year, cluster, name, harm, can_be_seen=can_log_in):
    if len(cluster.reached) < 2 or cluster.differs(name) or not cluster.copies(name):
        return None
    right = next(iter(cluster.copies(name).values()))

    def mend():
        if cluster.hsms:
            next(iter(cluster.hsms.values())).shelf(name)[name] = right
            cluster.record(next(iter(cluster.hsms)))
            cluster.repair(name)

    harm()
    return Fault(
        cluster=cluster,
        name=name,
        says=rf"\b{name}\b",
        topics=CHECKS,
        limit=_NEXT_CHECK,
        lasts=lambda: not cluster.hsms or any(hsm.shelf(name).get(name) != right for hsm in cluster.hsms.values()),
        mend=mend,
        proof_after=next_counts,
        can_be_checked=lambda: can_be_seen(year, cluster),
        shows=lambda: cluster.differs(name),  # a new HSM can spread a fault to all before any check
        may_take_key=True,
    )


def _key_of(year, cluster, owners):
    return year.chance.choice([label for label, owner in cluster.owners.items() if owner in owners])


def _lose_on_one(year, cluster, name):
    return lambda: cluster.lose(name, [year.chance.choice(cluster.reached)])


def _keep_on_one(year, cluster, name):
    return lambda: cluster.lose(name, cluster.hsms.keys() - {year.chance.choice(cluster.reached)})


def missing_key(year, cluster):
    label = _key_of(year, cluster, OWNERS)
    return _item_fault(year, cluster, label, _lose_on_one(year, cluster, label))


def last_copy(year, cluster):
    label = _key_of(year, cluster, OWNERS)
    return _item_fault(year, cluster, label, _keep_on_one(year, cluster, label))


def differing_key(year, cluster):
    label = _key_of(year, cluster, OWNERS)

    def alter():
        cluster.alter(label, year.chance.choice(cluster.reached), is_genuine=False)

    return _item_fault(year, cluster, label, alter)


def missing_user(year, cluster):
    return _item_fault(year, cluster, USERS[-1], _lose_on_one(year, cluster, USERS[-1]), can_be_listed)


def locked_user(year, cluster):
    def lock():
        cluster.alter(USERS[-2], year.chance.choice(cluster.reached), failures=5)

    fault = _item_fault(year, cluster, USERS[-2], lock, can_be_listed)
    return fault and replace(fault, may_take_key=False)


def _counted_fault(year, cluster, harm):
    """A page cannot name the key."""
    label = _key_of(year, cluster, (UNLISTED_OWNER,))
    fault = _item_fault(year, cluster, label, harm(year, cluster, label), can_be_counted)
    return fault and replace(
        fault, says="different numbers of keys|may be lost", limit=_ABOVE_NOISE, is_remembered=False
    )


def missing_counted_key(year, cluster):
    return _counted_fault(year, cluster, _lose_on_one)


def last_counted_copy(year, cluster):
    return _counted_fault(year, cluster, _keep_on_one)


def _hsm_fault(year, cluster, hsm_id, *, is_mute=False):
    """AWS replaces it after minutes or hours."""
    cluster.hsms[hsm_id].is_mute = is_mute
    cluster.set_dead(hsm_id, is_dead=True)
    year.cloud.replace_if_failed(cluster.cluster_id, hsm_id, year.recovery_takes())
    return Fault(
        cluster=cluster,
        name=hsm_id,
        says=f"{hsm_id} (is unhealthy|has failed)" + f"|health of {hsm_id} is unknown" * is_mute,
        topics=_OF_HSMS,
        limit=_LASTING if is_mute else _NEXT_METRICS,
        lasts=lambda: hsm_id in cluster.hsms,
        mend=lambda: year.cloud.begin_replacement(cluster.cluster_id, hsm_id),
        proof_after=next_counts,
        can_be_checked=lambda: not year.cloud.obstacles,  # AWS tells it only through CloudWatch
        shows=lambda: cluster.hsms[hsm_id].is_measured(year.now - 5 * MINUTE),
        may_take_key=cluster.is_busy,  # its last count may be ahead by a key that an application has just made
        is_remembered=False,
    )


def dead_hsm(year, cluster):
    return _hsm_fault(year, cluster, year.chance.choice(cluster.reached)) if len(cluster.reached) > 1 else None


def mute_hsm(year, cluster):
    if len(cluster.reached) > 1:
        return _hsm_fault(year, cluster, year.chance.choice(cluster.reached), is_mute=True)
    return None


def _holder_dies(year, cluster, label, after):
    def dead_holder(year, cluster):
        holders = [hsm_id for hsm_id in cluster.copies(label) if hsm_id in cluster.reached]
        return _hsm_fault(year, cluster, holders[0]) if len(holders) == 1 < len(cluster.reached) else None

    year.cloud.timeline.later(after, lambda: year.begin(dead_holder, cluster))


def last_copy_dies(year, cluster):
    if fault := last_copy(year, cluster):
        _holder_dies(year, cluster, fault.name, 12 * MINUTE)
    return fault


def new_key_dies(year, cluster):
    """A check sees the key while it may still be on its way to the other HSMs; then its only HSM dies."""
    if len(cluster.reached) < 2:
        return None
    label = cluster.create_key(year.chance.choice(cluster.reached), OWNERS[0])
    cluster.repair(label)
    fault = _item_fault(year, cluster, label, _keep_on_one(year, cluster, label))
    _holder_dies(year, cluster, label, TICK + MINUTE)
    made_at = year.now
    checks_that_saw_it = []

    def shows():
        """It is lost, or is no longer new. A check must have seen it."""
        if year.monitors.looked_at > made_at and cluster.differs(label) and can_log_in(year, cluster):
            checks_that_saw_it.append(year.now)
        return bool(checks_that_saw_it) and (not cluster.copies(label) or year.now > made_at + 15 * MINUTE)

    return replace(fault, shows=shows)


def missing_anchor(year, cluster):
    if len(cluster.reached) < 2 or cluster.policy_faults:
        return None
    cluster.policy_faults.add("anchor")
    return Fault(
        cluster=cluster,
        says="0x01",
        topics=CHECKS,
        limit=_NEXT_CHECK,
        lasts=lambda: bool(cluster.policy_faults),
        mend=cluster.policy_faults.clear,
        can_be_checked=lambda: can_be_listed(year, cluster),
    )


def can_be_tested(year, host, other_than=""):
    """A host that does not connect can have no other test."""
    return is_whole(year, host.cluster) and not host.faults & {"silent", "wrong CA", "no route"} - {other_than}


def _host_fault(year, name, fault, says, **more):
    host = year.team.hosts[name]
    if host.faults or not host.cluster.reached:
        return None
    host.faults.add(fault)
    return Fault(
        cluster=host.cluster,
        name=name,
        says=says,
        lasts=lambda: fault in host.faults,
        mend=lambda: host.faults.discard(fault),
        can_be_checked=lambda: can_be_tested(year, host, fault),
        **more,
    )


def _fault_of_used_host(year, cluster, fault, says):
    """A sync check tries this host first. If it has no other, its page says only that it is incomplete."""
    return _host_fault(year, cluster.host, fault, says, topics=CHECKS, limit=_NEXT_CHECK)


def _fault_for_client_check(year, name, fault, says):
    """A sync check uses the first host that works, and no library."""
    return _host_fault(year, name, fault, f"{name}.*({says})", limit=MINUTE, proof_after=next_client_check)


def wrong_ca(year, cluster):
    """A client check finds it for the library too, and only another one can prove that cure."""
    began_at = year.now

    def proof_after(at):
        return next_client_check(at) if next_client_check(began_at) <= at else next_tick(at)

    fault = _fault_of_used_host(year, cluster, "wrong CA", f"{cluster.host}.*not the cluster's|incomplete.*CA")
    return fault and replace(fault, proof_after=proof_after)


def no_route(year, cluster):
    return _fault_of_used_host(year, cluster, "no route", "cannot reach any HSM")


def one_route_of_spare_host(year, _):
    return _fault_for_client_check(year, SECOND_HOST, "one route", r"connected to \d of|cannot reach any HSM")


def broken_library(year, cluster):
    return _fault_for_client_check(year, cluster.host, "library", "library does not start")


def stranded_library(year, cluster):
    """`cloudhsm-cli` works, but the library of the applications has no address of an HSM."""
    host = year.team.hosts[cluster.host]
    if not cluster.reached or host.library_addresses:
        return None
    host.library_addresses = ("10.9.9.9",)

    def lasts():
        if host.library_addresses != ("10.9.9.9",):
            host.library_addresses = None  # from now on they follow those of cloudhsm-cli again
        return bool(host.library_addresses)

    return Fault(
        cluster=cluster,
        name=cluster.host,
        says=f"{cluster.host}.*none of the configured addresses",
        limit=MINUTE,
        lasts=lasts,
        mend=lambda: setattr(host, "library_addresses", None),
        proof_after=next_client_check,
        can_be_checked=lambda: can_be_tested(year, host),
    )


def broken_local(year, _):
    """One of two application servers that run hsmctl themselves gets a wrong CA."""
    server = year.chance.choice(year.monitors.servers)
    host = server.hosts[LOCAL]
    if host.faults:
        return None
    host.faults.add("wrong CA")
    return Fault(
        cluster=year.team.orders,
        name=f"client {LOCAL}",
        says=f"client {LOCAL}.*not the cluster's",
        limit=MINUTE,
        lasts=lambda: "wrong CA" in host.faults,
        mend=host.faults.clear,
        proof_after=next_client_check,
        machine=server,
    )


def silent_hosts(year, cluster):
    """Only a machine that has tried them itself can tell that from a lack of access, so the cron job must fail."""
    hosts = [host for host in year.team.hosts.values() if host.cluster is cluster]
    if len(cluster.reached) < 2 or any("silent" in host.faults for host in hosts):
        return None
    for host in hosts:
        host.faults.add("silent")
    return Fault(
        cluster=cluster,
        says="the job has failed",
        topics=CHECKS | {"reach"},
        limit=_NEXT_CHECK,
        lasts=lambda: all("silent" in host.faults for host in hosts),
        mend=lambda: [host.faults.discard("silent") for host in hosts],
        shows=lambda: len(cluster.hsms) > 1,
        is_remembered=False,
    )


def old_password(year, _):
    """Secrets Manager has an old password of a crypto user, whom both clusters have."""
    team = year.team
    if team.has_old_password:
        return None
    team.store_password(is_old=True)
    return Fault(
        cluster=team.orders,
        says="was refused",
        topics=CHECKS,
        limit=_NEXT_CHECK,
        lasts=lambda: team.has_old_password,
        mend=lambda: team.store_password(is_old=False),
        can_be_checked=lambda: can_be_listed(year, team.orders),
    )


FAULTS = (
    missing_key,
    last_copy,
    differing_key,
    missing_user,
    locked_user,
    missing_counted_key,
    last_counted_copy,
    last_copy_dies,
    new_key_dies,
    dead_hsm,
    mute_hsm,
    missing_anchor,
    wrong_ca,
    no_route,
    one_route_of_spare_host,
    broken_library,
    stranded_library,
    broken_local,
    silent_hosts,
    old_password,
)
