"""A stored password is checked in one way wherever it is kept, before a login is spent or it is set."""

import json
import os
import shlex
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import keyring
import pytest
from botocore.exceptions import ClientError
from keyring.backend import KeyringBackend
from support import world
from support.aws.memory_secrets import MemorySecrets
from support.changes.meanwhile import connect
from support.changes.scenes import run
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS

from hsmctl.aws.iam_policy import PolicyRole, PolicyScope
from hsmctl.aws.secret_formats import password_in, with_password
from hsmctl.aws.secrets import AwsPassword
from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Conflict, Denied, PinRefused, UsageError
from hsmctl.base.password_flaws import is_placeholder
from hsmctl.base.private_files import write_private
from hsmctl.base.secret import Secret, SecretCache, Source, SourceKind, aws_source, parse_source, read_secret
from hsmctl.base.secret_names import name_problem
from hsmctl.base.secret_rounds import RecentSecrets
from hsmctl.base.settings import Context
from hsmctl.base.settings.check import find_problems
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.base.settings.keys import parse_key
from hsmctl.base.settings.typed import typed_value
from hsmctl.password.iam_statements import password_statements
from hsmctl.password.io.storage import PasswordKeyring, _refuse_prompt, password_storage
from hsmctl.password.passwords import FROM_CONTEXT, PLACEHOLDER, Passwords, new_password
from hsmctl.token.io.pin_breaker import FileBreaker
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

pytest_plugins = ["support.changes.fixtures"]
OWN = "111122223333"
SECRET_ARN = f"arn:aws:secretsmanager:eu-west-1:{OWN}:secret:hsm/app"
PARAMETER_ARN = f"arn:aws:ssm:eu-west-1:{OWN}:parameter/hsm/app"


class OneEntry(KeyringBackend):
    """Counts as an encrypted keyring because of its module name."""

    __module__ = "keyring.backends.SecretService"
    priority = 1.0
    value = None

    def get_password(self, service, username):
        return self.value

    def set_password(self, service, username, password):
        self.value = password


@pytest.fixture
def entry():
    before = keyring.get_keyring()
    backend = OneEntry()
    keyring.set_keyring(backend)
    yield backend
    keyring.set_keyring(before)


def in_aws(place: str, client, regions: list[str] | None = None) -> AwsPassword:
    def connect(service, region):
        if regions is not None:
            regions.append(region)
        return client

    identity = SimpleNamespace(caller=lambda: SimpleNamespace(account=OWN))
    aws = SimpleNamespace(client=connect, plane=SimpleNamespace(region="us-east-1"), identity=lambda: identity)
    return AwsPassword(aws, aws_source(place), "ann")


@pytest.mark.parametrize("kind", ["file", "keyring", "command", "aws"])
@pytest.mark.parametrize(
    "value",
    [
        "s3cret-pw ",
        '"s3cret-pw"',
        "s3cret\u200b-pw",
        "s3cret\x07-pw",
        '{"password": "s3cret-pw"',
        "{password: s3cret-pw}",
        '{"password" "s3cret-pw"}',
        '{\n"pw": "s3cret-pw"\n}',
        '["s3cret-pw"]',
    ],
)
def test_a_mistake_is_refused_in_every_place(kind: str, value: str, tmp_path: Path, entry) -> None:
    write_private(tmp_path / "pin", value.encode())
    entry.value = value
    sources = {
        "file": Source(SourceKind.FILE, (str(tmp_path / "pin"),)),
        "keyring": Source(SourceKind.KEYRING, ("hsmctl", "ann")),
        "command": Source(SourceKind.COMMAND, ("printf", "%s", value)),
        "aws": Source(SourceKind.SECRETS_MANAGER, ("hsm/app",)),
    }
    with pytest.raises(UsageError) as refused:
        read_secret(sources[kind], lambda: password_in(value, "ann", "secret"))
    assert "s3cret" not in str(refused.value) + refused.value.hint


@pytest.mark.parametrize("value", ["{s3cret-pw", '{"s3cret', "[s3cret]", "two words"])
def test_an_unusual_password_is_used(value: str) -> None:
    assert password_in(value, "ann", "secret").reveal() == value


def test_an_exact_command_is_not_checked(tmp_path: Path) -> None:
    source = parse_source({"command": ["printf", " pin"], "exact": True}, "password", tmp_path)
    assert read_secret(source, pytest.fail).reveal() == " pin"
    with pytest.raises(UsageError):
        parse_source({"command": ["printf", " pin"], "exact": "yes"}, "password", tmp_path)


def test_json_from_cat_is_not_taken_for_the_password(tmp_path: Path) -> None:
    (tmp_path / "mounted").write_text('{"password": "s3cret-pw"}')
    with pytest.raises(UsageError, match="JSON"):
        read_secret(Source(SourceKind.COMMAND, ("cat", str(tmp_path / "mounted"))), pytest.fail)


def test_a_flawed_keyring_entry_is_not_taken_for_an_empty_one(entry) -> None:
    entry.value = "s3cret-pw "
    with pytest.raises(UsageError):
        PasswordKeyring("hsmctl", "ann").put(Secret("another-pw"))
    assert entry.value == "s3cret-pw "


def test_the_advice_for_a_mounted_secret_works(tmp_path: Path) -> None:
    path = tmp_path / 'my "pin"'
    path.write_text("s3cret-pw\n")
    path.chmod(0o440)
    with pytest.raises(Denied) as refused:
        read_secret(Source(SourceKind.FILE, (str(path),)), pytest.fail)
    typed = shlex.split(refused.value.hint.partition(", or write")[0])[-1]
    source = parse_source(typed_value(parse_key("password"), typed), "", tmp_path)
    assert read_secret(source, pytest.fail).reveal() == "s3cret-pw"


@pytest.mark.parametrize(
    ("members", "field"),
    [
        ({"HSM_USER": "ann", "HSM_PASSWORD": "old-pw"}, ""),
        ({"Username": "ann", "Password": "old-pw"}, ""),
        ({"username": "bob", "password": "bobs-pw", "ann": "old-pw"}, "ann"),
        ({"CLOUDHSM_PIN": "ann:old-pw"}, "CLOUDHSM_PIN"),
    ],
)
def test_other_fields_are_read_and_keep_their_names(members: dict[str, str], field: str) -> None:
    old = json.dumps(members)
    assert password_in(old, "ann", "secret", field).reveal() == "old-pw"
    assert with_password(old, "ann", Secret("new-pw"), field) == old.replace("old-pw", "new-pw")


@pytest.mark.parametrize(
    ("value", "field", "why"),
    [
        ('{"db_pw": "s3cret", "s3cret!": ""}', "", "no field password, only db_pw$"),
        ('{"password": "s3cret"}', "pin", "no field pin, only password"),
        ("s3cret", "pin", "not a JSON object"),
        ('{"password": 12345678}', "", "not a string"),
        ('{"password": "s3cret\\n"}', "", "whitespace"),
        ('{"HSM_USER": "bob", "HSM_PASSWORD": "s3cret"}', "", "username is not ann"),
        ('{"username": "bob", "password": "s3cret"}', "password", "username is not ann"),
    ],
)
def test_a_secret_without_this_users_password_names_the_cause(value: str, field: str, why: str) -> None:
    with pytest.raises(UsageError, match=why):
        password_in(value, "ann", "secret", field)


@pytest.mark.parametrize(
    "value",
    [
        "changeme",
        "CHANGE_ME_123",
        "REPLACE-ME",
        "placeholder",
        "dummy-value",
        "Password1!",
        "<admin password>",
        "${var.password}",
        "xxxxxxxx",
        "12345678",
    ],
)
def test_placeholders_are_recognized(value: str) -> None:
    assert is_placeholder(value)


def test_real_passwords_are_no_placeholders() -> None:
    assert not any(map(is_placeholder, [new_password().reveal(), "correct horse", "80417395", "r7Kq-password"]))


@pytest.mark.parametrize("value", ["changeme", "short"])
def test_what_must_not_be_set_is_refused_when_the_plan_is_made(value: str, tmp_path: Path) -> None:
    write_private(tmp_path / "ann", value.encode())
    words = ("user", "create", "ann", "--role", "crypto-user", "--sink", f"file:{tmp_path}/ann", "--dry-run")
    ran = hsmctl(world.World(), *words, folder=tmp_path)
    assert ran.code == 2
    assert f"file {tmp_path}/ann" in ran.err


def test_a_parameter_is_saved_by_its_name_in_the_region_of_its_arn() -> None:
    stored = MemorySecrets()
    regions = []
    in_aws(f"ssm:{PARAMETER_ARN}", stored, regions).put(Secret("s3cret-pw"))
    assert list(stored.parameters) == ["/hsm/app"]
    assert set(regions) == {"eu-west-1"}


def test_another_accounts_parameter_is_not_saved_in_this_account() -> None:
    stored = MemorySecrets()
    with pytest.raises(Denied, match="belongs to account 444455556666"):
        in_aws(f"ssm:{PARAMETER_ARN.replace(OWN, '444455556666')}", stored).put(Secret("s3cret-pw"))
    assert not stored.parameters


@pytest.mark.parametrize(
    ("message", "about_key"),
    [
        ("Access to KMS is not allowed", True),
        ("User: ann is not authorized to perform: kms:Decrypt on resource: key", True),
        ("User: role/kms is not authorized to perform: secretsmanager:GetSecretValue on resource: kmsuser", False),
    ],
)
def test_a_refusal_by_the_kms_key_gets_advice_about_the_key(message: str, about_key: bool) -> None:
    def refuse(**_):
        error = {"Code": "AccessDeniedException", "Message": message}
        raise ClientError({"Error": error, "ResponseMetadata": {"HTTPStatusCode": 400}}, "")

    with pytest.raises(Denied) as refused:
        in_aws("secretsmanager:hsm/app", SimpleNamespace(get_secret_value=refuse)).read()
    assert ("key policy" in refused.value.hint) == about_key


@pytest.mark.parametrize(
    ("place", "resources"),
    [
        (f"secretsmanager:{SECRET_ARN}#pin", (SECRET_ARN, f"{SECRET_ARN}-??????")),
        (f"ssm:{PARAMETER_ARN}:3", (PARAMETER_ARN,)),
        ("ssm:/hsm/app:live", ("arn:aws:ssm:*:*:parameter/hsm/app",)),
    ],
)
def test_a_policy_names_what_iam_compares(place: str, resources: tuple[str, ...]) -> None:
    context = replace(world.lab_context(), password=aws_source(place))
    reading, _ = password_statements(PolicyRole.VIEWER, PolicyScope(), context)
    assert reading.resources == resources


def test_a_viewer_may_look_for_copies_of_an_admins_password_in_any_region_and_read_none() -> None:
    passwords = {"admin": aws_source(f"secretsmanager:{SECRET_ARN}-a1B2c3"), "kmsuser": aws_source("ssm:/hsm/kms")}
    context = replace(world.lab_context(), passwords=passwords)
    secrets, parameters = password_statements(PolicyRole.VIEWER, PolicyScope(region="eu-west-1"), context)
    assert (secrets.actions, parameters.actions) == (("secretsmanager:DescribeSecret",), ("ssm:ListTagsForResource",))
    assert parameters.resources == ("arn:aws:ssm:*:*:parameter/hsm/kms",)
    assert "arn:aws:secretsmanager:*:*:secret:hsm/app-??????" in secrets.resources


@pytest.mark.parametrize(
    ("place", "readable"),
    [
        (f"secretsmanager:{SECRET_ARN}", True),
        (f"secretsmanager:{SECRET_ARN}-Ab3dEf#pin", True),
        ("secretsmanager:hsm/{cluster}/app", True),
        (f"ssm:{PARAMETER_ARN}", True),
        ("ssm:app", True),
        ("ssm:/hsm/app:3", True),
        ("ssm:/aws/reference/secretsmanager/hsm/app@prod", True),
        ("ssm:hsm/app", False),
        ("ssm:/hsm/my app", False),
        (f"ssm:{SECRET_ARN}", False),
        (f"secretsmanager:{PARAMETER_ARN}", False),
        (f"secretsmanager:{SECRET_ARN}:password::", False),
    ],
)
def test_only_names_that_aws_cannot_read_are_a_problem(place: str, readable: bool) -> None:
    assert (not name_problem(aws_source(place))) == readable


@pytest.mark.parametrize("value", ["admin:s3cret-pw", "bob:s3cret-pw"])
def test_a_whole_pin_in_an_admins_file_costs_no_login(value: str, tmp_path: Path) -> None:
    write_private(tmp_path / "admin", value.encode())
    outside = world.World(keys=())
    context = replace(world.lab_context(), passwords={"admin": Source(SourceKind.FILE, (str(tmp_path / "admin"),))})
    words = ("user", "delete", "crypto_user", "--confirm", world.CLUSTER[-6:])
    ran = hsmctl(outside, *words, context=context, folder=tmp_path)
    assert "write only the password" in ran.err
    assert outside.consoles.cluster.attempts == []


def test_the_home_of_an_unknown_user_is_a_folder_of_that_name(tmp_path: Path) -> None:
    source = parse_source({"file": "~no-such-user/pin"}, "password", tmp_path)
    assert source.where == (str(tmp_path / "~no-such-user/pin"),)


def try_login(folder: Path, password: Secret, tried: list[str]) -> None:
    """A login to an HSM that accepts only `new-pw`."""
    gate = FileBreaker(folder, SystemClock()).gate
    with suppress(Denied), gate(Replica(name="hsm-1"), Login("ann", password), time.monotonic() + 20):
        tried.append(password.reveal())
        if password.reveal() != "new-pw":
            raise PinRefused("hsm-1")


def test_a_refused_password_is_read_again_but_not_tried_again(tmp_path: Path) -> None:
    stored = ["old-pw", "old-pw", "new-pw"]
    cache = RecentSecrets()
    tried = []
    for _ in range(4):
        password = cache.get_or_read(Source(SourceKind.PARAMETER, ("/ann",)), "ann", lambda: Secret(stored.pop(0)), 0)
        try_login(tmp_path, password, tried)
    assert tried == ["old-pw", "new-pw", "new-pw"]


def test_a_prompt_or_a_descriptor_is_not_read_again(tmp_path: Path) -> None:
    reader, writer = os.pipe()
    os.write(writer, b"old-pw")
    os.close(writer)
    for source in (Source(SourceKind.PROMPT), Source(SourceKind.FD, (str(reader),))):
        cache = SecretCache()
        password = cache.get_or_read(source, "ann", lambda _: Secret("old-pw"))
        try_login(tmp_path, password, [])
        assert cache.get_or_read(source, "ann", pytest.fail) is password
    os.close(reader)


def test_config_check_reports_such_a_name() -> None:
    context = Context(
        name="p", password=aws_source("ssm:hsm/app"), passwords={"ann": aws_source(f"ssm:{PARAMETER_ARN}")}
    )
    assert [problem.key for problem in find_problems(context)] == ["password"]


def test_a_tokens_secret_is_compared_with_its_user_whatever_a_prompt_would_say() -> None:
    stored = MemorySecrets()
    stored.parameters["/ops"] = "ops:s3cret-pw"
    outside = world.World()
    outside.aws.client = lambda *_: stored
    tokens = tuple(TokenEntry(name=name, module="/x.so", user="ops", password=aws_source("ssm:/ops")) for name in "ab")
    connection = outside.hsmctl(Context(name="p", tokens=tokens))
    assert connection.logins.get(connection.replicas.token("a")).password.reveal() == "s3cret-pw"


@pytest.mark.extended
def test_a_saved_password_is_never_asked_for():
    with pytest.raises(UsageError, match="at a prompt"):
        _refuse_prompt()


def test_no_user_gets_a_password_that_reads_back_differently(scene_world):
    create_secret = scene_world.stored.create_secret
    scene_world.stored.create_secret = lambda **request: create_secret(**request | {"SecretString": "Of-a-colleague-7"})
    ran = run(scene_world, "user create bob --role crypto-user --sink secretsmanager:hsm/bob")
    assert "someone else has saved a different password" in ran.err
    assert "bob" not in scene_world.consoles.cluster.users[HSMS[0]]


def test_an_entry_of_the_keyring_is_not_overwritten():
    entry = password_storage("keyring:hsm/ann")
    entry.read = lambda: Secret("The-earlier-one-7")
    entry.replace = lambda _: pytest.fail("it was overwritten")
    with pytest.raises(Conflict, match="does not overwrite"):
        entry.put(Secret("A-new-one-8"))


def test_a_file_with_a_password_is_not_free(tmp_path):
    file = password_storage(f"file:{tmp_path}/ann")
    file.put(Secret("The-earlier-one-7"))
    with pytest.raises(Conflict):
        file.check_free()


def test_a_saved_password_that_is_gone_is_an_error(scene_world):
    with pytest.raises(Conflict, match="the saved password is missing"):
        connect(scene_world).use(Passwords).read_saved("secretsmanager:hsm/gone", "ann", CLUSTER)


@pytest.mark.parametrize("place", ["vault:ann", "file:", "keyring:hsm", "keyring:/ann", f"file:{PLACEHOLDER}/ann"])
def test_a_password_is_saved_only_in_a_complete_place(scene_world, place):
    with pytest.raises(UsageError):
        connect(scene_world).use(Passwords).storage(place, "ann")


@pytest.mark.parametrize("place", [FROM_CONTEXT, "ssm:/hsm/ann"])
def test_a_stored_password_that_is_too_short_is_refused_by_the_plan_and_by_the_step(scene_world, place):
    scene_world.stored.parameters["/hsm/ann"] = "x7"
    passwords = connect(scene_world).use(Passwords)
    with pytest.raises(UsageError):
        passwords.has(place, "ann", CLUSTER)
    with pytest.raises(UsageError):
        list(passwords.obtain_password(place, "ann", CLUSTER))


def test_an_open_password_file_on_a_read_only_mount_gets_no_advice_to_change_it(scene_world, monkeypatch):
    file = Path("password").absolute()
    file.write_text("correct horse")
    file.chmod(0o666)
    scene_world.context = replace(scene_world.context, password=Source(SourceKind.FILE, (str(file),)))
    monkeypatch.setattr(os, "fstatvfs", lambda _: SimpleNamespace(f_flag=os.ST_RDONLY))
    assert "mounted read-only" in run(scene_world, "key list").err
