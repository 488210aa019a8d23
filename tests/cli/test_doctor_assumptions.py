"""Tests that `doctor` tells which assumptions about CloudHSM hold, and that its report names nothing."""

import json
import re
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support.command_run import Ran, hsmctl
from support.sync.applications import context_with_passwords, hold_keys, owned_key
from support.world import ACCOUNT, CLUSTER, HSMS, World, aws_context

from hsmctl.app.assumptions.aws import judge_metric_period
from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import Denied, ExitCode, Unreachable
from hsmctl.base.manual_pages import MANUAL
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.cluster.rules.audit_log import parse_audit_entry
from hsmctl.host.io.cli_answers import UnknownFormat


@pytest.fixture
def world() -> World:
    made = World()
    made.estate.others |= {"HsmUsersAvailable": 1020.0, "HsmSessionCount": 2.0}
    return made


def doctor(world: World, folder: Path, *words: str, password: str | None = None) -> Ran:
    source = Source(SourceKind.PROMPT)
    if password is not None:
        (folder / "password").touch(mode=0o600)
        (folder / "password").write_text(password)
        source = Source(SourceKind.FILE, (str(folder / "password"),))
    token = TokenEntry(name=HSMS[0], module="/lib/libcloudhsm_pkcs11.so", cluster=CLUSTER, password=source)
    context = replace(aws_context(), password=source, tokens=(token,))
    return hsmctl(world, "doctor", "-o", "json", *words, context=context, folder=folder / "state")


def results(ran: Ran) -> dict[str, tuple[str, str]]:
    rows = (row for row in ran.document["data"] if row["what"].startswith("assumption "))
    return {row["what"].removeprefix("assumption "): (row["level"], row["says"]) for row in rows}


def test_every_assumption_that_the_manual_gives_to_doctor_is_tested(world: World, tmp_path: Path) -> None:
    ran = doctor(world, tmp_path)
    listed = re.findall(r"^\| ([\w-]+) \|.*\| `doctor`[^|]*\|$", (MANUAL / "assumptions.md").read_text(), re.M)
    assert (ran.code, sorted(results(ran))) == (ExitCode.OK, sorted(listed))
    assert results(ran)["metrics"][0] == results(ran)["cli-answers"][0] == "ok"
    assert (world.consoles.cluster.attempts, world.tokens.used, world.journal.written) == ([], [], [])
    assert results(doctor(world, tmp_path, "--no-assumptions")) == {}


@pytest.mark.parametrize(("stream", "is_foreign"), [(CLUSTER, False), ("other", True)])
def test_the_stream_of_certificates_is_expected(world: World, tmp_path: Path, stream: str, is_foreign: bool) -> None:
    world.audit.logs[stream] = []
    _, says = results(doctor(world, tmp_path, "--assumptions"))["audit-log"]
    assert ("not named after an HSM" in says) == is_foreign


def log_entry(world, opcode, fields):
    usecs = int(world.clock.now().timestamp()) * 1_000_000
    head = f"Time: x, usecs:{usecs}\nSequence No : 0x1\nOpcode : {opcode} (0x1)\nResponse : 0:HSM Return: SUCCESS"
    world.audit.logs[HSMS[0]] = [parse_audit_entry(f"{head}\n{fields}")]


def test_the_report_names_an_audit_field_that_came_in_place_of_a_known_one(world: World, tmp_path: Path) -> None:
    log_entry(world, "CN_DELETE_USER", "Subject : alice")
    ran = doctor(world, tmp_path, "--out", str(tmp_path / "report.json"))
    report = (tmp_path / "report.json").read_text()
    (row,) = json.loads(report)["audit_log"]
    assert ran.code == ExitCode.NO
    assert row["fields"].endswith("Subject")
    assert row["hsmctl_finds_no"] == ["user name in User Name or Target User Name"]
    assert "alice" not in report


def test_a_key_pair_with_one_handle_fails(world: World, tmp_path: Path) -> None:
    log_entry(world, "CN_GENERATE_KEY_PAIR", "Object Handle : 7\nPublic Key Handle : 8")
    assert "only one readable key handle" in results(doctor(world, tmp_path))["audit-log"][1]


def test_a_metric_that_no_hsm_reports_fails(world: World, tmp_path: Path) -> None:
    del world.estate.others["HsmUsersAvailable"]
    ran = doctor(world, tmp_path)
    assert (ran.code, results(ran)["metrics"][0]) == (ExitCode.NO, "bad")
    assert "HsmUsersAvailable (3 of 3 HSMs)" in results(ran)["metrics"][1]


def test_an_answer_in_an_unknown_format_fails(world: World, tmp_path: Path) -> None:
    world.consoles.cluster.down["app1"] = UnknownFormat("user list: unreadable answer")
    ran = doctor(world, tmp_path)
    assert ran.code == ExitCode.NO
    assert results(ran)["cli-interactive"][0] == "bad"


def test_a_refused_password_is_not_tried_on_the_library(world: World, tmp_path: Path) -> None:
    found = results(doctor(world, tmp_path, password="wrong horse"))
    assert world.consoles.cluster.attempts == ["crypto_user"]
    assert found["mechanisms"] == ("unknown", "not tested: the login failed; see cli-keys")


@pytest.mark.parametrize(("lists_keys", "level"), [(True, "ok"), (False, "warn")])
def test_whether_an_admin_lists_every_key_is_tested_and_fails_nothing(world, tmp_path, lists_keys, level):
    hold_keys(world, owned_key(1, "own", "crypto_user"), owned_key(2, "cards", "payments"))
    world.consoles.cluster.admin_lists_keys = lists_keys
    context = context_with_passwords(tmp_path, "admin")
    out = tmp_path / "report.json"
    ran = hsmctl(world, "doctor", "-o", "json", "--out", str(out), context=context, folder=tmp_path / "state")
    assert ran.code == ExitCode.OK
    assert results(ran)["admin-keys"][0] == level
    assert "Covers 1 of 2 keys. 1 key of payments was" in results(ran)["cli-keys"][1]
    assert "payments" not in out.read_text()


def test_the_report_has_the_denied_action_but_no_name_or_id(world: World, tmp_path: Path) -> None:
    why = f"arn:aws:iam::{ACCOUNT}:user/alice may not read {CLUSTER}"
    world.estate.keys_error = Denied("cloudwatch:GetMetricData denied", why)
    world.consoles.cluster.down["app1"] = Unreachable("app1.example.com", "10.1.2.3 timed out")
    ran = doctor(world, tmp_path, "--out", str(tmp_path / "report.json"), password="correct horse")
    report = (tmp_path / "report.json").read_text()

    assert "alice" in results(ran)["metrics"][1]
    assert "cloudwatch:GetMetricData" in json.loads(report)["assumptions"][0]["says"]
    names = (ACCOUNT, CLUSTER, *HSMS, "alice", "app1", "10.1.2.3", "prod", "crypto_user", "horse", str(tmp_path))
    assert [name for name in names if name in report] == []
    assert doctor(world, tmp_path, "--out", str(tmp_path / "report.json")).code == ExitCode.OK


def test_a_degraded_cluster_is_tested(world: World, tmp_path: Path) -> None:
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], state=ClusterState.DEGRADED)
    assert results(doctor(world, tmp_path))["metrics"][0] == "ok"


@pytest.mark.parametrize(
    ("words", "code"),
    [((), ExitCode.OK), (("--assumptions",), ExitCode.UNKNOWN), (("--cluster", CLUSTER), ExitCode.UNKNOWN)],
)
def test_tests_that_were_asked_for_and_could_not_run_are_no_pass(
    world: World, tmp_path: Path, words: tuple[str, ...], code: ExitCode
) -> None:
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], state=ClusterState.UNINITIALIZED)
    assert doctor(world, tmp_path, *words).code == code


def test_a_service_control_policy_is_not_called_iam(world: World, tmp_path: Path) -> None:
    world.estate.keys_error = Denied("cloudwatch:GetMetricData denied", "an explicit deny in a service control policy")
    _, says = results(doctor(world, tmp_path))["permissions"]
    assert says == "IAM denies ec2:Describe; a service control policy denies cloudwatch:GetMetricData"


def test_a_named_cluster_that_is_not_activated_is_tested_in_aws_only(world: World, tmp_path: Path) -> None:
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], state=ClusterState.INITIALIZED)
    found = results(doctor(world, tmp_path, "--cluster", CLUSTER, password="correct horse"))
    assert found["metrics"][0] == "ok"
    assert found["cli-keys"] == ("unknown", "not tested: the cluster is not activated")
    assert world.consoles.cluster.attempts == []


def test_missing_metrics_fail_nothing_before_the_activation(world: World, tmp_path: Path) -> None:
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], state=ClusterState.INITIALIZED)
    del world.estate.others["HsmUsersAvailable"]
    assert doctor(world, tmp_path, "--cluster", CLUSTER).code == ExitCode.UNKNOWN


@pytest.mark.parametrize(
    ("minutes_ago", "level"),
    [
        ((19, 14, 9), "ok"),
        ((3, 2, 1), "ok"),
        ((14, 13, 2, 1), "warn"),
        ((10, 9), "warn"),
        ((12,), "warn"),
        ((9,), "unknown"),
    ],
)
def test_metrics_may_be_five_minutes_apart_and_five_minutes_late(world, minutes_ago, level):
    now = world.clock.now()
    assert judge_metric_period([[now - timedelta(minutes=minutes) for minutes in minutes_ago]], now).level == level


@pytest.mark.parametrize(("hsms", "level"), [(HSMS, "ok"), (HSMS[:1], "unknown")])
def test_the_audit_log_passes_only_if_every_hsm_has_a_stream(world, tmp_path, hsms, level):
    log_entry(world, "CN_LOGOUT", "")
    world.audit.logs |= dict.fromkeys(hsms, world.audit.logs[HSMS[0]])
    assert results(doctor(world, tmp_path))["audit-log"][0] == level


def test_single_commands_do_not_pass_without_a_login(world: World, tmp_path: Path) -> None:
    assert results(doctor(world, tmp_path))["cli-single"][0] == "unknown"


def test_the_copy_of_a_client_does_not_confirm_the_time_of_aws(world: World, tmp_path: Path) -> None:
    log_entry(world, "CN_INSERT_MASKED_OBJECT_USER", "Priv/Secret Key Handle : 7")
    world.audit.logs[HSMS[1]] = world.audit.logs[HSMS[0]]
    log_entry(world, "CN_GENERATE_KEY", "Priv/Secret Key Handle : 7")
    level, says = results(doctor(world, tmp_path))["key-sync-time"]
    assert level == "unknown"
    assert "only the copies of clients" in says


@pytest.mark.parametrize(("minutes", "level"), [(5, "unknown"), (90, "bad")])
def test_a_restored_cluster_must_not_stay_in_creation(world, tmp_path, minutes, level):
    world.plane.stuck = True
    world.plane.held["cluster-restored"] = replace(
        world.plane.held[CLUSTER],
        cluster_id="cluster-restored",
        state=ClusterState.CREATE_IN_PROGRESS,
        hsms=(),
        source_backup_id="backup-1",
        created=world.clock.now() - timedelta(minutes=minutes),
    )
    assert results(doctor(world, tmp_path))["restored-cluster"][0] == level
