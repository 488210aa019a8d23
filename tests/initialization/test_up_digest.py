"""The journal keeps a digest of the options of `cluster up`, by which a later version continues the operation."""

from dataclasses import fields, replace

import pytest

from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.cluster.rules.initialization import CaChoice, CaKind, HardwareCheck
from hsmctl.initialization.cluster_up import UpRequest

PLAIN = UpRequest(name="orders", hsms=2, new=NewCluster(subnets=(), hsm_type="hsm2m.medium", mode=""))
FULL = UpRequest(
    name="Zoë's orders",
    hsms=3,
    new=NewCluster(
        subnets=("subnet-a", "subnet-b"),
        hsm_type="hsm1.medium",
        mode="FIPS",
        network_type="DUALSTACK",
        retention_days=30,
        tags={"owner": "payments", "app": "orders"},
        backup="backup-q2w3e4r5t6y",
    ),
    authority=CaChoice(ca=CaKind.OFFLINE, anchor="/srv/root.pem"),
    identity=HardwareCheck(skip="a test"),
    sink="ssm:/hsm/admin",
    second_admin="deputy",
    second_sink="file:/srv/deputy",
    peers=("sg-0a1b2c3d",),
    csr_out="/srv/orders.csr",
    switch_client="it is free",
    waivers={SafetyCheck.ZONES: "one zone"},
)


def test_the_digest_is_that_of_0_1_0_3():
    assert PLAIN.digest == "45b918d8e4bdea0b"


def test_the_digest_with_every_option_is_that_of_0_1_0_3():
    assert FULL.digest == "91bdf89bff778805"


@pytest.mark.parametrize(
    ("authority", "digest"),
    [
        (
            CaChoice(ca=CaKind.NEW, key="/k", certificate="/c", name="CA", accepted="why", passphrase_file="/p"),
            "b1f98c93435241eb",
        ),
        (CaChoice(ca=CaKind.TOKEN, token="t", key="k", certificate="/c"), "af93ea25ff366cc9"),
        (CaChoice(ca=CaKind.OFFLINE, signed="/s", anchor="/a"), "fb0ec5c1de5cc6da"),
    ],
)
def test_the_digest_with_a_ca_is_that_of_0_1_0_3(authority, digest):
    identity = HardwareCheck(aws_root="/a", manufacturer_root="/m")
    assert replace(PLAIN, authority=authority, identity=identity).digest == digest


@pytest.mark.parametrize("name", [field.name for field in fields(UpRequest)])
def test_every_option_changes_the_digest(name):
    with_later_options = replace(FULL, allow_unreachable="it does not listen yet")
    assert replace(PLAIN, **{name: getattr(with_later_options, name)}).digest != PLAIN.digest


@pytest.mark.parametrize("name", [field.name for field in fields(NewCluster)])
def test_every_option_of_the_new_cluster_changes_the_digest(name):
    new = replace(PLAIN.new, **{name: getattr(FULL.new, name)})
    assert replace(PLAIN, new=new).digest != PLAIN.digest
