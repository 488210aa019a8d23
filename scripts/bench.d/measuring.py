"""What the benchmarks share: the cost of a process, a lab in a scratch folder, and lines about ratios and growth."""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).resolve().parents[2]
HSMCTL, PYTHON = (str(ROOT / ".venv" / "bin" / name) for name in ("hsmctl", "python"))
IMPORT_CLICK = (PYTHON, "-c", "import click")
SEED_KEYS_FOR_10_000 = 8346
"""A pair counts as two keys."""
sys.stdout.reconfigure(line_buffering=True)


class Cost(NamedTuple):
    seconds: float
    cpu: float
    mib: float
    """Peak memory. For a child process Linux reports at least that of the benchmark, about 25 MiB."""

    def __str__(self) -> str:
        return f"{self.seconds:6.2f} s, {self.cpu:6.2f} s of CPU, {self.mib:5,.0f} MiB"


def run(command: Sequence[object], env: Mapping[str, str] | None = None, code: int = 0) -> Cost:
    """The cost of one whole process, which must end with this exit code."""
    words, began = list(map(str, command)), time.perf_counter()
    with tempfile.TemporaryFile() as said:
        process = subprocess.Popen(words, env={**os.environ, **(env or {})}, stdout=said, stderr=said)
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode != code:
            said.seek(0)
            sys.exit(f"{' '.join(words[:3])}: exit {process.returncode}: {said.read().decode()[-800:]}")
        return Cost(time.perf_counter() - began, used.ru_utime + used.ru_stime, used.ru_maxrss / 1024)


def median(costs: Sequence[Cost]) -> Cost:
    return Cost(*map(statistics.median, zip(*costs, strict=True)))


def total(costs: Sequence[Cost], times: int = 1) -> Cost:
    """The cost of running these one after the other, so many times."""
    seconds, cpu, mib = zip(*costs, strict=True)
    return Cost(times * sum(seconds), times * sum(cpu), max(mib))


def show(what: str, cost: Cost, remark: str = "") -> None:
    print(f"  {what:<34}{cost}   {remark}".rstrip())


def show_growth(what: str, size: float, small: Cost, large: Cost) -> None:
    seconds, cpu, mib = (after / before for before, after in zip(small, large, strict=True))
    print(f"  {what}: {size:.1f} x the size takes {seconds:.1f} x the time, {cpu:.1f} x CPU, {mib:.1f} x memory")


class ScratchLab:
    def __init__(self, folder: Path, program: str = HSMCTL) -> None:
        self.folder, self.home = folder, folder / "lab"
        self.program = program
        self.env = {"HSMCTL_LAB_HOME": str(self.home), "HSMCTL_STATE_HOME": f"{folder}/state", "HSMCTL_CONTEXT": "lab"}
        self.clusters: list[str] = []
        self.slow_factor = "0"

    def up(self, **options: int | str) -> Cost:
        """The cost of `lab up`, with the memory of all HSMs."""
        cost = self.run("lab", "up", *(f"--{name.replace('_', '-')}={value}" for name, value in options.items()))
        status = self.data("lab", "status")
        self.env |= status["env"]
        self.clusters = status["clusters"]
        return cost._replace(mib=sum(node["pss_kib"] for node in status["nodes"]) / 1024)

    def use_ordinary_context(self) -> None:
        """From now on, reach the lab as AWS: with a credential helper, and through the client host."""
        (self.folder / "config.toml").write_text(self.output("lab", "context", "prod"))
        (self.folder / "aws").write_text(self.output("lab", "context", "prod", "--aws-profile"))
        self.env = {
            "HSMCTL_LAB_HOME": str(self.home),
            "HSMCTL_STATE_HOME": self.env["HSMCTL_STATE_HOME"],
            "HSMCTL_CONFIG": str(self.folder / "config.toml"),
            "HSMCTL_CONTEXT": "prod",
            "AWS_CONFIG_FILE": str(self.folder / "aws"),
            "AWS_ENDPOINT_URL": self.env["AWS_ENDPOINT_URL"],
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def slow_down(self, factor: str) -> None:
        """Give the lab the delays of a slow account, multiplied by a factor."""
        self.run("lab", "up", "--slow-factor", factor)
        self.slow_factor = factor

    def fresh_runner(self) -> dict[str, str]:
        """The environment of a machine that has the configuration, but an empty home and no state."""
        home = tempfile.mkdtemp(dir=self.folder)
        return {**self.env, "HOME": home, "HSMCTL_STATE_HOME": f"{home}/state"}

    def run(self, *words: str) -> Cost:
        """The cost of a command of hsmctl, with the CPU time of the supervisor and the HSMs."""
        before = self._cpu()
        cost = run([self.program, *words], self.env)
        return cost._replace(cpu=cost.cpu + self._cpu() - before)

    def output(self, *words: str) -> str:
        return subprocess.check_output([self.program, *words], env=os.environ | self.env, text=True)

    def data(self, *words: str) -> dict[str, Any]:
        return json.loads(self.output(*words, "-o", "json"))["data"]

    def _cpu(self) -> float:
        locks = (*self.home.glob("supervisor.lock"), *self.home.glob("nodes/*/lock"))
        stats = (Path("/proc", lock.read_text().split()[0], "stat").read_text() for lock in locks)
        ticks = sum(int(field) for stat in stats for field in stat.rpartition(")")[2].split()[11:15])
        return ticks / os.sysconf("SC_CLK_TCK")


@contextmanager
def scratch_lab(program: str = HSMCTL) -> Iterator[ScratchLab]:
    """A release works only with a lab that it has started, so another release needs its own."""
    with tempfile.TemporaryDirectory(prefix="hsmctl-bench-") as folder:
        lab = ScratchLab(Path(folder), program)
        try:
            yield lab
        finally:
            run([program, "lab", "reset", "--yes"], lab.env)
