"""Every change names all that it lacks in its first answer, before it does anything."""

import pytest
from change.test_every_pause import _tokens  # noqa: F401 - a fixture
from support.changes.scenes import SCENES
from support.changes.unattended import UnattendedJob
from support.changes.world_state import state_of
from support.key.clones import CLONE
from support.world import CLUSTER, HSMS

from hsmctl.base.errors import ExitCode
from hsmctl.change.rules.operation import operations

pytestmark = pytest.mark.extended

PLAN_NEEDS_PASSWORD = "the keys cannot be read without the password, and only a plan says what else they need"
THIRD_TRY = {
    "key copy data --from alpha --to beta [real]": PLAN_NEEDS_PASSWORD,
    "key delete data": PLAN_NEEDS_PASSWORD,
    "key delete data [lab]": PLAN_NEEDS_PASSWORD,
    "key set kek trusted=true": PLAN_NEEDS_PASSWORD,
    "cluster activate [empty]": "the plan depends on where the passwords are saved, and only a plan is confirmed",
}
"""The changes that succeed only at the third try, and why."""
NEEDS_MORE = {
    f"hsm replace {HSMS[0]} --repair": (
        ExitCode.PARTIAL,
        "the new HSM is urgent and needs no password; the plan says that the old one may be kept",
    ),
    f"key copy data --replicate --from {CLUSTER} --to {CLONE} [clones]": (
        ExitCode.USAGE,
        "the admin's password may differ in the clone, so it is typed unless each cluster has its own setting",
    ),
}
"""The changes that do not succeed with what their answers ask for, with the exit code that they come to, and why."""
CHANGES = [scene for scene in SCENES if not scene.refusal]


def test_only_changes_are_excused():
    assert {*THIRD_TRY, *NEEDS_MORE} <= {*map(str, CHANGES)}


@pytest.mark.parametrize("scene", CHANGES, ids=str)
def test_the_second_try_succeeds(scene, tmp_path):
    with scene.set_up(tmp_path / "world") as world:
        job = UnattendedJob(world, scene.line)
        before = state_of(world), len(operations(world.journal.records()))
        ran = job.run()
        for _ in range(2 if str(scene) in THIRD_TRY else 1):
            if ran.code == ExitCode.OK and str(scene) not in THIRD_TRY:
                break
            assert ran.code != ExitCode.OK
            assert (state_of(world), len(operations(world.journal.records()))) == before, ran.err
            job.give(ran.err)
            ran = job.run()
    code, _ = NEEDS_MORE.get(str(scene), (ExitCode.OK, ""))
    assert ran.code == code, ran.err


@pytest.mark.parametrize("scene", [scene for scene in SCENES if scene.refusal], ids=str)
def test_a_refused_change_is_refused_whatever_else_it_lacks(scene, tmp_path):
    with scene.set_up(tmp_path / "world") as world:
        before = state_of(world)
        ran = UnattendedJob(world, scene.line).run()
        assert state_of(world) == before
    assert ran.code in (ExitCode.USAGE, ExitCode.DENIED, ExitCode.CONFLICT), ran.err
