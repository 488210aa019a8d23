"""Proves that a real cluster is checked by AWS, a client host and a crypto user, and that the grade is reported."""

import json
import threading
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support.command_run import Ran, hsmctl
from support.host.memory_clients import HangingConsoles
from support.world import CLUSTER, HSMS, NOW, World, lab_context

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.host.rules.reported import ReportedKey

PROD = Context(
    name="prod",
    clients=(ClientEntry(name="app1", host="app1.internal"),),
    user="crypto_user",
    password=Source(SourceKind.PROMPT),
)


def keys(count: int) -> tuple[ReportedKey, ...]:
    return tuple(
        ReportedKey(
            reference=f"0x{number:016x}", label=f"key-{number}", coverage="full", owners={"crypto_user": "full"}
        )
        for number in range(count)
    )


def world(count: int = 5) -> World:
    """A world with five token keys, of which the crypto user sees `count`."""
    made = World()
    made.consoles.cluster.keys = keys(count)
    return made


def check(made: World, *more: str) -> Ran:
    return hsmctl(made, "sync", "check", *more, context=PROD)


def test_a_real_cluster_is_asked_at_every_level_and_called_reported() -> None:
    ran = check(world())
    assert ran.code == ExitCode.OK
    assert ran.out == "✓ No differences found in all 5 keys of crypto_user, on 3 HSMs.\n"


def test_the_lab_is_looked_at_as_aws_is_once_it_has_a_client_host() -> None:
    lab = replace(lab_context(), clients=PROD.clients)

    def schema(context: Context, *more: str) -> str:
        return str(hsmctl(world(), "sync", "check", *more, "-o", "json", context=context).document["schema"])

    assert schema(lab) == "hsmctl/sync.coverage@1"
    assert schema(lab_context()) == "hsmctl/sync.check@1"
    for more in (["--via", "lab-node"], ["--deep"], ["--min-copies", "3"]):
        assert schema(lab, *more) == "hsmctl/sync.check@1"
    told = hsmctl(world(), "sync", "check", "--via", "host", "-o", "json").document
    assert (told["schema"], told["data"]["keys"]) == ("hsmctl/sync.coverage@1", None)


def test_keys_that_the_user_does_not_see_are_said_and_may_be_demanded() -> None:
    ran = check(world(2), "--require-scope", "full")
    assert ran.code == ExitCode.PARTIAL
    assert "3 higher; it is some minutes old, and may include stored certificates." in " ".join(ran.out.split())
    assert "next: hsmctl key cert list" in ran.out
    assert check(world(2), "-o", "nagios").out.startswith("SYNC OK - No differences found in all 2 keys")
    assert check(world(5), "--require-scope", "full").code == ExitCode.OK


def test_drift_of_users_and_keys_has_its_repair_and_its_grade() -> None:
    made = world()
    del made.consoles.cluster.users[HSMS[0]]["app_user"]
    made.consoles.cluster.keys = (replace(keys(1)[0], coverage="inconsistent"), *keys(5)[1:])
    ran = check(made)
    assert (ran.code, ran.out.count("× ")) == (ExitCode.NO, 2)
    assert f"hsmctl user repair app_user --cluster {CLUSTER}" in ran.out
    nagios = check(made, "-o", "nagios")
    assert nagios.code == 2
    assert "User app_user is missing on at least one HSM" in nagios.out


def test_a_locked_user_is_not_logged_in_and_its_keys_are_not_seen() -> None:
    made = world()
    for users in made.consoles.cluster.users.values():
        users["crypto_user"] = replace(users["crypto_user"], failures=5)
    ran = check(made)
    assert (ran.code, made.consoles.cluster.attempts) == (ExitCode.NO, [])
    assert ran.out.count("× ") == 1
    assert "? " not in ran.out
    assert "Its keys were not checked" in ran.out


def test_a_client_host_that_is_gone_leaves_the_counts() -> None:
    made = world()
    made.consoles.cluster.down["app1"] = Unreachable("app1", "no answer")
    ran = check(made)
    assert ran.code == ExitCode.UNKNOWN
    assert "Unknown. Keys, users and policies were not listed" in ran.out
    made.estate.keys = {HSMS[0]: [5.0] * 30, HSMS[1]: [4.0] * 30, HSMS[2]: [5.0] * 30}
    assert check(made).code == ExitCode.NO
    assert check(made, "--via", "control").code == ExitCode.NO


def test_a_client_host_that_hangs_leaves_the_counts_too() -> None:
    made, released = world(), threading.Event()
    made.consoles = HangingConsoles(made.consoles.cluster, released)
    made.estate.keys = {HSMS[0]: [5.0] * 30, HSMS[1]: [4.0] * 30, HSMS[2]: [5.0] * 30}
    ran = check(made, "--timeout", "1s")
    released.set()
    assert ran.code == ExitCode.NO
    assert HSMS[1] in ran.out
    assert "timed out" in ran.out


def test_a_cloudwatch_that_hangs_leaves_what_the_client_host_reports() -> None:
    made, released = world(), threading.Event()
    made.estate.wait = released
    del made.consoles.cluster.users[HSMS[1]]["crypto_user"]
    ran = check(made, "--via", "host", "--timeout", "1s")
    released.set()
    assert ran.code == ExitCode.NO
    assert "User crypto_user" in " ".join(ran.out.split())
    assert "CloudWatch: timed out" in ran.out


def test_without_any_answer_in_time_nothing_is_judged() -> None:
    made, released = world(), threading.Event()
    made.estate.wait = released
    made.consoles = HangingConsoles(made.consoles.cluster, released)
    ran = check(made, "--timeout", "500ms")
    released.set()
    assert (ran.code, ran.out) == (ExitCode.UNKNOWN, "")


def test_a_degraded_hsm_that_is_connected_is_no_finding() -> None:
    made = world()
    (cluster,) = made.plane.clusters()
    hsms = (*cluster.hsms[:2], replace(cluster.hsms[2], state=HsmState.DEGRADED))
    made.plane.held[cluster.cluster_id] = replace(cluster, hsms=hsms)
    ran = check(made)
    assert ran.code == ExitCode.OK
    assert "3 of 2" not in ran.out
    listed = hsmctl(made, "user", "list", context=PROD)
    assert listed.code == ExitCode.OK
    assert "connected to 3 HSMs, 2 of them ACTIVE" in listed.out


@pytest.mark.parametrize(
    "words",
    [
        ["--via", "lab-node"],
        ["--via", "login", "--deep", "--yes"],
        ["--via", "host", "--replica", "x"],
        ["--via", "host", "--require", "proved"],
    ],
)
def test_what_cannot_be_had_together_is_said(words: list[str]) -> None:
    assert check(world(), *words).code == ExitCode.USAGE


def test_an_audit_log_says_which_hsm_missed_the_change_that_a_user_lacks() -> None:
    made, at = world(), NOW - timedelta(hours=1)

    def entry(sequence: int, opcode: str, user: str) -> AuditEntry:
        moment = at + timedelta(minutes=sequence)
        return AuditEntry(at=moment, sequence=sequence, opcode=opcode, code=0, response="", user=user)

    begun, heard = entry(0, "CN_LOGIN", "admin"), entry(1, "CN_CREATE_USER", "late_cu")
    mended = entry(2, "CN_DELETE_USER", "crypto_user")  # a user who is the same everywhere is not reported
    made.audit.logs = {HSMS[0]: [begun, heard, mended], HSMS[1]: [begun], HSMS[2]: [begun, heard]}
    assert "audit log" not in check(made).out  # audit logs are read only if users differ
    for hsm in (HSMS[0], HSMS[2]):
        made.consoles.cluster.users[hsm]["late_cu"] = made.consoles.cluster.users[hsm]["crypto_user"]
    rows = check(made, "-o", "json").document["data"]["findings"]
    (row,) = rows
    assert row["evidence"][-1]["says"].startswith(f"{HSMS[1]} did not log: crypto user created")


def test_an_hsm_that_aws_calls_unhealthy_is_named_and_no_client_is_blamed() -> None:
    made = world()
    made.estate.sick.add(HSMS[1])
    made.consoles.cluster.connected = {HSMS[0], HSMS[2]}
    ran = check(made)
    assert ran.code == ExitCode.PARTIAL
    assert "Unhealthy, so its keys were not checked" in ran.out
    assert [row["name"] for row in check(made, "-o", "json").document["data"]["findings"]] == [HSMS[1]]
    assert "hsmctl client" not in ran.out
    assert f"next: hsmctl hsm replace {HSMS[1]} --repair" in ran.out


def test_a_frozen_hsm_is_named_although_it_keeps_the_client_host_waiting() -> None:
    made, released = world(), threading.Event()
    made.estate.sick.add(HSMS[1])
    made.consoles = HangingConsoles(made.consoles.cluster, released)
    ran = check(made, "--timeout", "1s")
    released.set()
    assert ran.code == ExitCode.UNKNOWN
    assert HSMS[1] in ran.out


def test_an_hsm_without_counts_is_never_counted_as_equal() -> None:
    made = world()
    made.estate.keys = {HSMS[1]: ()}
    ran = check(made, "--via", "control")
    assert ran.code == ExitCode.PARTIAL
    assert f"no recent count of keys for {HSMS[1]}" in ran.out
    assert check(made).code == ExitCode.OK, "the client host reports every key on all HSMs"


def test_a_check_is_recorded_and_leaves_the_ages_of_keys_alone() -> None:
    made = world()
    del made.consoles.cluster.users[HSMS[1]]["crypto_user"]
    check(made)
    assert "User crypto_user is missing on at least one HSM" in made.history.written[0].says
    assert "not in sync" in hsmctl(made, "sync", "history", context=PROD).out
    hsmctl(made, "sync", "check", "--via", "lab-node")
    sighted = made.history.sighted(CLUSTER)
    assert sighted
    check(made)
    assert made.history.sighted(CLUSTER) == sighted


def test_a_watch_judges_a_real_cluster_as_a_check_does() -> None:
    made = world()
    del made.consoles.cluster.users[HSMS[1]]["crypto_user"]
    ran = hsmctl(made, "sync", "watch", "--count", "2", "--every", "1s", context=PROD)
    told = [json.loads(line) for line in ran.out.splitlines()]
    assert ran.code == check(made).code == ExitCode.NO
    assert [(each["kind"], each["subject"], each["after"]) for each in told] == [
        ("verdict", "", "not in sync"),
        ("finding", "user crypto_user", "drift"),
    ]
    assert "×" in hsmctl(made, "sync", "watch", "--count", "1", "-o", "table", context=PROD).out


def lost_key() -> World:
    made = world()
    made.consoles.cluster.keys = (replace(keys(1)[0], coverage="inconsistent"), *keys(5)[1:])
    made.estate.keys = {HSMS[0]: [5.0] * 30, HSMS[1]: [4.0] * 30, HSMS[2]: [5.0] * 30}
    return made


def problems(made: World) -> list[str]:
    """What `status` says is wrong with keys and users."""
    (row,) = hsmctl(made, "status", "-o", "json", context=PROD).document["data"]["clusters"]
    return [each["says"] for each in row["findings"] if each["topic"] in ("keys", "users") and each["severity"] != "ok"]


def test_a_missing_key_is_one_problem_and_certain_after_15_minutes() -> None:
    made, probably = lost_key(), f"Key key-0 is missing, probably on {HSMS[1]}"
    assert check(made).out.startswith(f"× lab: {probably} (began 30 min ago)")
    assert problems(made) == [probably]
    made.clock.sleep(16 * 60)
    assert check(made).out.startswith(f"× lab: Key key-0 is missing on {HSMS[1]} (began 46 min ago)")
    made.consoles.cluster.keys, made.estate.keys = keys(5), {}
    assert (check(made, "--via", "host").code, len(problems(made))) == (ExitCode.OK, 1)
    assert (check(made).code, problems(made)) == (ExitCode.OK, [])


@pytest.mark.parametrize("command", ["sync check", "status"])
def test_the_keys_that_one_hsm_lacks_are_one_short_problem(command: str) -> None:
    made = lost_key()
    made.consoles.cluster.keys = (*(replace(key, coverage="inconsistent") for key in keys(3)), *keys(5)[3:])
    made.estate.keys[HSMS[1]] = [2.0] * 30
    check(made)
    text = hsmctl(made, *command.split(), context=PROD).out
    assert text.count("× lab: Key") == 1
    _, others, effect, _, step, *_ = text[text.index("× lab: Key") :].splitlines()
    assert others == "  Also missing: key-1, key-2"
    assert "Do not delete" in effect
    assert step.startswith(f"  next: hsmctl hsm replace {HSMS[1]} --repair")
    assert "hold release" not in text
    wide = hsmctl(made, *command.split(), "-o", "wide", context=PROD).out
    assert wide.count("cluster-coverage") == 3
    assert f"2 on {HSMS[1]}" in wide
    assert "hold release" in wide


def test_the_keys_of_further_crypto_users_are_listed_once() -> None:
    made = lost_key()
    for users in made.consoles.cluster.users.values():
        users["app_pay"] = users["crypto_user"]
    context = replace(PROD, crypto_users=("app_pay",))
    told = hsmctl(made, "sync", "check", "-o", "json", context=context).document["data"]
    assert (told["as_users"], told["keys"], told["full_scope"]) == (["crypto_user", "app_pay"], 5, True)
    assert len(told["findings"]) == 1


def test_a_repair_clears_its_problem(tmp_path: Path) -> None:
    made = world()
    users = made.consoles.cluster.users[HSMS[0]]
    users["crypto_user"] = replace(users["crypto_user"], failures=5)
    check(made)
    assert problems(made) == ["User crypto_user is locked on at least one HSM"]
    assert hsmctl(made, "user", "unlock", "crypto_user", folder=tmp_path).code == ExitCode.OK
    assert problems(made) == []


def test_the_evidence_of_a_real_cluster_has_the_hsm_and_no_names(tmp_path: Path) -> None:
    file = tmp_path / "case.json"
    assert hsmctl(lost_key(), "sync", "evidence", "--out", str(file), context=PROD).code == ExitCode.OK
    (key,) = json.loads(file.read_text())["keys"]
    assert (key["hsms"], key["certainty"]) == ([HSMS[1]], "probable")
    assert not any(name in file.read_text() for name in ("key-0", "crypto_user", "app1"))


@pytest.mark.parametrize(
    ("context", "minutes", "code"),
    [
        (PROD, 1, ExitCode.PARTIAL),
        (PROD, 2, ExitCode.PARTIAL),
        (PROD, 14, ExitCode.PARTIAL),
        (PROD, 15, ExitCode.NO),
        (lab_context(), 1, ExitCode.NO),
    ],
)
def test_the_counts_of_a_clusters_first_minutes_do_not_show_that_a_gap_lasts(context, minutes, code) -> None:
    made = world()
    made.estate.keys = {HSMS[0]: [5.0] * minutes, HSMS[1]: [4.0] * minutes, HSMS[2]: [5.0] * minutes}
    ran = hsmctl(made, "sync", "check", "--via", "control", context=context)
    assert ran.code == code, ran.out
    assert ("Check again in 15 minutes" in ran.out) == (code is ExitCode.PARTIAL), ran.out
    made.estate.keys = {}
    assert hsmctl(made, "sync", "check", "--via", "control", context=context).code == ExitCode.OK
