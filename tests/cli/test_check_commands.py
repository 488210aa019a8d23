"""Tests the output of checks as Prometheus text and JUnit XML, read by independent parsers."""

from datetime import UTC, datetime
from xml.etree import ElementTree

import pytest
from support.command_run import hsmctl
from support.judges import metric_families
from support.net.connectivity import snapshot_file
from support.world import HSMS, World

from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.base.scale import NagiosState
from hsmctl.cli.junit_xml import junit_xml
from hsmctl.cli.prometheus_text import exposition
from hsmctl.cli.view import AnswerOrigin, Case, MonitoringResult

NOW = datetime(2026, 11, 23, 2, 10, tzinfo=UTC)
ORIGIN = AnswerOrigin(environment="aws", account="111122223333", region=None)
ODD = 'a "quoted" \\ back\nslash \x1b[2J <&> é \ud800'

type Samples = dict[tuple[str, frozenset[tuple[str, str]]], float]


def samples(text: str) -> Samples:
    """The series of the text, read by the library of Prometheus; fails if one occurs twice."""
    found: Samples = {}
    for family in metric_families(text):
        assert family.type == "gauge"
        assert family.documentation.endswith(".")
        for sample in family.samples:
            key = (sample.name, frozenset(sample.labels.items()))
            assert key not in found
            found[key] = sample.value
    return found


def value(found: Samples, name: str, **labels: str) -> float:
    [number] = [
        each for (metric, held), each in found.items() if metric == name and labels.items() <= dict(held).items()
    ]
    return number


def test_net_explain_writes_a_series_for_each_pair() -> None:
    ran = hsmctl(
        World(),
        "net",
        "explain",
        "--from-snapshot",
        snapshot_file("transit-zone"),
        "-o",
        "prometheus",
    )
    found = samples(ran.out)
    assert ran.code == ExitCode.NO
    assert value(found, "hsmctl_net_explain_level") == NagiosState.CRITICAL
    assert (value(found, "hsmctl_net_explain_pairs"), value(found, "hsmctl_net_explain_blocked")) == (3, 1)
    levels = [value(found, "hsmctl_net_explain_case_level", hsm=f"hsm-{number}") for number in (1, 2, 3)]
    assert levels == [NagiosState.OK, NagiosState.OK, NagiosState.CRITICAL]
    labels = {"client": "eni-c", "hsm": "hsm-3", "port": "2223", "family": "ipv4", "environment": "aws"}
    assert value(found, "hsmctl_net_explain_case_level", **labels) == NagiosState.CRITICAL
    assert value(found, "hsmctl_net_explain_time_seconds") == pytest.approx(NOW.timestamp(), abs=86400)


def test_net_explain_writes_a_test_case_for_each_pair() -> None:
    ran = hsmctl(World(), "net", "explain", "--from-snapshot", snapshot_file("transit-zone"), "-o", "junit")
    suites = ElementTree.fromstring(ran.out)
    [suite] = suites
    assert (suite.get("tests"), suite.get("failures"), suite.get("errors")) == ("4", "2", "0")
    cases = {case.get("name"): case for case in suite.iter("testcase")}
    assert set(cases) == {"verdict", *(f"eni-c hsm-{number} 2223 ipv4" for number in (1, 2, 3))}
    failure = cases["eni-c hsm-3 2223 ipv4"].find("failure")
    assert failure is not None
    assert failure.get("message", "").startswith("TGW_AZ_NOT_ATTACHED: ")
    assert "fix: aws ec2 modify-transit-gateway-vpc-attachment" in str(failure.text)
    assert len(cases["eni-c hsm-1 2223 ipv4"]) == 0


def test_unknown_results_are_errors_and_not_failures() -> None:
    ran = hsmctl(World(), "net", "explain", "--from-snapshot", snapshot_file("transit-hidden"), "-o", "junit")
    [suite] = ElementTree.fromstring(ran.out)
    assert (ran.code, suite.get("failures"), suite.get("errors")) == (ExitCode.UNKNOWN, "0", "4")


def test_sync_check_in_both_formats(capsys: pytest.CaptureFixture[str]) -> None:
    world = World()
    world.tokens.held[HSMS[1]].pop(3)
    world.tokens.errors[HSMS[2]] = Unreachable(HSMS[2], "no answer")
    ran = hsmctl(world, "sync", "check", "-o", "prometheus")
    found = samples(ran.out)
    assert (ran.code, value(found, "hsmctl_sync_check_level", environment="lab")) == (ExitCode.NO, NagiosState.CRITICAL)
    assert value(found, "hsmctl_sync_check_replicas") == 3
    assert value(found, "hsmctl_sync_check_case_level", replica=HSMS[2]) == NagiosState.UNKNOWN
    assert value(found, "hsmctl_sync_check_case_level", replica=HSMS[0]) == NagiosState.OK
    assert value(found, "hsmctl_sync_check_case_level", key="db-kek-003") == NagiosState.CRITICAL
    [suite] = ElementTree.fromstring(hsmctl(world, "sync", "check", "-o", "junit").out)
    assert (suite.get("failures"), suite.get("errors")) == ("2", "1")
    healthy = ElementTree.fromstring(hsmctl(World(), "sync", "check", "-o", "junit").out)
    assert (healthy.get("failures"), healthy.get("errors")) == ("0", "0")


def test_special_characters_are_kept_or_escaped() -> None:
    cases = [Case(labels={"key": ODD}, level=NagiosState.WARNING, says=ODD, seconds={"open_p50": 0.25})]
    check = MonitoringResult(level=NagiosState.WARNING, says=ODD, figures={"keys": 1}, cases=cases)
    text = exposition("a.b", check, ORIGIN, NOW) + "\n"
    label = 'a "quoted" \\ back\nslash \\x1b[2J <&> é \\ud800'
    assert value(samples(text), "hsmctl_a_b_open_p50_seconds", key=label, account="111122223333") == 0.25
    [suite] = ElementTree.fromstring(junit_xml("a.b", check, ORIGIN, NOW))
    name = suite.findall("testcase")[1].get("name", "")
    assert name.startswith('a "quoted" \\ back\\x0aslash \\x1b[2J <&> é \\ud800')
    assert suite.get("timestamp") == "2026-11-23T02:10:00"


def test_cases_with_the_same_labels_count_as_the_worse_one() -> None:
    same = {"hsm": "hsm-1"}
    levels = (NagiosState.UNKNOWN, NagiosState.CRITICAL, NagiosState.OK)
    check = MonitoringResult(
        level=NagiosState.CRITICAL, says="", figures={}, cases=[Case(labels=same, level=level) for level in levels]
    )
    text = exposition("a.b", check, ORIGIN, NOW) + "\n"
    assert value(samples(text), "hsmctl_a_b_case_level", hsm="hsm-1") == NagiosState.CRITICAL


@pytest.mark.parametrize("form", ["nagios", "prometheus", "junit"])
def test_commands_that_are_not_checks_refuse_the_formats_of_checks(form: str) -> None:
    ran = hsmctl(World(), "key", "list", "-o", form)
    assert ran.code == (3 if form == "nagios" else ExitCode.USAGE)
    assert "this command is not a check" in ran.out + ran.err


@pytest.mark.parametrize("form", ["prometheus", "junit"])
def test_an_error_leaves_standard_output_empty(form: str) -> None:
    ran = hsmctl(World(), "net", "explain", "--from-snapshot", "/nonexistent.json", "-o", form)
    assert (ran.code, ran.out) == (ExitCode.USAGE, "")
