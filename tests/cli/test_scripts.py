"""What a script relies on: --if-missing, and the fields that all JSON answers and errors have."""

import json
import subprocess
import sys
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.key.key_token import tool, working_in
from support.kms.kms_world import KmsWorld
from support.world import HSMS, World

from hsmctl.base.errors import ExitCode, Unreachable


@pytest.fixture(scope="module")
def token(tmp_path_factory):
    folder = tmp_path_factory.mktemp("token")
    for number, name in enumerate(("first", "second")):
        tool(folder, *f"openssl genpkey -algorithm EC -pkeyopt group:P-256 -out {name}.pem".split())
        (folder / f"{name}.bin").write_bytes(bytes(range(200 + number, 232 + number)))
    with working_in(folder, ("alpha",)) as world:
        world.key("generate AES --label kek --for kek")
        for name in ("first", "second"):
            tool(folder, *f"openssl req -x509 -key {name}.pem -subj /CN={name} -out {name}.crt".split())
            world.key(f"import {name}.bin --kind generic --label {name}-mac --extractable")
            world.key(f"generate RSA --label {name}-rsa --extractable")
            world.key(f"wrap {name}-mac --by kek --out {name}.secret")
            world.key(f"wrap {name}-rsa --by kek --out {name}.rsa")
        yield world


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return KmsWorld(tmp_path)


@pytest.mark.parametrize(
    ("first", "other", "difference"),
    [
        ("generate AES --label a", "generate GENERIC --label a", "it is AES-256, not GENERIC 256"),
        ("generate RSA --label b", "generate RSA --label b --size 3072", "it is RSA-2048"),
        ("generate EC --label c", "generate EC --label c --size P-384", "it is EC P-256"),
        ("generate AES --label d --for data", "generate AES --label d --for kek", "encrypt=true"),
        ("generate ED25519 --label e", "generate ED25519 --label e --extractable", "extractable=false"),
        ("generate GENERIC --label f --id 01", "generate GENERIC --label f --id 02", "the id 01"),
        ("generate AES --label g", "generate AES --label g --share-with ann", "with whom it is shared"),
        ("import first.pem --label h", "import second.pem --label h", "its value"),
        ("import first.bin --kind aes --label i", "import second.bin --kind aes --label i", "its value"),
        ("import first.bin --kind generic --label j", "import second.bin --kind generic --label j", "its value"),
        ("cert import second.crt --label k --chain", "cert import first.crt --label k", "its value"),
        *(
            (f"unwrap first.{rest} --by kek", f"unwrap second.{rest} --by kek", "its value")
            for rest in ("secret --kind aes --label l", "secret --kind generic --label m", "rsa --kind rsa --label n")
        ),
    ],
)
def test_a_key_is_created_once_and_another_is_refused(token, first, other, difference):
    created = token.key(f"{first} --if-missing -o json").document
    repeated = token.key(f"{first} --if-missing -o json").document
    assert created["changed"] is True
    assert repeated["changed"] is False
    assert repeated["data"] == created["data"]
    token.key(f"{other} --if-missing", ExitCode.CONFLICT, difference)


@pytest.mark.parametrize("line", ["generate AES --label twice", "import first.bin --kind aes --label double"])
def test_two_keys_with_the_label_are_refused(token, line):
    token.key(line)
    token.key(line + " -o json", ExitCode.CONFLICT, '"reason": "exists"')
    token.key(f"{line} --allow-duplicate --if-missing", ExitCode.USAGE, "mutually exclusive")
    token.key(f"{line} --allow-duplicate")
    token.key(f"{line} --if-missing", ExitCode.CONFLICT, "that label")


@pytest.mark.parametrize(("kind", "use"), [("generic", "sign"), ("generic", "verify"), ("aes", "encrypt")])
def test_a_secret_without_a_check_value_is_compared_by_using_it(token, kind, use):
    options = f"--kind {kind} --label {use} --attr {use}=true --if-missing"
    token.key(f"unwrap first.secret --by kek {options}")
    token.key(f"import first.bin {options}", says="exists as requested")
    token.key(f"import second.bin {options}", ExitCode.CONFLICT, "its value")


@pytest.mark.parametrize("value", ["verify=false", "id=0abc"])
def test_an_attribute_that_has_the_value_is_no_change(token, value):
    runs = [token.key(f"set second-mac {value} -o json") for _ in range(2)]
    assert [ran.document["changed"] for ran in runs] == [True, False]


def test_a_trial_unwrap_leaves_no_key(token):
    before = token.key("list -o name").out
    token.key("unwrap first.rsa --by kek --kind rsa --label first-rsa --extractable --if-missing")
    assert token.key("list -o name").out == before


def test_a_generated_key_is_not_the_unwrapped_one_whose_name_it_took(token):
    line = "unwrap first.secret --by kek --kind aes --label reused --id 77 --if-missing"
    token.key(line)
    objects = token.real["alpha"].objects
    objects.destroy(*objects.find({"label": b"reused"}))
    token.key("generate AES --label reused --id 77")
    token.key(line, ExitCode.CONFLICT, "its value")


def test_halves_of_two_pairs_are_refused(token):
    token.key("export second-rsa --out second.pub")
    token.key("unwrap first.rsa --by kek --kind rsa --label halves")
    token.key("import second.pub --label halves --allow-duplicate")
    token.key("generate RSA --label halves --if-missing", ExitCode.CONFLICT, "no pair")


def test_the_certificate_of_a_file_must_be_stored(token):
    (token.folder / "both.pem").write_bytes(tool(token.folder, "cat", "first.pem", "first.crt"))
    token.key("import first.pem --label site")
    token.key("import both.pem --label site --if-missing", ExitCode.CONFLICT, "is not stored")
    runs = [token.key("cert import first.crt --key site --chain -o json") for _ in range(2)]
    assert [ran.document["changed"] for ran in runs] == [True, False]
    token.key("import both.pem --label site --if-missing")


def test_only_missing_keys_are_copied(tmp_path):
    with working_in(tmp_path, ("alpha", "beta")) as tokens:
        for words in ("AES --label a", "EC --label b", "AES --label c --id 0c"):
            tokens.key(f"generate {words} --extractable --on alpha")
        copy = "copy --from alpha --to beta --confirm beta -o json"
        runs = [tokens.key(f"{copy} {keys} --if-missing") for keys in ("a", "a b", "a b")]
        assert [ran.document["changed"] for ran in runs] == [True, True, False]
        tokens.key(f"{copy} a", ExitCode.CONFLICT, '"reason": "exists"')
        tokens.key("generate AES --label c --id 0c --on beta")
        tokens.key(f"{copy} c --if-missing", ExitCode.CONFLICT, "extractable=false; its value")


USER = "user create ann --role crypto-user --sink file:ann.password"
STORE = "kms store create orders"
KMS_KEY = "kms key create --alias invoices --tag team=a --description bills"


@pytest.mark.parametrize("line", [USER, STORE, KMS_KEY])
def test_a_repeated_creation_changes_nothing(world, line):
    if line == KMS_KEY:
        world.connected()
    name = world.run(f"{line} --if-missing -o name").out
    operations = world.data("operation list --all")
    assert world.run(f"{line} --if-missing -o name").out == name
    assert world.run(f"{line} --if-missing -o json").document["changed"] is False
    assert world.data(f"{line} --if-missing --dry-run")["steps"] == []
    assert world.data("operation list --all") == operations
    assert '"reason": "exists"' in world.run(f"{line} -o json", ExitCode.CONFLICT).err


@pytest.mark.parametrize(
    ("option", "difference"),
    [("--role admin", "role is crypto-user"), ("--sink file:none", "no password"), ("--sink file:wrong", "refused")],
)
def test_another_user_is_refused(world, tmp_path, option, difference):
    (tmp_path / "wrong").touch(0o600)
    (tmp_path / "wrong").write_text("Another4Password")
    world.run(USER)
    assert difference in world.run(f"{USER} {option} --if-missing", ExitCode.CONFLICT).err


def test_a_user_that_an_hsm_lacks_is_refused(world):
    world.run(USER)
    del world.consoles.cluster.users[HSMS[0]]["ann"]
    assert "not as requested" in world.run(f"{USER} --if-missing", ExitCode.CONFLICT).err


def test_a_user_is_not_confirmed_through_a_host_that_misses_an_hsm(world):
    world.run(USER)
    world.consoles.cluster.connected -= {HSMS[2]}
    assert "2 of 3 HSMs" in world.run(f"{USER} --if-missing", ExitCode.CONFLICT).err


@pytest.mark.parametrize("line", [USER, STORE, KMS_KEY])
def test_a_repeated_creation_has_the_same_results(world, line):
    if line == KMS_KEY:
        world.connected()
    created = world.data(line)["found"]
    facts = {name: value for name, value in created.items() if name not in ("next", "look_again_at")}
    assert world.data(f"{line} --if-missing")["found"].items() >= facts.items()


@pytest.mark.parametrize("words", ["tag lab a=b", "untag lab old", "modify lab --retention 200"])
def test_a_value_that_a_cluster_has_is_no_change(world, words):
    world.run("cluster tag lab old=1")
    runs = [world.run(f"cluster {words} -o json") for _ in range(2)]
    assert [ran.document["changed"] for ran in runs] == [True, False]


def test_the_key_store_of_another_cluster_is_refused(world):
    world.run(STORE)
    world.put(replace(world.cluster, cluster_id="cluster-b3c4d5e6f7g"))
    assert "it uses" in world.run(f"{STORE} cluster-b3c4d5e6f7g --if-missing", ExitCode.CONFLICT).err


def test_another_kms_key_is_refused_with_every_difference(world):
    world.connected()
    world.run(KMS_KEY)
    world.run("kms key disable invoices")
    refusal = world.run(f"{KMS_KEY} --tag tier=1 --description x --if-missing", ExitCode.CONFLICT).err
    assert "it lacks the tag tier=1; its state is Disabled; its description is 'bills'" in refusal


@pytest.mark.parametrize(
    "command",
    ["cluster show", "hsm remove", "key show", "key delete", "user unlock", "operation show", "kms store show"],
)
def test_an_error_says_that_something_was_not_found(world, command):
    refusal = world.run(f"{command} nothing -o json", ExitCode.CONFLICT).err
    assert json.loads(refusal.splitlines()[-1])["error"]["reason"] == "not_found"


@pytest.mark.parametrize(("line", "changed"), [("hsm add", True), ("hsm add --dry-run", False), ("hsm list", None)])
def test_the_envelope_says_whether_anything_changed(line, changed):
    assert hsmctl(World(), *line.split(), "--json").document["changed"] is changed


def test_a_setting_that_has_the_value_is_no_change(tmp_path):
    runs = [hsmctl(World(), "config", "set", "canary", "true", "--json", folder=tmp_path) for _ in range(2)]
    assert [ran.document["changed"] for ran in runs] == [True, False]


def test_only_a_locked_user_is_locked(world):
    world.change_user(failures=9)
    users = world.data("user list", ExitCode.NO)["users"]
    assert [user["name"] for user in users if user["is_locked"] is not False] == ["kmsuser"]


def test_a_change_names_each_step_once_in_its_plan_and_once_in_its_progress(world):
    planned, running = (line for line in world.run(USER).err.splitlines() if "create ann as crypto-user" in line)
    assert planned.startswith("  1 create")
    assert running.startswith("  step 1 of")


def test_a_short_write_is_an_error_without_a_buffer(tmp_path):
    command = ["bash", "-c", 'ulimit -f 1; "$0" -B -u -m hsmctl help output >page', sys.executable]
    assert subprocess.run(command, cwd=tmp_path, check=False).returncode == ExitCode.UNKNOWN


def test_a_run_that_only_waits_is_no_change(world, monkeypatch):
    def time_out(_):
        raise Unreachable("the time is over")

    world.run(STORE)
    with monkeypatch.context() as patch:
        patch.setattr(world.clock, "sleep", time_out)
        world.run("kms store connect", ExitCode.UNKNOWN)
    operation = world.hsmctl().operations.all()[-1]
    assert world.run(f"operation resume {operation.operation_id} -o json").document["changed"] is False
