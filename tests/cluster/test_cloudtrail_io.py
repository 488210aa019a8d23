"""CloudTrail events and the HSMs' audit logs are read as AWS sends them, page by page."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from support.lab.emulated_aws import ANYBODY, ZONES, EmulatedAws, active, add_hsm, refusal
from support.world import with_clients

from hsmctl.base.errors import Conflict
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail
from hsmctl.cluster.rules.audit_log import parse_audit_entry
from hsmctl.lab.hsm_processes import HsmPlace
from hsmctl.status.rules.timeline import audit_log_events

HOUR = timedelta(hours=1)


@pytest.fixture(scope="module")
def aws(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmulatedAws]:
    with EmulatedAws(tmp_path_factory.mktemp("aws"), whole=True) as served:
        yield served


def test_events_have_caller_operation_resources_and_error(aws: EmulatedAws) -> None:
    hsms = aws.client()
    cluster_id = active(aws, hsms)
    hsm = add_hsm(hsms, cluster_id, ZONES[1])
    refusal(hsms, "delete_cluster", ClusterId=ANYBODY)
    trail, now = AwsCloudTrail(with_clients(lambda *_: aws.client("cloudtrail"))), aws.now.moment
    recorded = trail.cloudhsm_changes(now - HOUR, now + HOUR)
    assert not recorded.cut
    refused = next(each for each in recorded.events if each.name == "DeleteCluster")
    assert refused.error.startswith("CloudHsmResourceNotFoundException: ")
    made = next(each for each in recorded.events if each.name == "CreateHsm")
    assert {cluster_id, hsm["HsmId"], hsm["EniId"]} <= made.mentions
    assert (made.who, made.service, made.read_only) == ("arn:aws:iam::123456789012:user/lab", "cloudhsm", False)
    (interface,) = (
        each for each in trail.resource_events(hsm["EniId"], now - HOUR, now).events if each.service == "ec2"
    )
    assert (interface.name, interface.invoked_by) == ("CreateNetworkInterface", "cloudhsm.amazonaws.com")
    assert trail.cloudhsm_changes(now + HOUR, now + 2 * HOUR).events == []


def test_more_pages_than_the_limit_are_reported(aws: EmulatedAws) -> None:
    for _ in range(60):
        refusal(aws.client(), "delete_cluster", ClusterId=ANYBODY)
    now = aws.now.moment
    recorded = AwsCloudTrail(with_clients(lambda *_: aws.client("cloudtrail")), pages=1).cloudhsm_changes(
        now - HOUR, now + HOUR
    )
    assert (recorded.cut, sum(each.name == "DeleteCluster" for each in recorded.events)) == (True, 50)


def test_audit_logs_are_read_per_stream_and_a_missing_log_group_is_an_error(aws: EmulatedAws) -> None:
    place = HsmPlace(hsm_id="hsm-aaaaaaaaaaa", cluster_id="cluster-logged0000", zone=ZONES[0], address="127.16.1.9")
    aws.audit.log_initialization(place)
    aws.audit.log_activation(place, ("ops",))
    log, now = AwsAuditLog(with_clients(lambda *_: aws.client("logs"))), aws.now.moment
    assert log.streams("cluster-logged0000", now - HOUR) == ("hsm-aaaaaaaaaaa",)
    logged = log.entries("cluster-logged0000", "hsm-aaaaaaaaaaa", now - HOUR, now + HOUR)
    assert [each.sequence for each in logged.entries] == list(range(7))
    assert (logged.entries[-1].opcode, logged.entries[-1].user) == ("CN_CREATE_USER", "ops")
    assert logged.unreadable == 0
    with pytest.raises(Conflict, match="no log group /aws/cloudhsm/cluster-none0000000"):
        log.streams("cluster-none0000000", now - HOUR)


def test_an_event_of_the_service_has_no_caller() -> None:
    record = {"eventType": "AwsServiceEvent", "userIdentity": {"invokedBy": "cloudhsm.amazonaws.com"}}
    raw = {
        "EventTime": datetime(2026, 11, 23, tzinfo=UTC),
        "EventName": "BackupDeletedPermanently",
        "EventSource": "cloudhsm.amazonaws.com",
        "CloudTrailEvent": json.dumps({**record, "serviceEventDetails": {"backupId": "backup-q2w3e4r5t6y"}}),
    }
    client = SimpleNamespace(lookup_events=lambda **_: {"Events": [raw]})
    (event,) = (
        AwsCloudTrail(with_clients(lambda *_: client)).cloudhsm_changes(raw["EventTime"], raw["EventTime"]).events
    )
    assert (event.by_service, event.who) == (True, "cloudhsm.amazonaws.com")
    assert event.mentions == {"backup-q2w3e4r5t6y"}


def test_certificates_have_a_stream_of_their_own_and_an_import_is_no_export(aws: EmulatedAws) -> None:
    cluster_id = "cluster-stored0000"
    place = HsmPlace(hsm_id="hsm-bbbbbbbbbbb", cluster_id=cluster_id, zone=ZONES[0], address="127.16.1.9")
    for handle, response in ((7, "OK"), (None, "MaxObjectsReached")):
        fields = {"object_handle": handle, "op_code": "CreateObject", "response": response, "attributes": None}
        aws.audit.handle(place, {"event": "certificate", "fields": fields})
    aws.audit.handle(place, {"event": "created", "names": ["a.object"], "is_certificate": True})
    aws.audit.handle(place, {"event": "key", "what": "unwrap", "names": ["b.object"]})
    log = AwsAuditLog(with_clients(lambda *_: aws.client("logs")))
    now = aws.now.moment
    assert set(log.streams(cluster_id, now - HOUR)) == {cluster_id, place.hsm_id}

    def events(stream):
        logged = log.entries(cluster_id, stream, now - HOUR, now + HOUR)
        assert logged.unreadable == 0
        return list(audit_log_events(stream, logged.entries, now))

    assert [(event.says, event.failed, event.is_about_key) for event in events(cluster_id)] == [
        ("certificate created (handle 7)", "", False),
        ("certificate created", "MaxObjectsReached", False),
    ]
    wrapping, _ = events(place.hsm_id)
    assert (wrapping.what, wrapping.weight) == ("CN_NIST_AES_WRAP", "change")
    assert "export" not in wrapping.says + wrapping.title


@pytest.mark.parametrize("text", ["{", "{}", '{"op_code": "CreateObject", "response": "OK", "timestamp": 1e99}'])
def test_other_json_is_no_entry(text: str) -> None:
    with pytest.raises(ValueError, match="no audit log entry"):
        parse_audit_entry(text)
