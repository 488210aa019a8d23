"""The advice about a host that has left the context can be followed."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.state.remembered import memory_of
from support.world import CLUSTER, NOW, three_hsms
from support.world_faults import FAULTS, healthy

from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import PastProbe
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.status import cluster_status


@pytest.mark.parametrize("fault", ["client-ca", "client-stale"])
def test_the_problem_of_a_removed_host_ends_with_the_advised_dismissal(fault):
    world = healthy()
    FAULTS[fault](world)
    hsmctl(world, "client", "check")
    context = replace(world.context, clients=())
    dismiss = f"sync dismiss app1 --reason retired --cluster {CLUSTER}"
    assert f"next: hsmctl {dismiss}" in hsmctl(world, "status", context=context).out
    assert hsmctl(world, *dismiss.split(), context=context).code == 0
    assert hsmctl(world, "status", context=context).code == 0


def test_the_failed_probe_of_a_removed_host_is_not_for_scripts_to_dismiss():
    hsm = three_hsms().hsms[0]
    probe = PastProbe(
        client="app1", hsm_id=hsm.hsm_id, address=hsm.address, at=NOW, verdict=NetVerdict.BLOCKED, answer="", why=""
    )
    (problem,) = cluster_status(Facts(cluster=three_hsms(), at=NOW, memory=memory_of(probe.to_observation()))).problems
    assert "sync dismiss app1" in problem.remedy.suggestion.command
    assert not problem.remedy.fix
