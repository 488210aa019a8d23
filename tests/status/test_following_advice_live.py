"""An operator who only runs what hsmctl prints repairs the cluster. tests/slow/test_advice.py has every fault."""

import pytest
from support.advice.follower import printed_steps
from support.advice.incident import follow_incident
from support.advice.two_clusters import two_clusters

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def lab():
    with two_clusters("peering") as lab:
        yield lab


@pytest.mark.parametrize(
    ("fault", "side", "repair"),
    [("key-missing", -1, "--repair"), ("node-down", -1, "--repair"), ("net-group", 0, "client add app1")],
)
def test_the_advice_repairs_a_fault(lab, fault, side, repair):
    follower = follow_incident(lab, [fault], side)
    assert not follower.handed_on, follower.transcript
    assert any(repair in step for step in follower.steps), follower.transcript


def test_a_host_that_was_never_seen_is_not_allowed_into_the_other_cluster(lab):
    lab.restore()
    for path in (lab.folder / "state").rglob("history.sqlite*"):
        path.unlink()
    ((step,),) = printed_steps(lab.run("hsmctl status --context prod").text)
    command = step.splitlines()[-1]
    assert command.startswith("hsmctl client check app1")
    lab.run(command)
    assert lab.run("hsmctl status --context prod").code == 0
    explained = lab.run("hsmctl net explain billing --client app1 --context prod").text
    assert "app1 serves" in explained
    assert "client add" not in explained
