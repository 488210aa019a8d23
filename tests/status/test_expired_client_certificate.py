"""An expired certificate is one problem of `status`, although the check of a client host reports it too."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import MemoryConsoles
from support.initialization import certificates
from support.world import HSMS, NOW, World, lab_context

from hsmctl.base.errors import Unreachable
from hsmctl.base.settings.entries import ClientEntry

PAST = (-30, -1)
VALID_CA = certificates.root("clients", NOW)
EXPIRED_CA = certificates.root("old clients", NOW, days=PAST)
EXPIRED = VALID_CA.below("app", NOW, ca=False, days=PAST)
DISCONNECTED = Unreachable("cloudhsm-cli", "HSM is disconnected")


class MtlsWorld(World):
    """A cluster that enforces mutual TLS, and the host app1 with this client certificate."""

    def __init__(self, folder, anchor, client_certificate):
        super().__init__()
        self.folder = folder
        self.cluster = self.consoles.cluster
        self.cluster.anchors["0x01"] = (anchor.pem, set(HSMS))
        self.cluster.enforced = "cluster"
        self.cluster.client_certificate = "/client.pem"
        self.consoles = MemoryConsoles(self.cluster, "app1")
        self.clients.hosts = {"app1": self.cluster.addresses}
        self.clients.files = {"/client.pem": client_certificate.pem}
        self.clients.shown = {"app1": "/client.pem"}
        self.context = replace(lab_context(), clients=(ClientEntry(name="app1"),))

    def output_of(self, *words):
        return " ".join(hsmctl(self, *words, context=self.context, folder=self.folder).out.split())


@pytest.mark.parametrize("options", [(), ("--all",)], ids=["stored", "just found"])
def test_an_expired_client_certificate_is_reported_once(tmp_path, options):
    world = MtlsWorld(tmp_path, VALID_CA, EXPIRED)
    world.cluster.down = {"app1": DISCONNECTED}
    world.output_of("client", "check")
    status = world.output_of("status", *options)
    assert "1 critical problem" in status
    assert "the client certificate of app1 (CN=app) expired on" in status
    assert status.count("expired on") == 1


def test_an_expired_trust_anchor_is_reported_once(tmp_path):
    world = MtlsWorld(tmp_path, EXPIRED_CA, EXPIRED_CA.below("app", NOW, ca=False))
    assert "the trust anchor of its client certificate expired on" in world.output_of("client", "check")
    status = world.output_of("status", "--all")
    assert "the trust anchor 0x01 (CN=old clients) expired on" in status
    assert status.count("expired on") == 1


def test_another_fault_of_the_host_stays_a_problem_of_its_own(tmp_path):
    world = MtlsWorld(tmp_path, VALID_CA, EXPIRED)
    world.clients.hosts = {"app1": ("10.9.9.9",)}
    status = world.output_of("status", "--all")
    assert "the client certificate of app1 (CN=app) expired on" in status
    assert "none of the configured addresses is an HSM of the cluster" in status


def test_a_stored_fault_of_the_host_tells_its_age_once(tmp_path):
    world = MtlsWorld(tmp_path, VALID_CA, VALID_CA.below("app", NOW, ca=False))
    world.clients.hosts = {"app1": ("10.9.9.9",)}
    world.output_of("client", "check")
    status = world.output_of("status", "-o", "wide")
    assert "(unresolved, last seen" in status
    assert "ago) (seen" not in status
