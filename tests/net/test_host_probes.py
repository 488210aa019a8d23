"""On a dual-stack cluster a host is probed only at the kind of address that it uses."""

import threading
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.world import World, aws_context

from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Unreachable
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.rules.probe import ProbeAnswer, ProbeResult, address_family, probe_targets
from hsmctl.net.host_probes import HostProbes
from hsmctl.net.probe import NetProbes


class OnlyIpv4:
    """Hosts and a prober for which no IPv6 address answers."""

    def connect(self, name, deadline, *, extendable):
        return SimpleNamespace(name=name, close=lambda: None)

    def probe(self, host, target, deadline):
        if ":" in target.address:
            return ProbeResult(target=target, answer=ProbeAnswer.UNREACHABLE)
        return ProbeResult(target=target, answer=ProbeAnswer.OPEN_TLS_SERVER, opens=(0.001,))


@pytest.fixture
def world():
    made = World(clock=SystemClock())
    made.prober = OnlyIpv4()
    return made


def connect(world, source=""):
    clients = (ClientEntry(name="app1", host="app1", source=source), ClientEntry(name="app2", host="app2"))
    connection = world.hsmctl(replace(aws_context(), clients=clients))
    (cluster,) = world.plane.clusters()
    hsms = tuple(replace(hsm, address6=f"2001:db8::{number}") for number, hsm in enumerate(cluster.hsms, 1))
    return connection, replace(cluster, hsms=hsms)


def probed_families(connection, cluster, *clients):
    results = connection.use(HostProbes).probe(cluster, clients, deadline=connection.clock.monotonic() + 600)
    return sorted((pair.client, address_family(pair.target.address)) for pair, _ in results)


@pytest.mark.parametrize(
    ("configured", "source", "families"),
    [
        (("127.16.1.10",), "2001:db8:1::/64", [4]),
        (("2001:db8::1",), "10.0.0.5", [6]),
        (("2001:db8::99",), "", [6]),
        (("127.16.1.10", "2001:db8::2"), "", [4, 6]),
        (("%%HSM_IP_ADDRESS%%",), "i-0a1b2c3d4e5f60718", [4]),
        (("%%HSM_IP_ADDRESS%%",), "2001:db8:1::5", [6]),
    ],
)
def test_the_configuration_decides_and_then_the_source(world, configured, source, families):
    world.clients.hosts["app1"] = configured
    expected = sorted(3 * [("app1", family) for family in families])
    assert probed_families(*connect(world, source), "app1") == expected


def test_each_host_has_its_own_kind(world):
    world.clients.hosts["app2"] = ("2001:db8::1",)
    assert probed_families(*connect(world), "app1", "app2") == 3 * [("app1", 4)] + 3 * [("app2", 6)]


def test_a_silent_host_does_not_hold_up_a_host_of_the_other_kind(world):
    ipv6_was_probed = threading.Event()

    def probe(host, target, deadline):
        if ":" in target.address:
            ipv6_was_probed.set()
        assert ipv6_was_probed.wait(30)
        return OnlyIpv4().probe(host, target, deadline)

    world.prober.probe = probe
    world.clients.hosts["app2"] = ("2001:db8::1",)
    assert len(probed_families(*connect(world), "app1", "app2")) == 6


def test_an_hsm_with_one_address_is_probed_there(world):
    world.clients.hosts["app1"] = ("2001:db8::1",)
    connection, cluster = connect(world)
    cluster = replace(cluster, hsms=(cluster.hsms[0], replace(cluster.hsms[1], address6=None)))
    assert probed_families(connection, cluster, "app1") == [("app1", 4), ("app1", 6)]


def test_no_configuration_is_read_for_an_ipv4_cluster(world):
    world.clients.errors["app1"] = AssertionError("it was read")
    connection, _ = connect(world)
    assert probed_families(connection, world.plane.clusters()[0], "app1") == 3 * [("app1", 4)]


@pytest.mark.parametrize(("is_readable", "failures"), [(True, 0), (False, 3)])
def test_a_stored_failure_of_the_other_kind_ends_if_the_configuration_was_read(world, is_readable, failures):
    connection, cluster = connect(world)
    probes = connection.use(NetProbes)
    deadline = connection.clock.monotonic() + 600
    list(probes.probe(["app1"], probe_targets(cluster), deadline=deadline, cluster_id=cluster.cluster_id))
    assert len(probes.recently_blocked(cluster.cluster_id)) == 3
    if not is_readable:
        world.clients.errors["app1"] = Unreachable("app1")
    probed_families(connection, cluster, "app1")
    assert len(probes.recently_blocked(cluster.cluster_id)) == failures
