"""What closes a problem and what does not, between the commands of machines that share a bucket."""

from dataclasses import replace
from datetime import timedelta
from fnmatch import fnmatch

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from support.command_run import hsmctl
from support.state.remembered import said
from support.state.team_world import SHARED, TeamWorld
from support.sync.busy_days import CONTEXT
from support.world import CLUSTER, HSMS, NOW, three_hsms

from hsmctl.base.errors import Conflict, Denied, ExitCode, Unreachable
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.serving import NotServed
from hsmctl.state.recall import recall
from hsmctl.state.remember import remember, store
from hsmctl.state.rules.check_file import compress_lines
from hsmctl.state.rules.memory_file import memory_key, pack_memory, unpack_memory
from hsmctl.state.rules.notes import CERTIFICATES
from hsmctl.state.rules.observation import Memory, Method, Observation, Scope, SeenKey, Sighting, StoredFinding, keys_of
from hsmctl.state.rules.open_problems import compact, open_problems
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.status.periodic_sync import PeriodicSyncChecks

pytestmark = pytest.mark.extended

TEAM = replace(CONTEXT, state=SHARED.state, count_only_users=("crypto_user", "bob"))
"""Each machine has the password of one user."""
AS_BOB = replace(TEAM, user="bob")
KEY = ReportedKey(reference="0x07", label="kek", check_value="0xaa", coverage="full", owners={"crypto_user": "full"})
MISSING = replace(KEY, coverage="inconsistent")
MINUTE = timedelta(minutes=1)


def recall_problems(history, cluster, now):
    return open_problems(recall(history, cluster.cluster_id, now).observations, cluster, now)


class Office(TeamWorld):
    """Each name is a machine."""

    def run(self, name, line, context=TEAM):
        self.clock.sleep(10)
        return hsmctl(self, *line.split(), folder=self.folder / name, context=context)

    def check(self, name, *keys, context=TEAM):
        self.consoles.cluster.keys = keys
        return self.run(name, "sync check", context)

    def problems(self, name="monitor"):
        (cluster,) = self.run(name, "status -o json").document["data"]["clusters"]
        findings = [finding for finding in cluster["findings"] if finding["topic"] in ("keys", "users")]
        return {finding["about"]: finding["severity"] for finding in findings if finding["severity"] != "ok"}

    def history_of(self, name):
        return self.hsmctl(TEAM, folder=self.folder / name).history

    def log(self, opcode, **fields):
        entries = self.audit.logs.setdefault(HSMS[0], [])
        entries.append(
            AuditEntry(at=self.clock.now(), sequence=len(entries), opcode=opcode, code=0, response="", **fields)
        )


@pytest.fixture
def office(tmp_path):
    office = Office()
    office.folder = tmp_path
    for users in office.consoles.cluster.users.values():
        users["bob"] = users["crypto_user"]
    return office


def test_only_a_look_that_could_see_a_key_closes_its_problem_for_everybody(office):
    office.check("ann", MISSING)
    office.run("ben", "sync check --via control")
    office.run("ben", "sync check --via host")
    assert office.check("ben", context=AS_BOB).code == 0
    assert office.problems() == {"kek": "critical"}
    office.consoles.cluster.connected = {HSMS[0]}
    office.check("ben", KEY)
    office.check("ben", replace(KEY, differing=("wrap",)))
    assert office.problems()["kek"] == "critical"
    office.consoles.cluster.connected = {*HSMS}
    office.check("ben", KEY)
    assert office.problems("ann") == {}


def test_a_check_of_counts_hides_no_incomplete_check_and_puts_off_no_key_check(office):
    def due():
        return (
            office.hsmctl(TEAM, folder=office.folder / "cron").use(PeriodicSyncChecks)._due_clusters(5 * MINUTE, None)
        )

    office.consoles.cluster.down["app1"] = Unreachable("app1", "no answer")
    office.check("cron", KEY)
    office.run("ben", "sync check --via control")
    assert office.problems() == {"sync check": "unknown"}
    office.consoles.cluster.down.clear()
    office.check("ben", context=AS_BOB)
    assert due()
    office.check("ben", KEY)
    assert not due()


def test_an_incomplete_check_ends_after_a_day_only_where_no_check_can_settle_it(office):
    office.consoles.cluster.down["app1"] = Unreachable("app1", "no answer")
    office.check("ann", KEY)
    office.clock.sleep(25 * 3600)
    assert office.problems()["sync check"] == "unknown"
    office.plane.held[CLUSTER] = replace(three_hsms(), hsms=())
    assert "sync check" not in office.problems()


def test_asking_the_wrong_host_is_no_problem_of_the_cluster(office):
    office.consoles.cluster.down["app1"] = NotServed("app1", "serves another cluster")
    assert office.run("ann", "sync check --client app1").code != 0
    assert office.problems() == {}


@pytest.mark.parametrize("successors", [(), (replace(KEY, check_value="0xbb"),)], ids=["gone", "made anew"])
def test_a_key_that_vanishes_is_unknown_then_lost_until_it_is_dismissed(office, successors):
    office.check("ann", MISSING)
    assert office.check("ben", *successors).code == ExitCode.PARTIAL
    assert office.problems() == {"kek": "unknown"}
    office.clock.sleep(15 * 60)
    lost = office.check("ann", *successors)
    assert lost.code == ExitCode.NO
    assert "backup-q2w3e4r5t6y" in lost.out
    assert office.problems() == {"kek": "critical"}
    assert office.run("ben", "sync dismiss other --reason unused").code == ExitCode.CONFLICT
    assert office.run("ben", "sync dismiss kek --reason unused").code == 0
    assert office.check("ann", *successors).code == 0
    assert "dismissed kek: unused" in office.run("ann", "timeline -o json").out


def test_a_dismissed_problem_returns_if_it_is_found_again(office):
    office.check("ann", MISSING)
    office.run("ann", "sync dismiss 0x07 --reason known")
    assert office.problems() == {}
    office.check("ann", MISSING)
    assert office.problems() == {"kek": "critical"}


def test_a_vanished_key_stays_unknown_without_the_logs(office):
    office.audit.errors[HSMS[1]] = Unreachable("logs", "no answer")
    office.check("ann", MISSING)
    office.check("ann")
    office.clock.sleep(3600)
    office.check("ann")
    assert office.problems() == {"kek": "unknown"}


@pytest.mark.parametrize(
    ("opcodes", "problems"),
    [(["CN_TOMBSTONE_OBJECT"], {}), (["CN_GENERATE_KEY", "CN_TOMBSTONE_OBJECT"], {"kek": "unknown"})],
    ids=["its own", "of the next key with its handle"],
)
def test_a_deletion_that_is_logged_late(office, opcodes, problems):
    office.check("ann", MISSING)
    office.clock.sleep(120)
    office.check("ann")
    for opcode in opcodes:
        office.log(opcode, handles=(7,))
    office.check("ann")
    assert office.problems() == problems


@pytest.mark.parametrize("key", [replace(KEY, label="renamed"), replace(KEY, reference="0x08")])
def test_a_key_that_was_renamed_or_imported_again_is_not_lost(office, key):
    office.check("ann", MISSING)
    assert office.check("ann", key).code == 0


def test_a_key_that_is_no_longer_shared_is_not_lost(office):
    office.check("ben", replace(MISSING, shared={"bob": "full"}), context=AS_BOB)
    assert office.check("ben", context=AS_BOB).code == 0
    assert office.problems() == {"kek": "critical"}


def test_half_of_a_pair_is_missed(office):
    public = replace(KEY, reference="0x08", object_class="public-key")
    office.check("ann", replace(MISSING, object_class="private-key"), replace(public, coverage="inconsistent"))
    office.check("ann", public)
    assert office.problems() == {"kek": "unknown"}


def test_a_new_key_may_go_and_a_fresh_machine_knows_its_age(office):
    office.check("ann")
    assert "being copied" in office.check("ben", MISSING).out
    assert office.check("ann").code == 0


def test_a_reported_key_does_not_become_new(office):
    office.check("ann", MISSING)
    office.log("CN_GENERATE_KEY", handles=(7,))
    ran = office.check("ben", MISSING)
    assert ran.code == ExitCode.PARTIAL
    assert "is still not on every HSM" in ran.out


def test_a_key_whose_owner_went_with_an_hsm_is_missed_until_that_deletion_is_logged(office):
    office.check("ben", replace(MISSING, owners={"bob": "full"}), context=AS_BOB)
    office.plane.held[CLUSTER] = replace(three_hsms(), hsms=three_hsms().hsms[:2])
    for users in office.consoles.cluster.users.values():
        del users["bob"]
    assert "kek is no longer on any HSM" in office.check("ann").out
    office.log("CN_DELETE_USER", user="bob")
    assert "kek" not in office.check("ann").out


def test_a_key_goes_with_its_owner(office):
    office.check("ben", replace(MISSING, owners={"bob": "full"}), context=AS_BOB)
    for users in office.consoles.cluster.users.values():
        del users["bob"]
    office.run("ann", "user list")
    assert office.problems() == {}


@pytest.mark.parametrize(("how", "problems"), [("silently", {"bob": "unknown"}), ("logged", {}), ("by hsmctl", {})])
def test_a_reported_user_that_goes(office, how, problems):
    del office.consoles.cluster.users[HSMS[1]]["bob"]
    office.run("ann", "user list")
    if how == "by hsmctl":
        assert office.run("ben", f"user delete bob --confirm {CLUSTER[-6:]}").code == 0
    if how == "logged":
        office.log("CN_DELETE_USER", user="bob")
    for users in office.consoles.cluster.users.values():
        users.pop("bob", None)
    office.run("ann", "user list")
    assert office.problems() == problems


def test_a_key_that_hsmctl_deleted_is_not_lost(office):
    label = str(office.tokens.held[HSMS[1]].pop().identity)
    assert office.run("ann", "sync check --via lab-node", SHARED).code == ExitCode.NO
    assert office.run("ann", f"key delete {label} --now unused --confirm {CLUSTER[-6:]}", SHARED).code == 0
    office.run("ben", "sync check --via lab-node", SHARED)
    assert office.problems() == {}


def test_a_guess_does_not_overrule_a_reading_and_no_removed_hsm_is_blamed(office):
    label = str(office.tokens.held[HSMS[1]].pop().identity)
    office.run("ann", "sync check --via lab-node", SHARED)
    office.estate.keys = {hsm_id: [5.0 - (hsm_id == HSMS[0])] * 30 for hsm_id in HSMS}
    assert f"is missing on {HSMS[1]}" in office.check("ben", replace(MISSING, label=label)).out
    (problem,) = recall_problems(office.history_of("ann"), three_hsms(), NOW)
    assert problem.reading.holders == HSMS[::2]
    office.plane.held[CLUSTER] = replace(three_hsms(), hsms=three_hsms().hsms[::2])
    assert office.problems()[label] == "unknown"
    assert HSMS[1] not in office.run("ann", "status").out


def test_keys_beyond_a_hundred_are_one_row_and_each_is_remembered(office):
    office.check("ann", *(replace(MISSING, reference=hex(number), label=f"k{number}") for number in range(1, 104)))
    assert len(office.problems()) == 101
    assert len(recall_problems(office.history_of("ann"), three_hsms(), NOW)) == 103


@pytest.mark.parametrize(("began_later", "clock_error"), [(True, -9 * MINUTE), (False, 9 * MINUTE)])
def test_a_look_closes_what_was_known_when_it_began_whatever_its_clock_says(office, began_later, clock_error):
    failure = said("client", "app1", "no CA")
    memory = recall(office.history_of("ben"), CLUSTER, NOW)
    store(office.history_of("ann"), CLUSTER, [failure])
    if began_later:
        memory = recall(office.history_of("ben"), CLUSTER, NOW)
    passed = replace(failure, at=NOW + clock_error, findings=(), verdict="in sync")
    remember(office.history_of("ben"), CLUSTER, memory, [passed])
    assert bool(recall_problems(office.history_of("ann"), three_hsms(), NOW)) is not began_later


def test_two_writers_lose_nothing_and_a_private_look_is_not_sent(office):
    def write_first(_key):
        office.bucket.recover()
        store(office.history_of("ben"), CLUSTER, [said("client", "b", "no CA")])

    office.bucket.before_put = write_first
    private = replace(said("client", "local", "no CA"), is_private=True)
    store(office.history_of("ann"), CLUSTER, [said("client", "a", "no CA"), private])
    for name, hosts in (("ben", {"a", "b"}), ("ann", {"a", "b", "local"})):
        assert {
            problem.finding.name for problem in recall_problems(office.history_of(name), three_hsms(), NOW)
        } == hosts


@pytest.mark.parametrize("trouble", ["down", "damaged", "not yet shared"])
def test_what_the_bucket_lacks_is_sent_by_the_next_command(office, trouble):
    office.bucket.down = trouble == "down"
    office.check("ann", MISSING, context=CONTEXT if trouble == "not yet shared" else TEAM)
    office.bucket.recover()
    if trouble == "damaged":
        office.bucket.overwrite(memory_key(CLUSTER), b"junk")
    assert office.problems("ann") == {"kek": "critical"}
    assert office.problems() == {"kek": "critical"}


def test_the_failed_check_of_an_earlier_release_lasts_until_keys_are_listed(office):
    failed = PastCheck(at=NOW, scope=CLUSTER, verdict="not in sync", says="kek differs", exit=1, keys=1, replicas=())
    office.history_of("old").record(failed, frozenset())
    office.history_of("old").record(
        replace(failed, at=NOW + MINUTE / 60, verdict="no difference seen", keys=0), frozenset()
    )
    office.run("ben", "sync check --via control")
    assert office.problems() == {"sync check": "critical"}
    office.clock.sleep(3 * 24 * 3600)
    assert office.problems()["sync check"] == "unknown"
    office.check("ben", KEY)
    assert office.problems() == {}


def test_sharing_needs_only_the_viewer_policy_of_0_1_0_4(office):
    """It allows listing and reading everything, and writing below checks/. That release reads only *.jsonl.gz there."""
    written = []
    office.bucket.before_put = written.append
    office.check("ann", MISSING)
    for line in ("status --host", "user list", "client check"):
        office.run("ben", line)
    office.check("ben", KEY)
    assert all(fnmatch(key, "checks/*") for key in written)
    assert {key for key in written if not fnmatch(key, "checks/*/*.jsonl.gz")} == {memory_key(CLUSTER)}


def test_repeated_checks_do_not_add_up_and_a_newer_format_is_refused(office):
    for _ in range(3):
        office.check("ann", MISSING)
    memory = office.history_of("ben").memory(CLUSTER)
    assert [bool(CERTIFICATES.abouts(observation)) for observation in memory.observations] == [
        True,
        False,
        False,
    ]  # with the roster
    assert unpack_memory(pack_memory(memory)) == memory
    with pytest.raises(Conflict, match="format"):
        unpack_memory(compress_lines([b'{"format": 2}']))


@st.composite
def looks(draw, has_readings):
    """A reading is kept only for keys, which need a sighting."""
    methods = [method for method in Method if has_readings or method is not Method.READING]
    subjects = st.sampled_from([keys_of("ann"), keys_of("bob")])
    problem_ids = st.sampled_from("ab")
    finding = st.builds(
        StoredFinding,
        subject=subjects,
        problem_id=problem_ids,
        says=st.just(""),
        cause=st.sampled_from(["missing", "different"]),
        key=st.sampled_from([None, SeenKey(label="kek")]),
        is_partial=st.booleans(),
        is_new=st.booleans(),
        needs_sighting=st.just(True) if has_readings else st.booleans(),
    )
    return Observation(
        at=NOW,
        scope=Scope(method=draw(st.sampled_from(methods)), subjects=draw(st.frozensets(subjects))),
        findings=tuple(draw(st.lists(finding, max_size=1))),
        sightings=draw(st.dictionaries(problem_ids, st.sampled_from(Sighting), max_size=1)),
    )


@settings(max_examples=80, phases=[Phase.generate])
@given(st.booleans().flatmap(lambda has_readings: st.lists(looks(has_readings), min_size=4, max_size=12)))
def test_what_is_dropped_changes_no_answer(drawn):
    def answer(observations):
        problems = open_problems(observations, three_hsms(), NOW)
        return {(problem.finding, problem.standing, problem.reading) for problem in problems}

    everything = []
    memory = Memory()
    for number, look in enumerate(drawn):
        everything.append(replace(look, position=NOW + number * MINUTE, follows=memory.position))
        memory = compact(Memory(observations=(*memory.observations, everything[-1])), CLUSTER)
        assert answer(memory.observations) == answer(everything)


def test_nothing_is_said_about_the_content_of_unread_logs(office):
    def entries(*_, **__):
        raise Denied("logs:FilterLogEvents", "not allowed")

    office.check("ann", MISSING)
    office.audit.entries = entries
    assert "may be lost: its deletion is not confirmed" in " ".join(office.check("ann").out.split())
