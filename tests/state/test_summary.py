"""The summary of the journal: what it keeps, and that one which is behind, damaged or foreign is never believed."""

import json
from dataclasses import replace
from datetime import timedelta
from fnmatch import fnmatch

import pytest
from support.state.team_world import SHARED, TeamWorld
from support.world import CLUSTER, HSMS, NOW, FakeClock

from hsmctl.app.team import Team
from hsmctl.aws.iam_policy import PolicyRole, PolicyScope, state_statements
from hsmctl.base.errors import Conflict, Denied, ExitCode
from hsmctl.change.rules.operation import OperationState, operations
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.change.rules.summary import summarize
from hsmctl.cluster.rules.past_drills import past_drills
from hsmctl.screens.state.content.journal_page import read_page
from hsmctl.state.io.journal_file import FileJournal, to_json_value
from hsmctl.state.rules.chain import Chain, SharedEntry, digest, entry_key
from hsmctl.state.rules.summary_file import pack_summary, unpack_summary
from hsmctl.state.shared_summary import SUMMARY_KEY

HOLD = ("sync", "hold", "set", CLUSTER, "--reason", "sole copy")


def change(name, action="tag", *, ending="operation-finished", noun="cluster", at=NOW, found=(), **inputs):
    """The records of an operation with one step that was done."""
    step = Step(action=action, says=action, inputs=inputs)
    plan = Plan(title=name, region="", account="", made_at=at, cluster_id=CLUSTER, steps=(step,), noun=noun)
    records = [
        {"kind": "operation-started", "plan": to_json_value(plan)},
        {"kind": "step-done", "number": 1, "found": dict(found)},
    ]
    if ending:
        records.append({"kind": ending})
    return [{"v": 1, "at": at.isoformat(), "operation": name, **record} for record in records]


def routine(count, at=NOW):
    return [record for number in range(count) for record in change(f"routine-{at:%F}-{number}", at=at)]


def kept_ids(records):
    return [operation.operation_id for operation in summarize(records).operations]


@pytest.mark.parametrize(
    "old_change",
    [
        change("old", ending=""),
        change("old", "create-hsm"),
        [record for record in change("old", "create-hsm", ending="operation-refused") if "found" not in record],
        change("old", "delete-hsm", last="yes"),
        change("old", "change-password"),
        change("old", noun="cluster up"),
        change("old", found={"csr_file": "csr.pem"}),
        change("old", noun="recovery"),
        change("old", noun="mtls"),
    ],
)
def test_an_operation_that_still_matters_is_kept(old_change):
    assert kept_ids([*old_change, *routine(20)])[0] == "old"


def test_an_abandoned_restore_test_is_kept_behind_later_ones():
    later = [record for number in range(20) for record in change(f"drill-{number}", noun="recovery")]
    assert "old" in kept_ids([*change("old", noun="recovery", ending="operation-abandoned"), *later])


@pytest.mark.parametrize("later_action", ["change-password", "delete-user", "delete-cluster"])
def test_a_password_change_is_dropped_once_it_is_outdated(later_action):
    assert "old" not in kept_ids([*change("old", "change-password"), *change("new", later_action), *routine(20)])


def test_the_summary_does_not_grow_with_finished_changes():
    orders = [record for number in range(100) for record in change(f"order-{number}", "create-hsm")]
    assert len(kept_ids([*orders, *routine(100)])) == 42


def test_an_address_outlives_its_operation():
    summary = summarize([*change("old", "delete-hsm", address="10.0.0.7"), *routine(20)])
    assert summary.addresses == ((CLUSTER, "10.0.0.7"),)


def test_restore_tests_read_the_same_in_the_summary():
    result = {"cluster_id": CLUSTER, "backup_id": "b", "backup_at": NOW, "at": NOW, "verdict": "failed", "says": "no"}
    records = [to_json_value({"kind": "backup-drill", "at": NOW, "result": {**result, "notes": []}}), *routine(20)]
    (drill,) = past_drills(records)
    assert past_drills(summarize(records).records) == (drill,)


def write_journal(path, records):
    """Write a file as earlier releases did, and return its journal."""
    previous = None
    lines = []
    for record in records:
        lines.append(json.dumps({**record, "previous": previous}).encode() + b"\n")
        previous = digest(lines[-1])
    path.write_bytes(b"".join(lines))
    return FileJournal(path, FakeClock())


def open_ids(journal):
    return [
        operation.operation_id for operation in journal.summary().operations if operation.state is OperationState.OPEN
    ]


@pytest.fixture
def path(tmp_path):
    """A long journal with one old open operation, and its stored summary."""
    path = tmp_path / "journal.jsonl"
    write_journal(path, [*change("old", ending=""), *routine(100)]).summary()
    return path


def stored_summary(path):
    return path.with_name("journal.jsonl.summary")


def test_the_stored_summary_of_a_file_is_used_until_the_journal_is_verified(path):
    values = unpack_summary(stored_summary(path).read_bytes(), dict)
    values["summarizer"]["record_count"] = 7
    stored_summary(path).write_bytes(pack_summary(values))
    journal = FileJournal(path, FakeClock())
    assert journal.summary().record_count == 7
    journal.discard_summary()
    journal.summary()
    assert FileJournal(path, FakeClock()).summary().record_count == 302


def test_a_summary_of_a_file_that_is_behind_is_caught_up(path):
    FileJournal(path, FakeClock()).append("operation-abandoned", {"operation": "old"})
    assert open_ids(FileJournal(path, FakeClock())) == []


@pytest.mark.parametrize("damage", [lambda body: b"", lambda body: body[:-40], lambda body: pack_summary({})])
def test_a_damaged_summary_of_a_file_is_made_again(path, damage):
    stored_summary(path).write_bytes(damage(stored_summary(path).read_bytes()))
    assert open_ids(FileJournal(path, FakeClock())) == ["old"]


@pytest.mark.parametrize("count", [1, 100, 120])
def test_the_summary_of_another_file_is_not_used(path, count):
    assert open_ids(write_journal(path, [*change("new", ending=""), *routine(count)])) == ["new"]


def test_a_line_that_is_damaged_in_place_is_noticed(path):
    with path.open("r+b") as stream:
        stream.write(b"#")
    assert FileJournal(path, FakeClock()).damaged() == (1,)


def test_a_summary_that_cannot_be_written_is_no_error(path):
    stored_summary(path).unlink()
    stored_summary(path).mkdir()
    assert open_ids(FileJournal(path, FakeClock())) == ["old"]


def test_the_summary_is_private(path):
    assert stored_summary(path).stat().st_mode & 0o777 == 0o600


def test_the_records_of_a_period_begin_with_their_operations(tmp_path):
    earlier = routine(5, NOW - timedelta(days=90))
    started, *ended = change("long")
    records = [*earlier, {**started, "at": (NOW - timedelta(days=60)).isoformat()}, *ended]
    journal = write_journal(tmp_path / "journal.jsonl", records)
    assert [operation.operation_id for operation in operations(journal.records(NOW))] == ["long"]


def test_the_records_about_keys_are_all_kept_in_their_order(tmp_path):
    kinds = ("key-deleted", "key-renamed", "key-wrap")
    records = [{"v": 1, "kind": kinds[number % 3], "at": NOW.isoformat(), "id": number} for number in range(900)]
    write_journal(tmp_path / "journal.jsonl", records).summary()
    summary = FileJournal(tmp_path / "journal.jsonl", FakeClock()).summary()
    assert list(summary.records_of("key-deleted")) == records[::3]
    with pytest.raises(ValueError, match="key-wrap"):
        summary.records_of("key-wrap")


def test_the_screens_list_the_last_days_of_a_long_journal_and_what_is_open(tmp_path):
    notes = [
        {"v": 1, "kind": "note", "at": (NOW + timedelta(days=number // 100)).isoformat()} for number in range(6000)
    ]
    page = read_page(write_journal(tmp_path / "journal.jsonl", [*change("old", ending=""), *notes]), None)
    assert len(page.records) == 3100
    assert page.left_out == 2902
    assert [operation.operation_id for operation in page.operations()] == ["old"]


def write_entries(bucket, records, machine="colleague"):
    """Add an entry for each record, as a release does that writes no summary. `machine` may have a field `number`."""
    chain = Chain()
    chain.extend({int(key[8:18]): stored[0] for key, stored in bucket.objects.items() if key.startswith("journal/")})
    for record in records:
        name = machine.format(number=chain.last)
        previous = chain.machines[name].sha256 if name in chain.machines else None
        entry = SharedEntry(entry_id=f"id-{chain.last}", machine=name, records=(record,), previous=previous)
        body = replace(entry, after=chain.last_digest).encoded()
        bucket.overwrite(entry_key(chain.last + 1), body)
        chain.extend({chain.last + 1: body})


@pytest.fixture
def fetched(team, run):
    """Gives the team a hold, an old open operation, a history and its summary; lists the entries read after that."""
    run("desk", *HOLD)
    key_record = {"kind": "key-generated", "at": NOW.isoformat(), "label": ""}
    write_entries(team.bucket, [key_record, *change("old", ending=""), *routine(20, NOW - timedelta(days=90))])
    run("desk", "team", "status")
    keys = []
    get = team.bucket.get

    def noting_get(key):
        if key.startswith("journal/"):
            keys.append(key)
        return get(key)

    team.bucket.get = noting_get
    return keys


@pytest.mark.parametrize("command", ["status", "sync check", "operation list", "sync hold list", "key lint"])
def test_a_fresh_machine_reads_one_entry(fetched, run, command):
    assert run("runner", *command.split()).code in (ExitCode.OK, ExitCode.NO, ExitCode.PARTIAL)
    assert len(fetched) <= 1


def test_a_fresh_machine_knows_old_holds_and_open_operations(fetched, machine, run):
    assert open_ids(machine("runner").journal) == ["old"]
    assert "sole copy" in run("runner", "hsm", "remove", HSMS[0], "--dry-run").out
    assert len(fetched) == 1


def test_a_shared_summary_that_is_behind_is_caught_up_and_replaced(team, fetched, machine):
    write_entries(team.bucket, [*routine(2), *change("new", ending="")])
    assert open_ids(machine("runner").journal) == ["old", "new"]
    fetched.clear()
    assert open_ids(machine("next runner").journal) == ["old", "new"]
    assert len(fetched) == 1


def test_an_operation_shares_the_summary_once(team, fetched, run):
    run("desk", "operation", "abandon", "old", "--reason", "done")
    written = []
    team.bucket.after_put = written.append
    assert run("desk", "hsm", "add").code == ExitCode.OK
    assert written.count(SUMMARY_KEY) == 1


def foreign_summary(tmp_path, change_count):
    other_team = TeamWorld()
    write_entries(other_team.bucket, routine(change_count))
    other_team.hsmctl(folder=tmp_path / "other").journal.summary()
    return other_team.bucket.objects[SUMMARY_KEY][0]


@pytest.mark.parametrize("foreign_changes", [None, 2, 21, 30])
def test_a_damaged_or_foreign_shared_summary_is_made_again(team, fetched, machine, tmp_path, foreign_changes):
    body = foreign_summary(tmp_path, foreign_changes) if foreign_changes else b"damaged"
    team.bucket.overwrite(SUMMARY_KEY, body)
    assert machine("runner").holds.of(CLUSTER).reason == "sole copy"
    fetched.clear()
    assert open_ids(machine("next runner").journal) == ["old"]
    assert len(fetched) == 1


def test_verifying_replaces_a_summary_that_lies(team, fetched, machine, run):
    values = unpack_summary(team.bucket.objects[SUMMARY_KEY][0], dict)
    team.bucket.overwrite(SUMMARY_KEY, pack_summary({**values, "documents": {}}))
    assert machine("runner").holds.of(CLUSTER) is None
    assert run("runner", "journal", "verify").code == ExitCode.OK
    assert machine("runner").holds.of(CLUSTER)
    assert machine("next runner").holds.of(CLUSTER)


def test_a_role_that_may_not_write_the_summary_asks_once_and_is_not_warned(team, fetched, run):
    write_entries(team.bucket, routine(2))
    denied = []

    def deny(key):
        if not key.startswith("checks/"):
            denied.append(key)
            raise Denied("s3:PutObject", "not authorized", "")

    team.bucket.before_put = deny
    results = [run("viewer", "operation", "list") for _ in range(2)]
    assert [(result.code, result.err) for result in results] == [(ExitCode.OK, "")] * 2
    assert denied == [SUMMARY_KEY]


@pytest.mark.parametrize("role", PolicyRole)
def test_the_printed_policies_let_those_write_the_summary_who_may_add_entries(role):
    scope = PolicyScope(partition="aws", region="eu-central-1", account="111122223333")
    statements = state_statements(role, scope, SHARED.state, "key")
    patterns = [name for statement in statements if "s3:PutObject" in statement.actions for name in statement.resources]
    prefix = "arn:aws:s3:::acme-ops/hsmctl/"
    may_write_summary = any(fnmatch(prefix + SUMMARY_KEY, pattern) for pattern in patterns)
    may_add_entry = any(fnmatch(prefix + entry_key(1), pattern) for pattern in patterns)
    assert may_write_summary == may_add_entry
    assert may_write_summary is (role not in (PolicyRole.VIEWER, PolicyRole.AUDITOR))


def test_older_entries_are_read_when_they_are_asked_for(team, fetched, machine):
    write_entries(team.bucket, change("today"))
    machine("desk").journal.summary()
    assert list(machine("runner").journal.records()) == list(machine("desk").journal.records())


def test_a_period_without_records_costs_no_entries(fetched, machine):
    assert list(machine("runner").journal.records(NOW + timedelta(days=3))) == []
    assert len(fetched) == 1


def test_damage_in_older_entries_refuses_changes_once_it_is_seen(team, fetched, machine):
    machine("runner").journal.summary()
    del team.bucket.objects[entry_key(9)]
    list(machine("runner").journal.records())
    with pytest.raises(Conflict, match="entry 9 is missing"):
        machine("runner").journal.append("note", {})


def test_without_the_bucket_the_history_of_a_fresh_machine_is_its_summary(team, fetched, run):
    run("runner", "operation", "list")
    team.bucket.down = True
    listed = run("runner", "operation", "list", "--all")
    assert "old" in listed.out
    assert "older records are missing" in listed.err


def test_a_machine_that_loses_its_summary_reads_the_entries_that_it_skipped(fetched, machine):
    runner = machine("runner")
    runner.journal.append("entries-accepted", {})
    runner.state.copy.keep({}, instead_of=SUMMARY_KEY)
    assert machine("runner").holds.of(CLUSTER).reason == "sole copy"


def test_a_machine_that_the_summary_has_left_out_continues_its_chain(team, machine):
    machine("desk").journal.append("note", {})
    later_note = {"kind": "note", "at": (NOW + timedelta(days=1)).isoformat()}
    write_entries(team.bucket, [later_note] * 110, "runner-{number}")
    machine("desk").journal.summary()
    machine("other").journal.summary()
    machine("desk").journal.append("note", {})
    machine("other").journal.append("note", {})
    status, _ = machine("new").use(Team).status()
    assert len(status.machines) == 112
    assert machine("auditor").use(Team).verify().problems == ()


def test_an_entry_whose_answer_was_lost_is_not_sent_again_after_many_others(team, machine):
    team.bucket.after_put = lambda key: setattr(team.bucket, "down", True) or team.bucket.get(key)
    machine("desk").journal.append("key-deleted", {})
    team.bucket.recover()
    write_entries(team.bucket, routine(20))
    machine("desk").holds.of(CLUSTER)
    assert len(list(machine("desk").journal.summary().records_of("key-deleted"))) == 1


def test_the_releases_of_old_holds_are_forgotten(team, machine, run):
    for _ in range(12):
        run("desk", *HOLD)
        run("desk", "sync", "hold", "release", CLUSTER, "--reason", "copied")
        team.clock.sleep(1)
    assert machine("runner").holds.of(CLUSTER) is None
    assert len(machine("runner").journal.documents()) == 11
