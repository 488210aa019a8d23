"""Two machines share one cluster and one lab's S3: races for the lock, SIGKILL at every write, and an outage of S3.

A machine is a home folder. What was bought and deleted is counted in the lab's CloudTrail.
"""

import atexit
import math
import os
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from multiprocessing import get_context
from pathlib import Path

import pytest
from slow.interruptions import before_request, die
from slow.lab_records import requests
from support.forked_runs import ANY, KILLED, data, hsmctl, own_lab, shell

pytestmark = pytest.mark.slow
ADD = "hsm add --zone us-east-1a"


def machine(name: str, *interruptions: Callable[[], object]) -> Callable[[], None]:
    """Prepares a command to run on this machine."""

    def prepare() -> None:
        home = Path(name).absolute()
        os.environ.update(HOME=str(home), HSMCTL_STATE_HOME=f"{home}/state", HSMCTL_CONFIG=f"{home}/config.toml")
        for interruption in interruptions:
            interruption()

    return prepare


ALICE, BOB, CAROL = machine("alice"), machine("bob"), machine("carol")


@pytest.fixture
def cluster() -> Iterator[str]:
    """A cluster with shared state. After the test, a third machine verifies the journal."""
    with own_lab("--hsms 2 --seed-keys 1"):
        found = data("cluster list", "[0].cluster_id")
        os.environ["HSMCTL_SHARED_STATE"] = "s3://hsmctl-lab/team"
        hsmctl("team status", ANY, prepare=ALICE)
        yield found
        hsmctl("journal verify", prepare=CAROL)


def test_a_race_for_the_lock_has_one_winner(cluster: str, scale: float) -> None:
    races = math.ceil(200 * scale)
    with ThreadPoolExecutor(2) as pool:
        for number in range(races):
            barrier = get_context("fork").Barrier(2, timeout=120)
            assert sorted(pool.map(partial(race, cluster, number, barrier), ("alice", "bob"))) == [0, 5]
    assert requests("TagResource").total() == races


def race(cluster: str, number: int, barrier, name: str) -> int:
    """Both ask for the lock at the same moment; the winner changes the cluster only when the loser has ended."""

    def in_step() -> None:
        results = count(1)

        def wait_once(_: object = None) -> None:
            if next(results) == 1:
                barrier.wait()

        before_write(1, barrier.wait)
        before_request("*.TagResource", wait_once)
        atexit.register(wait_once)

    return hsmctl(f"cluster tag {cluster} race={name}-{number}", ANY, prepare=machine(name, in_step)).code


def test_another_machine_finishes_a_change_that_was_killed_before_any_write(cluster: str, scale: float) -> None:
    for write in count(1, math.ceil(1 / scale)):
        adding = killed_at(write, ADD, cluster, "CreateHsm")
        extra = data("hsm list", "[?zone == 'us-east-1a'] | [0].hsm_id", prepare=BOB)
        remove = f"hsm remove {extra} --confirm {cluster[-6:]} --allow-unequal new"
        removing = killed_at(write, remove, cluster, "DeleteHsm")
        if not (adding or removing):
            break
    assert write > 1, "no change was killed"


def killed_at(write: int, line: str, cluster: str, request: str) -> bool:
    """Alice dies before this write to S3, and Bob finishes; False if the change has fewer writes."""
    before = changes()
    code = hsmctl(line, (0, KILLED), prepare=machine("alice", partial(before_write, write, die))).code
    if write == 5 and request == "CreateHsm":
        while not all(data("team status", "locks[].expired", ANY, prepare=BOB)):
            time.sleep(10)
    else:
        hsmctl(f"team unlock {cluster} --reason killed", ANY, prepare=BOB)
    if not resume(cluster) and changes() == before:
        hsmctl(line, prepare=BOB)
    assert changes() - before == {request: 1}
    assert data("operation list", prepare=ALICE) == []
    return code == KILLED


def test_s3_fails_after_an_hsm_is_created_and_before_that_is_recorded(cluster: str) -> None:
    before = changes()
    outage = partial(before_write, 5, lambda: shell("hsmctl lab fault inject s3-down"))
    hsmctl(ADD, [3], prepare=machine("alice", outage))
    for line in ("hsm list", "sync check", "operation list"):
        hsmctl(line, prepare=BOB)
    hsmctl("sync hold list", [3], prepare=BOB)
    assert data("status", "clusters", ANY, prepare=BOB)
    generate = "key generate AES --size 256 --label urgent"
    hsmctl(generate, [3], "team offline", prepare=BOB)
    hsmctl("team offline --reason outage", prepare=BOB)
    hsmctl(generate, prepare=BOB)
    hsmctl("lab fault clear --all")
    hsmctl(f"team unlock {cluster} --reason outage", ANY, prepare=BOB)
    assert resume(cluster) == 1
    assert changes() - before == {"CreateHsm": 1}
    assert [data("team online", "unsent", prepare=each) for each in (ALICE, BOB)] == [0, 0]
    assert data("operation list", prepare=ALICE) == []


def before_write(number: int, call: Callable[[], object]) -> None:
    """Call this before one of the command's writes to S3."""
    writes = count(1)
    before_request("s3.PutObject", lambda _: next(writes) == number and call())


def resume(cluster: str) -> int:
    """Bob resumes all open operations; returns their number."""
    operations = data("operation list", "[].operation_id", ANY, prepare=BOB)
    for operation in operations:
        hsmctl(f"operation resume {operation} --confirm {cluster[-6:]}", prepare=BOB)
    return len(operations)


def changes() -> Counter[str]:
    return requests("CreateHsm", "DeleteHsm", "TagResource")
