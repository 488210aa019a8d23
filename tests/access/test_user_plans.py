"""The plans that change a user: what they ask in advance, what they warn of, and what they say afterwards."""

from dataclasses import replace

import pytest
from support.access.approval_files import write_key
from support.access.vault import Vault
from support.changes.meanwhile import connect
from support.host.memory_clients import MemoryConsoles, Stored
from support.world import CLUSTER, HSMS

from hsmctl.access.user import UserAccounts
from hsmctl.access.user_settings import UserSettings
from hsmctl.app.plan_secrets import PlanSecrets
from hsmctl.base.errors import DeviceError, ExitCode, Unreachable
from hsmctl.base.secret import PromptKind, Secret
from hsmctl.change.rules.operation import new_operation
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.user import Role
from hsmctl.password.passwords import FROM_CONTEXT

pytest_plugins = ["support.changes.fixtures"]
ACCESS = AdminAccess(cluster_id=CLUSTER)
ALICE = Stored("crypto-user", "her password")
ALICE_AS_ADMIN = Stored("admin", "her password")
ENABLE_MFA_AGAIN = "alice must enable MFA again"
REGISTER_AGAIN = "alice must register as an approver again"
LOST_MFA_KEY = "if the MFA key is lost"


@pytest.fixture
def vault(tmp_path) -> Vault:
    return Vault(tmp_path, "ssm")


@pytest.fixture
def key(tmp_path) -> str:
    return str(write_key(tmp_path / "alice.pem"))


def accounts(vault) -> UserAccounts:
    return vault.connect().use(UserAccounts)


def cluster(vault):
    return vault.plane.held[CLUSTER]


def add_alice(vault, user, hsms=HSMS):
    for hsm_id in hsms:
        vault.hsms.users[hsm_id]["alice"] = user


def remove_alice(vault):
    for users in vault.hsms.users.values():
        users.pop("alice", None)


def store_password_of_alice(vault):
    vault.context.passwords["alice"] = vault.source("alice")
    vault.storage("alice").put(Secret(ALICE.password))


def refuse_changes(vault, why):
    def refuse(_):
        raise DeviceError("cloudhsm-cli", why)

    vault.hsms.each = refuse


def interrupt(vault, line, changed_hsms):
    """Run a command that loses its connection once it has changed this many HSMs."""
    vault.hsms.cut_after = changed_hsms
    vault.run(line, ExitCode.UNKNOWN)
    vault.hsms.cut_after = None


def questions_in_advance(vault, operation):
    """Return the kinds of secret that the terminal UI asks for before it runs an operation."""
    return [question.prompt.kind for question in PlanSecrets(vault.connect(), operation).questions()]


def warnings_of(plan):
    return "\n".join(plan.warnings)


def test_a_replicated_user_keeps_the_password_even_if_the_last_copy_is_gone(vault):
    add_alice(vault, ALICE, HSMS[:1])
    store_password_of_alice(vault)
    interrupt(vault, "user replicate alice", changed_hsms=0)
    remove_alice(vault)
    vault.resume()
    assert vault.password("alice") == Secret(ALICE.password)


def test_a_replication_asks_in_advance_for_the_current_password(vault):
    add_alice(vault, ALICE, HSMS[:1])
    plan = accounts(vault).plan_replicate(cluster(vault), ACCESS, "alice")
    assert questions_in_advance(vault, new_operation("", plan)) == [PromptKind.CURRENT_PASSWORD]


def test_a_creation_that_has_not_started_needs_no_host_to_ask_for_a_new_password(vault):
    plan = accounts(vault).plan_create(cluster(vault), ACCESS, "alice", Role.CRYPTO_USER)
    vault.consoles = MemoryConsoles(vault.hsms)
    vault.hsms.down["app1"] = Unreachable("app1", "no answer")
    assert questions_in_advance(vault, new_operation("", plan)) == [PromptKind.NEW_PASSWORD]


@pytest.mark.parametrize(
    ("changed_hsms", "kind"),
    [(0, PromptKind.NEW_PASSWORD), (1, PromptKind.CURRENT_PASSWORD)],
    ids=["no HSM", "one HSM"],
)
def test_an_interrupted_creation_asks_for_the_current_password_only_if_an_hsm_has_the_user(vault, changed_hsms, kind):
    interrupt(vault, "user create alice --role crypto-user", changed_hsms)
    assert questions_in_advance(vault, vault.operation) == [kind]


def test_a_refused_deletion_of_a_user_with_two_roles_and_a_missing_copy_is_not_called_partial(vault):
    add_alice(vault, ALICE, HSMS[:1])
    add_alice(vault, ALICE_AS_ADMIN, HSMS[1:2])
    refuse_changes(vault, "User is logged in")
    ran = vault.run(f"user delete alice --confirm {CLUSTER[-6:]}", ExitCode.DEVICE)
    assert "deleted from some HSMs" not in ran.err


def test_resuming_the_removal_of_mfa_from_a_deleted_user_reports_the_refusal(vault):
    add_alice(vault, replace(ALICE, mfa=True))
    interrupt(vault, "user mfa remove alice", changed_hsms=1)
    remove_alice(vault)
    refuse_changes(vault, "no such user")
    assert "no such user" in vault.resume(ExitCode.DEVICE).err


def test_the_repair_of_a_role_names_no_password_for_the_deletion(vault):
    add_alice(vault, ALICE)
    add_alice(vault, ALICE_AS_ADMIN, HSMS[:1])
    store_password_of_alice(vault)
    plan = accounts(vault).plan_repair(cluster(vault), ACCESS, "alice", Role.CRYPTO_USER)
    assert plan.steps[0].says == "delete alice (admin)"


def test_the_repair_of_a_missing_user_promises_no_new_password_if_its_place_is_empty(vault):
    add_alice(vault, ALICE, HSMS[:1])
    vault.context.passwords["alice"] = vault.source("alice")
    plan = accounts(vault).plan_repair(cluster(vault), ACCESS, "alice")
    assert plan.steps[0].says == "create alice on the HSMs that lack it, and set its current password there"


def test_a_rotation_does_not_say_that_it_sets_the_stored_password(vault):
    plan = accounts(vault).plan_password(cluster(vault), ACCESS, "crypto_user")
    assert "set the password of crypto_user" in [step.says for step in plan.steps]


def test_resuming_a_creation_does_not_warn_of_a_deletion(vault):
    interrupt(vault, "user create alice --role crypto-user", changed_hsms=1)
    ran = vault.run(f"operation resume {vault.operation.operation_id} --dry-run")
    assert "may be deleted" not in ran.out + ran.err


def test_a_deletion_that_has_not_started_is_no_risk(vault):
    add_alice(vault, ALICE_AS_ADMIN)
    plan = accounts(vault).plan_delete(cluster(vault), ACCESS, "alice")
    assert accounts(vault).playbook().risk(new_operation("", plan)) == ""


def test_mfa_for_a_crypto_user_does_not_warn_of_a_lost_key_even_if_no_admin_is_healthy(vault, key):
    users = vault.hsms.users[HSMS[0]]
    users["admin"] = replace(users["admin"], quorum=True)
    plan = accounts(vault).plan_enrol(cluster(vault), ACCESS, "crypto_user", key)
    assert LOST_MFA_KEY not in warnings_of(plan)


@pytest.mark.parametrize(("failures", "warns"), [(0, False), (5, True)], ids=["healthy", "locked"])
def test_mfa_for_an_admin_warns_of_a_lost_key_unless_the_other_admin_is_healthy(vault, key, failures, warns):
    add_alice(vault, replace(ALICE_AS_ADMIN, failures=failures))
    plan = accounts(vault).plan_enrol(cluster(vault), ACCESS, "admin", key)
    assert (LOST_MFA_KEY in warnings_of(plan)) is warns


def test_a_user_whose_mfa_is_removed_on_purpose_is_not_told_to_enable_it(vault):
    add_alice(vault, replace(ALICE, mfa=True))
    plan = accounts(vault).plan_disenrol(cluster(vault), ACCESS, "alice")
    assert ENABLE_MFA_AGAIN not in warnings_of(plan)


def test_a_user_who_keeps_mfa_with_a_new_password_is_not_told_to_enable_it(vault):
    add_alice(vault, replace(ALICE, mfa=True))
    plan = accounts(vault).plan_password(cluster(vault), ACCESS, "alice")
    assert ENABLE_MFA_AGAIN not in warnings_of(plan)


@pytest.mark.parametrize("advice", [ENABLE_MFA_AGAIN, REGISTER_AGAIN], ids=["MFA", "registration"])
def test_an_unlock_with_the_key_of_the_user_leaves_nothing_to_set_up_again(vault, key, advice):
    add_alice(vault, replace(ALICE_AS_ADMIN, failures=5, mfa=True, quorum=True))
    vault.context = replace(vault.context, admin_keys={"alice": key})
    plan = accounts(vault).plan_unlock(cluster(vault), ACCESS, "alice")
    assert advice not in warnings_of(plan)


def test_a_user_who_was_no_approver_is_not_told_to_register_again(vault):
    add_alice(vault, ALICE_AS_ADMIN)
    plan = accounts(vault).plan_password(cluster(vault), ACCESS, "alice")
    assert REGISTER_AGAIN not in warnings_of(plan)


def test_a_user_who_is_locked_on_one_hsm_is_repaired_by_setting_the_password(vault):
    add_alice(vault, ALICE)
    add_alice(vault, replace(ALICE, failures=5), HSMS[:1])
    plan = accounts(vault).plan_repair(cluster(vault), ACCESS, "alice")
    assert plan.steps[0].says == "set the password of alice"


@pytest.mark.parametrize(
    ("name", "place", "is_added"),
    [("bob", "", True), ("bob", FROM_CONTEXT, False), ("crypto_user", "", False), ("kmsuser", "", False)],
)
def test_only_an_unnamed_user_with_a_typed_password_is_added_to_the_settings(scene_world, name, place, is_added):
    settings = (
        connect(scene_world).use(UserSettings).settings_after_creation(scene_world.plane.held[CLUSTER], name, place)
    )
    assert (settings is not None) == is_added
