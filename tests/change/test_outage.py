"""A change that has missed an HSM is finished by its advice, and one that could not be has no override."""

from dataclasses import replace

import pytest
from change.test_every_impact import lose_an_hsm
from support.changes import scenes
from support.changes.meanwhile import BeforeRecord, happen, interrupt
from support.changes.scenes import END, Scene, run
from support.key.clones import CLONE
from support.world import CLUSTER, HSMS

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode

OVERRIDE = "--allow-disconnected outage"
SINK = "--sink secretsmanager:hsm/bob"
OTHER_ADMIN = scenes._user("b", role="admin")


@pytest.fixture
def world(tmp_path):
    with Scene("").set_up(tmp_path / "world") as world:
        yield world


def miss_an_hsm(world, line):
    """Run a change in an outage that then ends, and return the advice."""
    lose_an_hsm(world)
    ran = run(world, f"{line} {OVERRIDE}")
    assert ran.code == ExitCode.PARTIAL, ran.err
    world.consoles.cluster.connected = set(HSMS)
    return ran.err.partition("when the host reaches every HSM: ")[2]


def assert_same_everywhere(world, name):
    users = world.consoles.cluster.users
    assert users[HSMS[-1]][name] == users[HSMS[0]][name]


@pytest.mark.parametrize("line", [f"user change-password ann {END}", scenes.MOVE_PASSWORD])
def test_a_change_of_a_password_is_finished_by_the_same_command(world, line):
    assert miss_an_hsm(world, line).startswith("run the same command again")
    happen(world, line)
    assert_same_everywhere(world, "ann")


def test_an_unlock_is_finished_by_the_advice_of_the_check(world):
    scenes._user("ann", failures=5)(world)
    assert miss_an_hsm(world, f"user unlock ann {END}").startswith("hsmctl sync check")
    assert "user unlock ann" in run(world, "sync check").out
    happen(world, f"user unlock ann {END}")
    assert_same_everywhere(world, "ann")


@pytest.mark.parametrize("line", [f"user create bob --role admin {SINK}", "user mfa enrol b --key rsa.pem"])
def test_a_check_finds_the_user_or_mfa_that_an_hsm_has_missed(tmp_path, line):
    with Scene(line, (OTHER_ADMIN,)).set_up(tmp_path / "world") as world:
        assert miss_an_hsm(world, f"{line} {END}").startswith("hsmctl sync check")
        assert "user repair b" in run(world, "sync check").out


def test_a_user_that_was_deleted_and_created_in_one_outage_gets_its_password_again(world):
    happen(world, f"user create bob --role admin {SINK}")
    miss_an_hsm(world, f"user delete bob {END}")
    advice = miss_an_hsm(world, f"user create bob --role admin {SINK}-new")
    assert "bob" not in run(world, "sync check").out
    assert "user change-password bob" in advice
    happen(world, f"user change-password bob {SINK}-new {END}")
    assert_same_everywhere(world, "bob")


def test_clients_are_to_keep_their_certificates_until_every_hsm_has_a_new_trust_anchor(tmp_path):
    line = "mtls register anchor.pem"
    with Scene(line).set_up(tmp_path / "world") as world:
        assert "keep the clients' present certificates" in miss_an_hsm(world, line)


def test_an_enrolment_is_repeated_after_the_repair_that_disables_mfa(tmp_path):
    line = f"user mfa enrol b --key rsa.pem {END}"
    with Scene(line, (OTHER_ADMIN,)).set_up(tmp_path / "world") as world:
        advice = miss_an_hsm(world, line)
        happen(world, f"user repair b {END}")
        assert not world.consoles.cluster.users[HSMS[0]]["b"].mfa
        assert "run the same command again" in advice
        happen(world, line)
        assert world.consoles.cluster.users[HSMS[-1]]["b"].mfa


def test_a_removal_of_mfa_is_repeated_because_a_repair_could_enable_it_again(world):
    scenes._user("b", role="admin", mfa=True)(world)
    assert miss_an_hsm(world, f"user mfa remove b {END}").startswith("run the same command again")
    happen(world, f"user mfa remove b {END}")
    assert_same_everywhere(world, "b")


def test_an_unlock_that_removes_mfa_is_finished_by_the_check(world):
    scenes._user("b", role="admin", mfa=True, failures=5)(world)
    assert miss_an_hsm(world, f"user unlock b {END}").startswith("hsmctl sync check")


@pytest.mark.parametrize(("is_outage", "code"), [(True, ExitCode.PARTIAL), (False, ExitCode.OK)])
def test_a_replication_is_partial_if_its_resumed_comparison_misses_an_hsm(tmp_path, is_outage, code):
    with Scene("", world=scenes.clones).set_up(tmp_path / "world") as world:
        resume = interrupt(world, f"key copy data --replicate --from {CLUSTER} --to {CLONE}", number=3)
        if is_outage:
            lose_an_hsm(world)
        assert run(world, f"{resume} {OVERRIDE}").code == code


@pytest.mark.parametrize("option", ["--label new", "--rename-old old"])
def test_a_rotation_shares_the_new_key(world, option):
    happen(world, "key share data --with ann")
    assert miss_an_hsm(world, f"key rotate data {option}").startswith("hsmctl sync check")


def test_an_id_that_an_hsm_has_missed_is_repaired(world):
    key = world.consoles.cluster.keys[0]
    scenes._report(differing=("id",), attributes={**key.attributes, "id": "inconsistent"})(world)
    assert "--set id=HEX" in run(world, "sync check").out
    happen(world, f"sync repair {key.reference} --set id=0a")
    assert not world.consoles.cluster.keys[0].differing


@pytest.mark.parametrize(("key_id", "code"), [("0b", ExitCode.CONFLICT), ("xyz", ExitCode.USAGE)])
def test_a_repair_refuses_an_id_that_is_taken_or_malformed(world, key_id, code):
    keys = world.tokens.held[CLUSTER]
    keys[1] = replace(keys[1], identity=keys[1].identity._replace(key_id=b"\x0b"))
    scenes._report(differing=("id",))(world)
    assert run(world, f"sync repair data --set id={key_id}").code == code


@pytest.mark.parametrize(
    ("line", "before"),
    [
        ("user change-password admin", OTHER_ADMIN),
        ("user delete admin --admin b", OTHER_ADMIN),
        (f"user create bob --role admin {SINK} --admin b", OTHER_ADMIN),
        (f"user change-password kmsuser {SINK}", scenes._user("kmsuser")),
        ("user mfa enrol b --key rsa.pem", scenes._user("b", role="admin", mfa=True)),
        ("key rotate data --label new --disable-old", OTHER_ADMIN),
        ("key rotate data --label new", scenes._report(manage_quorum=2, use_quorum=2, shared={"ann": "full"})),
    ],
)
def test_a_change_that_cannot_be_finished_later_has_no_override(world, line, before):
    before(world)
    lose_an_hsm(world)
    ran = run(world, f"{line} {OVERRIDE} {END}")
    assert ran.code == ExitCode.CONFLICT
    assert "has no override" in ran.err


@pytest.mark.parametrize(
    ("line", "warns"),
    [(f"user change-password admin {SINK}", True), ("quorum register admin --key rsa.pem", False)],
)
def test_an_hsm_that_drops_out_during_the_last_change_makes_it_partial(tmp_path, line, warns):
    with Scene(line, (OTHER_ADMIN,)).set_up(tmp_path / "world") as world:
        ran = run(world, f"{line} {END}", BeforeRecord("step-started", 1, lambda: lose_an_hsm(world)))
    assert ran.code == ExitCode.PARTIAL, ran.err
    assert "hsmctl sync check" in ran.err
    assert ("keep the old one" in ran.err) == warns


def test_any_admin_changes_a_crypto_user(world):
    OTHER_ADMIN(world)
    assert miss_an_hsm(world, f"user change-password ann --admin b {END}")


def test_the_list_of_users_advises_a_repair_with_a_working_admin_and_a_bundle(world):
    scenes.quorum_of_two(world)
    scenes._user("admin", failures=5)(world)
    assert "--admin b --bundle approve-admin.json" in run(world, "user list").out


def degrade_an_hsm(world):
    *others, last = world.plane.held[CLUSTER].hsms
    scenes._change_cluster(world, hsms=(*others, replace(last, state=HsmState.DEGRADED)))


@pytest.mark.parametrize(
    ("line", "fault"),
    [
        ("user unlock ann", scenes._user("ann", failures=5)),
        ("user repair ann", scenes._user("ann", HSMS[:1], mfa=True)),
        ("user replicate ann", lambda world: world.consoles.cluster.users[HSMS[0]].pop("ann")),
    ],
)
@pytest.mark.parametrize(("answers", "code"), [(True, ExitCode.OK), (False, ExitCode.PARTIAL)])
def test_a_repair_runs_beside_a_degraded_hsm_and_is_partial_if_it_misses_it(world, line, fault, answers, code):
    healthy_user = world.consoles.cluster.users[HSMS[0]]["ann"]
    fault(world)
    degrade_an_hsm(world)
    if not answers:
        lose_an_hsm(world)
    ran = run(world, f"{line} {END}")
    assert ran.code == code, ran.err
    assert world.consoles.cluster.users[HSMS[0]]["ann"] == healthy_user


@pytest.mark.parametrize("change", [set.add, set.remove])
def test_a_repair_is_partial_if_the_degraded_hsm_comes_or_goes_meanwhile(world, change):
    scenes._user("ann", HSMS[:1], failures=5)(world)
    degrade_an_hsm(world)
    if change is set.add:
        lose_an_hsm(world)
    meanwhile = BeforeRecord("step-done", 1, lambda: change(world.consoles.cluster.connected, HSMS[-1]))
    assert run(world, f"user unlock ann {END}", meanwhile).code == ExitCode.PARTIAL


def test_disabling_mfa_is_no_repair_and_needs_the_degraded_hsm(world):
    scenes._user("b", role="admin", mfa=True)(world)
    degrade_an_hsm(world)
    lose_an_hsm(world)
    assert run(world, f"user mfa remove b {END}").code == ExitCode.CONFLICT


OLD_PASSWORD = "may still have the old password of ann"


@pytest.mark.parametrize(
    "cure", [f"user change-password ann {END}", f"user delete ann {END}", "sync dismiss ann --reason replaced"]
)
def test_status_remembers_a_password_that_has_missed_an_hsm(world, cure):
    miss_an_hsm(world, f"user change-password ann {END}")
    happen(world, "sync check --via host")
    happen(world, f"user create bob --role admin {SINK}")
    status = run(world, "status").out
    assert OLD_PASSWORD in status
    assert "hsmctl user change-password ann" in status
    happen(world, cure)
    assert OLD_PASSWORD not in run(world, "status").out


def test_a_missed_password_is_forgotten_with_the_degraded_hsm(world):
    degrade_an_hsm(world)
    miss_an_hsm(world, f"user change-password ann {END}")
    assert OLD_PASSWORD in run(world, "status").out
    scenes._change_cluster(world, hsms=world.plane.held[CLUSTER].active_hsms)
    assert OLD_PASSWORD not in run(world, "status").out


@pytest.mark.parametrize("verb", ["unlock", "delete"])
def test_a_change_that_sets_no_new_password_leaves_no_doubt_about_it(world, verb):
    scenes._user("ann", failures=5)(world)
    miss_an_hsm(world, f"user {verb} ann {END}")
    assert OLD_PASSWORD not in run(world, "status").out


@pytest.mark.parametrize(
    ("locked", "advice"), [(["admin"], "password ann --admin b"), (["admin", "b"], "needs an admin")]
)
def test_status_names_who_can_change_a_password_again(world, locked, advice):
    OTHER_ADMIN(world)
    assert miss_an_hsm(world, f"user change-password ann {END}")
    for users in world.consoles.cluster.users.values():
        users.update({name: replace(users[name], failures=5) for name in locked})
    assert advice in run(world, "status --host").out
