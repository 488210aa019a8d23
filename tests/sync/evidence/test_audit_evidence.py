"""What a sync check concludes from audit logs that are busy, late or denied, and what it does not."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.status.searched_logs import SearchedLogs
from support.sync.busy_days import CONTEXT
from support.world import HSMS, NOW, World

from hsmctl.base.errors import Denied, TimedOut, Unreachable
from hsmctl.cluster.rules.audit_log import INSERT, LOGIN, TOMBSTONE, AuditEntry
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.sync.rules.evidence.key_events import has_unlisted_key

HANDLE = 2**40
KEY = ReportedKey(reference=hex(HANDLE), label="db-kek", coverage="inconsistent")
GENERATE = "CN_GENERATE_KEY"


@pytest.fixture
def world():
    world = World()
    world.consoles.cluster.keys = (KEY,)
    world.estate.keys = {hsm_id: [5.0] * 30 for hsm_id in HSMS}
    return world


def finding(world):
    (only,) = hsmctl(world, "sync", "check", "-o", "json", context=CONTEXT).document["data"]["findings"]
    return only


def copied_to_second_hsm(world):
    logs = SearchedLogs(world)
    logs.write(GENERATE, 60, handle=HANDLE)
    logs.write(INSERT, 60, on=HSMS[1:2], handle=HANDLE)
    return logs


def test_a_half_deleted_key_is_found_in_a_large_log(world):
    logs = SearchedLogs(world, busy_hours=2)
    logs.write(TOMBSTONE, 100, on=HSMS[1:2], handle=HANDLE)
    half_deleted = finding(world)
    assert half_deleted["cause"] == "half deleted"
    assert half_deleted["hsms"] == [HSMS[1]]
    assert logs.fetched_bytes < 1_000_000


def test_session_keys_with_its_handle_do_not_make_a_lost_key_new(world):
    logs = SearchedLogs(world)
    logs.write(GENERATE, 2, handle=HANDLE)
    logs.write(GENERATE, 1, handle=HANDLE)
    assert finding(world)["cause"] == "missing"


def test_the_hsm_that_a_copy_left_out_is_named(world):
    copied_to_second_hsm(world)
    assert finding(world)["hsms"] == [HSMS[2]]


def test_no_hsm_is_named_for_a_key_that_was_on_all(world):
    copied_to_second_hsm(world)
    world.consoles.cluster.keys = (replace(KEY, coverage="full"),)
    hsmctl(world, "sync", "check", context=CONTEXT)
    world.consoles.cluster.keys = (KEY,)
    lost = finding(world)
    assert lost["certainty"] == "unknown"
    assert "--via each-hsm" in lost["says"]


def test_an_hsm_is_not_named_because_its_log_is_unreadable(world):
    def refuse_third(request):
        if request["logStreamNames"] == [HSMS[2]]:
            raise Unreachable("CloudWatch Logs", "no answer")

    copied_to_second_hsm(world).before_request = refuse_third
    assert finding(world)["hsms"] == []


@pytest.mark.parametrize(
    ("error", "says"),
    [
        (Denied("logs:FilterLogEvents", "not authorized"), "were denied by IAM"),
        (TimedOut("CloudWatch Logs", "timed out"), "were not read in time"),
        (Unreachable("CloudWatch Logs", "internal error"), "could not be read completely"),
    ],
)
def test_an_alarm_names_the_log_that_was_not_read(world, error, says):
    world.audit.errors[HSMS[0]] = error
    assert f"the audit logs {says}" in finding(world)["says"]


@pytest.mark.parametrize(("minutes_ago", "is_late"), [(3, True), (0, False)])
def test_a_log_without_the_login_of_the_check_is_late(world, minutes_ago, is_late):
    SearchedLogs(world).write(LOGIN, minutes_ago, on=HSMS, user="ann")
    assert ("the audit logs are late" in finding(world)["says"]) is is_late


@pytest.mark.parametrize(
    ("opcode", "hsm_ids", "is_token_key"),
    [(GENERATE, HSMS, False), (GENERATE, HSMS[:1], True), ("CN_EXTRACT_MASKED_OBJECT_USER", HSMS, True)],
)
def test_on_several_hsms_only_a_copied_key_is_a_token_key(opcode, hsm_ids, is_token_key):
    logs = {hsm_id: [] for hsm_id in hsm_ids}
    logs[HSMS[0]] = [AuditEntry(at=NOW, sequence=0, opcode=opcode, code=0, response="", handles=(9,))]
    assert has_unlisted_key(logs, [KEY], NOW) is is_token_key
