"""Deleting, disabling, changing, rotating and copying keys."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.command_run import hsmctl
from support.key.key_token import TokenWorld
from support.world import HSMS, World

from hsmctl.base.errors import ExitCode
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.token.rules.key import Key, KeyKind, KeySpec
from hsmctl.token.rules.key_purpose import USES


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TokenWorld]:
    folder = tmp_path_factory.mktemp("changes")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        world = TokenWorld(folder)
        (folder / "hmac").write_bytes(bytes(range(32)))
        for words in (
            ("aes", "--label", "data", "--extractable"),
            ("rsa", "--label", "rsa", "--extractable"),
            ("ec", "--label", "ec", "--extractable"),
            ("aes", "--label", "stays"),
            ("aes", "--label", "kek", "--for", "kek"),
            ("aes", "--label", "tmp-1"),
            ("aes", "--label", "tmp-2"),
        ):
            world.ok("key", "generate", *words)
        world.ok("key", "import", "hmac", "--kind", "generic", "--label", "hmac", "--extractable")
        yield world
        world.real.stack.close()


def labels(world: TokenWorld, token: str) -> list[str]:
    return world.ok("key", "list", "--on", token, "-o", "name").out.split()


def attributes(world: TokenWorld, key: str, token: str = "alpha") -> set[str]:
    return set(world.ok("key", "show", key, "-o", "json", "--on", token).document["data"]["key"]["attributes"])


def test_a_disabled_key_has_no_uses_until_it_is_enabled(world: TokenWorld) -> None:
    before = attributes(world, "data")
    world.ok("key", "disable", "data")
    assert before - attributes(world, "data") == {"encrypt", "decrypt"}
    world.ok("key", "enable", "data")
    assert attributes(world, "data") == before
    assert world.run("key", "enable", "stays", "--on", "alpha").code == ExitCode.CONFLICT


def test_copies_on_two_tokens_are_disabled_separately(world: TokenWorld) -> None:
    uses = {"alpha": ("sign=true", "verify=true"), "beta": ("sign=false", "verify=true")}
    for token, attr in uses.items():
        named = [word for each in attr for word in ("--attr", each)]
        twin = ("hmac", "--kind", "generic", "--label", "twin", "--id", "77")
        world.ok("key", "import", *twin, *named, "--on", token)
        world.ok("key", "disable", "twin", "--on", token)
    world.ok("key", "enable", "twin")
    assert [attributes(world, "twin", token) & {*USES} for token in uses] == [{"sign", "verify"}, set()]
    world.ok("key", "enable", "twin", "--on", "beta")
    assert attributes(world, "twin", "beta") & {*USES} == {"verify"}
    assert world.run("key", "enable", "twin", "--on", "alpha").code == ExitCode.CONFLICT


def test_a_key_renamed_while_disabled_can_be_enabled(world: TokenWorld) -> None:
    world.ok("key", "generate", "aes", "--label", "first")
    before = attributes(world, "first")
    world.ok("key", "disable", "first")
    world.ok("key", "rename", "first", "second")
    world.ok("key", "rename", "second", "third")
    world.ok("key", "enable", "third")
    assert attributes(world, "third") == before
    world.ok("key", "rename", "third", "first")
    again = world.run("key", "enable", "first", "--on", "alpha")
    assert again.code == ExitCode.CONFLICT
    assert "has no record that it was disabled" in again.err


def test_a_new_label_that_another_key_has_is_refused_unless_that_is_the_other_half(world: TokenWorld) -> None:
    world.key("rename stays kek --dry-run --on alpha", ExitCode.CONFLICT, "label kek is already in use")
    world.key("rename stays unused --dry-run --on alpha")
    world.key("rename pkcs11:object=ec;type=public ec --dry-run --on alpha")


def test_deletion_needs_a_disabled_week_or_a_reason(world: TokenWorld) -> None:
    young = world.run("key", "delete", "tmp-1", "--confirm", "alpha", "--on", "alpha")
    assert young.code == ExitCode.CONFLICT
    assert "disabled for 7 days" in young.err
    shown = world.run("key", "delete", "--filter", "tmp-*", "--now", "a test", "--dry-run", "--on", "alpha")
    assert shown.out.count("delete secret-key") == 2
    assert "tmp-1" in labels(world, "alpha")
    unsure = world.run("key", "delete", "--filter", "tmp-*", "--now", "a test", "--confirm", "beta", "--on", "alpha")
    assert unsure.code == ExitCode.DENIED
    world.ok("key", "delete", "--filter", "tmp-*", "--now", "a test", "--confirm", "alpha")
    assert not {"tmp-1", "tmp-2"} & {*labels(world, "alpha")}
    assert [each["kind"] for each in world.recorded()].count("key-deleted") == 2


def test_the_last_unwrapping_key_cannot_be_deleted(world: TokenWorld) -> None:
    ran = world.run("key", "delete", "kek", "--now", "a test", "--confirm", "alpha", "--on", "alpha")
    assert ran.code == ExitCode.CONFLICT
    assert "only key here that can unwrap" in ran.err


def test_a_label_can_be_changed_and_a_one_way_attribute_cannot(world: TokenWorld) -> None:
    world.ok("key", "generate", "aes", "--label", "before")
    world.ok("key", "rename", "before", "after [/x]")
    back = world.run("key", "set", "after [/x]", "extractable=true", "--on", "alpha")

    assert back.code == ExitCode.CONFLICT
    assert "extractable cannot become true again" in back.err
    assert "open" not in world.run("operation", "list", "-o", "name").out


@pytest.mark.parametrize(("change", "final"), [("extractable=false", True), ("encrypt=false", False)])
def test_a_plan_says_which_attribute_cannot_be_set_back(world: TokenWorld, change: str, final: bool) -> None:
    world.ok("key", "generate", "aes", "--label", change[:-6], "--extractable")
    ran = world.ok("key", "set", change[:-6], change, "--dry-run")
    assert ("this cannot be undone: set extractable false" in ran.out + ran.err) == final


def test_a_plan_says_what_stops_when_a_key_loses_a_use(world: TokenWorld) -> None:
    world.ok("key", "generate", "aes", "--label", "sealing", "--for", "data")
    plan = world.ok("key", "set", "sealing", "decrypt=false", "unwrap=false", "--dry-run").out
    assert "can no longer be decrypted" in plan
    assert "unwrapped" not in plan


def test_show_takes_a_pair_whose_halves_share_a_label_as_one_key(world: TokenWorld) -> None:
    world.ok("key", "generate", "ec", "--label", "shown")
    shown = world.ok("key", "show", "shown", "-o", "json").document["data"]
    assert shown["key"]["object_class"] == "private-key"
    assert shown["other_half"].endswith("type=public")
    world.real["alpha"].generate(KeySpec(kind=KeyKind.AES, size="256", label=b"shown", key_id=b"other"))
    world.key("show shown --on alpha", ExitCode.CONFLICT, "3 objects match")


def test_a_hint_keeps_the_options_that_chose_the_context(world: TokenWorld) -> None:
    world.key("show nobody --on alpha", ExitCode.CONFLICT, "hint: hsmctl key list")
    world.key("show nobody --on alpha --region eu-west-1", ExitCode.CONFLICT, "key list --on alpha --region eu-west-1")


def test_a_rotated_key_keeps_type_size_and_uses(world: TokenWorld) -> None:
    before = attributes(world, "pkcs11:object=ec;type=private")
    assert "hsmctl key disable ec --on alpha\n" in world.ok("key", "rotate", "ec", "--label", "ec-next").err
    made = world.ok("key", "find", "ec-next", "-o", "json").document["data"]["keys"]
    assert {(row["object_class"], row["algorithm"]) for row in made} == {
        ("private-key", "EC P-256"),
        ("public-key", "EC P-256"),
    }
    assert "sign" in attributes(world, "pkcs11:object=ec-next;type=private")
    assert attributes(world, "pkcs11:object=ec;type=private") == before
    again = world.run("key", "rotate", "ec", "--label", "ec-next", "--on", "alpha")
    assert again.code == ExitCode.CONFLICT
    assert "cannot use the label ec-next" in again.err


def test_rotation_disables_the_old_key_last(world: TokenWorld) -> None:
    world.ok("key", "generate", "aes", "--label", "aes-old")
    before = attributes(world, "aes-old")
    told = world.ok("key", "rotate", "aes-old", "--label", "aes-new", "--disable-old", "--dry-run").out
    assert told.index("create AES-256 aes-new") < told.index("disable secret-key")
    assert attributes(world, "aes-old") == before
    world.ok("key", "rotate", "aes-old", "--label", "aes-new", "--disable-old")
    assert before - attributes(world, "aes-old") == {"encrypt", "decrypt"} <= attributes(world, "aes-new")
    world.ok("key", "enable", "aes-old")
    assert attributes(world, "aes-old") == before


def test_plans_for_a_cluster_name_cloudhsm_cli_commands_and_backups(tmp_path: Path) -> None:
    world = World()
    disabled = hsmctl(world, "key", "disable", "db-kek-001", folder=tmp_path)
    assert disabled.code == ExitCode.CONFLICT
    assert "cloudhsm-cli key set-attribute --filter attr.label=db-kek-001" in disabled.err
    gone = hsmctl(world, "key", "delete", "db-kek-001", "--now", "x", "--confirm", "4d5e6f", folder=tmp_path)
    assert gone.code == 0, gone.err
    assert "backup-q2w3e4r5t6y of 2026-11-22" in gone.err
    assert all(len(world.tokens.held[name]) == 4 for name in HSMS)


def reported(name: str, **changes: Any) -> ReportedKey:
    """The key with this label, as cloudhsm-cli lists it."""
    key = next(each for each in World().keys if each.identity.label == name.encode())
    names = {"class": key.identity.object_class.value, "label": name, "id": f"0x{key.identity.key_id.hex()}"}
    told = {"reference": "0x00000000000027c1", "label": name, "coverage": "full", "attributes": names}
    return ReportedKey(**{**told, **changes})


def test_a_clusters_key_is_changed_with_cloudhsm_cli(tmp_path: Path) -> None:
    world = World()
    world.consoles.cluster.keys = (reported("db-kek-001"),)
    uses = {key.identity.label: key.attributes & {*USES} for key in world.keys}[b"db-kek-001"]
    assert hsmctl(world, "key", "disable", "db-kek-001", folder=tmp_path).code == 0
    assert {name: world.consoles.cluster.keys[0].attributes[name.replace("_", "-")] for name in uses} == dict.fromkeys(
        uses, False
    )
    renamed = hsmctl(world, "key", "rename", "db-kek-001", "db-kek-old", folder=tmp_path)
    assert renamed.code == 0, renamed.err
    assert world.consoles.cluster.keys[0].label == "db-kek-old"


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"coverage": "inconsistent"}, "its coverage is inconsistent"),
        ({"manage_quorum": 2}, "needs approvals"),
        ({"manage_quorum": None}, "needs approvals"),
        ({"label": "another"}, "cloudhsm-cli lists 0 keys with its class, id and label"),
    ],
)
def test_a_clusters_key_is_unchanged_if_it_is_missing_somewhere_or_needs_approval(
    tmp_path: Path, changes: dict[str, Any], why: str
) -> None:
    world = World()
    world.consoles.cluster.keys = (before,) = (reported("db-kek-001", **changes),)
    ran = hsmctl(world, "key", "disable", "db-kek-001", folder=tmp_path)
    assert ran.code == ExitCode.CONFLICT
    assert why in ran.err
    assert world.consoles.cluster.keys == (before,)


def test_keys_of_a_cluster_on_hold_cannot_be_deleted(tmp_path: Path) -> None:
    world, cluster = World(), "cluster-a2b3c4d5e6f"
    hsmctl(world, "sync", "hold", "set", cluster, "--reason", "the only copy", folder=tmp_path)
    words = ("key", "delete", "db-kek-001", "--now", "x", "--confirm", cluster[-6:])
    held = hsmctl(world, *words, folder=tmp_path)
    assert held.code == ExitCode.CONFLICT
    assert "the only copy" in held.err
    assert "sync hold release" in held.err
    assert all(len(world.tokens.held[name]) == len(world.keys) for name in HSMS)


@pytest.mark.parametrize("key", ["data", "rsa", "ec", "hmac"])
def test_a_copy_keeps_its_uses_and_is_proved(world: TokenWorld, key: str) -> None:
    ran = world.ok("key", "copy", key, "--from", "alpha", "--to", "beta", "--confirm", "beta")
    copied = {each.identity: each for each in world.real["beta"].inventory().keys}
    originals = [each for each in world.real["alpha"].inventory().keys if each.identity.label == key.encode()]

    assert "both keys gave the same answer" in ran.out
    assert originals
    for original in originals:
        assert uses(copied[original.identity]) == uses(original)
    assert not any("transport" in name for token in ("alpha", "beta") for name in labels(world, token))
    again = world.run("key", "copy", key, "--from", "alpha", "--to", "beta", "--confirm", "beta")
    assert again.code == ExitCode.CONFLICT


def uses(key: Key) -> set[str]:
    return {*key.attributes} - {"local", "always_sensitive", "never_extractable"}


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (["stays", "--from", "alpha", "--to", "beta"], "it is not extractable"),
        (["data", "--from", "alpha", "--to", "alpha"], "both names mean the same cluster or token"),
        (["data", "--from", "alpha", "--to", "gamma"], "no"),
    ],
)
def test_forbidden_copies_are_refused(world: TokenWorld, words: list[str], why: str) -> None:
    ran = world.run("key", "copy", *words, "--confirm", "alpha")
    assert ran.code in (ExitCode.CONFLICT, ExitCode.USAGE)
    assert why in ran.err


def test_a_change_of_one_half_names_the_other_and_pair_includes_it(world: TokenWorld) -> None:
    private, public = (f"pkcs11:object=both;type={half}" for half in ("private", "public"))
    world.ok("key", "generate", "ec", "--label", "half")
    for words in (("disable", "half"), ("rename", "half", "both"), ("delete", "half", "--now", "x")):
        ran = world.ok("key", *words, "--dry-run")
        assert "the public key half of this pair is not" in ran.out + ran.err
    world.ok("key", "rename", "half", "both", "--pair")
    world.ok("key", "disable", "both", "--pair")
    assert not {*USES} & (attributes(world, private) | attributes(world, public))
    world.ok("key", "enable", public, "--pair")
    world.ok("key", "disable", "both")
    world.ok("key", "enable", "both", "--pair")
    assert {"sign", "verify"} <= attributes(world, private) | attributes(world, public)
    world.ok("key", "set", "both", "sign=false", "verify=false", "--pair")
    assert not {*USES} & (attributes(world, private) | attributes(world, public))
    assert world.run("key", "delete", public, "--pair", "--confirm", "alpha", "--on", "alpha").code == ExitCode.CONFLICT
    ran = world.ok("key", "delete", "both", "--pair", "--now", "x", "--confirm", "alpha")
    assert "delete both halves of both" in ran.out + ran.err
    assert "both" not in labels(world, "alpha")


def test_pair_refuses_to_guess_the_other_half(world: TokenWorld) -> None:
    world.ok("key", "generate", "ec", "--label", "lone")
    token = world.real["alpha"]
    for key in token.objects.find({"label": b"lone"}):
        token.objects.change(key, {"id": b"", "label": b"lone" if "sign" in key.attributes else b"unrelated"})
    ran = world.run("key", "delete", "lone", "--pair", "--now", "x", "--confirm", "alpha", "--on", "alpha")
    assert ran.code == ExitCode.CONFLICT
    assert "cannot find the other half of lone" in ran.err
