"""The comparison alone: 32 replicas of 16,666 keys, and of ten times as many.

Each case runs in its own process, so the memory is its peak and includes the inventories. Times are the median of five
alternating runs. As after reading a lab, equal keys share one object and all replicas list them in one order, unless
a case says otherwise.

    scripts/bench compare instructions    counts the work with valgrind, without the effect of the processor's caches
"""

import gc
import os
import random
import re
import resource
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ProcessPoolExecutor
from datetime import UTC, datetime
from functools import partial

from measuring import Cost, median, show, show_growth

from hsmctl.base.evidence import Ok
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.token.rules.key import Identity, Key, Material, MaterialKind, ObjectClass
from hsmctl.token.rules.replica import Inventory, Reading, Replica

REPLICAS, KEYS, ROUNDS = 32, 16_666, 5
SIZES = KEYS, 10 * KEYS
ORDERS = {"one order": {}, "32 orders": {"shuffled": True}}
FLAGS = frozenset({"token", "sensitive", "encrypt", "decrypt"})
type Result = tuple[Cost, float, int]
"""The cost of a comparison, its time divided by that of its peer, and the number of keys that differ."""


def main() -> None:
    print(f"compare {REPLICAS} replicas (goal 1 s and 200 MiB for {KEYS:,} keys)")
    for what, how in ORDERS.items():
        small, large = cases({f"{count:,} keys, {what}": partial(measured, count, **how) for count in SIZES})
        show_growth(what, 10, small, large)
    cases(
        {
            "10 missing on each": partial(measured, KEYS, missing=10),
            "no shared objects": partial(measured, KEYS, shared=False),
        }
    )


def count_instructions() -> None:
    for what in ORDERS:
        small, large = (instructions(count, what) for count in SIZES)
        print(f"{what}: {small:,} instructions; 10 x the keys: {large:,}, {large / small:.2f} x as many")


def instructions(count: int, order: str) -> int:
    valgrind = ["valgrind", "--tool=cachegrind", "--cache-sim=no", "--cachegrind-out-file=/dev/null"]
    command = [*valgrind, sys.executable, __file__, "counted", str(count), order]
    said = subprocess.run(command, capture_output=True, check=True).stderr
    before, after = (int(each.replace(b",", b"")) for each in re.findall(rb"I +refs: +([\d,]+)", said))
    return after - before


def counted(count: int, order: str) -> None:
    """End one process before the comparison and one after it; valgrind prints the count of each."""
    readings = prepared(count, **ORDERS[order])
    if os.fork():
        os.wait()
        compare(readings)
    os._exit(0)


def prepared(count: int, *, missing: int = 0, shared: bool = True, shuffled: bool = False) -> list[Reading]:
    common = keys(count) if shared else None
    readings = [reading(number, common or keys(count), missing, shuffled=shuffled) for number in range(REPLICAS)]
    gc.collect()  # or the comparison would pay for searching the objects of this preparation
    return readings


def cases(named: Mapping[str, Callable[[], Result]]) -> list[Cost]:
    rounds = [[apart(case) for case in named.values()] for _ in range(ROUNDS)]
    costs = []
    for what, results in zip(named, zip(*rounds, strict=True), strict=True):
        runs, ratios, differ = zip(*results, strict=True)
        costs.append(median(runs))
        show(what, costs[-1], f"{statistics.median(ratios):.2f} x intersecting sets of the names; {differ[0]} differ")
    return costs


def apart(case: Callable[[], Result]) -> Result:
    with ProcessPoolExecutor(1) as process:
        return process.submit(case).result()


def measured(count: int, **how: int) -> Result:
    readings = prepared(count, **how)
    began, worked = time.perf_counter(), time.process_time()
    report = compare(readings)
    ended, peak = time.perf_counter(), resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    cost = Cost(ended - began, time.process_time() - worked, peak)
    set.intersection(*({key.identity for key in each.outcome.value.keys} for each in readings))
    return cost, cost.seconds / (time.perf_counter() - ended), len(report.differences)


def keys(count: int) -> list[Key]:
    return [
        Key(
            identity=Identity(ObjectClass.SECRET, number.to_bytes(4), b"key-%d" % number),
            key_type="AES",
            bits=256,
            attributes=FLAGS,
            material=Material(MaterialKind.CHECK_VALUE, number.to_bytes(3)),
        )
        for number in random.Random(0).sample(range(count), count)  # noqa: S311 - an order, not a secret
    ]


def reading(number: int, every: list[Key], missing: int, *, shuffled: bool) -> Reading:
    chance, held = random.Random(number), every.copy()  # noqa: S311 - an order, not a secret
    if shuffled:
        chance.shuffle(held)
    for _ in range(missing):
        del held[chance.randrange(len(held))]
    inventory = Inventory(keys=tuple(held), taken_at=datetime.now(UTC), user="u", total=len(held))
    return Reading(Replica(name=f"hsm-{number:02}"), Ok(inventory))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["instructions"]:
            count_instructions()
        case ["counted", count, order]:
            counted(int(count), order)
        case _:
            main()
