"""A SHA-1 signature is weak, and still tells which CA made it."""

import subprocess
from dataclasses import replace

import pytest
from cryptography import x509
from support.command_run import hsmctl
from support.world import CLUSTER, World, three_hsms

from hsmctl.access.io.client_certificate import ClientCertificates
from hsmctl.aws.cluster import Certificates
from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.cluster.io.certificate_chain import parse_certificate, verify_chain
from hsmctl.cluster.io.certificate_rules import check_anchor
from hsmctl.cluster.io.cluster_ca import issuing_ca
from hsmctl.host.io.trusted_ca import check_trusted_ca


@pytest.fixture(scope="module", params=["rsa:2048", "ec -pkeyopt ec_paramgen_curve:P-256"])
def roots(request):
    """Two self-signed certificates with one name."""
    line = f"openssl req -x509 -sha1 -nodes -keyout /dev/null -subj /CN=CA -newkey {request.param}"
    return [subprocess.run(line.split(), capture_output=True, text=True, check=True).stdout for _ in range(2)]


@pytest.fixture
def cluster(roots):
    return replace(three_hsms(), certificates=Certificates(cluster=roots[0]))


def test_the_ca_that_signed_is_recognized(roots, cluster):
    assert issuing_ca(roots[0], cluster, "") == x509.load_pem_x509_certificate(roots[0].encode())


def test_another_ca_of_the_same_name_is_refused(roots, cluster):
    with pytest.raises(Conflict, match="not the cluster's CA"):
        issuing_ca(roots[1], cluster, "")
    with pytest.raises(Unreachable):
        check_trusted_ca("app1", roots[1], cluster)


def test_a_new_cluster_refuses_it_for_its_hash(roots):
    with pytest.raises(Conflict, match="signed with sha1"):
        check_anchor(roots[0], x509.load_pem_x509_certificate(roots[0].encode()).not_valid_before_utc)


def test_the_audit_calls_it_weak(cluster):
    world = World()
    world.plane.held[CLUSTER] = cluster
    assert "weak signature (SHA-1)" in hsmctl(world, "posture", "check", "--rule", "CR-01").out


def test_a_client_certificate_is_refused_for_its_hash(roots):
    begins = x509.load_pem_x509_certificate(roots[0].encode()).not_valid_before_utc
    with pytest.raises(Conflict, match="weak signature"):
        ClientCertificates().check(roots[0], roots[:1], begins)


def test_hardware_is_not_verified_by_it(roots):
    root = parse_certificate("root", roots[0])
    with pytest.raises(Denied, match="weak signature"):
        verify_chain([root], root.certificate.not_valid_before_utc)
