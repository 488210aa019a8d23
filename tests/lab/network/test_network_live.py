"""Proves with live labs that `net explain` and `net probe` agree: without faults, with them, and after clearing."""

import json
import os
import signal
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from support.lab.live_lab import LiveLab, until

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.evidence import Ok
from hsmctl.base.secret import Secret
from hsmctl.base.settings import Flags
from hsmctl.base.settings.loader import load as load_settings
from hsmctl.connection import Connection
from hsmctl.host.rules.probe import ProbeAnswer, probe_targets
from hsmctl.lab.client.host_of_connection import PID_FILE
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.network.address_plan import FAKE_SECRET_PREFIX
from hsmctl.lab.network.packet_filter import block_clients
from hsmctl.lab_client.values import LAB_NETWORKS, LabFault, LabOptions
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints
from hsmctl.net.explain import explain, load
from hsmctl.net.io.probe import ProbeLimits, TlsProber
from hsmctl.net.probe import NetProbes
from hsmctl.net.rules.endpoint import parse_client
from hsmctl.net.rules.finding import NetVerdict

pytestmark = pytest.mark.extended

ZONES = ("us-east-1a", "us-east-1b")


class NetLab:
    """A live lab, read as hsmctl's `net` commands do."""

    def __init__(self, folder: Path, network: str) -> None:
        self.live = LiveLab(folder / "lab", LabOptions(hsms=2, zones=2, seed_keys=0, network=network))
        self.live.start()
        self.live.create()
        self.live.add(ZONES[1])
        environ = {"HSMCTL_LAB_HOME": str(self.live.folder), "HSMCTL_STATE_HOME": str(folder / "state")}
        self.hsmctl = Connection(load_settings(Flags(lab=True), environ), ask=lambda _: Secret(""))

    def inject(self, name: str, zone: str = "") -> LabFault:
        """Inject a fault, optionally into the HSM of a zone; returns it."""
        hsm = next((hsm.hsm_id for hsm in self.live.hsms() if hsm.zone == zone), None)
        return self.live.program.inject(LabFault(name=name, hsm=hsm), None)

    def clear(self, fault: LabFault) -> None:
        self.live.program.clear(fault.fault_id)

    def explained(self) -> dict[str, tuple[NetVerdict, set[str]]]:
        """The verdict and finding codes for each zone."""
        hsmctl, cluster = self.hsmctl, self.live.cluster()
        collector = hsmctl.use(NetCollector)
        clients = tuple(parse_client(entry.source) for entry in hsmctl.context.clients if entry.source)
        found = collector.collect(Endpoints(cluster=cluster, clients=clients))
        assert found.holes == ()
        assert FAKE_SECRET_PREFIX not in json.dumps(found.document) + repr(found)
        zones = {hsm.hsm_id: hsm.zone for hsm in cluster.hsms}
        pairs = explain(load(found.document)).pairs
        return {zones[pair.hsm]: (pair.verdict, {str(each.code) for each in pair.findings}) for pair in pairs}

    def probed(self) -> dict[str, ProbeAnswer]:
        """The result of probing from the client host, for each zone."""
        hsmctl, cluster = self.hsmctl, self.live.cluster()
        prober = TlsProber(hsmctl.clock, hsmctl.context.customer_ca, ProbeLimits(open=0.5, losses=1))
        hsmctl.outside[TlsProber] = prober
        probes = hsmctl.use(NetProbes)
        names = [entry.name for entry in hsmctl.context.clients if entry.host]
        zones = {hsm.hsm_id: hsm.zone for hsm in cluster.hsms}
        met = {}
        for pair, outcome in probes.probe(names, probe_targets(cluster), deadline=time.monotonic() + 20):
            assert isinstance(outcome, Ok), outcome
            met[zones[pair.target.hsm_id]] = outcome.value.answer
        return met


@pytest.fixture(scope="module")
def lab_with(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], NetLab]]:
    """Gives the lab of a network, which starts when it is first asked for."""
    with ExitStack() as labs:

        @cache
        def started(network: str) -> NetLab:
            lab = NetLab(tmp_path_factory.mktemp(network), network)
            labs.callback(lab.live.program.reset)
            return lab

        yield started


@pytest.fixture
def tgw(lab_with) -> NetLab:
    return lab_with("tgw")


@pytest.fixture
def vpn(lab_with) -> NetLab:
    return lab_with("vpn")


def may_drop_packets() -> bool:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        return block_clients(listening)


needs_dropped_packets = pytest.mark.skipif(
    not may_drop_packets(), reason="the kernel refuses this user a socket filter, so blocked HSMs do not time out"
)
WELL = dict.fromkeys(ZONES, ProbeAnswer.OPEN_TLS_SERVER)
BLOCKING_FAULTS = {
    "same-vpc": ("net-group", "SG_INGRESS_NO_MATCH"),
    "peering": ("net-peering-deleted", "PCX_NOT_ACTIVE"),
    "tgw": ("net-propagation", "TGW_PROPAGATION_MISSING"),
    "vpn": ("net-bgp", "VPN_BGP_DOWN"),
    "dx": ("net-bgp", "DX_BGP_DOWN"),
    "client-vpn": ("net-group", "SG_INGRESS_NO_MATCH"),
}
"""A fault for each network, and its finding. tests/slow/test_network_faults.py tries all of them."""


@needs_dropped_packets
@pytest.mark.parametrize("network", [name for name in LAB_NETWORKS if name != "all"])
def test_every_hsm_is_reachable_until_a_fault_blocks_it(network: str, lab_with) -> None:
    lab = lab_with(network)
    assert {verdict for verdict, _ in lab.explained().values()} == {NetVerdict.REACHABLE}
    assert lab.probed() == WELL

    name, code = BLOCKING_FAULTS[network]
    fault = lab.inject(name)
    explained = {zone: (verdict, code in codes) for zone, (verdict, codes) in lab.explained().items()}
    probed = lab.probed()
    lab.clear(fault)
    assert explained == dict.fromkeys(ZONES, (NetVerdict.BLOCKED, True))
    assert probed == dict.fromkeys(ZONES, ProbeAnswer.TIMED_OUT)


def test_hsmctl_hides_the_secrets_in_descriptions_of_vpn_tunnels(vpn: NetLab) -> None:
    ec2: Any = vpn.hsmctl.aws.client("ec2", "us-east-1")
    [link] = ec2.describe_vpn_connections()["VpnConnections"]
    assert [tunnel["PreSharedKey"].startswith(FAKE_SECRET_PREFIX) for tunnel in link["Options"]["TunnelOptions"]] == [
        True,
        True,
    ]
    assert FAKE_SECRET_PREFIX in link["CustomerGatewayConfiguration"]
    assert set(vpn.explained()) == set(ZONES)  # it refuses a document that has a secret


@needs_dropped_packets
def test_a_zone_that_is_detached_is_silent_to_clients_and_open_to_the_lab(tgw: NetLab) -> None:
    fault = tgw.inject("net-zone-detached", ZONES[1])
    found = tgw.explained()
    assert found[ZONES[0]][0] is NetVerdict.REACHABLE
    assert found[ZONES[1]][0] is NetVerdict.BLOCKED
    assert "TGW_AZ_NOT_ATTACHED" in found[ZONES[1]][1]
    assert tgw.probed() == {ZONES[0]: ProbeAnswer.OPEN_TLS_SERVER, ZONES[1]: ProbeAnswer.TIMED_OUT}
    for hsm in tgw.live.hsms():
        tgw.live.inventory(hsm)
    tgw.clear(fault)
    assert {verdict for verdict, _ in tgw.explained().values()} == {NetVerdict.REACHABLE}
    assert tgw.probed() == WELL


def test_another_certificate_at_a_port_is_seen_by_the_probe_but_not_by_the_analysis(tgw: NetLab) -> None:
    (hsm,) = (hsm for hsm in tgw.live.hsms() if hsm.zone == ZONES[0])
    fault = tgw.inject("net-certificate", ZONES[0])
    assert {verdict for verdict, _ in tgw.explained().values()} == {NetVerdict.REACHABLE}
    assert tgw.probed() == {ZONES[0]: ProbeAnswer.OPEN_TLS_UNTRUSTED, ZONES[1]: ProbeAnswer.OPEN_TLS_SERVER}
    tgw.live.inventory(hsm)
    tgw.clear(fault)
    assert tgw.probed() == WELL


@needs_dropped_packets
def test_a_fault_survives_a_restart_and_affects_new_hsms(vpn: NetLab) -> None:
    fault = vpn.inject("net-tunnels")
    vpn.live.program.stop()
    vpn.live.start()
    until(lambda: len(vpn.live.hsms()) == 2)
    (new,) = vpn.live.add(ZONES[0])
    found = vpn.explained()
    assert {verdict for verdict, _ in found.values()} == {NetVerdict.BLOCKED}
    assert all("VPN_TUNNELS_ALL_DOWN" in codes for _, codes in found.values())
    assert vpn.probed() == dict.fromkeys(ZONES, ProbeAnswer.TIMED_OUT)
    vpn.clear(fault)
    vpn.live.plane.delete_hsm(vpn.live.cluster().cluster_id, new)
    assert vpn.probed() == WELL


def test_a_tunnel_less_is_no_obstacle(vpn: NetLab) -> None:
    fault = vpn.inject("net-tunnel")
    assert {verdict for verdict, _ in vpn.explained().values()} == {NetVerdict.DEGRADED}
    assert vpn.probed() == WELL
    vpn.clear(fault)


def test_the_client_host_belongs_to_the_lab(tgw: NetLab) -> None:
    status = tgw.live.program.status()
    assert status.client_host
    assert (status.client_host.name, status.client_host.state) == ("app1", "running")
    with pytest.raises(Conflict, match="other options"):
        tgw.live.program.start(LabOptions(hsms=2, zones=2, seed_keys=0, network="peering"))
    with pytest.raises(UsageError, match="unknown network moon"):
        tgw.live.program.start(LabOptions(network="moon"))


def test_the_client_host_ends_with_its_supervisor_however_that_ends(vpn: NetLab) -> None:
    pid_file = LabFolder(vpn.live.folder).client / PID_FILE
    first_pid = int(pid_file.read_text())
    assert is_sshd(first_pid)
    os.kill(vpn.live.program.status().pid or 0, signal.SIGKILL)
    until(lambda: not is_sshd(first_pid))
    again = vpn.live.start().client_host
    assert again
    with socket.create_connection((again.address, again.port)) as client:
        assert client.recv(4) == b"SSH-"
    second_pid = int(pid_file.read_text())
    assert is_sshd(second_pid)
    vpn.live.program.stop()
    assert not is_sshd(second_pid)


def is_sshd(pid: int) -> bool:
    """Ask the process, and not its port, which another program may take once it is free."""
    try:
        return b"sshd" in Path(f"/proc/{pid}/cmdline").read_bytes()
    except FileNotFoundError, ProcessLookupError:
        return False
