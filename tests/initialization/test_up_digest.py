"""The journal keeps a digest of the options of `cluster up`, by which a later version continues the operation."""

from dataclasses import fields, replace

import pytest

from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.cluster.rules.cluster_steps import NewCluster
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
    authority={"ca": "offline", "trust_anchor": "/srv/root.pem"},
    identity={"skip": "a test"},
    sink="ssm:/hsm/admin",
    second_admin="deputy",
    second_sink="file:/srv/deputy",
    peers=("sg-0a1b2c3d",),
    csr_out="/srv/orders.csr",
    switch_client="it is free",
    waivers={SafetyCheck.ZONES: "one zone"},
)


def test_the_digest_is_that_of_3b44661d():
    assert PLAIN.digest == "45b918d8e4bdea0b"
    assert FULL.digest == "c17fa3b8b303d40c"


@pytest.mark.parametrize("name", [field.name for field in fields(UpRequest)])
def test_every_option_changes_the_digest(name):
    with_later_options = replace(FULL, allow_unreachable="it does not listen yet")
    assert replace(PLAIN, **{name: getattr(with_later_options, name)}).digest != PLAIN.digest


@pytest.mark.parametrize("name", [field.name for field in fields(NewCluster)])
def test_every_option_of_the_new_cluster_changes_the_digest(name):
    new = replace(PLAIN.new, **{name: getattr(FULL.new, name)})
    assert replace(PLAIN, new=new).digest != PLAIN.digest
