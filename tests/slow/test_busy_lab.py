"""Checks of a live lab whose keys change all the time, in an ordinary context, against what was really done to it.

Another user's lost key takes up to 40 minutes at any scale.
"""

import logging
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import boto3
import pytest
from support.forked_runs import Operator, data, hsmctl
from support.lab.rehearsal import rehearsal

pytestmark = pytest.mark.slow
log = logging.getLogger(__name__)

BUSY_LAB = "--hsms 3 --seed-keys 8 --workload --key-changes 600"
LAB = f"{BUSY_LAB} --copy-time 1s"
SLOW_COPIES = f"{BUSY_LAB} --copy-time 20s"
"""Keys are then always on their way, so the counts cannot show a gap of one key, nor name its HSM."""
PAUSE = 20
PASSED_OR_WARNING = (0, 6)


def rounds(seconds: float, pause: float = PAUSE) -> Iterator[float]:
    """Yields the seconds since the start. The lab's copies and metrics take real time."""
    began = time.monotonic()
    while (passed := time.monotonic() - began) < seconds:
        yield passed
        time.sleep(pause)


def failures(codes) -> list[dict]:
    findings = data("sync check", "findings", codes)
    return [finding for finding in findings if finding["severity"] == "drift"]


def named_as_certain(findings) -> set[str]:
    return {hsm_id for finding in findings if finding["certainty"] == "certain" for hsm_id in finding["hsms"]}


def follow(step: dict, codes=(0,)):
    """Run a step as printed. Where it asks for the password of batch_cu, give the lab's file, or type it."""
    password_file = Path("lab/secrets/batch_cu").absolute()
    line = step["command"].replace("secretsmanager:NAME", f"file:{password_file}")
    operator = Operator({"": password_file.read_text().strip()}, confirms=True)
    return hsmctl(line.removeprefix("hsmctl "), codes, operator=operator, seconds=45 * 60)


def check_without_alarm(seconds: float) -> int:
    """Check again and again while counts come late and with gaps; return the number of checks."""
    hsmctl("lab fault inject metrics-late --seconds 45")
    hsmctl("lab fault inject metrics-gaps")
    checks = 0
    for _ in rounds(seconds):
        assert failures(PASSED_OR_WARNING) == []
        findings = data("status --no-reach", "clusters[0].findings", (0, 3, 6))
        assert not [finding for finding in findings if finding["severity"] == "critical"]
        checks += 1
    return checks


def test_slow_copies_raise_no_alarm_and_hide_no_listed_key(scale):
    with rehearsal(SLOW_COPIES):
        faulty = data("hsm list", "[1].hsm_id")
        quiet_checks = check_without_alarm(600 * scale)
        hsmctl(f"lab fault inject key-missing --hsm {faulty} --key db-kek-000")
        findings = failures((1,))
        assert [finding["name"] for finding in findings] == ["db-kek-000"]
        assert named_as_certain(findings) <= {faulty}
        log.info("%d checks without a false alarm", quiet_checks)


def test_no_false_alarm_then_a_lost_key_from_the_alarm_to_a_passed_check(scale):
    seconds = 600 * scale
    with rehearsal(LAB):
        faulty = data("hsm list", "[1].hsm_id")
        quiet_checks = check_without_alarm(0.6 * seconds)

        hsmctl(f"lab fault inject key-missing --hsm {faulty} --key db-kek-000")
        for passed in rounds(0.4 * seconds + 30 * 60):  # busy counts take long to name the HSM
            findings = failures((1,))
            (lost,) = findings
            assert lost["name"] == "db-kek-000"
            assert named_as_certain(findings) <= {faulty}
            if passed > 0.4 * seconds and lost["hsms"]:
                break
        assert lost["hsms"] == [faulty]

        for _ in rounds(45 * 60, pause=30):
            (lost,) = failures((1,))
            step = [step for step in lost["next_steps"] if step["due"] and step["action"] != "evidence"][-1]
            if follow(step, (0, 1, 5)).code == 0 and "hsm replace" in step["command"]:
                break
        check = lost["next_steps"][-1]
        assert faulty not in data("hsm list", "[].hsm_id")
        hsmctl(f"config set passwords.batch_cu file:{Path('lab/secrets/batch_cu').absolute()}")  # or it exits with 6
        assert any(follow(check, PASSED_OR_WARNING).code == 0 for _ in rounds(300, pause=5))
        log.info("%d checks without a false alarm; then %.0f s with the loss", quiet_checks, passed)


def test_the_loss_of_another_users_key_is_reported_within_30_minutes():
    """A gap counts after 15 minutes, so this takes that long at any scale."""
    with rehearsal(LAB):
        faulty = data("hsm list", "[1].hsm_id")
        for _ in rounds(30, pause=30):
            assert failures(PASSED_OR_WARNING) == []
        # The workload creates batch-master at a random time after the lab has started.
        injection = f"lab fault inject key-missing --hsm {faulty} --key batch-master"
        assert any(hsmctl(injection, (0, 5)).code == 0 for _ in rounds(600, pause=5))
        for passed in rounds(30 * 60, pause=45):
            if findings := failures((1, *PASSED_OR_WARNING)):
                log.info("reported after %.0f s", passed)
                break
        assert [(finding["cause"], finding["hsms"]) for finding in findings] == [("lasting gap", [faulty])]


def test_cloudwatch_counts_the_sessions_and_session_keys_of_both_applications():
    with rehearsal("--hsms 2 --seed-keys 0 --workload --key-changes 3600"):
        cluster = data("lab status", "clusters[0]")
        cloudwatch = boto3.Session().client("cloudwatch")

        def most(metric: str) -> float:
            now = datetime.now(UTC)
            points = cloudwatch.get_metric_statistics(
                Namespace="AWS/CloudHSM",
                MetricName=metric,
                Dimensions=[{"Name": "ClusterId", "Value": cluster}],
                Statistics=["Maximum"],
                Period=60,
                StartTime=now - timedelta(minutes=5),
                EndTime=now,
            )["Datapoints"]
            return max((point["Maximum"] for point in points), default=0)

        assert any(most("HsmKeysSessionOccupied") == 2 for _ in rounds(150, pause=10))
        assert most("HsmSessionCount") >= 2
