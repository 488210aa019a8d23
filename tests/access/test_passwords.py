"""Passwords without a terminal: where they are read, and that a new one is saved before it is set."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from support import world
from support.aws.memory_secrets import MemorySecrets
from support.command_run import Ran, hsmctl
from support.host.memory_clients import ADMIN_PASSWORD

from hsmctl.aws.iam_policy import PolicyRole, PolicyScope
from hsmctl.aws.secrets import password_in
from hsmctl.base.errors import UsageError
from hsmctl.base.secret import Source, SourceKind, parse_source
from hsmctl.password.iam_statements import password_statements

ADMIN = Source(SourceKind.SECRETS_MANAGER, ("hsm/admin",))


class Unattended(world.World):
    """A cluster whose admin's password is in Secrets Manager."""

    def __init__(self, folder: Path) -> None:
        super().__init__(keys=())
        self.folder, self.stored, self.passwords = folder, MemorySecrets(), {"admin": ADMIN}
        self.stored.secrets["hsm/admin"] = {"AWSCURRENT": f"admin:{ADMIN_PASSWORD}"}
        self.aws.client = lambda *_: self.stored

    def hsmctl(self, context=None, *, folder: Path, ask=None):
        return super().hsmctl(context, folder=folder, ask=pytest.fail)

    def run(self, *words: str) -> Ran:
        return hsmctl(self, *words, context=replace(world.lab_context(), passwords=self.passwords), folder=self.folder)

    def password(self, user: str) -> str:
        (found,) = {users[user].password for users in self.consoles.cluster.users.values()}
        return found


@pytest.mark.parametrize(
    "value",
    [
        '{"username": "Ann", "password": "s3cret-pw"}',
        '{"type": "CU", "username": "ann", "password": "s3cret-pw"}',
        '{"password": "s3cret-pw"}',
        "ann:s3cret-pw",
        "s3cret-pw\n",
    ],
)
def test_the_shapes_of_the_samples_are_read(value: str) -> None:
    assert password_in(value, "ann", "secret").reveal() == "s3cret-pw"


@pytest.mark.parametrize("value", ['{"username": "bob", "password": "s3cret"}', "s3cret:pw", '{"pw": "s3cret"}', ""])
def test_another_users_password_is_neither_tried_nor_shown(value: str) -> None:
    with pytest.raises(UsageError) as refused:
        password_in(value, "ann", "secret")
    assert "s3cret" not in str(refused.value)


def test_a_new_users_password_is_saved_first_although_aws_shows_it_late(tmp_path: Path) -> None:
    outside = Unattended(tmp_path)
    outside.stored.lag = 3
    ran = outside.run("user", "create", "ann", "--role", "crypto-user", "--sink", "ssm:/hsm/ann")
    assert ran.code == 0, ran.err
    assert json.loads(outside.stored.parameters["/hsm/ann"]) == {"username": "ann", "password": outside.password("ann")}
    assert outside.password("ann") not in ran.err + ran.out + repr(outside.journal.written)


def test_no_user_is_created_if_its_password_cannot_be_saved(tmp_path: Path) -> None:
    outside = Unattended(tmp_path)
    ran = outside.run("user", "create", "ann", "--role", "admin", "--sink", f"file:{tmp_path}/missing/ann")
    assert ran.code
    assert all("ann" not in users for users in outside.consoles.cluster.users.values())


@pytest.mark.parametrize("kind", ["secretsmanager", "ssm", "file"])
def test_the_old_password_stays_until_every_hsm_has_the_new_one(tmp_path: Path, kind: str) -> None:
    outside, old = Unattended(tmp_path), f"crypto_user:{ADMIN_PASSWORD}"
    outside.passwords["crypto_user"] = parse_source({kind: "cu"}, "", tmp_path)
    outside.stored.secrets["cu"], outside.stored.parameters["cu"] = {"AWSCURRENT": old, "AWSPENDING": old}, old
    (tmp_path / "cu").touch(0o600)
    (tmp_path / "cu").write_text(ADMIN_PASSWORD)

    def current() -> str:
        stored, file = outside.stored, f"crypto_user:{(tmp_path / 'cu').read_text().strip()}"
        return {"secretsmanager": stored.secrets["cu"]["AWSCURRENT"], "ssm": stored.parameters["cu"], "file": file}[
            kind
        ]

    outside.consoles.cluster.cut_after = 1
    assert outside.run("user", "change-password", "crypto_user").code == 3
    assert current() == old
    outside.consoles.cluster.cut_after = None
    assert outside.run("operation", "resume", str(outside.journal.written[0]["operation"])).code == 0
    assert current() == f"crypto_user:{outside.password('crypto_user')}" != old
    assert [name for name in outside.stored.parameters if ".replaced-" not in name] == ["cu"]
    assert ("AWSPENDING" in outside.stored.secrets["cu"]) == (kind != "secretsmanager")


@pytest.mark.parametrize(
    ("error", "code", "says"),
    [
        ("AccessDeniedException", 4, "secretsmanager:GetSecretValue denied"),
        ("DecryptionFailure", 4, "kms:Decrypt"),
        ("ResourceNotFoundException", 2, "secret hsm/admin: it does not exist"),
    ],
)
def test_a_secret_that_cannot_be_read_costs_no_login(tmp_path: Path, error: str, code: int, says: str) -> None:
    outside = Unattended(tmp_path)
    outside.stored.error = error
    ran = outside.run("user", "delete", "crypto_user", "--confirm", world.CLUSTER[-6:])
    assert ran.code == code
    assert says in ran.err
    assert outside.consoles.cluster.attempts == []


def test_a_policy_covers_exactly_the_named_secrets() -> None:
    context = replace(world.lab_context(), password=Source(SourceKind.PARAMETER, ("/app",)), passwords={"admin": ADMIN})

    def resources(role: PolicyRole) -> dict[str, tuple[str, ...]]:
        return {each.sid: each.resources for each in password_statements(role, PolicyScope(), context)}

    assert resources(PolicyRole.VIEWER) == {
        "ParametersRead": ("arn:aws:ssm:*:*:parameter/app",),
        "SecretsFind": ("arn:aws:secretsmanager:*:*:secret:hsm/admin-??????",),
        "ParametersFind": ("arn:aws:ssm:*:*:parameter/app",),
    }
    assert resources(PolicyRole.PROVISIONER)["SecretsSave"] == ("arn:aws:secretsmanager:*:*:secret:hsm/admin-??????",)
    assert "SecretsSave" not in resources(PolicyRole.KMS)
    assert not resources(PolicyRole.BACKUP)


@pytest.mark.parametrize(("denied", "is_prepared"), [("CreateSecret", True), ("DescribeSecret", False)])
def test_a_secret_is_created_only_if_it_is_not_known_to_exist(tmp_path: Path, denied: str, is_prepared: bool) -> None:
    here = Unattended(tmp_path)
    here.stored.denied = {denied}
    if is_prepared:
        here.stored.secrets["hsm/app"] = {}
    assert here.run("user", "create", "app", "--role", "crypto-user", "--sink", "secretsmanager:hsm/app").code == 0
    assert here.password("app") in here.stored.secrets["hsm/app"]["AWSCURRENT"]
