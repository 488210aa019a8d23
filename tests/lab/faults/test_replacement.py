"""The lab's AWS replaces HSMs unasked, and shows each unconfirmed reading on request."""

from dataclasses import replace

import pytest
from support.lab.emulated_aws import ZONES, EmulatedAws, active, add_hsm, cluster, refusal

from hsmctl.lab.faults.fault import ActiveFaults, new_fault
from hsmctl.lab.faults.replacement import AwsReplacements
from hsmctl.lab.faults.service import ServiceFaults

pytestmark = pytest.mark.extended


class Lab:
    """A cluster of two HSMs."""

    def __init__(self, aws, path):
        self.aws = aws
        self.client = aws.client()
        self.cluster_id = active(aws, self.client)
        add_hsm(self.client, self.cluster_id, ZONES[1])
        self.first, self.second = self.hsms()
        self.faults = ActiveFaults(path)
        aws.instead = AwsReplacements(aws.cloudhsm, self.faults)

    def hsms(self):
        return cluster(self.client, self.cluster_id)["Hsms"]

    def shown(self, field):
        return [hsm[field] for hsm in self.hsms()]

    def inject(self, name, **parameters):
        self.faults.add(new_fault(name, **parameters))

    def fail_first(self):
        self.inject("node-down", hsm=self.first["HsmId"])

    def delete_second(self):
        self.client.delete_hsm(ClusterId=self.cluster_id, HsmId=self.second["HsmId"])
        assert self.shown("HsmId") == [self.first["HsmId"]]

    def wait(self, seconds):
        for _ in range(seconds):
            self.aws.instead.advance()
            self.aws.now.advance(1)


@pytest.fixture
def lab(tmp_path):
    with EmulatedAws(tmp_path) as aws:
        yield Lab(aws, tmp_path / "faults.json")


def test_a_failed_hsm_is_replaced_on_its_interface_after_the_given_time(lab):
    lab.fail_first()
    lab.inject("hsm-recovery", seconds=60)
    lab.wait(59)
    assert lab.shown("State") == ["ACTIVE", "ACTIVE"]
    lab.wait(2)
    assert lab.shown("State") == ["ACTIVE", "ACTIVE", "CREATE_IN_PROGRESS"]
    lab.wait(15)
    _, successor = lab.hsms()
    assert successor == lab.first | {"HsmId": successor["HsmId"]}
    assert lab.aws.processes.originals[successor["HsmId"]] == lab.second["HsmId"]


@pytest.mark.parametrize(("has_failed", "origin"), [(True, "backup-"), (False, "hsm-")])
def test_the_successor_of_an_only_hsm_comes_from_a_backup_if_that_hsm_has_failed(lab, has_failed, origin):
    lab.delete_second()
    if has_failed:
        lab.fail_first()
    lab.faults.add(replace(new_fault("hsm-maintenance", seconds=1), detail={"hsms": lab.shown("HsmId")}))
    lab.wait(20)
    (successor_id,) = lab.shown("HsmId")
    assert lab.aws.processes.originals[successor_id].startswith(origin)


@pytest.mark.parametrize(("has_failed", "origin"), [(True, "backup-"), (False, "hsm-")])
def test_an_only_hsm_that_is_replaced_at_once_passes_on_its_keys_unless_it_has_failed(lab, has_failed, origin):
    lab.delete_second()
    if has_failed:
        lab.fail_first()
    origins = []
    service = ServiceFaults(
        active=lab.faults,
        run=lab.aws.cloudhsm.run_lab_operation,
        replace_hsm=lambda _old_id, _place, clone_of: origins.append(clone_of),
    )
    service.apply(new_fault("hsm-replaced", hsm=lab.first["HsmId"]))
    assert origins[0].startswith(origin)


def test_a_maintenance_replaces_each_hsm_once_and_ends(lab):
    old_ids = lab.shown("HsmId")
    lab.faults.add(replace(new_fault("hsm-maintenance", seconds=5), detail={"hsms": old_ids}))
    lab.wait(60)
    assert lab.shown("EniId") == [lab.first["EniId"], lab.second["EniId"]]
    assert {*old_ids}.isdisjoint(lab.shown("HsmId"))
    assert not lab.faults.all()


def test_a_replacement_goes_on_after_a_restart(lab):
    lab.fail_first()
    lab.inject("hsm-recovery", seconds=1)
    lab.wait(3)
    lab.aws.instead = AwsReplacements(lab.aws.restart(), lab.faults)
    lab.wait(15)
    assert lab.shown("State") == ["ACTIVE", "ACTIVE"]
    assert lab.first["HsmId"] not in lab.shown("HsmId")


def test_the_cluster_is_degraded_only_while_an_hsm_has_failed(lab):
    lab.inject("cluster-degraded")
    assert cluster(lab.client, lab.cluster_id)["State"] == "ACTIVE"
    lab.fail_first()
    assert cluster(lab.client, lab.cluster_id)["State"] == "DEGRADED"


def test_changes_are_refused_only_while_an_hsm_has_failed(lab):
    lab.inject("changes-refused")
    add_hsm(lab.client, lab.cluster_id)
    lab.fail_first()
    _, message = refusal(lab.client, "delete_hsm", ClusterId=lab.cluster_id, HsmId=lab.first["HsmId"])
    assert "cannot be changed" in message


def test_a_full_quota_refuses_a_new_hsm(lab):
    lab.inject("quota-full")
    code, _ = refusal(lab.client, "create_hsm", ClusterId=lab.cluster_id, AvailabilityZone=ZONES[0])
    assert code == "CloudHsmServiceException"


@pytest.mark.parametrize(
    ("fault", "wanted"),
    [
        ("create-rejected", "CloudHsmServiceException"),
        ("create-invalid", "CloudHsmInvalidRequestException"),
        ("create-not-found", "CloudHsmResourceNotFoundException"),
        ("create-denied", "CloudHsmAccessDeniedException"),
    ],
)
def test_an_order_fails_once_with_each_documented_error(lab, fault, wanted):
    lab.inject(fault)
    code, _ = refusal(lab.client, "create_hsm", ClusterId=lab.cluster_id, AvailabilityZone=ZONES[0])
    assert code == wanted
    add_hsm(lab.client, lab.cluster_id, ZONES[0])
    assert len(lab.hsms()) == 3


def test_an_internal_failure_is_one_that_the_sdk_retries(lab):
    lab.inject("create-failing")
    answer = lab.client.create_hsm(ClusterId=lab.cluster_id, AvailabilityZone=ZONES[0])
    assert answer["ResponseMetadata"]["RetryAttempts"] == 1


def test_orders_keep_failing_only_in_the_zone_of_the_named_hsm(lab):
    lab.inject("create-rejected", hsm=lab.first["HsmId"])
    for _ in range(2):
        refusal(lab.client, "create_hsm", ClusterId=lab.cluster_id, AvailabilityZone=ZONES[0])
    add_hsm(lab.client, lab.cluster_id, ZONES[1])
    assert len(lab.hsms()) == 3
