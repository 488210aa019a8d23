"""The faults of the table of outcomes. Each function begins one on a `Site`, and returns its cure."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from support.host.memory_clients import ADMIN_PASSWORD
from support.model.cloud import INTERNAL_FAILURE, SERVICE_ERROR, Mishaps, Reading
from support.model.team import FIRST_HOST, SECOND_HOST
from support.model.timeline import MINUTE
from support.model.true_cluster import OWNERS, UNLISTED_OWNER, USERS

from hsmctl.aws.cluster import HsmState
from hsmctl.base.secret import Source, SourceKind

STATUS = "status"
CHECK = "check"
DURING = "during"
PLANNED = "after the plan"
"""The fault begins with the job's first step."""
CURED = "cured"
"""The cure came half an hour ago, and only another machine has checked since."""
LATER = "later"
"""A day after that, AWS has replaced an HSM."""
MOMENTS = (DURING, PLANNED, CURED, LATER)


def _any_shape(shape):
    return True


def _no_shape(shape):
    return False


def _has_two_hsms(shape):
    return len(shape.zones) > 1


def _has_login(shape):
    return shape.has_login


def _has_one_host(shape):
    return len(shape.hosts) == 1


def _has_two_hosts(shape):
    return len(shape.hosts) == 2


@dataclass(frozen=True)
class Fault:
    begin: Callable
    fits: Callable = _any_shape
    """Whether a cluster of that shape can have it."""
    says: str = ""
    """A pattern for the line that tells a person, or AWS, what to cure; empty if hsmctl's steps must do."""
    obstacle: str = ""
    """A pattern for a refusal that names it as what a person must cure first."""
    is_seen_by_status: Callable = _any_shape
    """After this machine's checks of the keys and the clients."""
    is_seen_by_check: Callable = _any_shape
    faulty_count: int = 0
    """How many HSMs it makes faulty, if it is not all but one."""
    spares_one: bool = False
    is_passing: bool = False
    """Whether it meets only the next request of its kind."""
    moments: tuple[str, ...] = (DURING, CURED, LATER)
    needs_order: bool = False
    """Whether it shows only when an HSM is ordered."""
    needs_hsms: bool = False
    """Whether it cannot begin in a parked cluster."""
    is_repairable: bool = False
    """Whether it is a fault of the job's HSM. Beside any other, a repair gets an HSM that lacks a key."""


def _no_fault(site):
    return lambda: None


def _others(site):
    return [hsm_id for hsm_id in site.cluster.hsms if hsm_id != site.faulty]


def _counted_key(site):
    """The key of an owner whose password nobody has; beside a key store, that is KMS."""
    if not site.shape.has_key_store:
        site.cluster.add_unlisted_owner()
        site.settings["count_only_users"] = (UNLISTED_OWNER,)
    return list(site.cluster.owners)[-1]


def _lost_on_it(choose_name):
    def begin(site):
        name = choose_name(site)
        site.cluster.lose(name, [site.faulty])
        return lambda: site.cluster.repair(name)

    return begin


def _lost_on_others(choose_name):
    def begin(site):
        name = choose_name(site)
        site.cluster.lose(name, _others(site))
        return lambda: site.cluster.repair(name)

    return begin


def _altered(name, **changes):
    def begin(site):
        site.cluster.alter(name, site.faulty, **changes)
        return lambda: site.cluster.repair(name)

    return begin


def _new_key_stays_on_it(site):
    label = site.cluster.create_key(site.faulty, OWNERS[0])
    return lambda: site.cluster.repair(label)


def _member_of(get_set, member):
    def begin(site):
        get_set(site).add(member)
        return lambda: get_set(site).discard(member)

    return begin


def _hsm_fails(site, hsm_id, *, is_dead=False, is_mute=False, is_degraded=False, is_cut_off=False):
    cluster = site.cluster
    hsm = cluster.hsms[hsm_id]
    hsm.is_mute = is_mute
    hsm.is_cut_off = is_cut_off
    cluster.set_dead(hsm_id, is_dead=is_dead)
    if is_degraded:
        site.cloud.set_state(cluster.cluster_id, hsm_id, HsmState.DEGRADED)

    def cure():
        hsm.is_cut_off = False
        cluster.set_dead(hsm_id, is_dead=False)
        site.cloud.set_state(cluster.cluster_id, hsm_id, HsmState.ACTIVE)

    return cure


def _failure(**how):
    return lambda site: _hsm_fails(site, site.faulty, **how)


def _all_cures(*cures):
    return lambda: [cure() for cure in cures]


def _last_copy_dies(site):
    copy_key = _lost_on_others(lambda _: "kek-2")(site)
    site.wait(12 * MINUTE)
    return _all_cures(_hsm_fails(site, site.faulty, is_dead=True), copy_key)


def _last_counted_copy_is_replaced(site):
    """A check has counted the extra key when AWS replaces its HSM with a copy of another."""
    _lost_on_others(_counted_key)(site)
    site.wait(35 * MINUTE)
    site.run("sync check orders")
    site.cluster.backed_up_hsm = site.cluster.hsms[site.other]
    site.cloud.begin_replacement(site.cluster.cluster_id, site.faulty)
    site.faulty = site.cloud.successors[site.faulty]


def _on_new_hsm(begin):
    """The first HSM that is bought has the fault."""

    def spoil_next_hsm(site):
        def spoil(hsm_id):
            site.cloud.after_creation = lambda _: None
            begin(site, hsm_id)

        site.cloud.after_creation = spoil

    return spoil_next_hsm


def _blocked(name, choose_filter):
    """`choose_filter` returns what tells the described HSMs from which a firewall keeps that host."""

    def begin(site):
        host = site.team.hosts[name]
        is_blocked = choose_filter(site)
        host.is_blocked = lambda hsm_id: is_blocked(site.described(hsm_id))
        return lambda: setattr(host, "is_blocked", lambda _: False)

    return begin


def _last_address(site):
    address = site.other_address
    return lambda hsm: hsm.address == address


def _new_addresses(site):
    admitted = site.host.addresses
    return lambda hsm: hsm.address not in admitted


def _other_zones(site):
    return lambda hsm: hsm.zone != site.shape.zones[0]


def _second_host_knows_one_address(site):
    site.team.hosts[SECOND_HOST].addresses = site.host.addresses[:1]


def _zone_refuses(site):
    site.cloud.zone_errors[site.shape.zones[0]] = SERVICE_ERROR
    return site.cloud.zone_errors.clear


def _zone_is_out(site):
    hsms = site.cloud.held[site.cluster.cluster_id].hsms
    cures = [_hsm_fails(site, hsm.hsm_id, is_dead=True) for hsm in hsms if hsm.zone == site.shape.zones[0]]
    return _all_cures(*cures, _zone_refuses(site))


def _zone_is_full(site):
    return _member_of(lambda site: site.cloud.full_zones, site.shape.zones[0])(site)


def _address_is_taken(site):
    address, *_ = site.host.addresses
    return _member_of(lambda site: site.cloud.taken_addresses, address)(site)


def _order_fails(code):
    def begin(site):
        site.cloud.order_errors = [code]
        return site.cloud.order_errors.clear

    return begin


def _mishap(**mishaps):
    def begin(site):
        site.cloud.mishaps = Mishaps(**mishaps)
        return lambda: setattr(site.cloud, "mishaps", Mishaps())

    return begin


def _addresses(attribute, change):
    def begin(site):
        setattr(site.host, attribute, change(site.host.addresses))
        return lambda: setattr(site.host, attribute, site.team.addresses(site.cluster, site.cluster.hsms))

    return begin


def _stale_client(site):
    """It uses only the one HSM whose address it has."""
    forget_addresses = _addresses("addresses", lambda addresses: addresses[:1])
    stop_discovery = _member_of(lambda site: site.host.faults, "no discovery")
    return _all_cures(forget_addresses(site), stop_discovery(site))


def _old_password(site):
    site.team.store_password(is_old=True)
    return lambda: site.team.store_password(is_old=False)


def _moved_password(site):
    """The cure leaves the old secret as it is, and points the settings to another."""
    site.team.store_password(is_old=True)
    site.team.secrets.secrets["hsm/moved"] = {"AWSCURRENT": ADMIN_PASSWORD}
    return lambda: site.settings.update(password=Source(SourceKind.SECRETS_MANAGER, ("hsm/moved",)))


def _bucket_is_down(site):
    site.team.bucket.down = True
    return lambda: setattr(site.team.bucket, "down", False)


def _of_items(begin, says="", **more):
    return Fault(begin, fits=_has_two_hsms, says=says, needs_hsms=True, **{"faulty_count": 1, **more})


def _of_hsm(begin, **more):
    return Fault(begin, faulty_count=1, needs_hsms=True, is_repairable=True, **more)


def _of_host(fault, says, **more):
    begin = _member_of(lambda site: site.host.faults, fault)
    return Fault(begin, says=says, obstacle=FIRST_HOST, **{"is_seen_by_check": _has_one_host, **more})


def _unseen(begin, **more):
    """No monitor notices it, so that its cure leaves nothing to test."""
    return Fault(begin, is_seen_by_status=_no_shape, is_seen_by_check=_no_shape, **{"moments": (DURING,), **more})


def _of_orders(begin, **more):
    return _unseen(begin, needs_order=True, **more)


def _of_second_host(begin, **more):
    return Fault(begin, fits=_has_two_hosts, says=SECOND_HOST, obstacle=SECOND_HOST, is_seen_by_check=_no_shape, **more)


_LISTED = {"is_seen_by_status": _has_login, "is_seen_by_check": _has_login}
_KEYS = {"says": "config set", "is_repairable": True}
_NO_ADDRESS = ("10.9.9.9",)
_TOO_FEW = r"\d AZs?\b|\d (ACTIVE |working )?HSMs?\b|no HSMs?\b"
FAULTS = {
    "none": _unseen(_no_fault, moments=(DURING, LATER)),
    "missing key": _of_items(_lost_on_it(lambda _: "kek-1"), **_KEYS),
    "last copy": _of_items(_lost_on_others(lambda _: "kek-2"), **_KEYS, spares_one=True, moments=MOMENTS),
    "differing key": _of_items(_altered("kek-1", is_genuine=False), **_LISTED, is_repairable=True),
    "missing counted key": _of_items(_lost_on_it(_counted_key), **_KEYS),
    "last counted copy": _of_items(_lost_on_others(_counted_key), **_KEYS, spares_one=True, moments=MOMENTS),
    "last counted copy is replaced": _of_items(
        _last_counted_copy_is_replaced, moments=(DURING,), faulty_count=0, is_repairable=True
    ),
    "new key on one HSM": _of_items(_new_key_stays_on_it, **_KEYS, spares_one=True, moments=MOMENTS),
    "missing user": _of_items(_lost_on_it(lambda _: USERS[-1]), USERS[-1]),
    "locked user": _of_items(_altered(USERS[-2], failures=5), USERS[-2]),
    "missing anchor": _of_items(_member_of(lambda site: site.cluster.policy_faults, "anchor"), "0x01"),
    "disputed quorum": _of_items(_member_of(lambda site: site.cluster.policy_faults, "quorum"), "approvals"),
    "dead HSM": _of_hsm(_failure(is_dead=True)),
    "mute HSM": _of_hsm(_failure(is_dead=True, is_mute=True)),
    "degraded HSM": _of_hsm(_failure(is_degraded=True)),
    "silent HSM": _of_hsm(_failure(is_degraded=True, is_cut_off=True)),
    "another HSM is mute": Fault(
        lambda site: _hsm_fails(site, site.other, is_dead=True, is_mute=True),
        fits=_has_two_hsms,
        faulty_count=1,
        needs_hsms=True,
        moments=(DURING, PLANNED),
    ),
    "last copy dies": _of_items(_last_copy_dies, spares_one=True, is_repairable=True),
    "AZ is out": _of_hsm(_zone_is_out, says=_TOO_FEW + "|unhealthy"),
    "silent host": _of_host("silent", "orders-host", is_seen_by_status=_has_one_host, moments=MOMENTS),
    "wrong CA": _of_host("wrong CA", "not the cluster's"),
    "no route": _of_host("no route", "orders-host", moments=MOMENTS),
    "one route": Fault(_blocked(FIRST_HOST, _last_address), says=FIRST_HOST, obstacle=FIRST_HOST, moments=MOMENTS),
    "no client certificate": _of_host("refused by TLS", "orders-host"),
    "broken cli": _of_host("broken cli", "orders-host|cloudhsm-cli"),
    "broken library": _of_host("library", "library does not start", is_seen_by_check=_no_shape),
    "stranded library": Fault(_addresses("library_addresses", lambda _: _NO_ADDRESS), is_seen_by_check=_no_shape),
    "stale addresses": Fault(
        _addresses("addresses", lambda addresses: (*addresses[:1], *_NO_ADDRESS)), is_seen_by_check=_no_shape
    ),
    "stale client": Fault(_stale_client, fits=_has_two_hsms, says=FIRST_HOST, obstacle=FIRST_HOST),
    "second host is stopped": _of_second_host(
        _member_of(lambda site: site.team.hosts[SECOND_HOST].faults, "silent"),
        is_seen_by_status=_no_shape,
        moments=(DURING, PLANNED),
    ),
    "second host lacks a route": _of_second_host(_blocked(SECOND_HOST, _last_address), moments=MOMENTS),
    "second host is pinned to an AZ": _of_second_host(_blocked(SECOND_HOST, _other_zones), moments=(DURING,)),
    "second host knows one address": _of_second_host(
        _second_host_knows_one_address, is_seen_by_status=_no_shape, moments=(DURING,)
    ),
    "new HSM is blocked": _of_orders(_blocked(FIRST_HOST, _new_addresses), says=FIRST_HOST, obstacle=FIRST_HOST),
    "new HSM is blocked for the second host": _of_orders(
        _blocked(SECOND_HOST, _new_addresses), fits=_has_two_hosts, says=SECOND_HOST, obstacle=SECOND_HOST
    ),
    "new HSM dies": _of_orders(_on_new_hsm(partial(_hsm_fails, is_dead=True)), faulty_count=1),
    "new HSM lacks a key": _of_orders(
        _on_new_hsm(lambda site, hsm_id: site.cluster.lose("kek-1", [hsm_id])),
        fits=_has_two_hsms,
        says="config set",
        faulty_count=1,
    ),
    "old password": Fault(_old_password, says="was refused", obstacle="PIN was rejected", **_LISTED),
    "moved password": Fault(_moved_password, fits=_has_login, says="was refused", obstacle="PIN was rejected"),
    "metrics denied": Fault(_member_of(lambda site: site.cloud.obstacles, "metrics denied"), says="GetMetricData"),
    "logs denied": _unseen(_member_of(lambda site: site.cloud.obstacles, "logs denied")),
    "KMS denied": Fault(
        _member_of(lambda site: site.cloud.obstacles, "kms denied"), says="kms:Describe", is_seen_by_check=_no_shape
    ),
    "bucket is down": Fault(
        _bucket_is_down, fits=lambda shape: shape.shares_state, says="(?i)s3", is_seen_by_check=_no_shape
    ),
    "AZ refuses": _of_orders(_zone_refuses, says=_TOO_FEW),
    "AZ is full": _of_orders(_zone_is_full, says=_TOO_FEW, obstacle="only 1 AZ", faulty_count=1),
    "full quota": _of_orders(_member_of(lambda site: site.cloud.readings, Reading.FULL_QUOTA), says=_TOO_FEW),
    "address is taken": _of_orders(_address_is_taken),
    "one service error": _of_orders(_order_fails(SERVICE_ERROR), is_passing=True),
    "one internal failure": _of_orders(_order_fails(INTERNAL_FAILURE), is_passing=True),
    "one throttled order": _of_orders(_order_fails("ThrottlingException"), is_passing=True),
    "one lost request": _unseen(_mishap(lost=True), is_passing=True),
    "one silent read": _unseen(_mishap(silent=1), is_passing=True),
}
