"""The four main jobs, through an ordinary context, on a cluster that the first of them creates in a live lab."""

from pathlib import Path

import pytest
from support.forked_runs import data, hsmctl, shell
from support.judges import verify_signature
from support.lab.rehearsal import rehearsal


@pytest.fixture(scope="module", autouse=True)
def _orders():
    with rehearsal("--empty --zones 2"):
        shell("umask 077; echo correct horse battery > passphrase")
        hsmctl("cluster up orders --hsms 2 --ca-key-out ca.key --ca-passphrase-file passphrase --confirm orders --save")
        hsmctl("key generate EC --label release --for sign")
        yield


@pytest.fixture(autouse=True)
def _clear_faults():
    yield
    hsmctl("lab fault clear --all")


def test_the_new_cluster_is_active_in_two_zones():
    assert data("cluster list", "[].state") == ["active"]
    assert sorted(data("hsm list", "[].zone")) == ["us-east-1a", "us-east-1b"]


def test_openssl_verifies_a_signature():
    Path("message").write_text("version 1.0")
    hsmctl("key sign release message --der --out signature")
    hsmctl("key export release --out release.pem")
    verify_signature("message", "signature", "release.pem")


def test_a_missing_key_is_found():
    hsmctl("sync check", says="No differences found")
    hsm = data("hsm list", "[0].hsm_id")
    hsmctl(f"lab fault inject key-missing --key release --hsm {hsm}")
    hsmctl("sync check", [1], says="release")


def test_a_blocked_client_is_explained():
    hsmctl("net explain")
    hsmctl("lab fault inject net-acl")
    hsmctl("net explain", [1], says="network-acl-entry")
