"""The manual's scheduled lines stay quiet on a busy lab with a key store, while another machine does twenty jobs."""

import os
import shlex
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from itertools import cycle

import boto3
import pytest
from support.forked_runs import ANY, hsmctl
from support.healthy.checks import CRON_LINE, NAGIOS_LINES
from support.lab.rehearsal import rehearsal
from support.routine.watch import EXPORTER

from hsmctl.lab.commands import _require_supervisor
from hsmctl.lab.folder import LabFolder

pytestmark = pytest.mark.slow

SCHEDULED = (CRON_LINE, *NAGIOS_LINES, EXPORTER, "status --all")
JOBS = (
    "hsm add --update-clients",
    "key generate aes --label data",
    "key generate ec --label signer",
    "user create billing --role crypto-user",
    "key share data --with billing",
    "key rotate data --rename-old data-old",
    "key disable data-old",
    "key delete data-old --now retired --confirm {end}",
    "key rename data archive",
    "key unshare archive --with billing",
    "user change-password billing --confirm {end}",
    "cluster tag {cluster} owner=payments",
    "backup retain {backup}",
    "backup release {backup}",
    "kms key create orders --alias receipts",
    "kms key disable receipts",
    "kms key enable receipts",
    "client configure --all",
    "hsm remove {hsm} --update-clients --confirm {end}",
    "cluster modify --retention 60 --confirm {end}",
)
_PAUSE_SECONDS = 2
_MOST_REPEATS = 20
_COPY_SECONDS = 10


def say(text: str) -> None:
    print(text, flush=True)  # noqa: T201 - shown with -s


def monitor(folder, stop: threading.Event) -> list[subprocess.CompletedProcess]:
    """Run the scheduled lines in turn until `stop` is set, and then each once more."""
    environ = os.environ | {"HSMCTL_STATE_HOME": str(folder / "monitor")}

    def run(line: str) -> subprocess.CompletedProcess:
        ran = subprocess.run(["hsmctl", *shlex.split(line)], env=environ, capture_output=True, text=True, check=False)
        say(f"  {line} -> {ran.returncode} {ran.stdout + ran.stderr if ran.returncode else ''}")
        return ran

    runs = []
    lines = cycle(SCHEDULED)
    while not stop.wait(_PAUSE_SECONDS):
        runs.append(run(next(lines)))
    return [*runs, *map(run, SCHEDULED)]


def do_job(line: str) -> None:
    """CloudHSM changes no password while a monitor is logged in with it. No other job may be refused."""
    for _ in range(_MOST_REPEATS):
        ended = hsmctl(line, ANY, seconds=1800)
        if not ended.code:
            return
        assert "if a sync check was running, repeat the command" in ended.text, ended.text
        say("  repeating it")
    pytest.fail(ended.text)


def let_counts_settle(folder, cluster_id: str) -> None:
    """Stop the applications, and wait until their last key is counted on every HSM.

    A few minutes of counts cannot tell a key that is being copied from a missing one, so either stops a deletion.
    """
    _require_supervisor(LabFolder(folder / "lab")).call("stop_workload")
    copied_at = datetime.now(UTC) + timedelta(seconds=_COPY_SECONDS)
    first_minute = copied_at.replace(second=0, microsecond=0) + timedelta(minutes=1)
    end = first_minute + timedelta(minutes=10)
    hsm_ids = hsmctl("hsm list -o name").out.split()
    cloudwatch = boto3.Session().client("cloudwatch")
    while True:
        counts = {hsm_id: last_count(cloudwatch, cluster_id, hsm_id, first_minute) for hsm_id in hsm_ids}
        if None not in counts.values() and len(set(counts.values())) == 1:
            return
        assert datetime.now(UTC) < end, f"the counts stay different: {counts}"
        time.sleep(_PAUSE_SECONDS)


def last_count(cloudwatch, cluster_id: str, hsm_id: str, since: datetime) -> float | None:
    """Return an HSM's newest count of a full minute since then. The cluster's statistics hide a missing value."""
    end = datetime.now(UTC).replace(second=0, microsecond=0)
    if end <= since:
        return None
    points = cloudwatch.get_metric_statistics(
        Namespace="AWS/CloudHSM",
        MetricName="HsmKeysTokenOccupied",
        Dimensions=[{"Name": "ClusterId", "Value": cluster_id}, {"Name": "HsmId", "Value": hsm_id}],
        StartTime=since,
        EndTime=end,
        Period=60,
        Statistics=["Maximum"],
    )["Datapoints"]
    return max(points, key=lambda point: point["Timestamp"])["Maximum"] if points else None


def test_scheduled_lines_are_quiet_during_twenty_jobs():
    options = f"--hsms 2 --seed-keys 2 --workload --copy-time {_COPY_SECONDS}s --delay 10"
    with rehearsal(options) as lab, ThreadPoolExecutor(1) as pool:
        lab.add_settings(f'state = "s3://hsmctl-lab/team"\npasswords.billing = {{ file = "{lab.folder}/billing" }}')
        lab.add_settings('count_only_users = ["batch_cu"]')
        for line in ("kms store create orders", "kms store connect orders", "kms key create orders --alias invoices"):
            hsmctl(line)
        ids = {noun: hsmctl(f"{noun} list -o name").out.split()[0] for noun in ("cluster", "hsm", "backup")}
        stop = threading.Event()
        watching = pool.submit(monitor, lab.folder, stop)
        try:
            for job in JOBS:
                say(job)
                if job.startswith("hsm remove"):
                    let_counts_settle(lab.folder, ids["cluster"])
                do_job(job.format(**ids, end=ids["cluster"][-6:]))
        finally:
            stop.set()
        runs = watching.result()
        say(f"{len(JOBS)} jobs, {len(runs)} scheduled runs")
        assert [ran.args for ran in runs if ran.returncode] == []
