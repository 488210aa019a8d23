"""Every network fault in every network of the lab: `net explain` names it, and `net probe` meets what it predicts.

Only the HSMs that a fault concerns are affected. Before the fault and after it is cleared, every HSM is reachable.
The printed fixes, run with the AWS CLI, repair every fault that a command can repair.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from support.forked_runs import data, hsmctl, own_lab
from support.lab.printed_fixes import run_printed_fixes

from hsmctl.lab.faults.fault import KINDS
from hsmctl.lab.faults.network import NET_FAULTS
from hsmctl.lab.network.address_plan import Topology

pytestmark = pytest.mark.slow


@dataclass(frozen=True)
class Expected:
    """What is said of an HSM."""

    verdict: str = "reachable"
    answer: str = "open_tls_server"
    code: str | None = None


HEALTHY = Expected()
NO_COMMAND_REPAIRS = ("net-tunnel", "net-tunnels", "net-bgp", "net-certificate")
"""These are repaired on the customer's routers and proxies."""
ROUNDS = {"net-peering-deleted": 2}
"""The commands that accept a new peering and route to it need its id."""


@pytest.fixture(params=list(Topology), ids=str)
def network(request: pytest.FixtureRequest) -> Iterator[Topology]:
    with own_lab(f"--network {request.param} --hsms 3 --zones 3 --seed-keys 0"):
        yield request.param


def test_each_fault_is_explained_and_met(network: Topology) -> None:
    check(HEALTHY)
    for name, expected in faults(network):
        hsm = data("hsm list", "[-1].hsm_id") if "hsm" in KINDS[name].takes else ""
        hsmctl(f"lab fault inject {name} {hsm and f'--hsm {hsm}'}")
        check(expected, hsm)
        hsmctl("lab fault clear --all")
        check(HEALTHY)


def test_each_printed_fix_repairs_its_fault(network: Topology) -> None:
    for name, _ in faults(network):
        if name in NO_COMMAND_REPAIRS:
            continue
        hsm = data("hsm list", "[-1].hsm_id") if "hsm" in KINDS[name].takes and not KINDS[name].anywhere else ""
        hsmctl(f"lab fault inject {name} {hsm and f'--hsm {hsm}'}")
        for _ in range(ROUNDS.get(name, 1)):
            run_printed_fixes()
        check(HEALTHY)
        hsmctl("lab fault clear --all")


def faults(network: Topology) -> Iterator[tuple[str, Expected]]:
    """The faults that are possible in a network, and what is said of an HSM that they concern."""
    for name, fault in NET_FAULTS.items():
        if code := fault.codes.get(network):
            degraded = code.severity == "degraded"
            yield name, Expected("degraded", code=code) if degraded else Expected("blocked", "timed_out", code)
    yield "net-certificate", Expected(answer="open_tls_untrusted")


def check(expected: Expected, hsm: str = "") -> None:
    """Both commands say this of the HSM, or of all, and that the others are healthy."""
    explained, probed = (
        {row["hsm"]: row for row in data(f"net {verb}", "pairs", (0, 1, 3, 6))} for verb in ("explain", "probe")
    )
    assert len(explained) == 3
    for name, row in explained.items():
        here = expected if hsm in ("", name) else HEALTHY
        assert (row["verdict"], probed[name]["answer"]) == (here.verdict, here.answer), name
        assert here.code in (None, *(found["code"] for found in row["findings"])), name
