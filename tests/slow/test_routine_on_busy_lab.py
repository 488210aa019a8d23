"""The manual's scheduled lines stay quiet on a busy lab with a key store, while another machine does twenty jobs."""

import os
import shlex
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle

import pytest
from support.forked_runs import ANY, hsmctl
from support.healthy.checks import CRON_LINE, NAGIOS_LINES
from support.lab.rehearsal import rehearsal
from support.routine.watch import EXPORTER

from hsmctl.cluster.rules.count_gaps import SETTLED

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
_COUNTED_SECONDS = SETTLED.total_seconds() + 120
"""A few minutes of a new HSM's counts cannot tell a key that is being copied from a missing one, and stop a removal."""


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


def test_scheduled_lines_are_quiet_during_twenty_jobs():
    options = "--hsms 2 --seed-keys 2 --workload --copy-time 10s --delay 10"
    with rehearsal(options) as lab, ThreadPoolExecutor(1) as pool:
        lab.add_settings(f'state = "s3://hsmctl-lab/team"\npasswords.billing = {{ file = "{lab.folder}/billing" }}')
        lab.add_settings('count_only_users = ["batch_cu"]')
        for line in ("kms store create orders", "kms store connect orders", "kms key create orders --alias invoices"):
            hsmctl(line)
        ids = {noun: hsmctl(f"{noun} list -o name").out.split()[0] for noun in ("cluster", "hsm", "backup")}
        stop = threading.Event()
        watching = pool.submit(monitor, lab.folder, stop)
        counted_at = 0.0
        try:
            for job in JOBS:
                say(job)
                if job.startswith("hsm remove"):
                    time.sleep(max(0, counted_at - time.monotonic()))
                do_job(job.format(**ids, end=ids["cluster"][-6:]))
                if job.startswith("hsm add"):
                    counted_at = time.monotonic() + _COUNTED_SECONDS
        finally:
            stop.set()
        runs = watching.result()
        say(f"{len(JOBS)} jobs, {len(runs)} scheduled runs")
        assert [ran.args for ran in runs if ran.returncode] == []
