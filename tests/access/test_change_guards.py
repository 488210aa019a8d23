"""Each condition of changing users and trust anchors, alone; a change that an HSM missed is never called done."""

from dataclasses import replace

import pytest
from support.access.approval_files import write_key
from support.changes import scenes
from support.changes.meanwhile import Pause, happen, race
from support.changes.scenes import END, run
from support.cluster.plan_world import STORE
from support.command_run import hsmctl
from support.host.memory_clients import MemoryConsoles, MemorySession, Stored
from support.initialization import certificates
from support.world import CLUSTER, HSMS, NOW, World

from hsmctl.base.errors import Denied, DeviceError, ExitCode, Unreachable
from hsmctl.host.rules.mtls import MtlsEnforcement

pytest_plugins = ["support.changes.fixtures"]
CONFIRM = ("--confirm", CLUSTER[-6:])
ALICE = Stored("crypto-user", "her password")
ALICE_AS_TYPED = Stored("crypto-user", "correct horse")
"""She has the password that the operator types."""
CA = certificates.root("clients", NOW)
ELSEWHERE = replace(STORE, cluster_id="cluster-other")


class Operator(World):
    """A world whose commands share one state folder."""

    def __init__(self, folder):
        super().__init__()
        self.folder = folder
        self.cluster = self.consoles.cluster

    def run(self, *words):
        return hsmctl(self, *map(str, words), folder=self.folder)

    def resume(self):
        (operation,) = self.run("operation", "list", "-o", "name").out.split()
        return self.run("operation", "resume", operation, *CONFIRM)

    def add(self, name, user, hsms=HSMS):
        for hsm_id in hsms:
            self.cluster.users[hsm_id][name] = user

    def copies(self, name):
        return [self.cluster.users[hsm_id].get(name) for hsm_id in HSMS]

    def change_only(self, hsms):
        """Let changes of users reach only these HSMs, without an error."""
        self.cluster.each = lambda change: [change(self.cluster.users[hsm_id]) for hsm_id in hsms]


@pytest.fixture
def world(tmp_path):
    return Operator(tmp_path)


@pytest.mark.parametrize("reached", [(), HSMS[:2]], ids=["no HSM", "two HSMs"])
def test_a_creation_that_an_hsm_missed_is_partial(world, reached):
    world.change_only(reached)
    assert world.run("user", "create", "alice", "--role", "crypto-user").code == ExitCode.PARTIAL


@pytest.mark.parametrize("reached", [(), HSMS[:2]], ids=["no HSM", "two HSMs"])
def test_a_deletion_that_an_hsm_missed_is_partial(world, reached):
    world.add("alice", ALICE)
    world.change_only(reached)
    assert world.run("user", "delete", "alice", *CONFIRM).code == ExitCode.PARTIAL


def refuse_after(world, hsms):
    """Let these HSMs make a change of users, and the next one refuse it."""

    def each(change):
        for hsm_id in hsms:
            change(world.cluster.users[hsm_id])
        raise DeviceError("user delete", "User is logged in and can not be deleted")

    world.cluster.each = each


@pytest.mark.parametrize(("way_out", "copies"), [(("repair", "alice"), 3), (("delete", "alice", *CONFIRM), 0)])
def test_a_deletion_that_one_hsm_refuses_says_what_it_left(world, way_out, copies):
    world.add("alice", ALICE_AS_TYPED)
    refuse_after(world, HSMS[:2])
    ran = world.run("user", "delete", "alice", *CONFIRM)
    assert ran.code == ExitCode.PARTIAL
    assert "deleted from some HSMs and remains on others" in ran.err
    assert "is logged in" in ran.err
    assert f"hsmctl user {way_out[0]} alice" in ran.err
    del world.cluster.each
    assert world.run("user", *way_out).code == ExitCode.OK
    assert len(list(filter(None, world.copies("alice")))) == copies


@pytest.mark.parametrize(
    ("reached", "code", "says"), [((), ExitCode.DEVICE, "is logged in"), (HSMS, ExitCode.PARTIAL, "may remain on")]
)
def test_a_deletion_with_an_error_is_never_done(world, reached, code, says):
    world.add("alice", ALICE)
    refuse_after(world, reached)
    ran = world.run("user", "delete", "alice", *CONFIRM)
    assert ran.code == code
    assert says in ran.err


def test_an_interrupted_deletion_says_what_it_may_have_left(world):
    world.add("alice", ALICE)
    world.cluster.cut_after = 1
    assert "alice may be deleted from some HSMs only" in world.run("user", "delete", "alice", *CONFIRM).err


@pytest.mark.parametrize("reached", [0, 2])
def test_an_interrupted_creation_and_deletion_are_completed(world, reached):
    for words, exists in ((("create", "alice", "--role", "crypto-user"), True), (("delete", "alice", *CONFIRM), False)):
        world.cluster.cut_after = reached
        assert world.run("user", *words).code == ExitCode.UNKNOWN
        world.cluster.cut_after = None
        assert world.resume().code == ExitCode.OK
        assert [user is not None for user in world.copies("alice")] == [exists] * 3


@pytest.mark.parametrize("meanwhile", [None, Stored("admin", "another password")], ids=["gone", "a new admin"])
def test_a_deletion_that_has_happened_is_not_sent_again(world, meanwhile):
    world.add("alice", ALICE)
    world.cluster.cut_after = 2
    world.run("user", "delete", "alice", *CONFIRM)
    del world.cluster.users[HSMS[2]]["alice"]
    if meanwhile:
        world.add("alice", meanwhile)
    world.resume()
    assert (world.cluster.attempts, world.copies("alice")) == (["admin"], [meanwhile] * 3)


@pytest.mark.parametrize("enabled", [True, False])
def test_an_interrupted_change_of_mfa_is_completed(world, enabled):
    world.add("alice", replace(ALICE_AS_TYPED, mfa=not enabled))
    key = write_key(world.folder / "mfa.pem")
    world.cluster.cut_after = 1
    words = ("enrol", "alice", "--key", key) if enabled else ("remove", "alice")
    assert world.run("user", "mfa", *words).code == ExitCode.UNKNOWN
    world.cluster.cut_after = None
    assert world.resume().code == ExitCode.OK
    assert [user.mfa for user in world.copies("alice")] == [enabled] * 3


def test_a_user_who_exists_is_not_created(world):
    world.add("alice", ALICE, HSMS[:1])
    ran = world.run("user", "create", "ALICE", "--role", "admin")
    assert (ran.code, world.copies("alice")) == (ExitCode.CONFLICT, [ALICE, None, None])


def test_the_refusal_to_create_a_user_says_why_it_advises_a_repair(world):
    world.add("alice", replace(ALICE, failures=5), HSMS)
    ran = world.run("user", "create", "alice", "--role", "crypto-user")
    assert "user alice exists: role crypto-user, locked" in ran.err


def test_a_repair_deletes_nobody_whose_role_is_the_same_everywhere(world):
    world.add("alice", ALICE_AS_TYPED, HSMS[:2])
    assert world.run("user", "repair", "alice", "--role", "admin", *CONFIRM).code == ExitCode.OK
    assert [user.role for user in world.copies("alice")] == ["crypto-user"] * 3


@pytest.mark.parametrize(("mfa", "failures", "disabled"), [(True, 0, False), (False, 5, False), (True, 5, True)])
def test_a_new_password_disables_mfa_only_for_a_locked_user_who_has_it(world, mfa, failures, disabled):
    world.add("alice", replace(ALICE, mfa=mfa, failures=failures))
    ran = world.run("user", "change-password", "alice", "--dry-run")
    assert ran.code == ExitCode.OK
    assert ("disable MFA" in ran.out) == disabled


@pytest.mark.parametrize(("store", "code"), [(STORE, ExitCode.CONFLICT), (ELSEWHERE, ExitCode.OK)])
def test_only_the_key_store_of_this_cluster_protects_kmsuser(world, store, code):
    world.add("kmsuser", ALICE)
    world.estate.stores = (store,)
    assert world.run("user", "delete", "kmsuser", *CONFIRM).code == code


@pytest.mark.parametrize(
    "addresses",
    [("127.16.1.10", "127.16.2.10"), ("127.16.1.10", "127.16.2.10", "127.16.3.10", "127.16.9.9")],
    ids=["one lacking", "one stale"],
)
def test_a_host_whose_configuration_names_other_hsms_changes_nothing(world, addresses):
    world.add("alice", ALICE)
    world.cluster.addresses = addresses
    ran = world.run("user", "delete", "alice", *CONFIRM)
    assert (ran.code, world.copies("alice")) == (ExitCode.CONFLICT, [ALICE] * 3)
    assert "does not match the cluster's HSMs" in ran.err


def register_anchor(world):
    (world.folder / "ca.pem").write_text(CA.pem)
    return world.run("mtls", "register", world.folder / "ca.pem")


def test_one_of_two_anchors_can_be_registered_again(world):
    world.cluster.anchors = {"0x01": ("other", set(HSMS)), "0x02": (CA.pem, set(HSMS[:2]))}
    assert register_anchor(world).code == ExitCode.OK
    assert world.cluster.anchors["0x02"] == (CA.pem, set(HSMS))


class InterruptedAnchors(dict):
    """Trust anchors whose registration gets no answer."""

    def __setitem__(self, reference, anchor):
        raise Unreachable("app1", "the connection closed")


class ForgetfulAnchors(dict):
    """Trust anchors of which a new one reaches only some HSMs."""

    reached = ()

    def __setitem__(self, reference, anchor):
        if self.reached:
            super().__setitem__(reference, (anchor[0], set(self.reached)))


@pytest.mark.parametrize("reached", [(), HSMS[:2]], ids=["no HSM", "two HSMs"])
def test_an_anchor_that_an_hsm_missed_is_partial(world, reached):
    world.cluster.anchors = ForgetfulAnchors({"0x01": ("other", set(HSMS))})
    world.cluster.anchors.reached = reached
    assert register_anchor(world).code == ExitCode.PARTIAL


@pytest.fixture
def prepared(world):
    """A world in which every precondition of enforcement is met."""
    world.cluster.anchors["0x01"] = (CA.pem, set(HSMS))
    world.cluster.client_certificate = "/client.pem"
    world.consoles = MemoryConsoles(world.cluster, "app1", "app2")
    world.clients.certificates = dict.fromkeys(("app1", "app2"), CA.below("app", NOW, ca=False).pem)
    world.clients.shown = dict.fromkeys(("app1", "app2"), "/client.pem")
    return world


def enforce(world):
    return world.run("mtls", "enforce", "--allow-sources", "a test", *CONFIRM)


def test_the_key_store_of_another_cluster_does_not_stop_enforcement(prepared):
    prepared.estate.stores = (ELSEWHERE,)
    assert (enforce(prepared).code, prepared.cluster.enforced) == (ExitCode.OK, MtlsEnforcement.CLUSTER)


def test_an_anchor_that_cannot_be_read_stops_enforcement(prepared):
    prepared.cluster.anchors["0x02"] = ("not a certificate", set(HSMS))
    ran = enforce(prepared)
    assert (ran.code, prepared.cluster.enforced) == (ExitCode.CONFLICT, MtlsEnforcement.NONE)
    assert "0x02 expires unknown" in ran.err


def test_a_certificate_that_the_hosts_have_but_do_not_present_stops_enforcement(prepared):
    prepared.cluster.client_certificate = ""
    assert (enforce(prepared).code, prepared.cluster.enforced) == (ExitCode.CONFLICT, MtlsEnforcement.NONE)


@pytest.mark.parametrize("reached", [(), HSMS[:2], HSMS], ids=["no HSM", "two HSMs", "every HSM"])
def test_an_interrupted_registration_is_repeated_unless_every_hsm_has_the_anchor(world, reached):
    world.cluster.anchors = InterruptedAnchors()
    assert register_anchor(world).code == ExitCode.UNKNOWN
    world.cluster.anchors = {"0x01": (CA.pem, set(reached))} if reached else {}
    assert world.resume().code == ExitCode.OK
    assert world.cluster.anchors == {"0x01": (CA.pem, set(HSMS))}
    assert len(world.cluster.attempts) == (1 if reached == HSMS else 2)


@pytest.mark.parametrize(
    ("service", "value", "quorum_value", "warned"),
    [("user", 2, 1, True), ("user", 1, 1, False), ("quorum", 2, 1, False), ("user", 2, 2, False)],
)
def test_a_new_quorum_that_one_admin_can_undo_gets_a_warning(world, service, value, quorum_value, warned):
    for name in ("ann", "bob", "eve"):
        world.add(name, Stored("admin", "a password", quorum=True))
    world.cluster.values["quorum"] = quorum_value
    ran = world.run("quorum", "set", service, value, "--bundle", world.folder / "approve.json", "--dry-run")
    assert ran.code == ExitCode.OK
    assert ("a single admin can undo this" in ran.out + ran.err) == warned


@pytest.mark.extended
def test_a_password_stays_if_another_user_has_come_to_read_it(scene_world):
    scene_world.context = replace(scene_world.context, passwords=dict(scene_world.context.passwords))
    places = scene_world.context.passwords
    before = scene_world.consoles.cluster.users[HSMS[0]]["ann"]
    ran = race(
        scene_world, f"user change-password ann {END}", "change-password", lambda _: places.update(bob=places["ann"])
    )
    assert "the password of bob is also read" in ran.err
    assert scene_world.consoles.cluster.users[HSMS[0]]["ann"] == before


def failing(error):
    def fail(*_, **__):
        raise error

    return fail


@pytest.mark.extended
def test_a_quorum_that_every_hsm_refuses_is_denied_and_not_partial(scene_world, monkeypatch):
    scenes.quorum_of_two(scene_world)
    monkeypatch.setattr(MemorySession, "set_quorum_value", failing(Denied("cloudhsm-cli", "refused")))
    assert run(scene_world, f"quorum set cluster 2 {END}").code == ExitCode.DENIED


@pytest.mark.extended
@pytest.mark.parametrize("line", ["user unlock ann", "user mfa remove ann"])
def test_a_password_is_not_set_if_its_place_was_emptied_after_the_plan(scene_world, line):
    happen(scene_world, scenes._user("ann", role="admin", **({"failures": 5} if "unlock" in line else {"mfa": True})))
    before = scene_world.consoles.cluster.users[HSMS[0]]["ann"]
    ran = run(scene_world, f"{line} {END}", Pause(scene_world.stored.parameters.clear))
    assert "no longer certain that it is the current one" in ran.err, ran.err
    assert scene_world.consoles.cluster.users[HSMS[0]]["ann"] == before
