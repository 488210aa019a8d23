"""Each condition of InitializeCluster, which cannot be undone, alone."""

from dataclasses import replace

import pytest
from support.initialization.certificates import csr
from support.initialization.initialization_world import (
    AWS,
    CUSTOMER,
    HARDWARE,
    MANUFACTURER,
    OTHER_KEY,
    OURS,
    SHOWN,
    STRANGER,
    Estate,
    with_hsm,
)
from support.world import CLUSTER, NOW, three_hsms

from hsmctl.aws.cluster import Certificates, ClusterState, HsmState
from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.change.rules.operation import OperationFailed
from hsmctl.cluster.rules.initialization import CaChoice, CaKind, HardwareCheck, check_may_submit
from hsmctl.state.rules.initialization import ANCHOR, Initialization

UNINITIALIZED = replace(three_hsms(), state=ClusterState.UNINITIALIZED)
SIGNED = Initialization(
    cluster_id=CLUSTER, csr_sha256="csr", verified_sha256="csr", signed_csr_sha256="csr", signed_sha256="certificate"
)


@pytest.mark.parametrize("state", [ClusterState.INITIALIZE_IN_PROGRESS, ClusterState.INITIALIZED, ClusterState.ACTIVE])
def test_a_cluster_is_initialized_once(state):
    with pytest.raises(Conflict, match="already initialized"):
        check_may_submit(replace(UNINITIALIZED, state=state), SIGNED, "csr")


@pytest.mark.parametrize(
    "gap",
    [{"signed_sha256": ""}, {"signed_csr_sha256": "other"}, {"verified_sha256": ""}, {"verified_sha256": "other"}],
)
def test_the_current_csr_must_be_both_verified_and_signed(gap):
    check_may_submit(UNINITIALIZED, SIGNED, "csr")
    with pytest.raises(Conflict):
        check_may_submit(UNINITIALIZED, replace(SIGNED, **gap), "csr")


def test_hardware_is_not_called_verified_without_root_certificates(tmp_path):
    estate = Estate(tmp_path, with_hsm(), words=True)
    estate.hardware = lambda: None
    with pytest.raises(UsageError, match="no root certificates"):
        estate.service().verify(estate.cluster(), HardwareCheck())
    assert estate.remembered.load(CLUSTER).verified_sha256 == ""


@pytest.mark.parametrize(
    "anchor",
    [HARDWARE.pem, HARDWARE.pem + AWS.pem, SHOWN.manufacturer_hardware + MANUFACTURER.pem, AWS.pem, SHOWN.hsm],
    ids=["hardware", "AWS's chain", "manufacturer's chain", "root", "HSM"],
)
def test_the_hardware_chain_is_not_taken_as_the_customers_ca(tmp_path, anchor):
    estate = Estate(tmp_path, with_hsm())
    (tmp_path / "anchor.pem").write_text(anchor)
    (tmp_path / "signed.pem").write_text(SHOWN.hsm)
    choice = CaChoice(ca=CaKind.OFFLINE, anchor=f"{tmp_path}/anchor.pem", signed=f"{tmp_path}/signed.pem")
    with pytest.raises(Conflict, match="hardware chain"):
        estate.service().plan(estate.cluster(), choice, HardwareCheck())
    estate.service().verify(estate.cluster(), HardwareCheck())
    with pytest.raises(Conflict, match="hardware chain"):
        estate.service().sign(estate.cluster(), choice)


@pytest.fixture
def signed(tmp_path):
    """A cluster whose hardware is verified, and whose CSR is signed."""
    estate = Estate(tmp_path, with_hsm())
    estate.service().verify(estate.cluster(), HardwareCheck())
    estate.service().sign(estate.cluster(), OURS)
    return estate


def test_a_stored_certificate_is_checked_again_before_it_is_submitted(signed):
    signed.connected(signed.journal()).initializations.keep(CLUSTER, {ANCHOR: STRANGER.pem})
    with pytest.raises(Conflict):
        signed.service().plan_submit(signed.cluster())


def test_nothing_is_submitted_if_a_stored_certificate_was_deleted(signed):
    (anchor_file,) = signed.folder.rglob(ANCHOR)
    anchor_file.unlink()
    with pytest.raises(Conflict, match="was deleted from the state folder"):
        signed.service().plan_submit(signed.cluster())


def test_no_plan_is_made_for_a_certificate_of_another_csr(tmp_path):
    estate = Estate(tmp_path, with_hsm())
    (tmp_path / "anchor.pem").write_text(CUSTOMER.pem)
    (tmp_path / "signed.pem").write_text(CUSTOMER.sign(csr(OTHER_KEY), NOW))
    choice = CaChoice(ca=CaKind.OFFLINE, anchor=f"{tmp_path}/anchor.pem", signed=f"{tmp_path}/signed.pem")
    with pytest.raises(Conflict):
        estate.service().plan(estate.cluster(), choice, HardwareCheck())


def test_no_plan_is_made_for_hardware_of_another_manufacturer(tmp_path):
    estate = Estate(tmp_path, with_hsm(), roots=(AWS, STRANGER))
    with pytest.raises(Denied):
        estate.service().plan(estate.cluster(), OURS, HardwareCheck())


def test_a_fetched_csr_is_not_replaced_unasked(tmp_path):
    estate = Estate(tmp_path, with_hsm())
    estate.service().fetch(estate.cluster())
    estate.plane.shown = replace(SHOWN, csr=csr(OTHER_KEY))
    with pytest.raises(Conflict, match="has changed since it was fetched"):
        estate.service().fetch(estate.cluster())


def test_a_restart_without_a_csr_is_refused(tmp_path):
    estate = Estate(tmp_path)
    with pytest.raises(Conflict, match="has no CSR"):
        estate.service().fetch(estate.cluster(), restart=True)


def fail_first_hsm(estate):
    cluster = estate.plane.held[CLUSTER]
    failed = replace(cluster.hsms[0], state=HsmState.DEGRADED, message="HSM creation failed")
    estate.plane.held[CLUSTER] = replace(cluster, hsms=(failed,))
    estate.plane.shown = Certificates()


def test_a_restart_names_a_first_hsm_that_has_failed(tmp_path):
    estate = Estate(tmp_path, with_hsm())
    fail_first_hsm(estate)
    with pytest.raises(OperationFailed, match="creation failed"):
        estate.service().fetch(estate.cluster(), restart=True)


def test_the_wait_for_the_csr_ends_if_the_first_hsm_has_failed(tmp_path):
    estate = Estate(tmp_path, with_hsm())
    plan = estate.service().plan(estate.cluster(), OURS, HardwareCheck())
    fail_first_hsm(estate)
    journal = estate.journal()
    with pytest.raises(OperationFailed, match="creation failed"):
        list(estate.operations(journal).apply(plan, estate.playbook(journal)))
