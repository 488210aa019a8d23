"""`cluster up --hsms 3` in a lab whose every state change takes its time, against the chain of those waits.

The chain is CreateCluster, the first HSM, InitializeCluster, and the two other HSMs side by side: four delays. In AWS
it takes a quarter of an hour, and hsmctl's own work is the same there: `scripts/bench up 240` is AWS's scale.
"""

import json
import sys
from datetime import datetime

from measuring import scratch_lab, show

WAITS = 4
POLL_SECONDS = 0.05


def main() -> None:
    delay = float(sys.argv[1]) if sys.argv[1:] else 60.0
    print(f"cluster up with delays of {delay:g} s (goal 1.1 x the chain of waits)")
    with scratch_lab() as lab:
        lab.run("lab", "up", "--empty", f"--delay={delay:g}s")
        cost = lab.run("cluster", "up", "orders", "--hsms", "3", "--confirm", "orders")
        records = [json.loads(line) for line in (lab.folder / "state" / "journal.jsonl").read_text().splitlines()]
    show("3 HSMs", cost, f"{cost.seconds / (WAITS * delay):.2f} x {WAITS * delay:g} s")

    def moment(name: str, value: str) -> datetime:
        return next(datetime.fromisoformat(record["at"]) for record in records if record.get(name) == value)

    late = (moment("action", "activate") - moment("what", "InitializeCluster accepted")).total_seconds() - delay
    print(f"  activation starts {late:.2f} s after INITIALIZED; a poll is {POLL_SECONDS} s in the lab and 15 s in AWS")


if __name__ == "__main__":
    main()
