"""Commands end within a second of their --timeout while AWS is slow, the HSMs are frozen or the client host hangs."""

import math
from collections.abc import Iterator, Sequence

import pytest
from support.forked_runs import ANY, CLIENT, Ended, data, hsmctl, own_lab

pytestmark = pytest.mark.slow
LIMIT = 5
TRIES = 3
BROKEN = (2, 70)
CANARY_CLEANUP = 30
"""The seconds that `sync canary` may take after its time limit, to delete its key."""
OF_AWS = (
    *("cluster list", "cluster show", "cluster wait --for active", "cluster init status", "cluster tag lab a=b"),
    *("hsm list", "hsm wait", "hsm add --dry-run", "backup list", "backup check", "timeline", "doctor", "status"),
    *("net explain", "net exposure", "net collect --out net.json", "metrics write lab.prom"),
)
OF_CLIENTS = (
    *("status --host", "sync check", "user list", "user create bob --role admin --dry-run", "quorum status"),
    *("mtls status", "client check", "client fix app1 --dry-run", "net probe", "posture check", "key lint"),
)
OF_HSMS = (
    *("sync check --via lab-node", "sync watch --count 1", "sync canary --count 1", "sync evidence --out e.json"),
    *("key list", "key rename db-kek-000 other --dry-run", "token list"),
)


@pytest.fixture(autouse=True)
def _lab() -> Iterator[None]:
    with own_lab("--hsms 2 --zones 2 --seed-keys 3"):
        yield


def test_while_aws_does_not_answer(scale: float) -> None:
    hsmctl("lab fault inject cloud-slow --seconds 60")
    assert late((*OF_AWS, *OF_CLIENTS, *OF_HSMS), scale) == {}


def test_while_aws_is_slow_and_the_hsms_are_frozen(scale: float) -> None:
    for hsm in data("hsm list", "[].hsm_id"):
        hsmctl(f"lab fault inject node-frozen --hsm {hsm}")
    hsmctl("lab fault inject cloud-slow --seconds 1.5")
    assert late((*OF_AWS, *OF_CLIENTS, *OF_HSMS), scale) == {}


def test_while_cloudhsm_cli_hangs(scale: float) -> None:
    (CLIENT / "bin/cloudhsm-cli").write_text("#!/bin/sh\ntrap '' HUP TERM\nexec sleep 40\n")
    assert late(OF_CLIENTS, scale) == {}


def late(lines: Sequence[str], scale: float) -> dict[str, str]:
    """The commands that end too late, with a usage error or as a bug."""
    runs = {line: timed(line) for line in lines[:: math.ceil(1 / scale)]}
    return {
        line: f"exit {ended.code} after {ended.seconds:.1f} s: {ended.err[:200]}"
        for line, ended in runs.items()
        if is_late(line, ended) or ended.code in BROKEN
    }


def timed(line: str) -> Ended:
    """A busy machine delays a run now and then; a command that ignores its limit is late every time."""
    for _ in range(TRIES):
        ended = hsmctl(f"{line} --timeout {LIMIT}", ANY)
        if not is_late(line, ended) or ended.code in BROKEN:
            break
    return ended


def is_late(line: str, ended: Ended) -> bool:
    return ended.seconds > LIMIT + 1 + CANARY_CLEANUP * ("canary" in line)
