"""`status` after a year of checks every five minutes, against the same after one day.

AWS and the bucket are in memory, and the state folder is real. The observation and the history entry of a real check
are stored again for every five minutes, and once a day a key is missing. Storing the year takes minutes.

    scripts/bench memory [DAYS]
"""

import statistics
import sys
import tempfile
import time
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))

from support.command_run import hsmctl
from support.state.team_world import SHARED, TeamWorld
from support.sync.busy_days import CONTEXT
from support.world import CLUSTER, NOW

from hsmctl.base.settings import Context
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.state.remember import store

TEAM = replace(CONTEXT, state=SHARED.state)
KEYS = tuple(ReportedKey(reference=hex(number), label=f"key-{number}", coverage="full") for number in range(1, 201))
RUNS = 31


def checked_for(days: int, folder: Path) -> TeamWorld:
    world = TeamWorld()
    local = world.hsmctl(CONTEXT, folder=folder).history
    for day in range(days):
        for first_key in (replace(KEYS[0], coverage="inconsistent"), KEYS[0]):
            world.consoles.cluster.keys = (first_key, *KEYS[1:])
            hsmctl(world, "sync", "check", context=CONTEXT, folder=folder)
            world.clock.sleep(300)
        check = local.checks(CLUSTER, NOW + timedelta(days=day))[-1]
        observation = local.memory(CLUSTER).observations[-1]
        repeated = []
        for _ in range(286):
            repeated.append(replace(observation, at=world.clock.now()))
            local.record(replace(check, at=world.clock.now()), frozenset())
            world.clock.sleep(300)
        store(local, CLUSTER, repeated)
    return world


def status_seconds(world: TeamWorld, context: Context, folder: Path) -> float:
    began = time.process_time()
    output = hsmctl(world, "status", "-o", "json", context=context, folder=folder).out
    if "last sync check: No differences" not in output:
        sys.exit(f"status does not show the last check: {output}")
    return time.process_time() - began


def main() -> None:
    days = int(sys.argv[1]) if sys.argv[1:] else 365
    with tempfile.TemporaryDirectory(prefix="hsmctl-bench-") as scratch:
        folders = [Path(scratch, "day"), Path(scratch, "year")]
        worlds = [checked_for(1, folders[0]), checked_for(days, folders[1])]
        for name, context in (("own state", CONTEXT), ("shared state", TEAM)):
            machines = list(zip(worlds, folders, strict=True))
            for world, folder in machines if context.state else ():
                hsmctl(world, "team", "status", context=context, folder=folder)  # uploads the history
            runs = [[status_seconds(world, context, folder) for world, folder in machines] for _ in range(RUNS)]
            day, year = map(statistics.median, zip(*runs, strict=True))
            print(f"{name}: {day * 1000:.0f} ms of CPU after a day, {year * 1000:.0f} after {days}: {year / day:.2f} x")


if __name__ == "__main__":
    main()
