"""Holds, checks, initializations and the journal, as several machines see them."""

import pytest
from support.world import CLUSTER, HSMS, NOW, lab_context

from hsmctl.app.team import Team
from hsmctl.base.errors import Conflict, ExitCode, HsmctlError, UsageError
from hsmctl.base.secret import Secret
from hsmctl.base.state_url import state_url
from hsmctl.state.rules.chain import entry_key
from hsmctl.state.rules.initialization import Initialization
from hsmctl.sync.removing.holds import ClusterHolds

HOLD = ("sync", "hold", "set", CLUSTER, "--reason")


def write(machine, names):
    for name in names:
        machine(name).journal.append("note", {"by": name})


def test_a_hold_stops_removals_on_every_machine(run):
    run("a", *HOLD, "sole copy")
    refused = run("b", "hsm", "remove", HSMS[0], "--confirm", CLUSTER[-6:])
    assert refused.code == ExitCode.CONFLICT
    assert "sole copy" in refused.err
    run("b", "sync", "hold", "release", CLUSTER, "--reason", "copied")
    assert run("a", "sync", "hold", "list", "-o", "name").out == ""


def test_without_the_bucket_reading_goes_on_and_a_hold_is_unknown(team, machine, run):
    run("a", *HOLD, "sole copy")
    team.bucket.down = True
    listed = run("a", "sync", "hold", "list")
    assert "sole copy" in listed.out
    assert listed.err.count("may be out of date") == 1
    assert listed.code == ExitCode.PARTIAL
    assert [run("a", *line.split()).code for line in ("sync check", "sync history", "operation list")] == [0, 0, 0]
    assert run("a", "team", "status").code == ExitCode.UNKNOWN
    with pytest.raises(HsmctlError, match="no answer"):
        machine("b").holds.of(CLUSTER)


@pytest.mark.parametrize("offline", [False, True])
def test_a_colleagues_hold_that_was_never_read_is_not_reported_as_none(team, run, offline):
    run("a", *HOLD, "sole copy")
    team.bucket.down = True
    if offline:
        assert run("b", "team", "offline", "--reason", "outage").code == 0
    listed = run("b", "sync", "hold", "list")
    assert (listed.code, listed.out) == (ExitCode.UNKNOWN, "")
    findings = run("b", "status", "-o", "json", "--query", "clusters[0].findings[?topic=='hold'].severity")
    assert "unknown" in findings.out
    planned = run("b", "hsm", "remove", HSMS[0], "--dry-run")
    assert planned.code == (ExitCode.OK if offline else ExitCode.CONFLICT)
    assert "no hold is recorded" not in planned.out


def test_offline_a_hold_can_be_set_and_applies(team, run):
    team.bucket.down = True
    run("a", "team", "offline", "--reason", "outage")
    assert run("a", *HOLD, "sole copy").code == 0
    planned = run("a", "hsm", "remove", HSMS[0], "--dry-run")
    assert planned.code == ExitCode.CONFLICT
    assert "sole copy" in planned.out


def test_checks_are_seen_by_all_and_once(team, machine, run):
    team.tokens.held[HSMS[1]].pop()
    run("a", "sync", "check", context=lab_context())
    (own,) = machine("a", lab_context()).history.checks(None, NOW)
    team.clock.sleep(60)
    run("b", "sync", "check")
    seen = machine("a").history.checks(CLUSTER, NOW)
    assert (len(seen), seen[0], bool(own.troubles)) == (2, own, True)
    assert machine("c").history.checks(None, NOW) == seen


def test_own_holds_join_once_and_those_of_other_contexts_never(team, machine, run):
    run("b", *HOLD, "migration")
    run("a", *HOLD, "sole copy", context=lab_context())
    run("a", "sync", "hold", "set", "cluster-elsewhere22", "--reason", "another customer", context=lab_context())
    run("a", "team", "status")
    released = machine("b").use(ClusterHolds).release(CLUSTER, "done")
    assert "migration" in released.reason
    assert "sole copy" in released.reason
    assert [hold.cluster_id for hold in machine("a").use(ClusterHolds).all()] == ["cluster-elsewhere22"]
    assert not [key for key, (body, *_) in team.bucket.objects.items() if b"elsewhere" in body]


def test_an_initialization_continues_elsewhere_without_files_that_hsmctl_did_not_write(machine, run):
    alone, begun = machine("a", lab_context()), Initialization(cluster_id=CLUSTER, csr_sha256="ab")
    alone.journal.append("ceremony", {"cluster": CLUSTER})
    alone.initializations.save(begun)
    alone.initializations.keep(CLUSTER, {"csr.pem": "request", "ca-key.pem": "private"})
    alone.initializations.note(CLUSTER, "fetched")
    run("a", "team", "status")
    there = machine("b").initializations
    there.note(CLUSTER, "signed")
    assert there.load(CLUSTER) == begun
    assert [there.document(CLUSTER, name) for name in ("csr.pem", "ca-key.pem")] == ["request", None]
    assert [line.split()[-1] for line in machine("a").initializations.transcript(CLUSTER)] == ["fetched", "signed"]


def test_a_secret_is_refused_before_anything_is_written(team, machine):
    with pytest.raises(TypeError):
        machine("a").journal.append("note", {"pin": Secret("correct horse")})
    assert team.bucket.objects == {}


def test_two_writers_of_one_number_both_keep_their_records(team, machine):
    team.bucket.before_put = lambda key: (team.bucket.recover(), write(machine, "b"))
    write(machine, "a")
    assert [record["by"] for record in machine("c").journal.records()] == ["b", "a"]
    assert machine("c").use(Team).verify().problems == ()


@pytest.mark.parametrize(
    ("number", "change", "reader", "problem"),
    [
        (1, None, "new", "entry 1 is missing"),
        (2, lambda body: body.replace(b"note", b"nota"), "new", "entry 2 was changed"),
        (2, lambda body: body[:20], "new", "entry 2 cannot be read"),
        (3, None, "a", "entry 3 is missing"),
        (3, lambda body: body.replace(b"note", b"nota"), "a", "entry 3 differs from this machine's copy"),
    ],
)
@pytest.mark.parametrize("restored", [True, False])
def test_damage_is_named_and_refuses_changes_until_it_is_restored_or_accepted(
    team, machine, run, number, change, reader, problem, restored
):
    write(machine, "aba")
    body, *_ = team.bucket.objects.pop(entry_key(number))
    if change:
        team.bucket.overwrite(entry_key(number), change(body))
    verified = run(reader, "journal", "verify", "-o", "json")
    assert (verified.code, verified.document["data"]["problems"]) == (ExitCode.NO, [problem])
    with pytest.raises(Conflict, match="is damaged"):
        write(machine, [reader])
    if restored:
        team.bucket.overwrite(entry_key(number), body)
    else:
        assert "lifecycle rule" in run(reader, "journal", "accept", "--reason", "lifecycle rule").out
    write(machine, [reader, "c"])
    assert run(reader, "journal", "verify").code == 0


def test_accepting_an_emptied_bucket_keeps_the_holds(team, machine, run):
    run("a", *HOLD, "sole copy")
    team.bucket.objects.clear()
    machine("a").use(Team).accept("new bucket")
    assert machine("b").holds.of(CLUSTER).reason == "sole copy"


def test_the_journal_of_one_machine_is_verified_too(machine, run, tmp_path):
    for text in ("first", "second"):
        machine("a", lab_context()).journal.append("note", {"text": text})
    path = tmp_path / "a" / "journal.jsonl"
    assert run("a", "journal", "verify", context=lab_context()).code == 0
    path.write_text(path.read_text().replace("first", "other"))
    assert "before line 2 was changed" in run("a", "journal", "verify", context=lab_context()).out


def test_slashes_do_not_make_another_state():
    assert state_url("s3://acme//a/b/", "state") == state_url("s3://acme/a/b", "state") == ("acme", "a/b/")


@pytest.mark.parametrize("text", ["", "acme/a", "https://acme/a", "s3://", "s3://Acme", "s3://acme/*", "s3://acme/.."])
def test_what_is_no_folder_in_s3_is_refused(text):
    with pytest.raises(UsageError, match=r"^state: "):
        state_url(text, "state")
