"""Proves that attributes and sharing of a key are repaired after the cluster is put on hold, the key value never."""

from dataclasses import replace
from getpass import getuser
from pathlib import Path

import pytest
from support.changes.meanwhile import Pause, interrupt
from support.changes.scenes import run
from support.command_run import Ran, hsmctl
from support.world import CLUSTER, World

from hsmctl.base.errors import ExitCode
from hsmctl.change.storage import Hold
from hsmctl.host.rules.reported import ReportedKey

REFERENCE = "0x00000000001a2b3c"
KEY = ReportedKey(
    reference=REFERENCE,
    label="kek",
    coverage="full",
    owners={"crypto_user": "full"},
    shared={"app_cu": "inconsistent"},
    differing=("wrap",),
    attributes={"label": "kek", "key-reference": REFERENCE, "wrap": "inconsistent", "sign": True},
)


def world(key: ReportedKey = KEY) -> World:
    made = World()
    made.consoles.cluster.keys = (key,)
    return made


def repair(made: World, folder: Path, *words: str) -> Ran:
    return hsmctl(made, "sync", "repair", *words, folder=folder)


def test_an_attribute_is_set_everywhere_once_the_cluster_is_held(tmp_path: Path) -> None:
    made = world(replace(KEY, shared={}))
    ran = repair(made, tmp_path, "kek", "--set", "wrap=true", "-o", "json")
    assert ran.code == ExitCode.OK
    assert ran.err.index(f"1 put {CLUSTER} on hold") < ran.err.index(f"2 set wrap of kek ({REFERENCE}) to true")
    (key,) = made.consoles.cluster.keys
    assert (key.attributes["wrap"], key.differing) == (True, ())
    assert "HSMs disagree about a key" in hsmctl(made, "sync", "hold", "list", folder=tmp_path).out
    assert repair(made, tmp_path, "kek", "--set", "wrap=true").code == ExitCode.CONFLICT  # they agree now


@pytest.mark.parametrize(("option", "left"), [("--share", {"app_cu": "full"}), ("--unshare", {})])
def test_sharing_is_mended_one_way_or_the_other(option: str, left: dict[str, str], tmp_path: Path) -> None:
    made = world(replace(KEY, differing=()))
    assert repair(made, tmp_path, REFERENCE, option, "app_cu").code == ExitCode.OK
    assert made.consoles.cluster.keys[0].shared == left


def test_what_is_mended_halfway_is_said(tmp_path: Path) -> None:
    ran = repair(world(), tmp_path, "kek", "--share", "app_cu")
    assert ran.code == ExitCode.PARTIAL
    assert "HSMs still disagree: wrap" in ran.err


def test_a_key_that_differs_in_two_ways_is_repaired_by_two_commands(tmp_path: Path) -> None:
    two_differences = world()
    repair(two_differences, tmp_path, "kek", "--share", "app_cu")
    assert repair(two_differences, tmp_path, "kek", "--set", "wrap=true").code == ExitCode.OK


@pytest.mark.parametrize(
    ("key", "words", "code", "says"),
    [
        (
            replace(KEY, coverage="inconsistent"),
            ("--set", "wrap=true"),
            ExitCode.CONFLICT,
            "does not repair key material",
        ),
        (replace(KEY, manage_quorum=2), ("--set", "wrap=true"), ExitCode.CONFLICT, "needs 2 approvals"),
        (KEY, ("--set", "sign=true"), ExitCode.CONFLICT, "the HSMs agree: true"),
        (KEY, ("--set", "extractable=true"), ExitCode.USAGE, "this attribute cannot be repaired"),
        (KEY, ("--set", "check-value=0x00"), ExitCode.USAGE, "this attribute cannot be repaired"),
        (KEY, ("--share", "other"), ExitCode.CONFLICT, "not with them"),
        (KEY, (), ExitCode.USAGE, "exactly one repair is needed"),
    ],
)
def test_nothing_else_is_touched(
    key: ReportedKey, words: tuple[str, ...], code: ExitCode, says: str, tmp_path: Path
) -> None:
    made = world(key)
    ran = repair(made, tmp_path, "kek", *words)
    assert ran.code == code
    assert says in ran.err
    assert made.consoles.cluster.keys == (key,)
    assert hsmctl(made, "sync", "hold", "list", folder=tmp_path).out == ""


def test_a_label_is_set_unless_an_unrelated_key_has_it(tmp_path: Path) -> None:
    made = world(replace(KEY, label="", shared={}, differing=("label",)))
    made.consoles.cluster.keys += (replace(KEY, reference="0x9", differing=(), attributes={"label": "taken"}),)
    assert "already in use" in repair(made, tmp_path, REFERENCE, "--set", "label=taken").err
    assert repair(made, tmp_path, REFERENCE, "--set", "label=free").code == ExitCode.OK
    assert made.consoles.cluster.keys[0].label == "free"


def repair_after(cause, made: World, folder: Path, options: str) -> Ran:
    """Repair the key; `cause` is called between the plan and its start."""
    made.folder = folder
    return run(made, f"sync repair kek {options}", Pause(cause))


@pytest.mark.parametrize(
    ("options", "shared", "code"),
    [
        ("--set wrap=true", {}, ExitCode.CONFLICT),
        ("--set wrap=false", {}, ExitCode.OK),
        ("--share app_cu", {}, ExitCode.CONFLICT),
        ("--unshare app_cu", {}, ExitCode.OK),
        ("--unshare app_cu", {"app_cu": "full"}, ExitCode.CONFLICT),
    ],
)
def test_a_colleagues_repair_is_not_reversed(options: str, shared, code: ExitCode, tmp_path: Path) -> None:
    made = world()
    repaired = (replace(KEY, differing=(), shared=shared, attributes={**KEY.attributes, "wrap": False}),)
    ran = repair_after(lambda: setattr(made.consoles.cluster, "keys", repaired), made, tmp_path, options)
    assert ran.code == code, ran.err
    assert made.consoles.cluster.keys == repaired


def test_a_colleagues_hold_is_used_and_its_release_is_not_advised(tmp_path: Path) -> None:
    made = world(replace(KEY, shared={}))
    hold = Hold(cluster_id=CLUSTER, reason="audit", set_at=made.clock.now(), set_by="a colleague")
    ran = repair_after(lambda: made.hsmctl(folder=tmp_path).holds.put(hold), made, tmp_path, "--set wrap=true")
    assert ran.code == ExitCode.OK, ran.err
    assert "sync hold release" not in ran.out


@pytest.mark.parametrize(("user", "reason"), [(getuser(), "kek differs"), ("a colleague", "HSMs disagree about a key")])
def test_the_release_of_an_earlier_hold_of_the_operator_or_a_repair_is_advised(user, reason, tmp_path: Path) -> None:
    made = world(replace(KEY, shared={}))
    made.hsmctl(folder=tmp_path).holds.put(
        Hold(cluster_id=CLUSTER, reason=reason, set_at=made.clock.now(), set_by=user)
    )
    assert "release" in repair(made, tmp_path, "kek", "--set", "wrap=true", "-o", "json").document["data"]["found"]


@pytest.mark.parametrize(("label", "code"), [("Mine", ExitCode.OK), ("theirs", ExitCode.CONFLICT)])
def test_a_label_that_a_colleague_has_settled_is_kept(label: str, code: ExitCode, tmp_path: Path) -> None:
    made = world(replace(KEY, shared={}, differing=("label",)))
    repaired = (replace(KEY, differing=(), shared={}, label=label),)
    ran = repair_after(lambda: setattr(made.consoles.cluster, "keys", repaired), made, tmp_path, "--set label=Mine")
    assert ran.code == code, ran.err


def test_the_release_of_its_own_hold_is_advised(tmp_path: Path) -> None:
    assert "sync hold release" in repair(world(replace(KEY, shared={})), tmp_path, "kek", "--set", "wrap=true").out


@pytest.mark.parametrize("change", [None, {"coverage": "inconsistent"}, {"owners": {"crypto_user": "inconsistent"}}])
def test_a_key_that_is_not_seen_whole_afterwards_is_not_called_repaired(change, tmp_path: Path) -> None:
    made = world(replace(KEY, shared={}))
    made.folder = tmp_path
    resume = interrupt(made, "sync repair kek --set wrap=true", number=3)
    cluster = made.consoles.cluster
    cluster.keys = (replace(cluster.keys[0], **change),) if change else ()
    assert run(made, resume).code == ExitCode.PARTIAL


def test_only_the_owner_begins_a_repair(tmp_path: Path) -> None:
    made = world(replace(KEY, owners={"ann": "full"}, shared={"crypto_user": "full"}))
    assert "--crypto-user ann" in repair(made, tmp_path, "kek", "--set", "wrap=true").err
    assert hsmctl(made, "sync", "hold", "list", folder=tmp_path).out == ""


def test_a_key_whose_owner_is_not_reported_is_repaired(tmp_path: Path) -> None:
    ran = repair(world(replace(KEY, owners={}, shared={})), tmp_path, "kek", "--set", "wrap=true")
    assert ran.code == ExitCode.OK, ran.err
