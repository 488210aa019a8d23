"""A chain is judged whole: it must be complete, and lasts as long as its shortest link."""

from datetime import timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from support.forked_runs import shell
from support.initialization.certificates import root
from support.world import NOW, three_hsms

from hsmctl.access.io.client_certificate import ClientCertificates
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.cluster.io.cluster_ca import CustomerCas

CHECKER = ClientCertificates()
ROOT = root("root", NOW)
BRIEF = ROOT.below("brief", NOW, days=(-1, 5))
BELOW_BRIEF = BRIEF.below("issuing", NOW)
LEAF = BELOW_BRIEF.below("app", NOW, ca=False).pem
CHAIN = BELOW_BRIEF.pem + BRIEF.pem + ROOT.pem
LATER = NOW + timedelta(days=6)


def test_a_ca_expires_with_any_ca_above_it():
    assert CHECKER.expires_at(CHAIN) == NOW + timedelta(days=5)
    assert CustomerCas(None).expires_at(CHAIN, three_hsms()) == NOW + timedelta(days=5)


def test_the_link_that_expires_too_early_is_named():
    with pytest.raises(Conflict, match="CN=brief in its chain expires"):
        CHECKER.check(LEAF + CHAIN, [ROOT.pem], LATER)


@pytest.mark.parametrize("anchors", [[ROOT.pem], [CHAIN], None], ids=["root", "chain", "unknown"])
def test_a_client_is_rejected_once_a_link_has_expired(anchors):
    assert not CHECKER.rejection_reason(LEAF + CHAIN, anchors, NOW)
    assert "expired on" in CHECKER.rejection_reason(LEAF + CHAIN, anchors, LATER)


def test_of_a_renewed_ca_the_new_certificate_counts():
    renewed = ROOT.below("brief", NOW, BRIEF.key).pem
    assert not CHECKER.rejection_reason(LEAF + CHAIN + renewed, [ROOT.pem], LATER)
    assert not CHECKER.rejection_reason(LEAF, [CHAIN, BELOW_BRIEF.pem + renewed + ROOT.pem], LATER)


def test_a_certificate_from_the_future_is_rejected():
    assert "valid only from" in CHECKER.rejection_reason(ROOT.below("app", LATER, ca=False).pem, [ROOT.pem], NOW)


@pytest.mark.parametrize("pem", [BELOW_BRIEF.pem, BELOW_BRIEF.pem + ROOT.pem], ids=["alone", "with a gap"])
def test_an_intermediate_ca_is_not_registered_without_its_chain(tmp_path, pem):
    (tmp_path / "ca.pem").write_text(pem)
    with pytest.raises(UsageError, match="lacks CN=brief"):
        CHECKER.read_anchor(f"{tmp_path}/ca.pem")


@pytest.mark.parametrize("pem", [BRIEF.pem + ROOT.pem, ROOT.pem + BRIEF.pem], ids=["root last", "root first"])
def test_a_chain_may_begin_at_either_end(tmp_path, pem):
    (tmp_path / "ca.pem").write_text(pem)
    assert CHECKER.read_anchor(f"{tmp_path}/ca.pem") == pem


@pytest.mark.parametrize(
    ("pem", "why"),
    [
        (ROOT.pem * 20, "can have at most"),
        (root("host", NOW, ca=False).pem, "not a CA certificate"),
        (root("other curve", NOW, ec.generate_private_key(ec.BrainpoolP256R1())).pem, "CloudHSM accepts EC"),
    ],
    ids=["too long", "no CA", "another curve"],
)
def test_a_trust_anchor_that_cloudhsm_would_refuse_is_not_read(tmp_path, pem, why):
    (tmp_path / "ca.pem").write_text(pem)
    with pytest.raises(UsageError, match=why):
        CHECKER.read_anchor(f"{tmp_path}/ca.pem")


def test_a_client_certificate_of_another_ca_is_refused():
    with pytest.raises(Conflict, match="not issued by a registered trust anchor"):
        CHECKER.check(LEAF + CHAIN, [root("other", NOW).pem], NOW)


def test_a_client_certificate_with_a_weak_signature_is_refused():
    pem = shell("openssl req -x509 -sha1 -nodes -keyout /dev/null -subj /CN=app -newkey rsa:2048").stdout
    with pytest.raises(Conflict, match="weak signature"):
        CHECKER.check(pem, [pem], NOW)
