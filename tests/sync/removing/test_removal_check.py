"""No HSM is deleted while it may hold the last copy of a key or user, unless the operator accepts exactly that."""

import shlex
from dataclasses import replace
from datetime import timedelta

import pytest
from support.aws.memory_aws import CREATION_FAILED
from support.cluster.plan_world import run
from support.command_run import hsmctl
from support.state.remembered import keep, said
from support.sync.busy_days import tried_removals
from support.world import CLUSTER, HSMS, NOW, hsm, three_hsms
from support.world_faults import FAULTS, GOOD, SICK, USER, healthy

from hsmctl.app.plans import playbook_of, with_guards
from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import Conflict, ExitCode, Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import ContextKind
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.state.rules.observation import Observation, Scope, StoredFinding, keys_of
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.state.rules.past_check import Cell, PastCheck, PastDifference, PastReplica
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.removing.listed_copies import is_at_risk, user_remains
from hsmctl.token.rules.key import Identity, ObjectClass

UNEQUAL = "--allow-unequal test"
LAST_COPY = "--allow-last-copy test"
WIDE = "-o wide"
PARK = "cluster scale --to 0 --allow-outage test --allow-single-az test"


@pytest.fixture
def world():
    world = healthy()
    world.plane.held[CLUSTER] = three_hsms()
    world.consoles.cluster.addresses = tuple(member.address for member in three_hsms().hsms)
    return world


@pytest.fixture
def stored(world, tmp_path):
    """A context whose password is in a file."""
    path = tmp_path / "password"
    path.write_text("correct horse")
    path.chmod(0o600)
    return replace(world.context, password=Source(SourceKind.FILE, (str(path),)))


def list_keys(world, *labels, coverage="inconsistent", **changes):
    world.consoles.cluster.keys = tuple(
        ReportedKey(reference=f"0x{number}", label=label, coverage=coverage, owners={USER: "full"}, **changes)
        for number, label in enumerate(labels, 1)
    )


def lacks_a_key(world):
    list_keys(world, "lacking")
    world.estate.keys[SICK] = (0.0, 0.0)


def planned(world, context, line):
    return hsmctl(world, *line.split(), "--dry-run", context=context)


def removal(connection, waivers=None):
    plan = connection.use(Hsms).plan_remove(connection.account.cluster_or_only(None), [SICK], waivers or {})
    return with_guards(connection, plan, waivers or {})


@pytest.mark.parametrize("line", [f"hsm remove {SICK}", f"hsm replace {SICK}", "cluster scale --to 2", PARK])
def test_equal_counts_do_not_hide_a_last_copy(world, stored, line):
    assert planned(world, stored, line).code == 0
    list_keys(world, "sole", "lacking")
    refused = planned(world, stored, f"{line} {UNEQUAL}")
    assert refused.code == ExitCode.CONFLICT
    assert "sole" in refused.out
    assert "--allow-last-copy" in refused.out
    assert planned(world, stored, f"{line} {LAST_COPY}").code == 0


@pytest.mark.parametrize("line", [f"hsm remove {SICK}", f"hsm remove {GOOD}", PARK])
def test_allow_unequal_suffices_if_one_hsm_only_lacks_a_key(world, stored, line):
    lacks_a_key(world)
    assert planned(world, stored, f"{line} {UNEQUAL}").code == 0


def test_a_key_with_two_values_is_at_risk_and_one_with_two_attributes_is_not(world, stored):
    list_keys(world, "kek", coverage="full", differing=("check-value",))
    assert planned(world, stored, f"hsm remove {SICK}").code == ExitCode.CONFLICT
    list_keys(world, "kek", coverage="full", differing=("sign",))
    assert planned(world, stored, f"hsm remove {SICK}").code == 0


def test_a_key_that_was_only_being_copied_stops_nothing(world, stored):
    list_keys(world, "new")
    world.clock.sleep = lambda _: list_keys(world, "new", coverage="full")
    assert planned(world, stored, f"hsm remove {SICK}").code == 0


@pytest.mark.parametrize(
    "fault",
    [
        lambda world: world.consoles.cluster.down.update(app1=Unreachable("app1", "no answer")),
        lambda world: world.consoles.cluster.connected.discard(SICK),
        lambda world: list_keys(world, "kek", coverage="unknown"),
    ],
)
def test_a_check_that_fails_is_unknown_and_clears_nothing(world, stored, fault):
    fault(world)
    assert planned(world, stored, f"hsm remove {SICK}").code == ExitCode.CONFLICT
    assert planned(world, stored, f"hsm remove {SICK} {UNEQUAL}").code == 0
    keep(world, said("keys", USER, "Key sole is missing"))
    assert planned(world, stored, f"hsm remove {SICK} {UNEQUAL}").code == ExitCode.CONFLICT


def test_without_a_stored_login_an_earlier_check_counts_until_a_later_one_passes(world, stored):
    line = f"hsm remove {SICK} {UNEQUAL}"
    list_keys(world, "sole", "lacking")
    assert "keys were not checked" in planned(world, world.context, f"{line} {WIDE}").out
    hsmctl(world, "sync", "check", context=world.context)
    list_keys(world, "sole", "lacking", coverage="full")
    world.clock.sleep(timedelta(days=3).total_seconds())
    assert planned(world, world.context, line).code == ExitCode.CONFLICT
    assert planned(world, stored, line).code == 0
    hsmctl(world, "sync", "check", context=world.context)
    assert planned(world, world.context, line).code == 0


def test_an_earlier_listing_does_not_vouch_for_an_hsm_that_lacks_a_key(world):
    lacks_a_key(world)
    hsmctl(world, "sync", "check", context=world.context)
    refused = planned(world, world.context, f"hsm remove {SICK} {UNEQUAL}")
    assert refused.code == ExitCode.CONFLICT
    assert "cannot list the keys of crypto_user" in refused.out


def test_a_new_check_does_not_clear_the_keys_of_another_user(world, stored):
    for users in world.consoles.cluster.users.values():
        users["bob"] = users[USER]
    keep(world, said("keys", "bob", "Key sole is missing"))
    assert planned(world, stored, f"hsm remove {SICK}").code == ExitCode.CONFLICT


@pytest.mark.parametrize(
    ("lacking", "code"), [((), ExitCode.CONFLICT), ((SICK,), 0), ((GOOD,), 0), (HSMS[::2], ExitCode.CONFLICT)]
)
def test_the_check_of_a_colleague_counts(world, lacking, code):
    key = Identity(ObjectClass.SECRET, b"", b"kek")
    check = PastCheck(
        at=NOW,
        scope=CLUSTER,
        verdict="not in sync",
        says="kek differs",
        exit=1,
        keys=1,
        replicas=tuple(PastReplica(name=name, keys=0, wrong=lacking.count(name)) for name in HSMS if lacking),
        troubles=tuple(PastDifference(identity=key, replica=name, cell=Cell.MISSING) for name in lacking),
    )
    world.history.record(check, frozenset())
    assert planned(world, world.context, f"hsm remove {SICK}").code == code


def test_an_hsm_that_was_never_created_and_the_only_hsm_need_no_check(world, stored):
    list_keys(world, "sole", "lacking")
    cluster = world.plane.held[CLUSTER]
    failed = replace(hsm("hsm-ddddddddddd", cluster.hsms[0].zone, None, HsmState.DEGRADED), eni_id=None)
    world.plane.held[CLUSTER] = replace(cluster, hsms=(*cluster.hsms, replace(failed, message=CREATION_FAILED)))
    assert planned(world, stored, f"hsm remove {failed.hsm_id}").code == 0
    world.plane.held[CLUSTER] = replace(cluster, hsms=cluster.hsms[:1])
    assert planned(world, stored, PARK).code == 0


@pytest.mark.parametrize("waivers", [{}, {SafetyCheck.COUNTS: "test"}, {SafetyCheck.LAST_COPY: "test"}])
def test_a_waiver_covers_only_the_keys_that_the_plan_named(world, stored, tmp_path, waivers):
    connection = world.hsmctl(stored, folder=tmp_path)
    if SafetyCheck.LAST_COPY in waivers:
        list_keys(world, "accepted")
    plan = removal(connection, waivers)
    list_keys(world, "accepted", "new")
    with pytest.raises(Conflict, match="last copy"):
        run(connection, plan)
    assert len(world.plane.held[CLUSTER].hsms) == len(HSMS)


def test_the_reason_typed_in_the_confirm_window_lets_the_deletion_run(world, stored, tmp_path):
    connection = world.hsmctl(stored, folder=tmp_path)
    list_keys(world, "test key")
    run(connection, removal(connection).with_waivers({"--allow-last-copy": "test"}))
    assert SICK not in [hsm.hsm_id for hsm in world.plane.held[CLUSTER].active_hsms]


def test_an_operation_of_an_earlier_version_is_checked_when_it_is_resumed(world, stored, tmp_path):
    connection = world.hsmctl(stored, folder=tmp_path)
    plan = connection.use(Hsms).plan_remove(connection.account.cluster_or_only(None), [SICK], {})
    operation_id = "01OLD"
    world.journal.append("operation-started", {"operation": operation_id, "caller": "", "plan": plan})
    list_keys(world, "sole", "lacking")
    with pytest.raises(Conflict, match="last copy"):
        list(connection.operations.resume(operation_id, playbook_of(connection, "cluster"), confirmed=True))


@pytest.mark.parametrize(("counts", "is_shown"), [(None, True), ((9.0,) * 20, False), ((), False)])
def test_a_plan_says_that_the_others_count_as_many_keys_only_if_they_do(world, stored, counts, is_shown):
    if counts is not None:
        world.estate.keys[SICK] = counts
    assert ("hold at least as many" in planned(world, stored, f"hsm remove {SICK} {WIDE}").out) is is_shown


def test_the_count_check_of_an_earlier_release_still_waits_before_the_surplus_is_judged(world, stored, tmp_path):
    has_an_unlisted_key(world)
    connection = world.hsmctl(stored, folder=tmp_path)
    plan = connection.use(Hsms).plan_remove(connection.account.cluster_or_only(None), [SICK], {})
    delete, wait = plan.steps
    most_keys = Precondition(key="richest", what="", holds=True, inputs={"awaits_counts": ""})
    world.clock.sleep = counting_a_loss(world)
    with pytest.raises(Conflict, match="would destroy 1 key"):
        run(connection, replace(plan, steps=(replace(delete, preconditions=(most_keys,)), wait)))


def test_the_count_check_of_an_earlier_release_still_refuses_counts_that_stay_old(world, stored, tmp_path):
    has_an_unlisted_key(world)
    connection = world.hsmctl(stored, folder=tmp_path)
    plan = connection.use(Hsms).plan_remove(connection.account.cluster_or_only(None), [SICK], {})
    delete, wait = plan.steps
    most_keys = Precondition(key="richest", what="", holds=True, inputs={"awaits_counts": ""})
    world.estate.now = lambda: NOW
    with pytest.raises(Conflict, match="has no key count for"):
        run(connection, replace(plan, steps=(replace(delete, preconditions=(most_keys,)), wait)))


def test_a_plan_without_the_check_is_checked_when_it_runs(world, stored, tmp_path):
    connection = world.hsmctl(stored, folder=tmp_path)
    list_keys(world, "sole", "lacking")
    with pytest.raises(Conflict, match="last copy"):
        run(connection, connection.use(Hsms).plan_remove(connection.account.cluster_or_only(None), [SICK], {}))


def test_the_keys_of_a_degraded_hsm_that_the_host_does_not_reach_are_unknown(world, stored):
    FAULTS["hsm-degraded"](world)
    assert planned(world, stored, f"hsm remove {SICK}").code == 0
    world.consoles.cluster.connected.discard(SICK)
    assert "connected to 2 of 3" in planned(world, stored, f"hsm remove {SICK}").out


def test_without_a_client_host_equal_counts_do_not_suffice_for_a_degraded_hsm(world):
    FAULTS["hsm-degraded"](world)
    assert planned(world, replace(world.context, clients=()), f"hsm remove {SICK}").code == ExitCode.CONFLICT


def test_without_a_client_host_a_dead_only_hsm_is_sent_to_the_repair_before_a_purchase(world):
    world.plane.held[CLUSTER] = replace(three_hsms(), hsms=three_hsms().hsms[1:2])
    FAULTS["node-killed"](world)
    world.estate.keys[SICK] = ()
    refused = planned(world, replace(world.context, clients=()), f"hsm replace {SICK} --allow-outage test")
    assert "--repair" in refused.out


def test_a_key_stays_at_risk_if_the_second_check_fails(world, stored):
    list_keys(world, "sole")
    world.clock.sleep = lambda _: world.consoles.cluster.down.update(app1=Unreachable("app1", "no answer"))
    assert planned(world, stored, f"hsm remove {SICK} {UNEQUAL}").code == ExitCode.CONFLICT


def test_a_history_that_cannot_be_read_is_not_an_empty_one(world):
    def fail(_):
        raise Unreachable("history", "it is locked")

    world.history.memory = fail
    refused = planned(world, world.context, f"hsm remove {SICK}")
    assert refused.code == ExitCode.CONFLICT
    assert "it is locked" in refused.out


def test_no_password_is_asked_for(world, stored):
    connection = world.hsmctl(replace(stored, crypto_users=("bob",)), ask=pytest.fail)
    assert removal(connection).unmet == ()


@pytest.mark.parametrize(
    "line", [PARK, "cluster scale --to 1 --allow-outage test --allow-single-az test --no-update-clients"]
)
def test_a_plan_is_refused_if_its_first_deletion_leaves_no_host_for_the_next_key_check(world, stored, line):
    first = three_hsms().hsms[0 if line == PARK else 1]
    assert f"1 delete {first.hsm_id}" in planned(world, stored, line).out
    world.clients.hosts.update(dict.fromkeys(world.clients.hosts, (first.address,)))
    refused = planned(world, stored, line)
    assert refused.code == ExitCode.CONFLICT
    assert "no client host could check the keys before the last deletions" in refused.out
    assert planned(world, stored, f"{line} {UNEQUAL}").code == 0
    assert planned(world, world.context, line).code == 0  # without a stored login, no host is asked

    advice = refused.out.partition("first run hsmctl ")[2].partition("\n")[0]
    assert hsmctl(world, *advice.split(), context=stored).code == 0
    assert planned(world, stored, line).code == 0


def test_the_refusal_to_replace_a_failed_hsm_says_why_and_prints_a_command_that_works(world, stored):
    world.estate.keys[SICK] = ()
    line = f"hsm replace {SICK} --no-update-clients --allow-outage test"
    assert "has failed" not in planned(world, stored, line).out
    world.estate.sick = {SICK}
    refused = planned(world, stored, line)
    (fix,) = [text for text in refused.out.splitlines() if "next: " in text]
    assert refused.code == ExitCode.CONFLICT
    assert f"{SICK} has failed" in fix
    words = shlex.split(fix.partition(": hsmctl ")[2])
    assert {"--no-update-clients", "--allow-outage", "--dry-run"} <= {*words}
    assert hsmctl(world, *words, context=stored).code == ExitCode.OK


def test_a_new_key_that_is_gone_while_an_hsm_is_down_is_not_left_to_another_check(world, stored):
    list_keys(world, "kek", coverage="full")
    hsmctl(world, "sync", "check", context=stored)
    (kek,) = world.consoles.cluster.keys
    world.consoles.cluster.keys = (kek, replace(kek, reference="0x2", label="job", coverage="inconsistent"))
    assert "job is new" in hsmctl(world, "sync", "check", context=stored).out
    world.consoles.cluster.keys = (kek,)
    world.consoles.cluster.connected.discard(SICK)
    refused = planned(world, stored, f"hsm remove {SICK} {UNEQUAL}")
    assert refused.code == ExitCode.CONFLICT
    assert "follow the steps" not in refused.out
    assert "it was deleted since, or is only on an HSM that does not answer" in refused.out
    assert planned(world, stored, f"hsm remove {SICK} {UNEQUAL} {LAST_COPY}").code == ExitCode.OK


def test_no_override_is_advised_for_a_failed_hsm_that_may_hold_a_last_copy(world, stored):
    world.estate.keys[SICK] = ()
    world.estate.sick = {SICK}
    list_keys(world, "sole")
    assert "it has failed" not in planned(world, stored, f"hsm replace {SICK}").out


A, B, C = HSMS
EVIDENCE = ClusterEvidence(cluster_id=CLUSTER, active=HSMS, hsms=three_hsms().hsms)


def missing(hsms=(), holders=(), **changes):
    finding = StoredFinding(
        subject=keys_of(USER), problem_id="kek", says="", is_partial=True, hsms=hsms, holders=holders
    )
    return replace(finding, **changes)


def problem(finding, reading=None, read_hsms=HSMS, read_at=NOW):
    read_in = Observation(at=read_at, scope=Scope(hsms=read_hsms))
    return OpenProblem(finding=finding, found_in=replace(read_in, at=NOW), reading=reading, read_in=read_in)


RISKS_OF_REMOVING_A = {
    "it probably lacks the key": (problem(missing((A,))), True),
    "an HSM that may lack the key is no holder": (problem(missing((B,))), True),
    "counted only on it": (problem(missing((B,), (A,))), True),
    "counted on another": (problem(missing((B,), (A, C))), False),
    "read on another": (problem(missing(), missing((B,), (A, C))), False),
    "read on another two days ago": (problem(missing(), missing((B,), (A, C)), read_at=NOW - timedelta(2)), True),
    "read on an HSM that is gone": (problem(missing(), missing((B, C), (A, "hsm-gone"))), True),
    "read on one that has fallen behind since": (problem(missing((B, C)), missing((B,), (A, C))), True),
    "counts contradict the reading": (problem(missing((A,), (B, C)), missing((B, C), (A,))), True),
    "an HSM has joined since the reading": (problem(missing(), missing((B,), (A,)), (A, B)), True),
    "counted on the HSM that joined": (problem(missing((B,), (A, C)), missing((B,), (A,)), (A, B)), False),
    "it has another value": (problem(missing(), missing((A,), (B, C), is_partial=False)), True),
    "another has its value": (problem(missing(), missing((B,), (A, C), is_partial=False)), False),
}


@pytest.mark.parametrize(("reported", "at_risk"), RISKS_OF_REMOVING_A.values(), ids=RISKS_OF_REMOVING_A)
def test_a_key_is_at_risk_until_it_is_shown_on_an_hsm_that_remains(reported, at_risk):
    assert is_at_risk(reported, [A], [B, C], NOW) is at_risk


def test_a_holder_counts_only_if_it_stays():
    assert is_at_risk(problem(missing((B,), (A, C))), [A], [B], NOW)


def test_a_holder_does_not_count_if_it_was_seen_long_ago():
    assert is_at_risk(problem(missing((B,), (A, C))), [A], [B, C], NOW + timedelta(days=2))


def add_bob(world, hsm_ids=HSMS):
    for hsm_id in hsm_ids:
        users = world.consoles.cluster.users[hsm_id]
        users["bob"] = users[USER]


def test_counts_show_nothing_until_every_owner_is_listed_and_the_refusal_says_what_to_do(world, stored):
    lacks_a_key(world)
    add_bob(world)
    line = f"hsm remove {SICK} {UNEQUAL}"
    refused = planned(world, stored, line)
    assert refused.code == ExitCode.CONFLICT
    for way_forward in ("config set passwords.bob", "--allow-last-copy"):
        assert way_forward in refused.out
    assert planned(world, replace(stored, crypto_users=("bob",), passwords={"bob": stored.password}), line).code == 0


def test_the_plan_names_the_users_whose_keys_were_not_listed(world, stored):
    add_bob(world)
    line = f"hsm remove {SICK}"
    assert "? The keys of bob are only counted. The counts agree." in planned(world, stored, line).out
    assert f"? The keys of bob, {USER} are only counted." in planned(world, world.context, line).out
    list_keys(world, "sole")
    refused = planned(world, stored, line)
    for words in ("the keys of bob were not listed", "Linux namespaces", "AWS Support", "--allow-last-copy"):
        assert words in refused.out


@pytest.mark.parametrize("busy", [False, True])
def test_unlisted_keys_get_one_line_and_no_warning(world, stored, busy):
    add_bob(world)
    if busy:
        world.estate.keys |= {A: (500.0, 510.0) * 15, B: (505.0,) * 30, C: (510.0, 500.0) * 15}
    ran = planned(world, stored, f"hsm remove {SICK}")
    assert ran.code == ExitCode.OK
    assert [line for line in ran.out.splitlines() if "bob" in line or "?" in line] == [
        "  ? The keys of bob are only counted. The counts agree."
    ]


def test_a_user_that_only_an_unreached_hsm_counts_is_a_last_copy(world):
    world.estate.free_users |= {A: (1019.0, 1019.0), B: (1020.0, 1020.0), C: (1020.0, 1020.0)}
    world.consoles.cluster.connected.discard(A)
    assert "last copy of a user" in planned(world, world.context, f"hsm remove {A} {UNEQUAL}").out


def test_an_hsm_that_is_behind_at_all_may_lack_the_key(world, stored):
    list_keys(world, "sole", "other")
    world.estate.keys |= {A: (2.0, 2.0), B: (0.0, 0.0), C: (1.0, 1.0)}
    assert "Key sole" in planned(world, stored, f"hsm remove {A} {UNEQUAL}").out
    assert planned(world, stored, f"hsm remove {C} {UNEQUAL}").code == 0


def test_old_counts_show_nothing(world, stored):
    lacks_a_key(world)
    connection = world.hsmctl(stored)
    world.estate.now = lambda: NOW - timedelta(minutes=6)
    assert [check.key for check in removal(connection, {SafetyCheck.COUNTS: "test"}).unmet] == [SafetyCheck.LAST_COPY]


def copy_slowly(world, stored, *, seconds, busy):
    """A key is made after a check, and reaches every HSM so much later."""
    if busy:
        world.estate.keys |= {A: (500.0, 510.0) * 15, B: (505.0,) * 30, C: (510.0, 500.0) * 15}
    list_keys(world)
    hsmctl(world, "sync", "check", context=stored)
    list_keys(world, "new")
    arrival = world.clock.monotonic() + seconds
    sleep = world.clock.sleep

    def sleep_and_copy(pause):
        sleep(pause)
        if world.clock.monotonic() >= arrival:
            list_keys(world, "new", coverage="full")

    world.clock.sleep = sleep_and_copy


@pytest.mark.parametrize(
    ("seconds", "busy", "passes"), [(40, False, True), (120, False, False), (600, True, True), (3600, True, False)]
)
def test_a_new_key_is_awaited_but_not_for_ever(world, stored, seconds, busy, passes):
    copy_slowly(world, stored, seconds=seconds, busy=busy)
    assert (removal(world.hsmctl(stored)).unmet == ()) is passes


def test_a_long_wait_for_a_new_key_does_not_stop_the_deletion(world, stored, tmp_path):
    connection = world.hsmctl(stored, folder=tmp_path)
    plan = removal(connection)
    copy_slowly(world, stored, seconds=400, busy=True)
    run(connection, plan)
    assert SICK not in [hsm.hsm_id for hsm in world.plane.held[CLUSTER].active_hsms]


@pytest.mark.parametrize("line", [f"hsm remove {A}", f"hsm replace {A}", PARK])
def test_the_last_copy_of_a_user_is_guarded_even_without_a_stored_login(world, line):
    add_bob(world, [A])
    refused = planned(world, world.context, f"{line} {UNEQUAL}")
    assert refused.code == ExitCode.CONFLICT
    assert f"hsmctl user repair bob --cluster {CLUSTER}" in refused.out
    assert planned(world, world.context, f"{line} {LAST_COPY}").code == 0


@pytest.mark.parametrize("has_host", [True, False])
def test_the_counts_of_users_show_where_a_user_is(world, has_host):
    add_bob(world, [A])
    world.estate.free_users |= {A: (1019.0, 1019.0), B: (1020.0, 1020.0), C: (1020.0, 1020.0)}
    context = world.context if has_host else replace(world.context, clients=())
    assert planned(world, context, f"hsm remove {A}").code == ExitCode.CONFLICT
    assert planned(world, context, f"hsm remove {B}").code == 0


@pytest.mark.parametrize(
    ("roles", "remains"),
    [
        (("admin", "", ""), False),
        (("admin", "admin", ""), True),
        (("admin", "crypto-user", "crypto-user"), False),
        (("admin", "admin", "crypto-user"), True),
        (("admin", "admin", "admin"), False),
        (("", "", ""), False),
    ],
)
def test_a_reading_must_show_a_user_in_each_role_and_agree_that_it_differs(roles, remains):
    users = {hsm_id: [] for hsm_id in HSMS}
    for hsm_id, role in zip(HSMS, roles, strict=True):
        if role:
            users[hsm_id].append(HsmUser(name="bob", role=role, locked="false", coverage="full"))
    assert user_remains("bob", users, [B, C], EVIDENCE) is remains


def test_a_key_that_the_other_hsms_list_is_not_at_risk_on_an_unreached_hsm(world, stored):
    list_keys(world, "kek")
    hsmctl(world, "sync", "check", context=stored)
    world.consoles.cluster.connected.discard(SICK)
    line = f"hsm remove {SICK} {UNEQUAL}"
    list_keys(world)
    assert "kek" in planned(world, stored, line).out
    list_keys(world, "kek", coverage="full")
    refused = planned(world, stored, line)
    assert "kek" not in refused.out
    assert "has already missed a key, and its keys were not listed" in refused.out


def test_what_the_guard_finds_counts_even_if_it_cannot_be_stored(world, stored):
    def fail(*_):
        raise Unreachable("history", "the disk is full")

    world.history.change_memory = fail
    list_keys(world, "sole")
    assert planned(world, stored, f"hsm remove {SICK} {UNEQUAL}").code == ExitCode.CONFLICT


def test_a_busy_cluster_with_slow_copies_needs_no_waiver(tmp_path):
    tally = tried_removals(6000, tmp_path, days=3, hours=3)
    assert tally["passed"] == tally["tries"]


def test_counts_that_can_be_older_than_a_passed_check_do_not_show_where_a_user_is(world):
    assert hsmctl(world, "sync", "check", context=world.context).code == 0
    add_bob(world, [B])
    world.estate.free_users |= {A: (1019.0, 1019.0), B: (1020.0, 1020.0), C: (1020.0, 1020.0)}
    assert "user repair bob" in planned(world, world.context, f"hsm remove {B}").out


def test_late_counts_do_not_show_that_a_user_of_the_removed_hsm_is_still_on_another(world):
    add_bob(world, [A])
    world.estate.free_users |= {A: (1019.0, 1019.0), B: (1019.0, 1019.0), C: (1020.0, 1020.0)}
    refused = planned(world, world.context, f"hsm remove {A}")
    assert refused.code == ExitCode.CONFLICT
    assert "user repair bob" in refused.out


def has_an_unlisted_key(world):
    for users in world.consoles.cluster.users.values():
        users["audit"] = users[USER]
    world.estate.keys = dict.fromkeys(HSMS, (2.0,) * 20)


def counting_a_loss(world):
    """Return a sleep after which the counts show that only the second HSM still has a key."""
    sleep = world.clock.sleep
    world.estate.now = world.clock.now

    def count_the_loss(seconds):
        world.estate.keys.update({hsm_id: (2.0,) * 19 + (1.0,) for hsm_id in HSMS if hsm_id != SICK})
        sleep(seconds)

    return count_the_loss


BUSY_COUNTS = (140.0, 160.0, 130.0, 170.0) * 5


@pytest.fixture
def doubted(world):
    """A busy cluster with a new HSM, whose few counts are all a little lower."""
    has_an_unlisted_key(world)
    world.estate.keys = dict.fromkeys(HSMS, BUSY_COUNTS) | {HSMS[2]: (158.0, 129.0, 167.0)}
    world.estate.now = world.clock.now
    return world


def test_the_few_counts_of_a_new_hsm_refuse_no_plan_on_a_busy_cluster(doubted, stored):
    assert planned(doubted, stored, f"hsm remove {SICK}").code == ExitCode.OK


def test_they_refuse_the_deletion_if_the_doubt_lasts(doubted, stored, tmp_path):
    connection = doubted.hsmctl(stored, folder=tmp_path)
    with pytest.raises(Conflict, match="another HSM counts fewer keys"):
        run(connection, removal(connection))


def test_they_refuse_the_plan_if_the_leaving_hsm_has_failed(doubted, stored):
    FAULTS["hsm-degraded"](doubted)
    assert "another HSM counts fewer keys" in planned(doubted, stored, f"hsm remove {SICK} {WIDE}").out


def test_a_certain_lead_over_one_hsm_is_in_the_plan(doubted, stored):
    doubted.estate.keys = dict.fromkeys(HSMS, (9.0,) * 20) | {HSMS[2]: (8.0,) * 20}
    assert "than an HSM that remains" in planned(doubted, stored, f"hsm remove {SICK} {WIDE}").out


def test_a_dry_run_says_that_newer_counts_are_still_to_be_checked(world, stored):
    assert "still to be checked" not in planned(world, stored, f"hsm remove {SICK} {WIDE}").out
    has_an_unlisted_key(world)
    ran = planned(world, stored, f"hsm remove {SICK} {WIDE}")
    assert ran.code == 0
    assert "still to be checked" in ran.out
    idle_lab = replace(stored, kind=ContextKind.LAB)
    assert "still to be checked" not in planned(world, idle_lab, f"hsm remove {SICK} {WIDE}").out


@pytest.mark.parametrize("waivers", [{}, {SafetyCheck.COUNTS: "test"}])
def test_a_deletion_waits_for_counts_that_show_the_loss_of_an_unlisted_key(world, stored, tmp_path, waivers):
    has_an_unlisted_key(world)
    connection = world.hsmctl(stored, folder=tmp_path)
    plan = removal(connection, waivers)
    world.clock.sleep = counting_a_loss(world)
    with pytest.raises(Conflict, match="would destroy 1 key"):
        run(connection, plan)


def test_removing_a_failed_hsm_waits_for_no_counts_if_every_users_keys_were_listed(world, stored):
    world.consoles.cluster.connected.discard(SICK)
    ran = planned(world, stored, f"hsm remove {SICK} {UNEQUAL} {WIDE}")
    assert ran.code == 0
    assert "still to be checked" not in ran.out


def test_a_deletion_says_that_it_waits_for_counts(world, stored, tmp_path):
    has_an_unlisted_key(world)
    world.estate.now = world.clock.now
    ran = hsmctl(world, "hsm", "remove", SICK, "--confirm", CLUSTER[-6:], context=stored, folder=tmp_path)
    assert ran.code == 0
    assert "waiting for CloudWatch to count the keys again" in ran.err


def test_counts_that_stay_older_than_the_deletion_need_allow_unequal(world, stored, tmp_path):
    has_an_unlisted_key(world)
    connection = world.hsmctl(stored, folder=tmp_path)
    world.estate.now = lambda: NOW
    with pytest.raises(Conflict, match="has no key count for"):
        run(connection, removal(connection))
    world.estate.now = world.clock.now
    plan = removal(connection, {SafetyCheck.COUNTS: "test"})
    stopped_at = world.clock.now() + timedelta(seconds=30)
    world.estate.now = lambda: stopped_at
    run(connection, plan)
    assert SICK not in [member.hsm_id for member in world.plane.held[CLUSTER].active_hsms]


def test_a_failed_read_ends_the_wait_for_counts_but_lets_no_old_ones_pass(world, stored, tmp_path):
    has_an_unlisted_key(world)
    connection = world.hsmctl(stored, folder=tmp_path)
    world.estate.now = lambda: NOW
    metrics = connection.outside[AwsMetrics]
    read = metrics.samples
    sleep = world.clock.sleep

    def fail_once(*_):
        metrics.samples = read
        raise Unreachable("CloudWatch", "no answer")

    def fail_after_sleep(seconds):
        sleep(seconds)
        metrics.samples = fail_once

    world.clock.sleep = fail_after_sleep
    with pytest.raises(Conflict, match="has no key count for"):
        run(connection, removal(connection))


def test_allow_unequal_holds_if_the_counts_of_a_failed_hsm_end_after_the_plan(world, stored, tmp_path):
    connection = world.hsmctl(stored, folder=tmp_path)
    plan = removal(connection, {SafetyCheck.COUNTS: "it has failed"})
    world.estate.keys[SICK] = ()
    run(connection, plan)
    assert SICK not in [member.hsm_id for member in world.plane.held[CLUSTER].active_hsms]


def test_counts_that_end_after_the_plan_stop_a_removal_without_allow_unequal(world, stored, tmp_path):
    connection = world.hsmctl(stored, folder=tmp_path)
    plan = removal(connection)
    world.estate.keys[SICK] = ()
    with pytest.raises(Conflict, match="no key count"):
        run(connection, plan)


def test_allow_unequal_does_not_accept_a_difference_that_the_plan_did_not_show(world, stored, tmp_path):
    connection = world.hsmctl(stored, folder=tmp_path)
    plan = removal(connection, {SafetyCheck.COUNTS: "it has failed"})
    world.estate.keys[GOOD] = (0.0, 0.0)
    with pytest.raises(Conflict, match="different numbers"):
        run(connection, plan)


def test_allow_unequal_does_not_accept_other_checks_that_cannot_be_made(world, stored, tmp_path):
    connection = world.hsmctl(stored, folder=tmp_path)
    plan = removal(connection, {SafetyCheck.COUNTS: "it has failed"})
    playbook = playbook_of(connection, plan.noun)
    unknown = Precondition(key=SafetyCheck.SIZE, what="two remain", holds=False, unknown=True, waiver="--allow-outage")
    playbook = replace(playbook, readers={**playbook.readers, SafetyCheck.SIZE: lambda *_: unknown})
    with pytest.raises(Conflict, match="two remain"):
        list(connection.operations.apply(plan, playbook))


def test_a_replacement_that_needs_the_waiver_does_not_wait_for_the_old_hsm(world, stored) -> None:
    world.estate.keys[SICK] = ()
    refused = planned(world, stored, f"hsm replace {SICK} {WIDE}")
    assert "--allow-unequal" in refused.out + refused.err
    assert "the new HSM holds as many token keys as those that remain" in refused.out


def test_a_reason_typed_into_the_plan_reaches_the_checks_before_the_deletion(world, stored, tmp_path) -> None:
    world.estate.keys[SICK] = ()
    connection = world.hsmctl(stored, folder=tmp_path)
    typed = removal(connection).with_waivers({"--allow-unequal": "test"})
    given = removal(connection, {SafetyCheck.COUNTS: "test"})
    [typed_inputs, given_inputs] = (
        [check.inputs for step in plan.steps for check in step.preconditions] for plan in (typed, given)
    )
    assert typed_inputs == given_inputs


def test_the_check_for_a_last_copy_has_a_tick_only_if_every_user_was_listed(world, stored):
    assert "✓ no key or user is known" in planned(world, stored, f"hsm remove {SICK} {WIDE}").out
    add_bob(world)
    assert "? no key or user is known" in planned(world, stored, f"hsm remove {SICK} {WIDE}").out


def test_counts_that_can_miss_a_gap_are_shown_only_in_wide_if_all_keys_were_listed(world, stored):
    world.estate.keys |= {A: (500.0, 510.0) * 15, B: (505.0,) * 30, C: (510.0, 500.0) * 15}
    assert "?" not in planned(world, stored, f"hsm remove {SICK}").out
    out = planned(world, stored, f"hsm remove {SICK} {WIDE}").out
    assert "? no ACTIVE HSM stays behind" in out
