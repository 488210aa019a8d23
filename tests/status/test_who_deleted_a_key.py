"""`timeline` names the user and the label of a deleted key, in a log of any size and layout."""

import shlex
from datetime import timedelta

import pytest
from support.command_run import hsmctl
from support.status.searched_logs import SearchedLogs
from support.world import CLUSTER, HSMS, NOW, World

from hsmctl.base.errors import ExitCode
from hsmctl.cluster.rules.audit_log import LOGIN, TOMBSTONE
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.status.timeline import Timelines
from hsmctl.sync.listing.key_labels import KeyLabelCache
from hsmctl.sync.rules.evidence.key_labels import ListedLabel, label_at, with_listing
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing

HOUR = timedelta(hours=1)
KEY = ReportedKey(reference="0x07", label="db-kek", coverage="full")
LISTED = ClusterKeyListing().with_keys("ann", [KEY])


def alarms(world, *options):
    ran = hsmctl(world, "timeline", "--alarms", *options, "-o", "json")
    assert ran.code == ExitCode.OK
    return ran.document["data"]["happenings"]


@pytest.mark.parametrize("has_second_layout", [False, True])
@pytest.mark.parametrize(("busy_hours", "since"), [(0, "24h"), (0, "35m"), (0.6, "24h")])
def test_the_user_is_named_wherever_the_login_is(busy_hours, since, has_second_layout):
    world = World()
    logs = SearchedLogs(world, busy_hours)
    logs.has_second_layout = has_second_layout
    logs.write(LOGIN, 120, on=HSMS, user="ann")
    logs.write(LOGIN, 31, on=HSMS, user="bob", session=0x7014006)
    logs.write(TOMBSTONE, 30, on=HSMS, handle=7)
    (deletion,) = alarms(world, "--since", since)
    assert deletion["who"] == "ann"
    assert sorted(deletion["on"]) == list(HSMS)


def test_a_login_in_the_log_of_one_hsm_is_enough():
    world = World()
    logs = SearchedLogs(world)
    logs.write(LOGIN, 31, on=HSMS[1:2], user="ann", session=0x2014005)
    logs.write(TOMBSTONE, 30, on=HSMS, handle=7)
    assert len(alarms(world)) == 1
    assert "probably ann" in hsmctl(world, "timeline", "--alarms").out


def test_the_export_of_a_session_key_is_no_alarm():
    world = World()
    logs = SearchedLogs(world)
    for minutes_ago, opcode in ((3, "CN_GENERATE_KEY"), (2, "CN_WRAP_KEY"), (1, "CN_CLOSE_SESSION")):
        logs.write(opcode, minutes_ago, handle=7 * (opcode != "CN_CLOSE_SESSION"))
    assert alarms(world) == []


def test_all_changes_of_a_busy_log_are_incomplete():
    world = World()
    SearchedLogs(world, busy_hours=1)
    ran = hsmctl(world, "timeline")
    assert ran.code == ExitCode.PARTIAL
    assert "too many events" in ran.out


def test_the_next_step_for_a_busy_log_gives_a_complete_answer():
    world = World()
    SearchedLogs(world, busy_hours=1)
    _, _, command = hsmctl(world, "timeline").out.partition("next: see every deletion and failure: hsmctl ")
    words = [word for word in shlex.split(command) if word != "--lab"]
    assert hsmctl(world, *words).code == ExitCode.OK


def test_a_deletion_without_a_known_handle_makes_the_log_incomplete():
    world = World()
    SearchedLogs(world).write(TOMBSTONE, 30)
    ran = hsmctl(world, "timeline")
    assert ran.code == ExitCode.PARTIAL
    assert "CN_TOMBSTONE_OBJECT have no key handle" in ran.out
    assert "--alarms" not in ran.out


def test_the_label_outlasts_the_next_listing(tmp_path):
    world = World()
    SearchedLogs(world).write(TOMBSTONE, 0, handle=7)
    connection = world.hsmctl(folder=tmp_path)
    connection.use(KeyLabelCache).remember(CLUSTER, LISTED)
    connection.use(KeyLabelCache).remember(CLUSTER, ClusterKeyListing().with_keys("ann", []))
    (deletion,) = connection.use(Timelines).collect(CLUSTER, NOW - HOUR, NOW, 60).happenings
    assert deletion.says == "token key deleted: db-kek (key 0x7)"
    assert deletion.title == "deleted key db-kek"


@pytest.mark.parametrize("content", ["", "{", "[[1]]", "7", '[[1, "a", "b", "c", "d"]]'])
def test_a_damaged_file_has_no_labels(tmp_path, content):
    (tmp_path / "key-labels").mkdir()
    (tmp_path / "key-labels" / f"{CLUSTER}.json").write_text(content)
    assert World().hsmctl(folder=tmp_path).use(KeyLabelCache).recall(CLUSTER) == []


@pytest.mark.parametrize(
    ("hour", "creations", "deletions", "label"),
    [
        (3, [], [3], "db-kek"),
        (3, [2], [3], ""),
        (5, [], [5], ""),
        (-1, [-1], [], "db-kek"),
        (-2, [-1], [], ""),
        (-1, [], [-1], ""),
    ],
)
def test_a_handle_that_was_used_again_has_no_label(hour, creations, deletions, label):
    known = [ListedLabel(7, "db-kek", "ann", NOW, NOW + HOUR, missed=NOW + 4 * HOUR)]
    times = ([NOW + hours * HOUR for hours in events] for events in (creations, deletions))
    assert label_at(NOW + hour * HOUR, known, *times) == label


def test_only_its_own_user_can_miss_a_key():
    (listed,) = with_listing(with_listing([], LISTED, NOW), ClusterKeyListing().with_keys("bob", []), NOW + HOUR)
    assert listed.missed is None


def test_a_key_is_forgotten_after_90_days():
    assert with_listing(with_listing([], LISTED, NOW), ClusterKeyListing(), NOW + timedelta(days=91)) == []


def test_several_deleted_keys_do_not_stand_under_the_one_label_that_is_known(tmp_path):
    world = World()
    logs = SearchedLogs(world)
    for handle in (6, 7, 8):
        logs.write(TOMBSTONE, 0, handle=handle)
    world.hsmctl(folder=tmp_path).use(KeyLabelCache).remember(CLUSTER, LISTED)
    printed = hsmctl(world, "timeline", folder=tmp_path).out
    assert "3 × token key deleted: db-kek, and 2 without a known label" in printed
