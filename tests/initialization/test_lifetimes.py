"""A cluster's certificate and its trust anchor can never be replaced, so neither may expire soon unnoticed."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support import world
from support.initialization import certificates
from support.initialization.empty_region import UP, EmptyRegion
from support.initialization.memory_initialization import WordCertificates

from hsmctl.aws.cluster import ClusterState
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.initialization.lifetimes import lifetime_proofs

OVERRIDE = ("--allow-break", "a test cluster")


class DatedCertificates(WordCertificates):
    """Accepts every signature, and reads the true expiry."""

    def describe(self, certificate):
        return replace(super().describe(certificate), expires=CertificateChecker().describe(certificate).expires)


class Region(EmptyRegion):
    def stand_in(self, connection):
        super().stand_in(connection)
        connection.outside[CertificateChecker] = DatedCertificates()

    def offline_ca(self, anchor_days, certificate_days):
        """Return the options of an offline CA that has signed."""
        for name, days in (("ca.pem", anchor_days), ("signed.pem", certificate_days)):
            if days:
                (self.folder / name).write_text(certificates.root(name, world.NOW, days=(-1, days)).pem)
        return "--trust-anchor", f"{self.folder}/ca.pem", "--signed-cert", f"{self.folder}/signed.pem"

    def initialize(self, command, ca_options, *options):
        """Run one of the commands that can initialize the cluster."""
        confirmation = ("--confirm", self.cluster.cluster_id[-6:])
        if command == "up":
            return self.run(*UP, *ca_options, *options)
        if command == "run":
            return self.run("cluster", "init", "run", *ca_options, *confirmation, *options)
        for step in (("csr",), ("verify",), ("sign", *ca_options)):
            assert self.run("cluster", "init", *step).code == 0
        return self.run("cluster", "init", "submit", *confirmation, *options)

    @property
    def cluster(self):
        (cluster,) = self.plane.clusters()
        return cluster


@pytest.fixture
def region(tmp_path):
    """A region with an uninitialized cluster of one HSM."""
    region = Region(tmp_path)
    made = region.plane.create_cluster(hsm_type="hsm2m.medium", subnets="abc", mode="FIPS", tags={"Name": "orders"})
    region.plane.create_hsm(made.cluster_id, world.ZONES[0])
    region.plane.clusters()
    return region


@pytest.mark.parametrize(
    ("days", "refusals", "warnings"), [(30, 1, 0), (180, 1, 0), (181, 0, 1), (1825, 0, 1), (1826, 0, 0)]
)
def test_months_are_refused_and_a_few_years_get_a_warning(days, refusals, warnings):
    proofs = lifetime_proofs("the trust anchor", world.NOW + timedelta(days=days), world.NOW, "sign again")
    assert len(proofs.preconditions) == refusals
    assert len(proofs.warnings) == warnings


@pytest.mark.parametrize("command", ["up", "run", "submit"])
@pytest.mark.parametrize(
    ("anchor_days", "certificate_days", "culprit"),
    [(3652, 30, "the cluster's certificate"), (30, 30, "the trust anchor"), (30, 3652, "the trust anchor")],
)
def test_the_default_lifetime_of_openssl_needs_the_override(region, command, anchor_days, certificate_days, culprit):
    ca_options = region.offline_ca(anchor_days, certificate_days)
    refused = region.initialize(command, ca_options)
    assert refused.code == 5
    assert f"{culprit} expires too soon" in refused.err
    assert region.cluster.state is ClusterState.UNINITIALIZED
    planned = region.initialize(command, ca_options, "--dry-run", "-o", "json")
    assert planned.out.count("lasts longer than") == 1
    allowed = region.initialize(command, ca_options, *OVERRIDE)
    assert allowed.code == 0, allowed.err
    assert region.cluster.state is not ClusterState.UNINITIALIZED


@pytest.mark.parametrize("command", ["up", "run", "submit"])
def test_a_longer_signature_ends_the_refusal(region, command):
    refused = region.initialize(command, region.offline_ca(3652, 30))
    assert ("cluster init sign" in refused.err) is (command == "submit")
    ran = region.initialize(command, region.offline_ca(None, 800))
    assert ran.code == 0, ran.err
    assert "the cluster's certificate expires on" in ran.err


@pytest.mark.parametrize("command", ["up", "run"])
def test_a_stored_signature_of_a_short_ca_is_replaced_by_the_printed_step(region, command):
    region.initialize("submit", region.offline_ca(30, 30))
    longer = region.offline_ca(3652, 3652)
    assert "cluster init sign" in region.initialize(command, longer).err
    assert region.run("cluster", "init", "sign", *longer).code == 0
    assert region.initialize(command, longer).code == 0


def test_nothing_is_bought_for_a_short_ca(tmp_path):
    region = Region(tmp_path)
    refused = region.run(*UP, *region.offline_ca(30, None)[:2], "--csr-out", f"{tmp_path}/csr")
    assert "the trust anchor expires too soon" in refused.err
    assert not region.plane.clusters()
