"""Every change has a plan that reads at a glance."""

import math

import pytest
from support.changes.scenes import SCENES, RealTokens, run

from hsmctl.base.text_format import with_short_paths
from hsmctl.change.rules.operation import operations
from hsmctl.change.rules.plan import LONGEST_HEADING

COLUMNS = 80
ROWS = 24


@pytest.fixture(scope="module")
def _tokens(tmp_path_factory):
    with RealTokens.opened(tmp_path_factory.mktemp("tokens")):
        yield


@pytest.mark.extended
@pytest.mark.usefixtures("_tokens")
@pytest.mark.parametrize("scene", [scene for scene in SCENES if not scene.refusal], ids=str)
def test_each_step_is_one_short_line_and_the_plan_fits_a_small_terminal(scene, tmp_path):
    """`test_every_change.py` makes sure that the scenes have every kind of step."""
    with scene.set_up(tmp_path / "scene") as world:
        ran = run(world, scene.line)
        plans = [operation.plan for operation in operations(world.journal.records())]
    headings = [step.heading for plan in plans for step in plan.steps]
    assert [heading for heading in headings if len(heading) > LONGEST_HEADING] == []
    shown_plan = ran.err.partition("\noperation ")[0] if plans else ""
    assert sum(math.ceil(len(line) / COLUMNS) for line in shown_plan.splitlines()) < ROWS, shown_plan


@pytest.mark.parametrize(
    ("width", "shown"),
    [
        (49, "write my/key to /opt/cloudhsm/etc/customerCA.crt"),
        (40, "write my/key to …/etc/customerCA.crt"),
        (10, "write my/key to …/customerCA.crt"),
    ],
)
def test_a_long_step_loses_folders_but_no_name(width, shown):
    assert with_short_paths("write my/key to /opt/cloudhsm/etc/customerCA.crt", width) == shown


def test_the_folded_plan_of_a_new_cluster_shows_what_cannot_be_changed_later(tmp_path):
    scene = next(scene for scene in SCENES if scene.line.startswith("cluster up orders") and not scene.refusal)
    with scene.set_up(tmp_path / "scene") as world:
        plan = run(world, "cluster up orders --hsms 3 --mode non_fips --dry-run").out
    assert "(hsm2m.medium, NON_FIPS)" in plan
    assert "sign the HSM's CSR: the context's CA" in plan
    assert sum(math.ceil(len(line) / COLUMNS) for line in plan.splitlines()) <= ROWS, plan
