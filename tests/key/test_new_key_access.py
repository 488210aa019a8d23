"""Users and quorum values of new keys: what is refused first, and what cloudhsm-cli is asked to create."""

import re
import shlex
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.changes.meanwhile import connect
from support.changes.ordinary_world import usable
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, World, aes

from hsmctl.base.errors import Conflict, DeviceError, ExitCode, Partial, Unreachable, UsageError
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.creating.sharing_and_quorum import NewKeyAccess
from hsmctl.key.finding.cli_reports import ClusterKeys
from hsmctl.key.rules.cli_key_words import generate_words, unwrap_words
from hsmctl.key.rules.key_access import KeyAccess, parse_access
from hsmctl.token.rules.key import KeyKind, KeySpec
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_purpose import attributes_for
from hsmctl.token.rules.mechanism import Mechanism

pytest_plugins = ["support.changes.fixtures"]
TEAM = [f"team{number}" for number in range(8)]
DUAL = KeyAccess(users=("bob",), use_quorum=2, manage_quorum=2)


def cluster(**changes):
    key = aes("signer")
    world = World([replace(key, attributes=frozenset({"encrypt", "modifiable"})), aes("other")])
    for users in world.consoles.cluster.users.values():
        users.update(dict.fromkeys(("crypto_user", "bob", *TEAM), replace(users["crypto_user"], quorum=True)))
    report = ReportedKey(
        reference="0x1",
        label="signer",
        object_class="secret-key",
        coverage="full",
        owners={"crypto_user": "full"},
        use_quorum=0,
        attributes={"class": "secret-key", "label": "signer", "id": f"0x{key.identity.key_id.hex()}"},
    )
    world.consoles.cluster.keys = (replace(report, **changes),)
    return world


def run(world, line):
    ran = hsmctl(world, *shlex.split(line))
    return ran.code, " ".join((ran.out + ran.err).split())


@pytest.mark.parametrize(
    ("options", "code", "why"),
    [
        (" ".join(f"--share-with {user}" for user in TEAM), ExitCode.USAGE, "at most 7 users"),
        ("--use-quorum 2", ExitCode.USAGE, "cannot have a quorum of 2"),
        ("--share-with bob --share-with BOB --manage-quorum 3", ExitCode.USAGE, "cannot have a quorum of 3"),
        ("--share-with bob --allow-duplicate", ExitCode.USAGE, "needs a new name"),
        ("--share-with dave", ExitCode.CONFLICT, "no user dave"),
        ("--share-with admin", ExitCode.CONFLICT, "its role is admin"),
        ("--share-with crypto_user", ExitCode.CONFLICT, "the user of this context"),
    ],
)
def test_access_that_a_key_cannot_get_is_refused_before_it_exists(options, code, why):
    world = cluster()
    exit_code, text = run(world, f"key generate AES --label new {options}")
    assert exit_code == code, text
    assert why in text, text
    assert run(world, "key find new")[0] == ExitCode.NO


def test_a_key_is_not_created_for_sharing_while_the_host_misses_an_hsm():
    world = cluster()
    world.consoles.cluster.connected -= {HSMS[2]}
    assert "is not connected to all" in run(world, "key generate AES --label new --share-with bob")[1]
    assert run(world, "key find new")[0] == ExitCode.NO


def test_the_limit_of_seven_counts_the_users_that_a_key_has():
    world = cluster(shared=dict.fromkeys(TEAM[:7], "full"))
    assert run(world, "key share signer --with team0 --dry-run")[0] == 0
    assert run(world, "key unshare signer --with team7 --dry-run")[0] == 0
    code, text = run(world, "key share signer --with team7 --dry-run")
    assert code == ExitCode.CONFLICT
    assert "at most 7 users" in text


def test_one_quorum_value_sets_both():
    assert parse_access(["Bob"], 2, None) == parse_access(["bob"], None, 2) == DUAL


def spec(kind, size, label=b"k", **more):
    return KeySpec(kind=kind, size=size, label=label, key_id=b"\x01", attributes=attributes_for(kind), **more)


def test_cloudhsm_cli_gets_what_differs_from_its_defaults_and_never_extractable_true():
    assert " ".join(generate_words(spec(KeyKind.AES, "256", extractable=True), DUAL)) == (
        "generate-symmetric aes --key-length-bytes 32 --label k --attributes id=0x01 encrypt=true decrypt=true "
        "sign=false verify=false --share-crypto-users bob --manage-key-quorum-value 2 --use-key-quorum-value 2"
    )
    assert " ".join(generate_words(spec(KeyKind.EC, "P-384"), DUAL)) == (
        "generate-asymmetric-pair ec --curve secp384r1 --public-label k --public-attributes id=0x01 verify=true "
        "--private-label k --private-attributes id=0x01 sign=true extractable=false --share-crypto-users bob "
        "--manage-private-key-quorum-value 2 --use-private-key-quorum-value 2"
    )


@pytest.mark.parametrize(
    "wanted",
    [spec(KeyKind.ED25519, "Ed25519"), spec(KeyKind.AES, "256", b"--session"), spec(KeyKind.AES, "256", b"\xff")],
)
def test_a_key_that_cloudhsm_cli_cannot_be_asked_for_is_refused(wanted):
    with pytest.raises(UsageError):
        generate_words(wanted, DUAL)


def test_an_oaep_label_is_not_dropped():
    with pytest.raises(UsageError, match="oaep-label"):
        unwrap_words(Mechanism(name="RSA_PKCS_OAEP", label=b"x"), {"key_type": 0x1F}, DUAL)


def test_a_rotation_keeps_the_quorum_and_changes_need_a_bundle(tmp_path):
    world = cluster(shared={"bob": "full"}, use_quorum=2, manage_quorum=2)
    code, text = run(world, "key rotate signer --label next --dry-run")
    assert code == 0
    assert "next, with a quorum" in text
    assert "its quorum (use 2, manage 2)" in run(world, "key rotate signer --label next --dry-run -o wide")[1]
    for line in ("key disable signer", "key rotate signer --rename-old old"):
        code, text = run(world, f"{line} --dry-run")
        assert code == ExitCode.CONFLICT
        assert "add --bundle FILE" in text
        assert run(world, f"{line} --dry-run --bundle {tmp_path}/approve.json")[0] == 0


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ("--rename-old old", 0),
        ("--rename-old other", ExitCode.CONFLICT),
        ("--rename-old ''", ExitCode.CONFLICT),
        ("--rename-old old --disable-old", ExitCode.USAGE),
        ("--rename-old old --label new", ExitCode.USAGE),
        ("", ExitCode.USAGE),
    ],
)
def test_a_rotation_needs_one_free_label(options, code):
    assert run(cluster(), f"key rotate signer {options} --dry-run")[0] == code


def with_quorum(*, interactive):
    world = cluster(shared={"bob": "full"}, use_quorum=2, manage_quorum=2)
    world.consoles.cluster.has_interactive_mode = interactive
    return world


@pytest.mark.parametrize("bundle", ["", "--bundle approve.json"])
@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("share signer --with team0", "share --filter key-reference=0x1 --username team0 --role crypto-user"),
        ("rename signer next", "set-attribute --filter key-reference=0x1 --name label --value next"),
    ],
)
def test_without_an_interactive_mode_an_approved_change_is_typed(line, command, bundle):
    code, text = run(with_quorum(interactive=False), f"key {line} {bundle} --dry-run")
    assert code == ExitCode.CONFLICT
    assert "add --bundle" not in text
    assert re.findall("`(.*?)`", text)[1:] == [
        "login --username crypto_user --role crypto-user",
        "quorum token-sign generate --service key-management --token TOKEN_FILE --filter key-reference=0x1",
        f"key {command} --approval TOKEN_FILE",
    ]


@pytest.mark.parametrize("line", ["share signer --with bob", "rotate signer --label next"])
def test_what_needs_no_approval_needs_no_interactive_mode(line):
    assert run(with_quorum(interactive=False), f"key {line} --dry-run")[0] == ExitCode.OK


@pytest.mark.parametrize("options", ["--rename-old old", "--label next --disable-old"])
def test_the_old_key_is_not_retired_by_hand_before_the_new_one_exists(options):
    code, text = run(with_quorum(interactive=False), f"key rotate signer {options} --dry-run")
    assert code == ExitCode.CONFLICT
    assert "rotate with --label alone" in text
    assert "set-attribute" not in text


@pytest.mark.parametrize("interactive", [True, False])
def test_a_refused_use_names_the_bundle_only_where_it_works(interactive):
    connection = with_quorum(interactive=interactive).hsmctl()
    replicas = connection.replicas.of_cluster(connection.account.cluster(CLUSTER))
    refusal = DeviceError("cannot sign", "refused", "", ckr="CKR_FUNCTION_FAILED")
    with pytest.raises(DeviceError, match="needs a quorum") as explained:
        connection.use(ClusterKeys).explain_quorum(replicas, KeyName.parse("signer"), refusal, 60)
    assert ("--bundle" in explained.value.hint) is interactive


def test_a_key_with_a_quorum_does_not_unwrap():
    world = with_quorum(interactive=True)
    connection = world.hsmctl()
    replica = connection.replicas.of_cluster(connection.account.cluster(CLUSTER))[0]
    template = {"class": 4, "key_type": 0x1F, "label": b"new", "id": b"1"}
    with pytest.raises(Conflict, match="needs 2 approvals"):
        connection.use(NewKeyAccess).unwrap(
            replica, None, aes("signer"), b"", Mechanism(name="AES_KEY_WRAP"), template, DUAL
        )


@pytest.fixture
def replica(scene_world):
    return connect(scene_world).replicas.for_keys(scene_world.plane.held[CLUSTER])[0]


@pytest.mark.extended
def test_a_new_key_without_the_wanted_quorum_is_not_reported_as_done(scene_world, replica):
    access = KeyAccess(users=("ann",), use_quorum=2, manage_quorum=2)
    with pytest.raises(Partial, match="quorum is not confirmed"):
        connect(scene_world).use(NewKeyAccess).share(replica, scene_world.tokens.held[CLUSTER][0], access)


@pytest.mark.extended
def test_a_key_of_the_cli_that_the_library_never_lists_is_an_error(scene_world):
    token = SimpleNamespace(objects=SimpleNamespace(find=lambda _: []))
    with pytest.raises(Unreachable, match="does not list the new key"):
        connect(scene_world).use(NewKeyAccess)._wait_until_listed(token, usable("new").identity)
