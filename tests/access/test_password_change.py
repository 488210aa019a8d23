"""A password change changes the password or says that it did not, and loses none that is still needed."""

from dataclasses import replace
from pathlib import Path

import keyring
import pytest
from keyring.backend import KeyringBackend
from support import world
from support.access.vault import OTHER, Vault
from support.command_run import hsmctl
from support.host.memory_clients import ADMIN_PASSWORD
from support.world import CLUSTER, HSMS

from hsmctl.access.password_change import TypedInputs
from hsmctl.access.user import UserAccounts
from hsmctl.aws.cluster import ClusterState
from hsmctl.aws.iam_policy import PolicyRole, PolicyScope
from hsmctl.base.errors import Denied, ExitCode, HsmctlError
from hsmctl.base.secret import Prompt, PromptKind, Secret, Source, SourceKind
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry, TokenEntry
from hsmctl.change.rules.operation import OperationState
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.user import Role
from hsmctl.password.iam_statements import password_statements
from hsmctl.password.places import PasswordPlaces
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind, NextStep, StepAction, SyncFinding, SyncSeverity
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.stored_findings import from_details, to_details

STORES = ("file", "keyring", "secretsmanager", "ssm")
LEAKED = "Leaked-in-March1"
RESTORE = "cluster create --from-backup backup-q2w3e4r5t6y --subnet subnet-a --subnet subnet-b --dry-run"
USER = "crypto_user"
OLD = Secret(ADMIN_PASSWORD)
NO_PASSWORD = '{"username": "crypto_user"}'


class MemoryKeyring(KeyringBackend):
    __module__ = "keyring.backends.SecretService"
    priority = 0

    def __init__(self):
        self.entries = {}

    def get_password(self, service, username):
        return self.entries.get((service, username))

    def set_password(self, service, username, password):
        self.entries[service, username] = password

    def delete_password(self, service, username):
        del self.entries[service, username]


@pytest.fixture(autouse=True)
def memory_keyring():
    before = keyring.get_keyring()
    keyring.set_keyring(MemoryKeyring())
    yield
    keyring.set_keyring(before)


@pytest.fixture(params=STORES)
def any_vault(request, tmp_path: Path) -> Vault:
    return Vault(tmp_path, request.param)


@pytest.fixture
def vault(tmp_path: Path) -> Vault:
    return Vault(tmp_path, "ssm")


def test_a_stale_pending_password_is_not_set_and_an_admins_is_not_lost(any_vault: Vault) -> None:
    storage = any_vault.storage("admin")
    storage.pending().put(Secret(LEAKED))
    assert "which is not used" in any_vault.change("admin").err
    assert storage.read() == any_vault.password("admin")
    assert storage.read() not in (Secret(LEAKED), Secret(ADMIN_PASSWORD))
    assert storage.pending().read() is None
    files = [path.read_text() for path in any_vault.folder.glob("admin*")]
    assert LEAKED in str([files, vars(any_vault.stored), keyring.get_keyring().entries])


def test_an_abandoned_change_leads_to_the_password_that_the_hsms_have(any_vault: Vault) -> None:
    storage = any_vault.storage("admin")
    any_vault.change("admin")
    any_vault.forget_journal_after("step-done", 3)
    storage.pending().put(any_vault.password("admin"))
    storage.replace(Secret(ADMIN_PASSWORD))
    abandoned = any_vault.run(f"operation abandon {any_vault.operation.operation_id} --reason killed")
    assert "copy the pending password of step 2" in " ".join(abandoned.out.split())
    refused = any_vault.change("admin", code=5)
    assert f"has set the one in {storage.pending().says}" in " ".join((refused.out + refused.err).split())
    assert storage.pending().read() == any_vault.password("admin")
    storage.replace(storage.pending().read())
    any_vault.change("admin")
    assert storage.read() == any_vault.password("admin")


def test_a_pending_password_that_may_be_set_is_not_called_unused(vault: Vault) -> None:
    vault.consoles.loses_answers = True
    vault.change("admin", code=3)
    vault.run(f"operation abandon {vault.operation.operation_id} --reason lost")
    planned = vault.change("admin", "--dry-run")
    assert "may have set the password in" in " ".join((planned.out + planned.err).split())


def test_an_admins_old_password_is_kept_and_a_restore_says_where(any_vault: Vault) -> None:
    assert f"was in {any_vault.sink('admin')}" in any_vault.run(RESTORE).out
    any_vault.change("admin")
    first_copy = any_vault.copy("admin")
    any_vault.change("admin")
    assert first_copy.read() == Secret(ADMIN_PASSWORD)
    assert f"restores is in {first_copy.says}" in " ".join(any_vault.run(RESTORE).out.split())
    (backup,) = any_vault.plane.backup_list
    any_vault.plane.backup_list = (replace(backup, created=world.NOW.replace(year=2100)),)
    assert "restores is in" not in " ".join(any_vault.run(RESTORE).out.split())


def test_a_crypto_users_old_password_is_kept_for_the_backups_of_its_only_cluster(any_vault: Vault) -> None:
    any_vault.change("crypto_user")
    copy = any_vault.copy("crypto_user")
    assert copy.read() == Secret(ADMIN_PASSWORD)
    assert f"restores is in {copy.says}" in " ".join(any_vault.run(RESTORE).out.split())


def test_refused_changes_leave_one_copy(vault: Vault) -> None:
    vault.storage("admin").replace(Secret("not the admin's"))
    vault.change("admin", code=4)
    vault.change("admin", code=4)
    assert len([name for name in vault.stored.parameters if "replaced" in name]) == 1


def test_a_secret_without_room_for_a_label_stays_unchanged(tmp_path: Path) -> None:
    vault = Vault(tmp_path, "secretsmanager")
    vault.stored.secrets["/hsm/admin"] |= {f"replaced-{number}": "earlier" for number in range(19)}
    assert "at most 20 labels" in vault.change("admin", code=5).err
    assert vault.password("admin") == Secret(ADMIN_PASSWORD)


def test_a_sink_that_holds_the_current_password_is_refused_and_a_new_one_is_set(any_vault: Vault) -> None:
    sink = f"--sink {any_vault.sink('pay')}"
    any_vault.run(f"user create pay --role crypto-user {sink}")
    assert "was not changed" in any_vault.change("pay", sink, 5).err
    any_vault.storage("pay").replace(Secret("put there by Ann"))
    any_vault.change("pay", sink)
    assert any_vault.password("pay") == Secret("put there by Ann")
    assert not any_vault.connect().breaker.refused_logins()


@pytest.mark.parametrize("user", ["admin", "crypto_user"])
def test_a_copy_of_the_contexts_password_is_no_new_one(vault: Vault, user: str) -> None:
    vault.storage(user, "other").put(Secret(ADMIN_PASSWORD))
    assert "holds the current one" in vault.change(user, f"--sink {vault.sink('other')}", 5).err
    assert "admin" not in vault.hsms.attempts


def test_a_password_that_nothing_suggests_is_current_costs_no_failed_login(vault: Vault) -> None:
    vault.storage("crypto_user", "other").put(Secret("put there by Ann"))
    assert "still reads the old password" in vault.change("crypto_user", f"--sink {vault.sink('other')}").err
    assert vault.hsms.attempts == ["admin", "crypto_user"]  # the second tests the new password


def test_a_refused_test_login_is_not_repeated(vault: Vault) -> None:
    vault.storage("crypto_user").replace(Secret("put there by Ann"))
    vault.storage("admin").replace(Secret("not the admin's"))
    for _ in range(2):
        vault.change("crypto_user", f"--sink {vault.sink('crypto_user')}", 4)
    assert vault.hsms.attempts == ["crypto_user", "admin"]


@pytest.mark.parametrize("hindrance", [{"failures": 5}, {"mfa": True}])
def test_a_password_that_cannot_be_tested_gets_a_warning(vault: Vault, hindrance: dict) -> None:
    for users in vault.hsms.users.values():
        users["crypto_user"] = replace(users["crypto_user"], **hindrance)
    assert "may be the current one" in vault.change("crypto_user", f"--sink {vault.sink('crypto_user')}").err


@pytest.mark.parametrize("options", ["", "--sink ssm:/hsm/next"])
def test_the_only_admins_lost_answer_is_resumed_with_one_login(vault: Vault, options: str) -> None:
    vault.consoles.loses_answers = True
    vault.change("admin", options, 3)
    vault.consoles.loses_answers = False
    vault.resume()
    assert vault.storage("admin", "next" if options else "").read() == vault.password("admin")
    assert vault.hsms.attempts == ["admin"] * 3  # the last tests the new password


def test_a_lost_request_costs_one_failed_login_and_a_lost_answer_after_it_none(vault: Vault) -> None:
    vault.hsms.cut_after = 0
    vault.change("admin", code=3)
    vault.hsms.cut_after = None
    vault.consoles.loses_answers = True
    vault.resume(3)
    vault.consoles.loses_answers = False
    vault.resume()
    assert vault.storage("admin").read() == vault.password("admin") != Secret(ADMIN_PASSWORD)
    assert len(vault.hsms.attempts) == 5
    assert not vault.connect().breaker.refused_logins()


def test_a_change_that_reached_some_hsms_stays_open_and_names_the_new_password(vault: Vault) -> None:
    vault.hsms.cut_after = 1
    vault.change("admin", code=3)
    assert "/hsm/admin.pending" in vault.resume(4).err
    vault.resume(4)
    assert vault.operation.state is OperationState.OPEN
    assert len(vault.hsms.attempts) == 3


def test_another_operations_pending_password_is_not_taken(vault: Vault) -> None:
    vault.hsms.cut_after = 0
    vault.change("crypto_user", code=3)
    vault.hsms.cut_after = None
    vault.storage("crypto_user").pending().replace(Secret(LEAKED))
    assert "no longer holds" in vault.resume(5).err
    assert vault.password("crypto_user") == Secret(ADMIN_PASSWORD)


@pytest.mark.parametrize("last_step", [1, 2, 3])
def test_a_change_that_a_colleague_has_overtaken_ends(any_vault: Vault, last_step: int) -> None:
    any_vault.change("crypto_user")
    any_vault.forget_journal_after("step-done", last_step)
    any_vault.storage("crypto_user").replace(Secret(LEAKED))
    assert "changed elsewhere" in any_vault.resume(5).err
    assert any_vault.storage("crypto_user").read() == Secret(LEAKED)
    assert any_vault.journal.written[-1]["kind"] == "operation-abandoned"


def test_a_pending_password_that_aws_does_not_show_is_not_done(vault: Vault) -> None:
    vault.change("crypto_user")
    vault.forget_journal_after("step-done", 2)
    new_value = vault.stored.parameters["/hsm/crypto_user"]
    vault.storage("crypto_user").replace(Secret(ADMIN_PASSWORD))
    assert "not yet visible" in vault.resume(3).err
    vault.stored.parameters["/hsm/crypto_user.pending"] = new_value
    vault.resume()
    assert vault.storage("crypto_user").read() == vault.password("crypto_user")


@pytest.mark.parametrize("number", [3, 4])
def test_a_finished_promotion_can_be_repeated(any_vault: Vault, number: int) -> None:
    any_vault.change("admin")
    password = any_vault.password("admin")
    any_vault.forget_journal_after("step-started", number)
    any_vault.resume()
    assert any_vault.storage("admin").read() == any_vault.password("admin") == password
    assert any_vault.copy("admin").read() == Secret(ADMIN_PASSWORD)


@pytest.mark.parametrize("killed_in", ["change", "promotion", "finished promotion"])
def test_an_operation_of_0_1_0_3_is_resumed_with_its_pending_password(any_vault: Vault, killed_in: str) -> None:
    any_vault.consoles.loses_answers = True
    any_vault.change("admin", code=3)
    any_vault.consoles.loses_answers = False
    password = any_vault.password("admin")
    started = any_vault.journal.written[0]
    later_inputs = ("copy_suffix", "old_source", "kept_in")
    steps = tuple(
        replace(step, inputs={name: text for name, text in step.inputs.items() if name not in later_inputs})
        for step in started["plan"].steps[2:]
    )
    operation = {"operation": started["operation"]}
    records = [{**started, "plan": replace(started["plan"], steps=steps)}]
    records.append({**operation, "kind": "step-started", "number": 1})
    if killed_in != "change":
        records.append({**operation, "kind": "step-done", "number": 1, "found": {"user": "admin"}})
        records.append({**operation, "kind": "step-started", "number": 2})
    if killed_in == "finished promotion":
        any_vault.storage("admin").replace(password)
        any_vault.storage("admin").pending().discard()
    any_vault.journal.written[:] = records
    resumed = any_vault.resume()
    assert any_vault.storage("admin").read() == any_vault.password("admin") == password
    assert ("old password kept in" in resumed.out) == (killed_in != "finished promotion")


@pytest.mark.parametrize("denied", [set(), {"GetParameterHistory"}])
def test_every_parameter_of_a_change_has_the_owners_kms_key(vault: Vault, denied: set[str]) -> None:
    vault.stored.keys = {"/hsm/admin": "alias/team"}
    vault.stored.denied = denied
    assert "aws/ssm" not in vault.change("admin").err
    assert len(vault.stored.keys) == 3
    assert set(vault.stored.keys.values()) == {"alias/team"}


@pytest.mark.parametrize("denied", [set(), {"GetParameterHistory"}])
def test_every_parameter_of_a_change_has_the_owners_tier(vault: Vault, denied: set[str]) -> None:
    vault.stored.denied = denied
    vault.change("admin")
    assert not vault.stored.advanced
    vault.stored.advanced.add("/hsm/admin")
    vault.change("admin")
    copy_suffix = vault.operation.plan.steps[0].inputs["copy_suffix"]
    assert vault.stored.advanced == {"/hsm/admin", "/hsm/admin.pending", f"/hsm/admin{copy_suffix}"}


def test_a_parameter_whose_kms_key_is_hidden_is_not_written(vault: Vault) -> None:
    vault.stored.denied = {"GetParameterHistory", "DescribeParameters"}
    before = (dict(vault.stored.parameters), vault.password("admin"))
    refused = vault.change("admin", "--dry-run", ExitCode.DENIED)
    assert "iam policy viewer --sink ssm:/hsm/admin" in refused.err
    vault.change("admin", code=ExitCode.DENIED)
    with pytest.raises(Denied, match="aws/ssm"):
        vault.storage("admin").replace(Secret("another-password"))
    assert (vault.stored.parameters, vault.password("admin")) == before


def test_a_parameter_that_does_not_exist_yet_hides_no_kms_key(vault: Vault) -> None:
    vault.stored.denied = {"GetParameterHistory", "DescribeParameters"}
    del vault.stored.parameters["/hsm/admin"]
    storage = vault.storage("admin")
    assert storage.check_replaceable() == ()
    storage.replace(Secret("another-password"))
    assert storage.read() == Secret("another-password")


def test_a_provisioner_may_read_a_parameters_key_and_copy_it(vault: Vault) -> None:
    allowed = {
        (action, resource.partition(":parameter")[2])
        for statement in password_statements(PolicyRole.PROVISIONER, PolicyScope(), vault.context)
        for action in statement.actions
        for resource in statement.resources
    }
    copies = ("/hsm/admin.replaced-*", "/hsm/admin.pending.replaced-*")
    assert {(action, name) for action in ("ssm:GetParameter", "ssm:PutParameter") for name in copies} <= allowed
    assert ("ssm:GetParameterHistory", "/hsm/admin") in allowed


def test_a_stored_value_that_is_no_password_is_replaced(vault: Vault) -> None:
    vault.stored.parameters["/hsm/crypto_user"] = '{"username": "crypto_user"}'
    vault.change("crypto_user")
    assert vault.storage("crypto_user").read() == vault.password("crypto_user")


def test_an_empty_place_gets_the_new_password(any_vault: Vault) -> None:
    any_vault.context.passwords["crypto_user"] = any_vault.source("empty")
    any_vault.change("crypto_user")
    assert any_vault.storage("crypto_user", "empty").read() == any_vault.password("crypto_user")


@pytest.mark.parametrize("user", ["admin", "crypto_user"])
def test_a_place_that_another_cluster_reads_is_not_overwritten(any_vault: Vault, user: str) -> None:
    any_vault.add_cluster()
    assert OTHER in any_vault.change(user, code=5).err
    any_vault.change(user, f"--sink {any_vault.sink('own')}")
    assert any_vault.storage(user).read() == Secret(ADMIN_PASSWORD)
    assert any_vault.storage(user, "own").read() == any_vault.password(user) != Secret(ADMIN_PASSWORD)


def test_the_advice_names_the_table_that_each_cluster_has(vault: Vault) -> None:
    vault.add_cluster(tags={"Name": "copy"})
    cluster = vault.plane.held[world.CLUSTER]
    tables = {cluster.name: ClusterEntry(), "copy": ClusterEntry()}
    vault.context = replace(vault.context, cluster=tables, clients=(ClientEntry(name="app1"),))
    assert f"config set cluster.{cluster.name}." in vault.change("crypto_user", code=5).err
    sole_use = vault.connect().use(PasswordPlaces).sole_use(cluster, "crypto_user", vault.sink("crypto_user"))
    assert "config set cluster.copy." in sole_use.fix

    tables[cluster.name] = ClusterEntry(passwords={"crypto_user": vault.source("own")})
    vault.change("crypto_user", f"--sink {vault.sink('own')}")
    assert vault.storage("crypto_user", "own").read() == vault.password("crypto_user")
    assert vault.storage("crypto_user").read() == Secret(ADMIN_PASSWORD)


@pytest.mark.parametrize(
    ("other", "code"),
    [
        ({"state": ClusterState.UNINITIALIZED}, 0),
        ({"state": ClusterState.DELETED}, 0),
        ({"state": ClusterState.UNINITIALIZED, "source_backup_id": "backup-q2w3e4r5t6y"}, 5),
    ],
)
def test_only_a_cluster_with_users_needs_a_password(vault: Vault, other: dict, code: int) -> None:
    vault.add_cluster(**other)
    vault.change("crypto_user", code=code)
    assert any("replaced" in name for name in vault.stored.parameters) is (code == 0)


@pytest.mark.parametrize("how", ["outside the context", "a place of its own", "its original"])
def test_the_password_is_kept_for_a_cluster_that_may_be_a_clone(vault: Vault, how: str) -> None:
    if how == "its original":
        vault.plane.held[world.CLUSTER] = replace(vault.plane.held[world.CLUSTER], source_backup_id="backup-1")
    elif how == "outside the context":
        vault.add_cluster()
        vault.context = replace(vault.context, clusters=(world.CLUSTER,))
    else:
        vault.add_cluster()
        own = ClusterEntry(passwords={"crypto_user": vault.source("own")})
        vault.context = replace(vault.context, cluster={OTHER: own}, clients=(ClientEntry(name="app1"),))
    vault.change("crypto_user")
    assert vault.copy("crypto_user").read() == Secret(ADMIN_PASSWORD)


def test_another_context_that_names_the_place_is_heeded(vault: Vault, monkeypatch: pytest.MonkeyPatch) -> None:
    config = vault.folder / "config.toml"
    config.write_text(f'[context.prod]\nclusters = ["{OTHER}"]\nuser = "crypto_user"\npassword = {{ ssm = "/cu" }}\n')
    monkeypatch.setenv("HSMCTL_CONFIG", str(config))
    vault.context = replace(vault.context, kind=ContextKind.AWS, clusters=(world.CLUSTER,))
    sharing = vault.connect().use(PasswordPlaces)
    cluster = vault.plane.held[world.CLUSTER]
    assert sharing.needs_copy(cluster, "crypto_user", Role.CRYPTO_USER, "ssm:/cu")
    assert not sharing.needs_copy(cluster, "crypto_user", Role.CRYPTO_USER, "ssm:/elsewhere")
    vault.add_cluster()
    assert not sharing.sole_use(cluster, "crypto_user", "ssm:/cu").holds


@pytest.mark.parametrize(
    ("user", "can_be_asked", "holds"), [("crypto_user", True, False), ("pay", True, True), ("pay", False, False)]
)
def test_only_a_cluster_that_is_seen_to_lack_the_user_is_no_reader(
    vault: Vault, user: str, can_be_asked: bool, holds: bool
) -> None:
    vault.add_cluster()
    if can_be_asked:  # the client host has the addresses of these HSMs
        original = vault.plane.held[world.CLUSTER]
        vault.plane.held[OTHER] = replace(original, cluster_id=OTHER)
        vault.plane.held[world.CLUSTER] = replace(original, hsms=())
    vault.context.passwords[user] = vault.source(user)
    sharing = vault.connect().use(PasswordPlaces)
    assert sharing.sole_use(vault.plane.held[world.CLUSTER], user, vault.sink(user)).holds is holds


@pytest.mark.parametrize(
    ("token_cluster", "token_user", "token_place", "holds"),
    [
        (OTHER, "PAY", "pay", False),
        (world.CLUSTER, "pay", "pay", True),
        (OTHER, "billing", "pay", False),
        (OTHER, "pay", "elsewhere", True),
    ],
)
def test_a_token_of_another_cluster_is_a_reader(
    vault: Vault, token_cluster: str, token_user: str, token_place: str, holds: bool
) -> None:
    vault.add_cluster()
    token = TokenEntry(
        name="library", module="/lib/p11.so", cluster=token_cluster, user=token_user, password=vault.source(token_place)
    )
    vault.context = replace(vault.context, tokens=(token,))
    sharing = vault.connect().use(PasswordPlaces)
    assert sharing.sole_use(vault.plane.held[world.CLUSTER], "pay", vault.sink("pay")).holds is holds


def test_another_clusters_password_for_a_new_user_gets_a_warning(vault: Vault) -> None:
    create = f"user create pay --role crypto-user --cluster {world.CLUSTER} --dry-run"
    vault.context.passwords["pay"] = vault.source("pay")
    vault.add_cluster()
    assert "same password" not in vault.run(create).out
    vault.storage("pay").put(Secret("of the other cluster"))
    assert f"same password as on {OTHER}" in vault.run(create).out


def test_with_the_policy_of_0_1_0_3_the_old_password_stays_a_version_of_the_parameter(vault: Vault) -> None:
    vault.stored.denies_copies = True
    assert "kept only as parameter /hsm/admin:1" in vault.change("admin").err
    assert vault.storage("admin").read() == vault.password("admin") != Secret(ADMIN_PASSWORD)
    assert vault.storage("admin", "admin:1").read() == Secret(ADMIN_PASSWORD)
    assert "restores is in parameter /hsm/admin:1" in " ".join(vault.run(RESTORE).out.split())


def test_with_that_policy_an_admins_stale_pending_password_is_not_overwritten(vault: Vault) -> None:
    vault.stored.denies_copies = True
    vault.storage("admin").pending().put(Secret(LEAKED))
    vault.change("admin", code=4)
    assert vault.storage("admin").pending().read() == Secret(LEAKED)


@pytest.mark.parametrize("killed", [("step-done", 2), ("step-started", 3), ("step-done", 3)])
def test_a_resumed_change_waits_until_a_new_clone_has_its_own_place(vault: Vault, killed: tuple[str, int]) -> None:
    vault.consoles.loses_answers = True
    vault.change("admin", code=3)
    vault.consoles.loses_answers = False
    if killed == ("step-done", 3):
        operation = {"operation": vault.operation.operation_id}
        vault.journal.written.append({**operation, "kind": "step-done", "number": 3, "found": {"user": "admin"}})
    vault.forget_journal_after(*killed)
    vault.add_cluster()
    assert f"config set cluster.{OTHER}." in vault.resume(5).err
    assert vault.storage("admin").read() == Secret(ADMIN_PASSWORD)
    assert vault.hsms.attempts == ["admin"]
    if killed != ("step-done", 2):
        own = ClusterEntry(passwords={"admin": vault.source("own")})
        vault.context = replace(vault.context, cluster={OTHER: own})
        vault.resume()
        assert vault.storage("admin").read() == vault.password("admin")


def test_another_accounts_parameter_is_refused_in_the_plan(vault: Vault) -> None:
    sink = "ssm:arn:aws:ssm:us-east-1:999999999999:parameter/hsm/pay"
    assert "account 999999999999" in vault.run(f"user create pay --role crypto-user --sink {sink} --dry-run", 4).err


def typed_change(vault: Vault, user: str, new_password: str) -> None:
    def ask(prompt: Prompt) -> Secret:
        return Secret(new_password if prompt.kind is PromptKind.NEW_PASSWORD else ADMIN_PASSWORD)

    command = Source(SourceKind.COMMAND, ("cat", str(vault.folder / "crypto_user")))
    context = replace(vault.context, user="crypto_user", password=command, passwords={})
    connection = vault.hsmctl(context, folder=vault.folder, ask=ask)
    users = connection.use(UserAccounts)
    plan = users.plan_password(vault.plane.held[world.CLUSTER], AdminAccess(cluster_id=world.CLUSTER), user)
    for step in plan.steps:
        list(users.playbook().action(step).run({}))


@pytest.mark.parametrize("user", ["admin", "crypto_user"])
@pytest.mark.parametrize(("typed", "why"), [(ADMIN_PASSWORD, "is the current one"), ("changeme", "placeholder")])
def test_a_typed_password_is_neither_the_current_one_nor_a_placeholder(tmp_path, user, typed, why) -> None:
    vault = Vault(tmp_path, "file")
    with pytest.raises(HsmctlError, match=why):
        typed_change(vault, user, typed)
    assert "admin" not in vault.hsms.attempts


def test_a_typed_password_that_was_only_stored_so_far_is_set(tmp_path: Path) -> None:
    vault = Vault(tmp_path, "file")
    vault.storage("crypto_user").replace(Secret("put there by Ann"))
    typed_change(vault, "crypto_user", "put there by Ann")
    assert vault.password("crypto_user") == Secret("put there by Ann")


@pytest.mark.parametrize(
    "line",
    [
        "user create bob --role crypto-user --sink file:{folder}/bob",
        "user change-password crypto_user --sink file:{folder}/bob",
        "user change-password crypto_user",
    ],
)
def test_nothing_is_written_without_the_password_of_the_admin(tmp_path: Path, line: str) -> None:
    vault = Vault(tmp_path, "file")
    (tmp_path / "admin").unlink()
    ran = hsmctl(vault, *line.format(folder=tmp_path).split(), context=vault.context, folder=tmp_path)
    assert ran.code != 0
    assert str(tmp_path / "admin") in ran.err
    assert not vault.connect().operations.all()
    assert [path.name for pattern in ("bob*", "crypto_user*") for path in tmp_path.glob(pattern)] == ["crypto_user"]


@pytest.mark.parametrize("kind", ["file", "secretsmanager"])
@pytest.mark.parametrize("is_shared", [False, True])
def test_a_refused_password_can_be_set_again_as_the_manual_says(tmp_path: Path, kind, is_shared) -> None:
    vault = Vault(tmp_path, kind)
    clients = (ClientEntry(name="app1", host="app1"),)
    passwords = {"admin": vault.source("admin")}
    vault.context = replace(vault.context, password=vault.source("crypto_user"), passwords=passwords, clients=clients)
    if is_shared:
        vault.add_cluster()
    for users in vault.hsms.users.values():
        users["crypto_user"] = replace(users["crypto_user"], password=LEAKED)
    check = f"sync check {world.CLUSTER} --via login -o json"
    (finding,) = vault.run(check, 6).document["data"]["findings"]
    assert "hsmctl help troubleshooting" in finding["effect"]
    vault.change("crypto_user", f"--sink {vault.sink('crypto_user')}")
    assert vault.storage("crypto_user").read() == vault.password("crypto_user") == Secret(ADMIN_PASSWORD)
    vault.run(check)


def advice_after_a_refusal(vault: Vault, status_code: int = 6) -> tuple[str, str]:
    """What `sync check` prints, and the next step of `status`."""
    clients = (ClientEntry(name="app1", host="app1.internal"),)
    passwords = vault.context.passwords
    vault.context = replace(
        world.aws_context(), clients=clients, passwords=passwords, password=passwords["crypto_user"]
    )
    checked = vault.run("sync check --via login", 6).out
    findings = vault.run("status --no-reach -o json", status_code).document["data"]["clusters"][0]["findings"]
    (next_step,) = (finding["way_out"] for finding in findings if "was refused" in finding["says"])
    assert "change-password" not in checked + next_step
    return " ".join(checked.split()), next_step


def test_after_a_change_to_another_place_the_advice_corrects_the_context(any_vault: Vault) -> None:
    any_vault.change("crypto_user", f"--sink {any_vault.sink('new')}")
    checked, next_step = advice_after_a_refusal(any_vault)
    assert f"hsmctl set this password on {world.NOW:%Y-%m-%d}" in checked
    assert next_step.startswith(f"hsmctl config set cluster.{world.CLUSTER}.password {any_vault.sink('new')}")


def test_after_a_change_by_someone_else_the_advice_corrects_the_stored_copy(vault: Vault) -> None:
    vault.change("crypto_user", "--sink ssm:/hsm/new")
    vault.journal.written.clear()
    vault.change("admin", "--sink ssm:/hsm/unrelated")
    checked, next_step = advice_after_a_refusal(vault)
    assert "Store the current password of crypto_user in ssm:/hsm/crypto_user" in checked
    assert next_step == f"hsmctl sync check {world.CLUSTER}"


def test_after_an_interrupted_change_the_advice_resumes_it(vault: Vault) -> None:
    vault.consoles.loses_answers = True
    vault.change("crypto_user", code=3)
    _, next_step = advice_after_a_refusal(vault, status_code=1)
    assert f"hsmctl operation resume {vault.operation.operation_id}" in next_step


def test_the_advice_that_0_1_0_4_stored_is_replaced() -> None:
    command = "hsmctl user change-password ann --sink ssm:/hsm/ann"
    step = NextStep(StepAction.REPAIR, "Set the configured password on every HSM", "", command)
    finding = SyncFinding(EvidenceKind.CONNECTION, "login", "refused", SyncSeverity.UNSEEN, EvidenceLevel.LOGIN)
    fix = from_details(to_details(replace(finding, steps=(step,), listed_by="ann"))).steps[0].fix
    assert not fix.command
    assert "current password of ann" in fix.says


def lock(vault: Vault, user: str) -> None:
    for users in vault.hsms.users.values():
        users[user] = replace(users[user], failures=5)


@pytest.mark.parametrize("verb", ["unlock", "repair", "replicate"])
def test_a_repair_does_not_bring_back_the_old_password(tmp_path: Path, verb: str) -> None:
    vault = Vault(tmp_path, "file")
    vault.change("crypto_user", f"--sink {vault.sink('new')}")
    new_password = vault.password("crypto_user")
    if verb == "replicate":
        del vault.hsms.users[world.HSMS[1]]["crypto_user"]
    else:
        lock(vault, "crypto_user")
    assert f"cluster.{world.CLUSTER}.password {vault.sink('new')}" in vault.run(f"user {verb} crypto_user", 5).err
    (tmp_path / "crypto_user").write_text(new_password.reveal())
    vault.run(f"user {verb} crypto_user")
    assert vault.password("crypto_user") == new_password


@pytest.mark.parametrize(
    ("in_journal", "was_refused", "code", "says"),
    [(True, True, 5, "has an old password"), (True, False, 0, "may be an old"), (False, True, 2, "have refused")],
)
def test_an_unlock_without_the_new_password_at_hand(tmp_path: Path, in_journal, was_refused, code, says) -> None:
    vault = Vault(tmp_path, "file")
    vault.change("crypto_user", f"--sink {vault.sink('new')}")
    (tmp_path / "new").unlink()
    if not in_journal:
        vault.journal.written.clear()
    if was_refused:
        advice_after_a_refusal(vault)
    lock(vault, "crypto_user")
    assert says in vault.run("user unlock crypto_user", code).err


@pytest.mark.parametrize("verb", ["unlock", "repair"])
def test_a_refused_password_is_set_only_with_a_confirmation(tmp_path: Path, verb: str) -> None:
    vault = Vault(tmp_path, "file")
    for users in vault.hsms.users.values():
        users["crypto_user"] = replace(users["crypto_user"], password=LEAKED)
    advice_after_a_refusal(vault)
    lock(vault, "crypto_user")
    assert "first store the current password of crypto_user in" in vault.run(f"user {verb} crypto_user", 2).err
    assert vault.password("crypto_user") == Secret(LEAKED)
    vault.run(f"user {verb} crypto_user --confirm {world.CLUSTER[-6:]}")
    assert vault.password("crypto_user") == vault.storage("crypto_user").read()


def test_a_deletion_says_how_to_remove_the_place_of_the_password(tmp_path: Path) -> None:
    vault = Vault(tmp_path, "file")
    ran = hsmctl(vault, "user", "delete", "crypto_user", "--dry-run", context=vault.context, folder=tmp_path / "state")
    assert "hsmctl config unset passwords.crypto_user" in ran.out + ran.err


@pytest.mark.parametrize(("user", "level"), [("admin", "unknown"), ("crypto_user", "bad")])
def test_doctor_skips_a_denied_password_that_checks_do_not_need(tmp_path: Path, user: str, level: str) -> None:
    vault = Vault(tmp_path, "ssm")
    vault.stored.error = "AccessDeniedException"
    context = replace(vault.context, passwords={user: vault.source(user)})
    ran = hsmctl(vault, "doctor", "-o", "json", context=context, folder=tmp_path / "state")
    assert [row["level"] for row in ran.document["data"] if row["what"] == "passwords"] == [level]


@pytest.mark.parametrize("line", ["create bob --role crypto-user", "change-password crypto_user"])
@pytest.mark.parametrize("name", ["admin", "alice", "link"])
def test_the_place_of_another_users_password_is_no_sink(tmp_path: Path, line: str, name: str) -> None:
    vault = Vault(tmp_path, "file")
    vault.context = replace(vault.context, passwords={**vault.context.passwords, "alice": vault.source("alice")})
    (tmp_path / "link").symlink_to(tmp_path / "admin")
    assert "cannot hold the password" in vault.run(f"user {line} --sink {vault.sink(name)}", 5).err
    assert not (tmp_path / "alice").exists()


def test_the_password_of_the_contexts_user_is_changed_in_its_file(tmp_path: Path) -> None:
    vault = Vault(tmp_path, "file")
    vault.context = replace(
        vault.context,
        user="crypto_user",
        password=vault.source("crypto_user"),
        passwords={"admin": vault.source("admin")},
    )
    vault.change("crypto_user")
    assert vault.storage("crypto_user").read() == vault.password("crypto_user") != Secret(ADMIN_PASSWORD)


def test_a_change_reads_the_password_of_the_contexts_user_from_its_command(tmp_path: Path) -> None:
    vault = Vault(tmp_path, "file")
    command = Source(SourceKind.COMMAND, ("echo", LEAKED))
    vault.context = replace(vault.context, user="crypto_user", password=command, passwords={})
    assert vault.connect().logins.secret_for_change(
        Prompt(PromptKind.PASSWORD, "crypto_user"), world.CLUSTER
    ) == Secret(LEAKED)


def change_user(vault, name, **state):
    for users in vault.hsms.users.values():
        users[name] = replace(users[name], **state)


def plan_change(vault, name, sink=""):
    accounts = vault.connect().use(UserAccounts)
    return accounts.plan_password(vault.plane.held[CLUSTER], AdminAccess(cluster_id=CLUSTER), name, sink)


def planned(vault, verb):
    return " ".join(vault.run(f"user {verb} {USER} --cluster {CLUSTER} --dry-run").out.split())


def store_only_for_keys(vault):
    """The context gets the user's password from a command, which only work on keys uses."""
    command = Source(SourceKind.COMMAND, ("echo", ADMIN_PASSWORD))
    vault.context = replace(vault.context, password=command, passwords={"admin": vault.source("admin")})


def test_a_typed_password_needs_no_confirmation_whoever_shares_the_stored_one(vault):
    store_only_for_keys(vault)
    vault.add_cluster()
    change_user(vault, USER, failures=5)
    assert "may be that of" not in planned(vault, "unlock")


def test_a_user_that_is_created_again_with_a_shared_password_needs_a_confirmation(vault):
    store_only_for_keys(vault)
    vault.add_cluster()
    del vault.hsms.users[HSMS[1]][USER]
    assert "may be that of" in planned(vault, "repair")


def test_a_user_without_a_stored_password_is_repaired_without_a_confirmation(vault):
    del vault.context.passwords[USER]
    del vault.hsms.users[HSMS[1]][USER]
    assert "would be refused" not in planned(vault, "repair")


def test_a_stored_password_that_hsmctl_never_changed_needs_no_confirmation(vault):
    change_user(vault, USER, failures=5)
    assert "confirm" not in planned(vault, "unlock")


def test_a_shared_password_that_may_be_another_clusters_needs_a_confirmation(vault):
    vault.add_cluster()
    change_user(vault, USER, failures=5)
    assert "may be that of" in planned(vault, "unlock")


def test_a_shared_password_that_hsmctl_has_set_on_this_cluster_needs_no_confirmation(vault):
    vault.change(USER, f"--sink {vault.sink('own')}")
    vault.storage(USER).replace(vault.password(USER))
    vault.add_cluster()
    change_user(vault, USER, failures=5)
    assert "may be that of" not in planned(vault, "unlock")


@pytest.mark.parametrize(
    ("name", "state", "sink", "must_differ"),
    [
        pytest.param(USER, {}, "", True, id="a healthy user"),
        pytest.param(USER, {"failures": 5}, "", False, id="a locked user cannot log in to test it"),
        pytest.param(USER, {"mfa": True}, "", False, id="nor can a user with MFA"),
        pytest.param("admin", {"mfa": True}, "", True, id="the admin's own password needs no login"),
        pytest.param(USER, {}, "ssm:/hsm/next", False, id="it is not typed"),
    ],
)
def test_a_typed_password_is_compared_with_the_current_one_where_that_is_possible(
    vault, name, state, sink, must_differ
):
    del vault.context.passwords[name]
    change_user(vault, name, **state)
    steps = plan_change(vault, name, sink).steps
    assert any(TypedInputs.of(step.inputs).must_differ for step in steps) is must_differ


def test_a_pending_password_of_another_user_does_not_keep_the_admin_from_changing_it(vault):
    vault.change(USER)
    vault.forget_journal_after("step-done", 3)
    vault.storage(USER).pending().put(vault.password(USER))
    vault.storage(USER).replace(OLD)
    assert plan_change(vault, USER).unmet == ()


def test_an_unusable_value_that_a_clone_may_need_is_not_replaced(vault):
    vault.plane.held[CLUSTER] = replace(vault.plane.held[CLUSTER], source_backup_id="backup-1")
    vault.stored.parameters[f"/hsm/{USER}"] = NO_PASSWORD
    vault.change(USER, code=ExitCode.USAGE)
    assert vault.stored.parameters[f"/hsm/{USER}"] == NO_PASSWORD
    assert vault.password(USER) == OLD
