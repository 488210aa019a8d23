"""What one posture check asks of AWS, and how long it takes, with 1, 10 and 100 clusters in a lab.

One cluster has an HSM, the others are new. Called by `scripts/bench posture`.
"""

import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT))
HSMCTL = str(ROOT / ".venv" / "bin" / "hsmctl")

from hsmctl.base.secret import Secret  # noqa: E402
from hsmctl.base.settings import Flags  # noqa: E402
from hsmctl.base.settings.loader import load  # noqa: E402
from hsmctl.connection import Connection  # noqa: E402
from hsmctl.posture.posture import PostureChecks, PostureOptions  # noqa: E402


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="hsmctl-bench-") as folder:
        os.environ |= {"HSMCTL_LAB_HOME": f"{folder}/lab", "HSMCTL_STATE_HOME": f"{folder}/state"}
        subprocess.run(
            [HSMCTL, "lab", "up", "--hsms", "1", "--delay", "0", "--seed-keys", "0"], check=True, capture_output=True
        )
        try:
            measure()
        finally:
            subprocess.run([HSMCTL, "lab", "reset", "--yes"], check=True, capture_output=True)


def measure() -> None:
    found = subprocess.run([HSMCTL, "lab", "env"], check=True, capture_output=True, text=True).stdout
    os.environ |= dict(re.findall(r"export (\w+)=['\"]?([^'\"\n]+)", found))
    there = 1
    for number in (1, 10, 100):
        plane = connection().aws.plane
        subnets = list(plane.clusters()[0].subnets.values())
        for _ in range(number - there):
            plane.create_cluster(hsm_type="hsm2m.medium", subnets=subnets, mode="FIPS", tags={})
        there = number
        service = connection().for_one_reading()  # as the command does
        began = time.perf_counter()
        report = service.use(PostureChecks).check(PostureOptions(seconds=300))
        took = time.perf_counter() - began
        print(f"{number:3} clusters: {service.aws.requests:4} requests, {took:5.1f} s, {len(report.results):,} results")


def connection() -> Connection:
    return Connection(load(Flags(lab=True), os.environ), lambda _: Secret(""))


if __name__ == "__main__":
    main()
