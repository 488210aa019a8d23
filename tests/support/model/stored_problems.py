"""Each kind of problem that hsmctl stores: how it begins, its cure, and the checks that prove the cure."""

from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

from support.model.team import FIRST_HOST, SECOND_HOST
from support.model.timeline import MINUTE
from support.model.true_cluster import USERS

CHECKS = {
    "counts": "sync check orders --via control",
    "users": "sync check orders --via host",
    "keys": "sync check orders",
    "each HSM": "sync check orders --via each-hsm",
    "keys through it": f"sync check orders --client {SECOND_HOST}",
    "other host": f"client check {FIRST_HOST} --cluster orders",
    "client check": "client check --cluster orders",
    "status --host": "status orders --host",
    "status --all": "status orders --all",
    "user list": "user list --cluster orders",
    "probe": f"net probe orders --client {SECOND_HOST}",
}
"""Faults of hosts are on the second host, which a check does not choose by itself."""
_OF_HOST = ("client check", "status --all")
_OF_CLI = (*_OF_HOST, "keys through it")
_WITH_LOGIN = ("keys", "keys through it", "status --all")
_OF_POLICIES = (*_WITH_LOGIN, "users", "status --host")
_OF_USERS = (*_OF_POLICIES, "user list")
_OF_FAILED_CHECK = ("keys through it", "status --all")
"""A client check ends the host's problem too, but not that the last sync check was incomplete."""


class Kind(NamedTuple):
    stored_as: tuple[str, ...]
    """The topics and the aspects of hosts that it stands for."""
    begin: Callable
    """Takes the machine that will find it, and returns the cure."""
    found_by: str
    """A name in `CHECKS`."""
    says: str
    """Words of the line in `status`."""
    proofs: tuple[str, ...]
    is_shared: bool = True


def _host_fault(*faults):
    def begin(finder):
        host = finder.hosts[SECOND_HOST]
        host.faults.update(faults)
        return lambda: host.faults.difference_update(faults)

    return begin


def _addresses(attribute, change):
    def begin(finder):
        host = finder.hosts[SECOND_HOST]
        setattr(host, attribute, change(host.addresses))
        return lambda: setattr(host, attribute, finder.team.addresses(host.cluster, host.cluster.hsms))

    return begin


def _stranded_by_removal(finder):
    cure = _addresses("library_addresses", lambda addresses: addresses[:1])(finder)
    orders = finder.team.orders
    finder.run(f"hsm remove {orders.reached[0]} --confirm {orders.reached[0][-6:]} --allow-stale-clients later")
    for host in finder.hosts.values():
        host.addresses = finder.team.addresses(host.cluster, host.cluster.hsms)
    return cure


def _no_certificate(finder):
    finder.team.enforcement = "cluster"
    return _host_fault("no certificate")(finder)


def _single_hsm(finder):
    team = finder.team
    for hsm_id in team.orders.reached[1:]:
        team.cloud.start_deletion(team.orders.cluster_id, hsm_id)
    finder.clock.sleep(10 * MINUTE)
    for name in (FIRST_HOST, SECOND_HOST):
        team.hosts[name].addresses = team.addresses(team.orders, team.orders.hsms)
    return lambda: team.hosts[SECOND_HOST].faults.add("no availability check")


def _item_fault(name, harm):
    def begin(finder):
        orders = finder.team.orders
        harm(orders, name, orders.reached[0])
        return lambda: orders.repair(name)

    return begin


def _policy_fault(fault):
    def begin(finder):
        finder.team.orders.policy_faults.add(fault)
        return finder.team.orders.policy_faults.clear

    return begin


def _uneven_enforcement(finder):
    finder.team.enforcement = "inconsistent"
    return lambda: setattr(finder.team, "enforcement", "")


def _old_shared_password(finder):
    secret = finder.team.secrets.secrets[f"hsm/{USERS[0]}"]
    right = dict(secret)
    secret["AWSCURRENT"] = "an old password"
    return lambda: secret.update(right)


def _old_own_password(finder):
    finder.keep_password("an old password")
    return finder.regain_access


def _no_ssh_key(finder):
    finder.lacks.add("SSH key")
    return finder.regain_access


def _of_library(aspect, fault, says):
    return Kind((aspect,), _host_fault(fault), "client check", says, _OF_HOST)


_NO_ADDRESS = ("10.9.9.9",)
KINDS = {
    "missing key": Kind(
        ("keys",),
        _item_fault("kek-1", lambda cluster, name, hsm_id: cluster.lose(name, [hsm_id])),
        "keys",
        "kek-1",
        (*_WITH_LOGIN, "each HSM"),
    ),
    "differing key": Kind(
        ("keys",),
        _item_fault("kek-1", lambda cluster, name, hsm_id: cluster.alter(name, hsm_id, is_genuine=False)),
        "each HSM",
        "kek-1",
        (*_WITH_LOGIN, "each HSM"),
    ),
    "locked user": Kind(
        ("users",),
        _item_fault(USERS[-1], lambda cluster, name, hsm_id: cluster.alter(name, hsm_id, failures=5)),
        "keys",
        USERS[-1],
        _OF_USERS,
    ),
    "trust anchor": Kind(("policies",), _policy_fault("anchor"), "keys", "0x01", _OF_POLICIES),
    "quorum": Kind(("policies",), _policy_fault("quorum"), "keys", "numbers of approvals", _OF_POLICIES),
    "enforcement": Kind(("enforcement",), _uneven_enforcement, "keys", "mTLS enforcement", _WITH_LOGIN),
    "shared password": Kind(("login",), _old_shared_password, "keys", "was refused", (*_WITH_LOGIN, "each HSM")),
    "own password": Kind(("login",), _old_own_password, "keys", "was refused", _WITH_LOGIN, is_shared=False),
    "no access": Kind(("check",), _no_ssh_key, "keys", "refused the login", _WITH_LOGIN, is_shared=False),
    "no route": Kind(("client", "connection"), _host_fault("no route"), "client check", "client orders-spare", _OF_CLI),
    "no route, by a sync check": Kind(
        ("connection",), _host_fault("no route"), "keys through it", "cannot reach any HSM", _OF_FAILED_CHECK
    ),
    "one route": Kind(("every HSM",), _host_fault("one route"), "client check", "connected to 2 of 3", _OF_CLI),
    "one route, by a sync check": Kind(
        ("every HSM",), _host_fault("one route"), "keys through it", "connected to 2 of 3", _OF_FAILED_CHECK
    ),
    "failed probe": Kind(("probe",), _host_fault("no route"), "probe", "connection test from", (*_OF_CLI, "probe")),
    "wrong CA": Kind(("CA",), _host_fault("wrong CA"), "client check", "CA", _OF_HOST),
    "outdated addresses": Kind(
        ("addresses", "current addresses"),
        _addresses("addresses", lambda addresses: addresses[:2]),
        "keys through it",
        "is outdated",
        _OF_CLI,
    ),
    "stranded library": Kind(
        ("addresses",),
        _addresses("library_addresses", lambda _: _NO_ADDRESS),
        "client check",
        "none of the configured addresses",
        _OF_HOST,
    ),
    "stranded by a removal": Kind(("addresses",), _stranded_by_removal, "counts", "address", _OF_HOST),
    "library": _of_library("library", "library", "does not start"),
    "old release": _of_library("version", "old release", "no longer supported"),
    "damaged file": _of_library("configuration", "damaged file", "is not JSON"),
    "other cluster": _of_library("cluster", "other cluster", "is not configured"),
    "port": _of_library("port", "port", "port 443"),
    "relative CA": _of_library("CA path", "relative CA", "is relative"),
    "open mode": _of_library("mode", "open mode", "0666"),
    "wrong key": _of_library("client certificate", "wrong key", "is not the key"),
    "no certificate": Kind(("accepted certificate",), _no_certificate, "client check", "enforces mTLS", _OF_HOST),
    "single HSM": Kind(
        ("availability", "availability check"), _single_hsm, "client check", "orders-spare refuses every key", _OF_HOST
    ),
}


def without_passwords(machine):
    machine.context = replace(machine.context, user="", password=None, passwords={}, crypto_users=())
