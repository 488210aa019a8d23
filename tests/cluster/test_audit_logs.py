"""A small audit log is read whole, and a large one costs little and keeps what matters."""

from datetime import UTC, datetime, timedelta

import pytest
from support.status.searched_logs import FAILURE, SearchedLogs
from support.world import CLUSTER, HSMS, NOW, World

from hsmctl.base.errors import Unreachable
from hsmctl.cluster.audit_logs import MEDIUM_LOG, AuditLogs, LogRequest
from hsmctl.cluster.rules.audit_log import LOGIN, TOMBSTONE, find_missing_entries
from hsmctl.cluster.rules.log_search import FAILURES, key_and_user_searches
from hsmctl.lab.aws.log_patterns import parse_pattern
from hsmctl.lab.aws.protocol import AwsError

DAY_AGO = NOW - timedelta(days=1)


def read(world, since=DAY_AGO, **options):
    request = LogRequest(cluster_id=CLUSTER, since=since, until=NOW, **options)
    return world.hsmctl().use(AuditLogs).read(request, HSMS[:1])[HSMS[0]]


def entries_of(log, opcode):
    return [entry for entry in log.entries if entry.opcode == opcode]


@pytest.fixture
def world():
    return World()


def test_a_small_log_takes_one_request(world):
    logs = SearchedLogs(world)
    logs.write(LOGIN, 5, user="ann")
    assert len(read(world).entries) == 1
    assert len(logs.requests) == 1


def test_a_log_of_several_pages_is_read_whole_if_the_caller_allows_it(world):
    SearchedLogs(world, busy_hours=0.072)
    log = read(world, whole_up_to=MEDIUM_LOG)
    assert [entry.sequence for entry in log.entries] == list(range(3000))
    assert log.filtered_before is None


def test_a_large_log_keeps_its_rare_entries_behind_empty_pages(world):
    logs = SearchedLogs(world, busy_hours=24)
    logs.write(TOMBSTONE, 23 * 60, handle=7)
    logs.write("CN_UNKNOWN_TO_HSMCTL", 12 * 60)
    log = read(world)
    assert entries_of(log, TOMBSTONE)
    assert entries_of(log, "CN_UNKNOWN_TO_HSMCTL")
    assert not any(find_missing_entries(log.entries))
    assert not log.doubt
    assert logs.fetched_bytes < 300_000


@pytest.mark.parametrize("handle", [7, 262_150])
def test_a_frequent_opcode_is_found_by_its_key(world, handle):
    SearchedLogs(world, busy_hours=0.2).write("CN_UNWRAP_KEY", 10, handle=handle)
    assert not any(handle in entry.handles for entry in read(world).entries)
    assert any(handle in entry.handles for entry in read(world, searches=key_and_user_searches([handle])).entries)


def test_a_flood_of_failures_hides_no_deletion(world):
    logs = SearchedLogs(world, busy_hours=0.2)
    for number in range(600):
        logs.write(LOGIN, 20 + number / 100, user="app", response=FAILURE)
    logs.write(TOMBSTONE, 60, handle=7)
    log = read(world, searches=(FAILURES,))
    assert entries_of(log, TOMBSTONE)
    assert log.has_too_many_matches


def test_the_newest_entries_are_kept_when_a_later_request_fails(world):
    def refuse_filters(request):
        if "filterPattern" in request:
            raise Unreachable("CloudWatch Logs", "no answer")

    logs = SearchedLogs(world, busy_hours=1)
    logs.write(TOMBSTONE, 0.1, handle=7)
    logs.before_request = refuse_filters
    log = read(world)
    assert entries_of(log, TOMBSTONE)
    assert "no answer" in log.doubt


def test_a_period_may_begin_before_aws_can_return_the_newest_first(world):
    logs = SearchedLogs(world)
    logs.write(TOMBSTONE, (NOW - datetime(2023, 6, 1, tzinfo=UTC)) / timedelta(minutes=1), handle=7)
    logs.write(TOMBSTONE, 1, handle=8)
    log = read(world, since=datetime(2023, 1, 1, tzinfo=UTC))
    assert [entry.handles for entry in log.entries] == [(7,), (8,)]


def test_every_search_fits_into_a_pattern():
    searches = key_and_user_searches(range(2**60, 2**60 + 100), (f"{number:031}" for number in range(100)))
    assert sum(len(parse_pattern(search.pattern).alternatives) for search in searches) == 200


@pytest.mark.parametrize(
    ("pattern", "matches"),
    [("", True), ('"b c" a', True), ("a -c", False), ("?a ?z", True), ("?a ?b z", False), ("A", False)],
)
def test_the_lab_applies_patterns_as_aws_does(pattern, matches):
    assert parse_pattern(pattern).matches("a b c") is matches


def test_the_lab_refuses_a_symbol_without_quotes():
    with pytest.raises(AwsError):
        parse_pattern("Handle: 7")
