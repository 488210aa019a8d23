"""`posture check` finds each weakness of a lab and its account, reports nothing else, and prints a fix that works."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping

import pytest
from support.forked_runs import ANY, data, own_lab, shell

pytestmark = pytest.mark.slow
EVERYTHING = '{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"}]}'

ACCOUNT = """
aws s3api create-bucket --bucket trail-files
aws cloudtrail create-trail --name all --s3-bucket-name trail-files --is-multi-region-trail --enable-log-file-validation
aws cloudtrail start-logging --name all
aws cloudwatch put-metric-alarm --alarm-name sick --namespace AWS/CloudHSM --metric-name HsmUnhealthy \
 --dimensions Name=ClusterId,Value=CLUSTER --statistic Maximum --period 300 --evaluation-periods 1 --threshold 1 \
 --comparison-operator GreaterThanOrEqualToThreshold --alarm-actions arn:aws:sns:us-east-1:111122223333:pager
"""
"""What a good account has and a new one lacks."""

OPEN = "aws ec2 authorize-security-group-ingress --group-id GROUP --protocol tcp"
WEAKNESSES: Mapping[str, str] = {
    "AV-07": "hsmctl sync hold set CLUSTER --reason forgotten",
    "BK-02": "hsmctl cluster modify CLUSTER --retention 7",
    "BK-04": "hsmctl backup share BACKUP --with 444455556666",
    "BK-06": "hsmctl backup release BACKUP",
    "NW-01": f"{OPEN} --port 2223-2225 --cidr 0.0.0.0/0",
    "NW-04": f"{OPEN} --port 22 --cidr 10.0.0.0/8",
    "IA-02": "aws iam create-user --user-name bob; "
    "aws iam create-login-profile --user-name bob --password Secret-12345",
    "IA-04": "aws iam create-role --role-name ops --assume-role-policy-document '{}'; "
    f"aws iam put-role-policy --role-name ops --policy-name all --policy-document '{EVERYTHING}'",
    "LG-01": "aws cloudtrail stop-logging --name all",
    "LG-02": "aws cloudtrail update-trail --name all --no-enable-log-file-validation",
    "LG-05": "aws logs put-retention-policy --log-group-name /aws/cloudhsm/CLUSTER --retention-in-days 30",
    "LG-06": "aws cloudwatch delete-alarms --alarm-names sick",
    "LG-08": "aws events disable-rule --name cloudhsm-deletions",
}
"""How each weakness is made, by the rule that then fails."""
ALSO = {"IA-04": {"IA-05", "IA-06", "IA-08", "IA-09"}}
"""Other rules that fail with it."""
NEW_LAB = ("AV-11", "BK-06", "NW-05", "NW-06", "LG-08")
"""Rules that fail in a new lab, and whose fixes are run first."""
CHOICES = {
    "NAME": "sick",
    "TOPIC": "arn:aws:sns:us-east-1:111122223333:pager",
    "BUCKET_ARN": "arn:aws:s3:::trail-files",
}
"""Values for the placeholders in fixes."""


@pytest.fixture(scope="module")
def names() -> Iterator[Mapping[str, str]]:
    """A lab with a good account; yields the values of the placeholders."""
    with own_lab("--hsms 3 --seed-keys 5"):
        found = known()
        for line in ACCOUNT.strip().splitlines():
            run(filled(line, found))
        fix(failed(), NEW_LAB, found)
        yield found


@pytest.mark.parametrize("rule", WEAKNESSES)
def test_a_weakness_is_found_and_its_fix_works(rule: str, names: Mapping[str, str]) -> None:
    before = set(failed())
    run(filled(WEAKNESSES[rule], names))
    seen = failed()
    fix(seen, set(seen) - before, names)
    assert set(seen) - before == {rule, *ALSO.get(rule, ())}
    assert set(failed()) <= before


def fix(seen: Mapping[str, list[str]], rules: Iterable[str], names: Mapping[str, str]) -> None:
    for line in dict.fromkeys(line for rule in rules for line in seen.get(rule, ())):
        run(filled(line, names))


def known() -> Mapping[str, str]:
    """The ids that stand for the placeholders."""
    cluster, backup = (data(f"{noun} list", f"[0].{noun}_id") for noun in ("cluster", "backup"))
    (described,) = json.loads(shell("aws cloudhsmv2 describe-clusters").stdout)["Clusters"]
    return {**CHOICES, "GROUP": described["SecurityGroup"], "CLUSTER": cluster, "BACKUP": backup}


def filled(line: str, names: Mapping[str, str]) -> str:
    for word, value in names.items():
        line = re.sub(rf"\b{word}\b", value, line)
    return line


def failed() -> Mapping[str, list[str]]:
    """The failed rules with their fixes."""
    shown = data("posture check", "rules", ANY)
    rows = [row for row in shown if row["outcome"] == "broken"]
    return {row["rule"]: [each["fix"] for each in row["observations"] if each["fix"]] for row in rows}


def run(line: str) -> None:
    """Run a line in a shell, as printed, and confirm it where it asks."""
    if re.match(r"hsmctl (cluster modify|backup (unshare|share|release))", line) and "--confirm" not in line:
        line += f" --confirm {shlex.split(line)[3][-6:]}"
    shell(line)
