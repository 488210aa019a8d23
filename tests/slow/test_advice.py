"""For every fault of the lab, and for pairs, the printed advice ends in a healthy lab or names who must act."""

import random
from collections import defaultdict
from contextlib import ExitStack
from functools import lru_cache

import pytest
from support.advice.causes import SCENES_BY_CAUSE, expiring_anchor
from support.advice.incident import follow_incident
from support.advice.scenes import NO_SINGLE_READING, STRICT_CLIENTS
from support.advice.two_clusters import two_clusters

from hsmctl.lab.faults.fault import KINDS
from hsmctl.lab.faults.network import NET_FAULTS

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("advice"), pytest.mark.release(share=0.1)]

# fmt: off
HANDED_ON = {
    "hsm-stuck", "hsm-failed", "clone-source", "key-different", "user-password", "quorum-value", "mtls-demanded",
    "certificate-wrong", "certificate-expired", "cloud-throttled", "cloud-failing", "region-down", "kms-denied",
    "metrics-denied", "trail-denied", "logs-denied", "net-tunnel", "net-tunnels", "net-bgp", "net-certificate",
    "region-denied", "create-denied",
    "cloud-slow", "csr-swapped", "s3-down", "kms-failing", "subnet-full", "subnet-deleted", NO_SINGLE_READING,
}
"""All others must end in a healthy lab."""
# fmt: on
BESIDE = {
    **dict.fromkeys((kind for kind in KINDS if kind.startswith("create-")), "node-down"),
    "hsm-stuck": "node-down",
    "hsm-failed": "node-down",
    "clone-source": "key-missing",
    "client-strict-list": "key-missing",
    "client-strict-hash": "key-missing",
    NO_SINGLE_READING: "key-missing",
}
"""Faults that show only during the repair of another."""
PAIRS = 6
FIRST_OF_PAIR = ("key-missing", "key-attribute", "user-missing", "user-locked", "user-mfa")
SECOND_OF_PAIR = ("node-down", "hsm-degraded", "client-stale", "client-ca", "net-acl", "net-group", "metrics-gaps")


def network_of(fault):
    networks = NET_FAULTS[fault].codes if fault in NET_FAULTS else ["peering"]
    return "peering" if "peering" in networks else str(next(iter(networks)))


@pytest.fixture(scope="module")
def lab_on():
    """Gives the lab of a network; one runs at a time."""
    with ExitStack() as running:

        @lru_cache(maxsize=1)
        def start(network):
            running.close()
            return running.enter_context(two_clusters(network))

        yield start


@pytest.fixture(scope="module")
def steps_by_ending():
    """`-s` prints the figures."""
    endings = defaultdict(dict)
    yield endings
    for ending, steps in endings.items():
        print(f"\n{len(steps)} {ending}, in at most {max(steps.values())} steps: {', '.join(steps)}")  # noqa: T201


def follow_each_side(lab, faults):
    follower = follow_incident(lab, faults)
    assert not follower.handed_on or HANDED_ON.intersection(faults), follower.transcript
    if follower.saw_a_choice:
        follow_incident(lab, faults, side=0)
    return follower


@pytest.mark.parametrize(
    ("cause", "name"), [(cause, name) for cause in SCENES_BY_CAUSE for name in SCENES_BY_CAUSE[cause]]
)
def test_the_application_works_after_the_step_of_each_cause(lab_on, cause, name):
    follower = SCENES_BY_CAUSE[cause][name](lab_on("peering"))
    assert cause in follower.causes, follower.transcript
    assert follower.changed_the_lab, follower.transcript


def test_the_application_notices_a_missing_restart(lab_on):
    with pytest.raises(AssertionError, match="has lost its connection"):
        expiring_anchor(lab_on("peering"), restarts=False)


@pytest.mark.parametrize("number", range(PAIRS))
def test_pairs_of_faults(lab_on, steps_by_ending, request, number):
    pairs = [[first, second] for first in FIRST_OF_PAIR for second in SECOND_OF_PAIR]
    faults = random.Random(request.config.getoption("--seed")).sample(pairs, PAIRS)[number]
    follower = follow_each_side(lab_on("peering"), faults)
    steps_by_ending[f"pairs {follower.ending}"]["+".join(faults)] = len(follower.steps)


@pytest.mark.parametrize("client", STRICT_CLIENTS)
def test_a_key_is_repaired_although_its_user_cannot_list_any(lab_on, client):
    follow_each_side(lab_on("peering"), [client, "key-missing"])


@pytest.mark.parametrize(
    "fault", sorted([*KINDS, NO_SINGLE_READING], key=lambda fault: (network_of(fault) != "peering", network_of(fault)))
)
def test_every_fault(lab_on, steps_by_ending, fault):
    faults = [fault, BESIDE[fault]] if fault in BESIDE else [fault]
    follower = follow_each_side(lab_on(network_of(fault)), faults)
    steps_by_ending[follower.ending][fault] = len(follower.steps)
