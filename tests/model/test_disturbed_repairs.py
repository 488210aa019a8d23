"""Whatever happens at any step of `hsm replace --repair`, it loses no key or user and buys at most one HSM."""

import re
from contextlib import ExitStack
from itertools import count, product

import pytest
from support.full_disk import full_disk
from support.model import changes
from support.model.cloud import Mishaps
from support.model.faulty_hsm import FAULTS, LAST_COPIES, SETTINGS, is_dead, lacks_key, last_key_of_kms, with_fault
from support.model.timeline import MINUTE

pytestmark = [pytest.mark.extended, pytest.mark.release(share=0.15)]

SHORT_FORM = {(lacks_key, "plain"), (is_dead, "key store")}
INCIDENTS = [
    pytest.param(*incident, marks=() if incident in SHORT_FORM else pytest.mark.slow)
    for incident in product(FAULTS, SETTINGS)
    if incident != (lacks_key, "key store")  # without proof, that repair is refused at once
]


def at_each_record(fault, setting, disturb):
    """Yield the scene after a repair that was disturbed at its first record in the journal, its second, and so on."""
    for position in count(1):
        with with_fault(fault, setting) as scene:
            scene.records = []

            def note(kind, fields, position=position):
                scene.records.append((kind, fields.get("action")))
                if len(scene.records) == position:
                    disturb(scene)

            scene.cloud.after_record = note
            scene.change(scene.repair_line)
            if len(scene.records) < position:
                assert position > 6, "the repair does not get under way"
                return
            yield scene
            assert scene.lost_items == [], scene.records[:position]
            assert len(scene.cloud.purchases) <= 1, scene.records[:position]


def repeat(scene):
    scene.cloud.timeline.sleep(10 * MINUTE)
    return scene.change(scene.repair_line)


def resume(scene):
    for operation in changes.open_operations(scene):
        changes.resume_operation(scene, operation, Mishaps())


def kill(scene):
    scene.cloud.mishaps.dies = 1


def is_before_deletion(scene):
    return ("step-started", "delete-hsm") not in scene.records


@pytest.mark.parametrize("go_on", [resume, pytest.param(changes.abandon, marks=pytest.mark.slow)])
@pytest.mark.parametrize(("fault", "setting"), INCIDENTS)
def test_a_killed_repair_is_finished(fault, setting, go_on):
    for scene in at_each_record(fault, setting, kill):
        go_on(scene)
        ran = repeat(scene)
        if go_on is changes.abandon and not scene.cloud.purchases:  # nobody has found out that its order was never sent
            added = scene.change(re.search(r"hsmctl (hsm add .*)", ran.err)[1])
            assert added.code == 0, added.err
            ran = repeat(scene)
        is_kept = fault is is_dead or setting == "key store"
        assert (scene.faulty in scene.cluster.hsms) is is_kept, ran.err
        assert len(scene.cluster.hsms) == 3 + is_kept, ran.err
        assert not changes.open_operations(scene)


@pytest.mark.slow
@pytest.mark.parametrize("mishap", ["full disk", "Ctrl-C", "lost AWS"])
def test_a_repair_that_keeps_an_hsm_resumes_after_any_mishap(mishap):
    def disturb(scene):
        if mishap == "Ctrl-C":
            raise KeyboardInterrupt
        if mishap == "full disk":
            disk.enter_context(full_disk())
        else:
            scene.cloud.mishaps.silent = 10_000

    with ExitStack() as disk:
        for scene in at_each_record(is_dead, "plain", disturb):
            disk.close()
            resume(scene)
            ran = repeat(scene)
            assert scene.faulty in scene.cluster.hsms
            assert len(scene.cluster.hsms) == 4, ran.err
            assert not changes.open_operations(scene)


@pytest.mark.parametrize(("fault", "setting"), INCIDENTS)
def test_an_hsm_that_comes_in_its_place_on_another_interface_stays(fault, setting):
    def replace_hsm(scene):
        scene.stranger = None
        if scene.faulty in scene.cluster.hsms:
            scene.cloud.replace_hsm(scene.cluster.cluster_id, scene.faulty)
            scene.stranger = list(scene.cluster.hsms)[-1]

    for scene in at_each_record(fault, setting, replace_hsm):
        resume(scene)
        repeat(scene)
        assert next(iter(scene.cluster.former_hsms)) == scene.faulty
        assert len(scene.cluster.hsms) == 3
        assert scene.stranger is None or scene.stranger in scene.cluster.hsms
        assert not changes.open_operations(scene)


@pytest.mark.parametrize(
    "setting", [pytest.param(setting, marks=pytest.mark.slow) for setting in SETTINGS if setting != "key store"]
)
def test_a_killed_repair_deletes_nothing_if_the_new_hsm_lacks_the_key_too(setting):
    def lacks_key_in_backup_too(scene):
        lacks_key(scene)
        scene.cluster.backed_up_hsm = scene.cluster.hsms[scene.faulty]

    for scene in at_each_record(lacks_key_in_backup_too, setting, kill):
        resume(scene)
        repeat(scene)
        assert not scene.cluster.former_hsms


@pytest.mark.parametrize(
    "leave", [pytest.param(leave, marks=() if leave is last_key_of_kms else pytest.mark.slow) for leave in LAST_COPIES]
)
@pytest.mark.parametrize(("fault", "setting"), INCIDENTS)
def test_a_last_copy_that_appears_is_kept(fault, setting, leave):
    def leave_last_copy(scene):
        if is_before_deletion(scene):
            leave(scene.cluster, scene.faulty)

    for scene in at_each_record(fault, setting, leave_last_copy):
        repeat(scene)
