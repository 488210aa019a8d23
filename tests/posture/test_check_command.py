"""`posture check` in every format, with its exit codes and its scope."""

import json
import xml.etree.ElementTree as ET
from dataclasses import replace

import pytest
from support.command_run import Ran, hsmctl
from support.schema_check import validate_ocsf
from support.world import CLUSTER, World, lab_context

from hsmctl.base.command import Command
from hsmctl.base.errors import Denied, ExitCode, Unreachable
from hsmctl.posture.posture import PostureChecks
from hsmctl.posture.rules.identity import PolicyStatement

QUICK = ("IA-01", "IA-02", "IA-04", "BK-02", "LG-01", "LG-05")


def check(here: World, *words: str, rules: tuple[str, ...] = QUICK) -> Ran:
    return hsmctl(here, "posture", "check", *(word for rule in rules for word in ("--rule", rule)), *words)


def test_a_good_account_keeps_the_rules() -> None:
    ran = check(World())
    assert ran.code == ExitCode.OK
    assert ran.out.splitlines()[0] == "✓ 6 passed"
    assert ran.out.splitlines()[-1] == "✓ passed: IA-01, LG-01, IA-02, IA-04, BK-02, LG-05"


def test_a_broken_rule_says_what_why_and_the_next_step() -> None:
    here = World()
    here.account.policies["user/dev"] = (PolicyStatement(allows=True, actions=("*",)),)
    ran = check(here)
    assert ran.code == ExitCode.NO
    told = "\n".join(ran.out.splitlines()[3:])
    assert told.startswith("× IA-04 high: deleting clusters, HSMs or backups should require a condition such as MFA")
    assert "– user/dev can destroy clusters, HSMs or backups: cloudhsm:DeleteBackup" in told
    assert "next: aws iam put-user-policy --user-name dev" in told


def test_what_iam_does_not_allow_is_unknown() -> None:
    here = World()
    here.account.iam_error = Denied(
        "iam:GetAccountSummary denied", "no policy", Command("iam policy", "auditor", cluster=None)
    )
    ran = check(here)
    assert ran.code == ExitCode.PARTIAL
    assert "? IA-01 unknown: the root user should have MFA and no access keys" in ran.out
    assert "next: hsmctl iam policy auditor" in ran.out
    assert json.loads(check(here, "-o", "json").out)["data"]["counts"]["unknown"] == 3


def test_nothing_is_judged_if_clusters_cannot_be_read() -> None:
    here = World()
    here.plane.error = Unreachable("cloudhsm:DescribeClusters failed", "throttled")
    assert check(here).code == ExitCode.UNKNOWN


@pytest.mark.parametrize(("days", "word"), [(30, "WARNING"), (None, "OK")])
def test_nagios_names_the_broken_rules(days: int | None, word: str) -> None:
    here = World()
    here.account.kept_days = days
    line = check(here, "-o", "nagios").out
    assert line.startswith(f"LAB POSTURE {word} - ")
    assert ("LG-05" in line) is (word != "OK")


def test_junit_has_a_case_for_each_rule() -> None:
    here = World()
    here.account.kept_days = 30
    suite = ET.fromstring(check(here, "-o", "junit").out)
    cases = suite.findall(".//testcase")
    assert len(cases) == len(QUICK) + 1  # and one for the whole
    assert len(suite.findall(".//failure")) == 2


def test_a_whole_check_covers_clusters_and_account_and_asks_for_no_password() -> None:
    def ask(_: str) -> object:
        raise AssertionError("a password was asked for")

    connection = World().hsmctl(replace(lab_context(), clusters=(CLUSTER,)), ask=ask)  # type: ignore[arg-type]
    from hsmctl.posture.posture import PostureOptions

    report = connection.use(PostureChecks).check(PostureOptions())
    assert {each.scope for each in report.results} == {CLUSTER, report.account}
    (keys,) = [each for each in report.results if each.rule.rule_id == "KY-01"]
    assert "password is not stored" in keys.observations[0].says


def test_ocsf_events_match_the_models_of_the_schema() -> None:
    here = World()
    here.account.policies["user/dev"] = (PolicyStatement(allows=True, actions=("*",)),)
    events = [json.loads(line) for line in check(here, "-o", "ocsf").out.splitlines()]
    assert len(events) == len(QUICK)
    assert all(each["finding_info"]["uid"].endswith((CLUSTER, each["cloud"]["region"])) for each in events)
    for event in events:
        validate_ocsf(event)
    (broken,) = [event for event in events if event["compliance"]["status_id"] == 3]
    assert (broken["severity_id"], broken["compliance"]["control"]) == (4, "IA-04")


def test_a_name_from_aws_is_no_formula_in_csv():
    here = World()
    here.account.alarm = replace(here.account.alarm, name="=1+1")
    _, row = check(here, "-o", "csv", rules=("LG-06",)).out.splitlines()
    assert row == f"LG-06,high,{CLUSTER},kept,'=1+1 reports HsmUnhealthy,reported,"


def neglected() -> World:
    here = World()
    here.account.policies["user/dev"] = (PolicyStatement(allows=True, actions=("*",)),)
    here.account.alarm = replace(here.account.alarm, recipients=())
    return here


def test_without_a_rule_each_failed_rule_is_one_line() -> None:
    here = neglected()
    lines = check(here, rules=()).out.splitlines()
    rules = check(here, "-o", "json", rules=()).document["data"]["rules"]
    failed = [rule["rule"] for rule in rules if rule["outcome"] == "broken"]
    assert [line.split()[2] for line in lines[1:] if line[0] in "×▲~"] == failed
    assert lines[-1] == f"next: hsmctl posture check --rule {failed[0]}"


def test_rules_that_are_unknown_for_one_reason_are_one_line_with_its_step() -> None:
    here = World()
    here.account.iam_error = Denied("iam denied", "no policy", Command("iam policy", "auditor", cluster=None))
    out = check(here, rules=()).out
    assert out.count("iam denied") == 1
    assert out.count("next: hsmctl iam policy auditor") == 1


def test_a_fix_of_several_commands_has_one_on_each_line() -> None:
    fix = check(neglected(), rules=("LG-06",)).out.partition("  next: ")[2].partition("\n\n")[0].splitlines()
    assert [line.split()[:2] for line in fix] == [["aws", "sns"], ["aws", "sns"], ["aws", "cloudwatch"]]
    assert [line.endswith(" &&") for line in fix] == [True, True, False]
