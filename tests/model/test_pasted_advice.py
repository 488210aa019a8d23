"""No printed command destroys a last copy that appears between printing and pasting.

`support/suggested_commands.py` also fails every test in which a command gets a ready reason that can cost a key.
`support/advice/destructive.py` says why the other destructive verbs are not pasted.
"""

import re
from contextlib import contextmanager
from itertools import product

import pytest
from support.advice.destructive import PASTED_LATE
from support.model import changes
from support.model.faulty_hsm import FAULTS, LAST_COPIES, SETTINGS, lacks_key, with_fault
from support.model.timeline import MINUTE

pytestmark = [pytest.mark.extended, pytest.mark.release(share=0.15)]

DELETION = re.compile(
    rf"hsmctl ((?:{'|'.join(PASTED_LATE)})"
    r"(?: (?:hsm-\w+|cluster-\w+|orders|\w{26}))*(?: --[\w-]+(?: '[^']*'| \w[\w-]*)?)*)"
)
CHECKS = ("sync check orders", "sync check orders --via each-hsm", "status orders", "status orders --all")


def found(scene):
    return ""


def added(scene):
    return scene.change("hsm add orders --allow-degraded failed").out


def interrupted(scene):
    def kill_after_purchase(_kind, fields):
        scene.cloud.mishaps.dies = int(fields.get("action") == "wait-hsm")

    scene.cloud.after_record = kill_after_purchase
    scene.change(scene.repair_line)
    scene.cloud.after_record = lambda *_: None
    return ""


def abandoned(scene):
    interrupted(scene)
    (operation,) = changes.open_operations(scene)
    return scene.run(f"operation abandon {operation['operation_id']} --reason x").out


@contextmanager
def advised(fault, setting, stage):
    """Yield the scene, and each command that can delete an HSM and needs no reason of the operator's."""
    with with_fault(fault, setting) as scene:
        printed = scene.run(CHECKS[0]).out + stage(scene)
        scene.cloud.timeline.sleep(20 * MINUTE)
        for line in (*CHECKS, f"hsm replace {scene.faulty} --dry-run", f"hsm remove {scene.faulty} --dry-run"):
            ran = scene.run(f"{line} -o json")
            printed += ran.out + ran.err
        yield scene, sorted({line for line in DELETION.findall(printed) if not re.search(r" (REASON|N)\b", line)})


@pytest.mark.sample(law=9, cases=["lacks_key-key store-added"])
@pytest.mark.parametrize(
    ("fault", "setting", "stage"),
    [
        pytest.param(*incident, marks=() if incident == (lacks_key, "key store", added) else pytest.mark.slow)
        for incident in product(FAULTS, SETTINGS, (found, added, interrupted, abandoned))
        if incident[:2] != (lacks_key, "key store") or incident[2] in (found, added)  # that repair is refused at once
    ],
)
def test_no_advice_destroys_a_later_last_copy(fault, setting, stage):
    with advised(fault, setting, stage) as (_, lines):
        assert lines
    for position, leave in product(range(len(lines)), LAST_COPIES):
        with advised(fault, setting, stage) as (scene, lines):
            scene.run("sync hold release orders --reason repaired")
            for hsm_id in re.findall(r"hsm-\w+", lines[position])[:1] or [scene.faulty]:
                leave(scene.cluster, hsm_id)
            ran = scene.change(re.sub(r" --context \w+", "", lines[position]))
            assert scene.lost_items == [], f"{lines[position]}: {leave.__name__}\n{ran.err}"


@pytest.mark.parametrize("stage", [added, interrupted])
def test_without_a_last_copy_the_same_advice_deletes_the_hsm(stage):
    with advised(lacks_key, "plain", stage) as (scene, lines):
        for line in lines:
            scene.change(line)
        assert list(scene.cluster.former_hsms) == [scene.faulty], lines


def test_a_repair_that_is_abandoned_before_its_deletion_advises_its_repetition():
    def kill_once_joined(*_):
        scene.cloud.mishaps.dies = int(len(scene.cluster.hsms) == 4)

    with with_fault(lacks_key, "plain") as scene:
        scene.cloud.after_record = kill_once_joined
        scene.change(scene.repair_line)
        scene.cloud.after_record = lambda *_: None
        (operation,) = changes.open_operations(scene)
        (line,) = DELETION.findall(scene.run(f"operation abandon {operation['operation_id']} --reason x").out)
        ran = scene.change(re.sub(r" --context \w+", "", line))
        assert list(scene.cluster.former_hsms) == [scene.faulty], line + ran.err
