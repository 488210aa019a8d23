"""Proves that faults of policies and of the client host change one thing, and that clearing keeps later changes."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.lab.emulated_cli import CliLab

from hsmctl.base.errors import Conflict
from hsmctl.lab.client.configuration_file import read, select_cluster, server_entries, write
from hsmctl.lab.faults.client import ClientFaults
from hsmctl.lab.faults.fault import ActiveFaults, Fault, new_fault
from hsmctl.lab.faults.policy import PolicyFaults
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.policy import Enforcement, Policies, PolicyAnchor

pytestmark = pytest.mark.extended

HSMS = ("hsm-a", "hsm-b")
ANCHORS = Policies(anchors=(PolicyAnchor(1, "a certificate"),))


class Bench:
    """Two HSMs without processes."""

    def __init__(self, path: Path) -> None:
        self.lab = LabFolder(path)
        self.active = ActiveFaults(self.lab.faults)
        self.expired = 0
        for hsm in HSMS:
            ANCHORS.write(self.lab.node(hsm).policies)
        self.faults = PolicyFaults(
            lab=self.lab, active=self.active, put=self.put, expire=self.expire, hsms=lambda: list(HSMS)
        )

    def put(self, hsm: str, policies: Policies) -> None:
        policies.write(self.lab.node(hsm).policies)

    def expire(self) -> None:
        self.expired += 1

    def inject(self, name: str, hsm: str | None = None) -> Fault:
        fault = self.active.add(self.faults.prepare(new_fault(name, hsm=hsm)))
        self.faults.apply(fault)
        return fault

    def clear(self, fault: Fault) -> None:
        self.active.remove(fault.fault_id)
        self.faults.apply(fault)

    @property
    def now(self) -> list[Policies]:
        return [Policies.read(self.lab.node(hsm).policies) for hsm in HSMS]


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path)


@pytest.mark.parametrize(
    ("name", "after"),
    [
        ("anchor-missing", Policies()),
        ("quorum-value", replace(ANCHORS, quorum={"user": 2, "quorum": 1, "cluster": 1})),
        ("mtls-demanded", replace(ANCHORS, enforcement=Enforcement.CLUSTER)),
    ],
)
def test_a_fault_changes_one_hsm_and_can_be_cleared(bench: Bench, name: str, after: Policies) -> None:
    fault = bench.inject(name, HSMS[1])
    assert bench.now == [ANCHORS, after]
    assert fault.hsms == (HSMS[1],)
    bench.faults.apply(fault)  # as after a restart
    assert bench.now == [ANCHORS, after]
    bench.clear(fault)
    assert bench.now == [ANCHORS, ANCHORS]


def test_clearing_keeps_the_repair_of_an_operator(bench: Bench) -> None:
    fault = bench.inject("quorum-value", HSMS[0])
    repaired = ANCHORS.with_value("user", 5)
    bench.put(HSMS[0], repaired)
    bench.clear(fault)
    assert bench.now == [repaired, ANCHORS]


def test_without_an_hsm_mtls_is_enforced_on_all(bench: Bench) -> None:
    for hsm in HSMS:
        bench.put(hsm, Policies())
    bench.inject("mtls-demanded")
    assert [(len(each.anchors), each.enforcement) for each in bench.now] == [(1, "cluster")] * 2


def test_a_second_fault_and_a_fault_without_effect_are_refused(bench: Bench) -> None:
    bench.inject("anchor-missing", HSMS[0])
    with pytest.raises(Conflict, match="already has a policy fault"):
        bench.inject("quorum-value", HSMS[0])
    bench.put(HSMS[1], Policies())
    with pytest.raises(Conflict, match="would change nothing"):
        bench.inject("anchor-missing", HSMS[1])


def test_quorum_tokens_expire_once(bench: Bench) -> None:
    bench.faults.apply(bench.faults.prepare(new_fault("quorum-expired")))
    assert bench.expired == 1


@pytest.fixture
def client(tmp_path: Path) -> tuple[CliLab, ClientFaults]:
    lab = CliLab(tmp_path)
    lab.add("10.0.1.10", "10.0.2.10")
    for component in ("cli", "pkcs11"):
        cluster = {"servers": server_entries(["10.0.1.10", "10.0.2.10"])}
        write(lab.installation.configuration(component), {"clusters": [{"cluster": cluster}]})
    lab.installation.customer_ca.write_text("the right one")
    active = ActiveFaults(tmp_path / "faults.json")
    return lab, ClientFaults(installation=lab.installation, active=active, address={"hsm-b": "10.0.2.10"}.__getitem__)


@pytest.mark.parametrize(("hsm", "left"), [("hsm-b", ["10.0.1.10"]), (None, ["10.0.1.10", "10.0.1.254"])])
def test_a_stale_configuration_reaches_fewer_hsms(
    client: tuple[CliLab, ClientFaults], hsm: str | None, left: list[str]
) -> None:
    lab, faults = client
    fault = faults.active.add(faults.prepare(new_fault("client-stale", hsm=hsm)))
    faults.apply(fault)
    for component in ("cli", "pkcs11"):
        document = read(lab.installation.configuration(component))
        assert [host for host, _ in select_cluster(document, "").addresses] == left
    assert len(lab.run("cluster", "hsm-info", env={}).data["hsms"]) == 1
    faults.active.remove(fault.fault_id)
    faults.apply(fault)
    assert len(lab.run("cluster", "hsm-info", env={}).data["hsms"]) == 2


def test_another_ca_is_trusted_until_it_is_cleared(client: tuple[CliLab, ClientFaults]) -> None:
    lab, faults = client
    fault = faults.active.add(faults.prepare(new_fault("client-ca")))
    faults.apply(fault)
    assert "BEGIN CERTIFICATE" in lab.installation.customer_ca.read_text()
    faults.active.remove(fault.fault_id)
    faults.apply(fault)
    assert lab.installation.customer_ca.read_text() == "the right one"


def test_an_unconfigured_client_cannot_be_outdated(tmp_path: Path) -> None:
    active = ActiveFaults(tmp_path / "faults.json")
    faults = ClientFaults(installation=CliLab(tmp_path).installation, active=active, address=str)
    for name in ("client-stale", "client-ca"):
        with pytest.raises(Conflict):
            faults.prepare(new_fault(name))
