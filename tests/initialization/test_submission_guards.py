"""Each condition of InitializeCluster, which cannot be undone, alone."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.initialization.initialization_world import AWS, HARDWARE, MANUFACTURER, SHOWN, Estate, with_hsm
from support.world import CLUSTER, three_hsms

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.cluster.rules.initialization import CaChoice, CaKind, HardwareCheck, check_may_submit
from hsmctl.state.rules.initialization import Initialization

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
