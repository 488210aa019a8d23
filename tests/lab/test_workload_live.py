"""A lab with applications."""

import time
from datetime import UTC, datetime, timedelta

import boto3
import pytest
from support.forked_runs import data, hsmctl, own_lab

from hsmctl.cluster.rules.audit_log import find_missing_entries, parse_audit_entry

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def cluster():
    with own_lab("--hsms 2 --seed-keys 1 --workload --key-changes 14400 --copy-time 1s"):
        yield data("lab status", "clusters[0]")


def audit_logs(cluster):
    events = boto3.client("logs").filter_log_events(logGroupName=f"/aws/cloudhsm/{cluster}")["events"]
    streams = {}
    for event in events:
        streams.setdefault(event["logStreamName"], []).append(parse_audit_entry(event["message"]))
    return streams


def test_two_users_create_use_and_delete_keys_on_every_hsm(cluster):
    deadline = time.monotonic() + 60
    while not all(
        {"CN_GENERATE_KEY", "CN_TOMBSTONE_OBJECT", "CN_DESTROY_OBJECT"} <= {logged.opcode for logged in entries}
        for entries in audit_logs(cluster).values()
    ):
        assert time.monotonic() < deadline
        time.sleep(0.3)
    streams = audit_logs(cluster)
    assert len(streams) == 2
    for entries in streams.values():
        assert {"ops_cu", "batch_cu"} <= {logged.user for logged in entries if logged.opcode == "CN_LOGIN"}
    log = hsmctl("lab logs").out
    assert "gives up" not in log
    assert "Traceback" not in log
    assert log.count("refused") <= 8, log  # the master key is used before its copy has arrived


def test_seed_keys_are_a_day_old_and_leave_no_gap_in_the_log(cluster):
    streams = audit_logs(cluster).values()
    an_hour_ago = datetime.now(UTC) - timedelta(hours=1)
    (seeded,) = [logged for entries in streams for logged in entries if logged.at < an_hour_ago]
    assert seeded.opcode == "CN_GENERATE_KEY"
    assert round((an_hour_ago - seeded.at) / timedelta(hours=1)) == 23
    for entries in streams:
        assert not list(find_missing_entries(entries))
        assert not list(find_missing_entries([logged for logged in entries if logged is not seeded]))


@pytest.mark.usefixtures("cluster")
@pytest.mark.parametrize(
    ("options", "says"),
    [
        ("--workload --empty", "need the lab's cluster"),
        ("--key-changes 5", "add --workload"),
        ("--hardened --workload", "have no client certificate"),
        ("--hardened --empty", "no cluster to harden"),
    ],
)
def test_options_that_do_not_fit_are_refused(options, says):
    hsmctl(f"lab up {options}", (2,), says)
