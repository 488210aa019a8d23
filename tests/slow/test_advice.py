"""For every fault of the lab, and for pairs, the printed advice ends in a healthy lab or names who must act."""

import random
from collections import defaultdict

import pytest
from support.advice.incident import NO_SINGLE_READING, follow_incident
from support.advice.two_clusters import two_clusters

from hsmctl.lab.faults.fault import KINDS
from hsmctl.lab.faults.network import NET_FAULTS

pytestmark = pytest.mark.slow

# fmt: off
HANDED_ON = {
    "hsm-stuck", "hsm-failed", "clone-source", "key-different", "user-password", "quorum-value", "mtls-demanded",
    "certificate-wrong", "certificate-expired", "cloud-throttled", "cloud-failing", "region-down", "kms-denied",
    "metrics-denied", "trail-denied", "logs-denied", "net-tunnel", "net-tunnels", "net-bgp", "net-certificate",
    NO_SINGLE_READING,
}
"""All others must end in a healthy lab."""
# fmt: on
BESIDE = {
    "hsm-stuck": "node-down",
    "hsm-failed": "node-down",
    "clone-source": "key-missing",
    NO_SINGLE_READING: "key-missing",
}
"""Faults that show only during the repair of another."""
FIRST_OF_PAIR = ("key-missing", "key-attribute", "user-missing", "user-locked", "user-mfa")
SECOND_OF_PAIR = ("node-down", "hsm-degraded", "client-stale", "client-ca", "net-acl", "net-group", "metrics-gaps")


def network_of(fault):
    networks = NET_FAULTS[fault].codes if fault in NET_FAULTS else ["peering"]
    return "peering" if "peering" in networks else str(next(iter(networks)))


def follow_all(network, incidents):
    """Follows each side of a choice; `-s` prints the figures."""
    endings = defaultdict(list)
    failures = []
    most_steps = 0
    with two_clusters(network) as lab:
        for faults in incidents:
            name = "+".join(faults)
            try:
                follower = follow_incident(lab, faults)
                assert not follower.handed_on or HANDED_ON.intersection(faults), follower.transcript
                if follower.saw_a_choice:
                    follow_incident(lab, faults, side=0)
            except AssertionError as failure:
                failures.append(f"{name}: {failure}")
                continue
            most_steps = max(most_steps, len(follower.steps))
            if follower.handed_on:
                endings["handed on"].append(name)
            else:
                endings["repaired" if follower.steps else "no alarm"].append(name)
    for ending, names in endings.items():
        print(f"{len(names)} {ending}: {', '.join(names)}")  # noqa: T201
    print(f"at most {most_steps} steps")  # noqa: T201
    return failures


@pytest.mark.parametrize("network", sorted(set(map(network_of, KINDS))))
def test_every_fault(network):
    faults = [fault for fault in (*KINDS, NO_SINGLE_READING) if network_of(fault) == network]
    failures = follow_all(network, [[fault, BESIDE[fault]] if fault in BESIDE else [fault] for fault in faults])
    assert not failures, "\n".join(failures)


def test_pairs_of_faults(request):
    pairs = [[first, second] for first in FIRST_OF_PAIR for second in SECOND_OF_PAIR]
    chosen = random.Random(request.config.getoption("--seed")).sample(pairs, 6)
    failures = follow_all("peering", chosen)
    assert not failures, "\n".join(failures)
