"""Replacing a stored password: when the old one is copied, and which copy is used again."""

from dataclasses import replace

import pytest
from support.access.vault import Vault
from support.changes.meanwhile import connect
from support.host.memory_clients import ADMIN_PASSWORD
from support.world import CLUSTER

from hsmctl.access.actions import AccessAction
from hsmctl.access.password_change import PasswordChanges, PromotePassword
from hsmctl.access.user import UserAccounts
from hsmctl.base.errors import Conflict, ExitCode, UsageError
from hsmctl.base.secret import Secret
from hsmctl.host.approval import AdminAccess
from hsmctl.password.passwords import Passwords
from hsmctl.password.rotation import FINGERPRINT, KEPT_IN, PasswordRotation, fingerprint

pytest_plugins = ["support.changes.fixtures"]
USER = "crypto_user"
OLD = Secret(ADMIN_PASSWORD)
NEW = Secret("The-new-one-1")
NO_PASSWORD = '{"username": "crypto_user"}'


@pytest.fixture
def vault(tmp_path):
    return Vault(tmp_path, "ssm")


def plan_change(vault, name, sink=""):
    accounts = vault.connect().use(UserAccounts)
    return accounts.plan_password(vault.plane.held[CLUSTER], AdminAccess(cluster_id=CLUSTER), name, sink)


def copies(vault):
    return [name for name in vault.stored.parameters if "replaced" in name]


def finish(steps):
    """Run a step to its end, and return its result."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        return end.value


def promote(vault, step, earlier_results):
    """Resume the step that puts the pending password in place, and return its results."""
    return finish(PromotePassword.for_step(step, vault.connect().use(PasswordChanges)).retry(earlier_results))


@pytest.fixture
def promotion(vault):
    """The step that puts a pending password in place."""
    (step,) = (step for step in plan_change(vault, USER).steps if step.action == AccessAction.PROMOTE_PASSWORD)
    vault.storage(USER).pending().put(NEW)
    return step


def test_a_promotion_copies_an_old_password_that_no_step_has_copied(vault, promotion):
    promote(vault, promotion, {})
    assert len(copies(vault)) == 1


def test_a_promotion_does_not_copy_the_old_password_twice(vault, promotion):
    promote(vault, promotion, {KEPT_IN: "a copy"})
    assert copies(vault) == []


def test_a_repeated_promotion_does_not_keep_the_new_password_as_the_old_one(vault, promotion):
    vault.storage(USER).replace(NEW)
    promote(vault, promotion, {FINGERPRINT: fingerprint(NEW)})
    assert copies(vault) == []


def test_a_promotion_does_not_replace_an_unusable_value_that_a_clone_may_need(vault, promotion):
    vault.plane.held[CLUSTER] = replace(vault.plane.held[CLUSTER], source_backup_id="backup-1")
    vault.stored.parameters[f"/hsm/{USER}"] = NO_PASSWORD
    with pytest.raises(UsageError):
        promote(vault, promotion, {})


def test_a_promotion_waits_for_a_pending_password_that_the_store_shows_late(vault, promotion):
    vault.storage(USER).pending().discard()
    vault.clock.sleep = lambda _: vault.storage(USER).pending().put(NEW)
    promote(vault, promotion, {FINGERPRINT: fingerprint(NEW), KEPT_IN: "a copy"})
    assert vault.storage(USER).read() == NEW


@pytest.fixture
def rotation(vault):
    return vault.connect().use(PasswordRotation)


def refuse_change(vault):
    """A change copies the user's password, and is then refused. Return the suffix of the copy."""
    vault.storage("admin").replace(Secret("not the admin's"))
    vault.change(USER, code=ExitCode.DENIED)
    return vault.operation.plan.steps[0].inputs["copy_suffix"]


def suffix_of_next_copy(vault, name=USER):
    return vault.connect().use(PasswordRotation).copy_suffix(vault.storage(name))


def change_journaled_steps(vault, change):
    started = next(record for record in vault.journal.written if "plan" in record)
    started["plan"] = replace(started["plan"], steps=change(started["plan"].steps))


def test_the_copy_of_a_refused_change_is_used_again(vault):
    assert refuse_change(vault) == suffix_of_next_copy(vault)


def test_the_copy_of_a_finished_change_is_not_used_again(vault):
    vault.change(USER)
    vault.storage(USER).replace(OLD)
    assert suffix_of_next_copy(vault) != vault.operation.plan.steps[0].inputs["copy_suffix"]


def test_the_copy_of_another_password_is_not_used_again(vault):
    suffix = refuse_change(vault)
    vault.storage(USER).replace(NEW)
    assert suffix_of_next_copy(vault) != suffix


def test_a_copy_that_was_deleted_with_its_password_is_not_used_again(vault):
    suffix = refuse_change(vault)
    del vault.stored.parameters[f"/hsm/{USER}{suffix}"]
    del vault.stored.parameters[f"/hsm/{USER}"]
    assert suffix_of_next_copy(vault) != suffix


def test_a_refused_change_of_another_place_does_not_name_the_copy(vault):
    suffix = refuse_change(vault)
    vault.storage("admin").copy(suffix).put(vault.storage("admin").read())
    assert suffix_of_next_copy(vault, "admin") != suffix


def test_a_refused_change_of_an_earlier_version_has_no_copy_to_use_again(vault):
    refuse_change(vault)
    change_journaled_steps(
        vault, lambda steps: tuple(replace(step, inputs={**step.inputs, "copy_suffix": ""}) for step in steps)
    )
    assert "replaced" in suffix_of_next_copy(vault)


def test_a_refused_change_that_has_recorded_no_copy_has_none_to_use_again(vault):
    suffix = refuse_change(vault)
    next(record for record in vault.journal.written if record["kind"] == "step-done")["found"] = {}
    assert suffix_of_next_copy(vault) != suffix


def test_a_refused_change_that_iam_allowed_no_copy_does_not_block_the_next_one(vault):
    vault.stored.denies_copies = True
    refuse_change(vault)
    assert plan_change(vault, USER).unmet == ()


def test_a_copy_that_cannot_be_read_for_the_comparison_gets_a_warning(vault, rotation, caplog):
    vault.stored.denies_copies = True
    rotation.check_not_overtaken(vault.storage(USER), ".replaced-1")
    assert "could not check whether someone else has changed the password" in caplog.text


def test_a_finished_change_leaves_no_unfinished_one(vault):
    vault.change(USER)
    assert vault.connect().use(PasswordRotation).find_step_that_set_pending(vault.storage(USER)) is None


def test_an_empty_place_is_not_copied(vault, rotation):
    storage = vault.storage(USER, "empty")
    storage.copy(".replaced-1").put(OLD)
    assert finish(rotation.keep(storage, ".replaced-1")).read() == OLD


def test_copying_a_password_can_be_repeated(vault, rotation):
    finish(rotation.keep(vault.storage(USER), ".replaced-1"))
    assert finish(rotation.keep(vault.storage(USER), ".replaced-1")).read() == OLD


def test_a_stale_pending_password_is_copied_only_if_old_passwords_are_kept(vault, rotation):
    vault.storage(USER).pending().put(NEW)
    finish(rotation.stage(vault.storage(USER), keep_stale=False))
    assert copies(vault) == []


def test_a_pending_password_that_was_never_set_is_not_copied(vault):
    refuse_change(vault)
    finish(vault.connect().use(PasswordRotation).stage(vault.storage(USER), keep_stale=True))
    assert len(copies(vault)) == 1


def test_a_pending_password_that_is_in_place_too_is_no_unfinished_change(tmp_path):
    vault = Vault(tmp_path, "file")
    vault.change(USER)
    vault.storage(USER).pending().put(vault.password(USER))
    assert vault.connect().use(PasswordRotation).find_step_that_set_pending(vault.storage(USER)) is None


def test_the_copy_of_an_earlier_password_is_not_overwritten(scene_world):
    connection = connect(scene_world)
    rotation = connection.use(PasswordRotation)
    storage = connection.use(Passwords).storage("secretsmanager:hsm/admin", "admin")
    suffix = rotation.new_suffix()
    list(rotation.keep(storage, suffix))
    earlier = storage.read()
    scene_world.stored.secrets["hsm/admin"]["AWSCURRENT"] = "A-later-one-8"
    with pytest.raises(Conflict):
        list(rotation.keep(storage, suffix))
    assert storage.copy(suffix).read() == earlier
