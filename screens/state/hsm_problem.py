"""What is wrong with one HSM, in a few words: its keys, its state in AWS, and findings of `hsmctl status`."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

from hsmctl.screens.state.cluster_problems import problems_of
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.problem import Problem
from hsmctl.screens.state.short_names import state_word
from hsmctl.screens.state.sync_check import SyncCheck

from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.status.rules.cluster_findings import of_hsms
from hsmctl.status.rules.finding import StatusTopic


def hsm_problem(cluster: Cluster, name: str, fleet: FleetState) -> str:
    """Return everything that is wrong; empty if nothing is known."""
    sources = _of_service(cluster, name), _of_keys(name, fleet.check(cluster)), _of_status(cluster, name, fleet)
    return " · ".join(dict.fromkeys(chain.from_iterable(sources)))


def problems_of_hsm(cluster: Cluster, name: str, fleet: FleetState) -> list[Problem]:
    """Return the cluster's problems that concern this HSM, worst first."""
    return [problem for problem in problems_of(cluster, fleet) if name in problem.hsms]


def _of_service(cluster: Cluster, name: str) -> Iterator[str]:
    """State and message from AWS, if the HSM is not ACTIVE."""
    hsm = next((hsm for hsm in cluster.hsms if hsm.hsm_id == name), None)
    if hsm is not None and hsm.state is not HsmState.ACTIVE:
        yield f"{state_word(hsm.state)} {hsm.message}".strip()


def _of_keys(name: str, check: SyncCheck) -> Iterator[str]:
    """Differences in its keys, or why they could not be read."""
    if check.judgement and name in check.judgement.reasons:
        yield check.judgement.reasons[name]


def _of_status(cluster: Cluster, name: str, fleet: FleetState) -> Iterator[str]:
    """Findings of `hsmctl status`, such as an unhealthy HSM in CloudWatch."""
    told = fleet.statuses.get(cluster.cluster_id)
    of_state = set(of_hsms(told.cluster)) if told else ()
    for each in told.problems if told else ():
        if each.topic is StatusTopic.HSM and each.about == name and each not in of_state:
            yield each.brief
