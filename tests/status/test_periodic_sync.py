"""An exporter runs the key check, and its metrics name the cause and the HSM."""

import json
import re
import subprocess
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.world import ACCOUNT, CLUSTER, HSMS, NOW, World

from hsmctl.base.errors import Denied, ExitCode
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.status.periodic_sync import PeriodicSyncChecks

KEYS = tuple(
    ReportedKey(reference=f"0x{number:016x}", label=f"key-{number}", coverage="full", owners={"crypto_user": "full"})
    for number in range(5)
)
SERVE = ("metrics", "serve", "--listen", "127.0.0.1:0", "--count", "1")


@pytest.fixture
def world() -> World:
    world = World()
    world.consoles.cluster.keys = (replace(KEYS[0], coverage="inconsistent"), *KEYS[1:])
    world.estate.keys = {HSMS[0]: [5.0] * 30, HSMS[1]: [4.0] * 30, HSMS[2]: [5.0] * 30}
    return world


@pytest.fixture
def prod(world: World, tmp_path: Path) -> Context:
    file = tmp_path / "password"
    file.write_text(world.consoles.cluster.users[HSMS[0]]["crypto_user"].password)
    file.chmod(0o600)
    clients = (ClientEntry(name="app1", host="app1.internal"),)
    return Context(name="prod", clients=clients, user="crypto_user", password=Source(SourceKind.FILE, (str(file),)))


def written(world: World, context: Context, folder: Path, *options: str) -> tuple[str, str]:
    file = folder / "hsmctl.prom"
    ran = hsmctl(world, "metrics", "write", str(file), *options, context=context)
    assert ran.code == ExitCode.OK
    return file.read_text(), ran.err


def series(text: str, name: str) -> list[dict[str, str]]:
    lines = re.findall(rf"(?m)^{name}{{(.*)}} (\S+)$", text)
    return [{**dict(re.findall(r'(\w+)="([^"]*)"', labels)), "value": value} for labels, value in lines]


def key_problems(text: str) -> list[tuple[str, str]]:
    problems = series(text, "hsmctl_problem_level")
    return [(problem["cause"], problem["hsm"]) for problem in problems if problem["topic"] == "keys"]


def test_only_the_key_check_tells_a_missing_key_from_a_gap(world, prod, tmp_path):
    text, _ = written(world, prod, tmp_path)
    assert key_problems(text) == [("lasting-gap", HSMS[1])]
    counts = {count["hsm"]: count["value"] for count in series(text, "hsmctl_hsm_token_keys")}
    assert counts == {HSMS[0]: "5.0", HSMS[1]: "4.0", HSMS[2]: "5.0"}
    text, _ = written(world, prod, tmp_path, "--sync-every", "5m")
    assert key_problems(text) == [("missing", HSMS[1])]


def test_a_check_runs_again_only_after_its_interval(world, prod, tmp_path):
    def last_check() -> str:
        text, _ = written(world, prod, tmp_path, "--sync-every", "5m")
        (sample,) = series(text, "hsmctl_last_sync_check_time_seconds")
        return sample["value"]

    first = last_check()
    world.clock.sleep(240)
    assert last_check() == first
    world.clock.sleep(61)
    assert last_check() != first


@pytest.mark.parametrize(("options", "causes"), [((), ["missing"]), (("--probe-only",), ["lasting-gap"])])
def test_a_server_checks_its_clusters_and_leaves_unprobed_ones_to_others(world, prod, tmp_path, options, causes):
    assert hsmctl(world, *SERVE, "--sync-every", "5m", *options, context=prod).code == ExitCode.OK
    text, _ = written(world, prod, tmp_path)
    assert [cause for cause, _ in key_problems(text)] == causes


@pytest.mark.parametrize(
    ("change", "says"),
    [
        ({"password": Source(SourceKind.PROMPT)}, "the password of crypto_user is not stored"),
        ({"user": ""}, "it has no crypto user"),
    ],
)
def test_a_check_that_cannot_run_says_why_and_does_not_count(world, prod, tmp_path, change, says):
    text, warnings = written(world, replace(prod, **change), tmp_path, "--sync-every", "5m")
    assert f"no sync check of {CLUSTER}: {says}" in warnings
    assert series(text, "hsmctl_last_sync_check_time_seconds") == []


def test_a_password_that_is_not_stored_costs_only_the_keys_of_its_user(world, prod, tmp_path):
    text, warnings = written(world, replace(prod, crypto_users=("app_cu",)), tmp_path, "--sync-every", "5m")
    assert "left out app_cu: its password is not stored" in warnings
    assert [cause for cause, _ in key_problems(text)] == ["missing"]
    assert series(text, "hsmctl_last_key_check_time_seconds") == []


def test_the_file_is_written_although_the_clusters_to_check_cannot_be_listed(world, prod, tmp_path):
    world.aws.error = Denied("no AWS credentials")
    ran = hsmctl(world, "metrics", "write", str(tmp_path / "a.prom"), "--sync-every", "5m", context=prod)
    assert ran.code == ExitCode.UNKNOWN
    assert "hsmctl_place_read" in (tmp_path / "a.prom").read_text()


@pytest.mark.parametrize(("check_code", "job_code"), [(0, 0), (6, 6), (1, 1), (3, 3)])
def test_the_kubernetes_job_fails_unless_the_check_passes(tmp_path, check_code, job_code):
    text = hsmctl(World(), "metrics", "cronjob", "Orders_1").out
    assert "name: hsmctl-sync-check-orders-1-" in text
    command, arguments = (json.loads(re.search(rf" {field}: (.*)", text)[1]) for field in ("command", "args"))
    for folder in ("run/hsmctl", "etc/hsmctl", "opt/hsmctl/bin"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "run/hsmctl/password").touch(0o644)
    (tmp_path / "opt/hsmctl/bin/hsmctl").write_text(f'#!/bin/sh\necho "$@"\nexit {check_code}\n')
    (tmp_path / "opt/hsmctl/bin/hsmctl").chmod(0o700)
    command[2] = command[2].replace(" /", " ./")
    job = subprocess.run([*command, *arguments], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (job.returncode, job.stdout) == (job_code, "sync check --require-keys Orders_1\n")
    assert (tmp_path / "etc/hsmctl/password").stat().st_mode & 0o777 == 0o600


def test_a_schedule_that_is_not_cron_is_refused():
    assert hsmctl(World(), "metrics", "cronjob", "--schedule", "5m").code == ExitCode.USAGE


@pytest.mark.parametrize(("account", "checks"), [(ACCOUNT, 1), ("444455556666", 0)])
def test_only_the_account_of_the_context_is_checked(world, prod, account, checks):
    connection = world.hsmctl(replace(prod, account_id=account))
    reasons = list(connection.use(PeriodicSyncChecks).run_due(timedelta(minutes=5), until=3600))
    assert len(connection.history.checks(CLUSTER, NOW - timedelta(days=1))) == checks
    assert any(account in reason for reason in reasons) == (not checks)
