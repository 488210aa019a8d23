"""`posture check` finds each weakness of a lab and its account, and prints a fix that works."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping

import pytest
from support.forked_runs import ANY, Operator, data, hsmctl, own_lab, shell

pytestmark = pytest.mark.slow
OPEN = "aws ec2 authorize-security-group-ingress --group-id GROUP"
OWN = "IpProtocol=tcp,FromPort=2223,ToPort=2225"
SHORT = """'{"Rules":[{"ID":"short","Status":"Enabled","Filter":{"Prefix":"AWSLogs/"},"Expiration":{"Days":30}}]}'"""
WEAKNESSES: Mapping[str, str] = {
    "AV-07": "hsmctl sync hold set CLUSTER --reason forgotten",
    "BK-02": "hsmctl cluster modify CLUSTER --retention 7",
    "BK-04": "hsmctl backup share BACKUP --with 444455556666",
    "NW-01": f"{OPEN} --protocol tcp --port 2223-2225 --cidr 0.0.0.0/0",
    "NW-01 prefix list": "list=$(aws ec2 create-managed-prefix-list --prefix-list-name office --max-entries 1 "
    "--address-family IPv4 --entries Cidr=127.0.0.0/8 --query PrefixList.PrefixListId --output text) && "
    f'{OPEN} --ip-permissions "{OWN},PrefixListIds=[{{PrefixListId=$list}}]"',
    "NW-04": f"{OPEN} --protocol tcp --port 22 --cidr 10.0.0.0/8",
    "LG-01": "aws cloudtrail stop-logging --name TRAIL",
    "LG-01 selectors": "aws cloudtrail put-event-selectors --trail-name TRAIL --event-selectors ReadWriteType=ReadOnly",
    "LG-02": "aws cloudtrail update-trail --name TRAIL --no-enable-log-file-validation",
    "LG-03": f"aws s3api put-bucket-lifecycle-configuration --bucket TRAIL --lifecycle-configuration {SHORT}",
    "LG-05": "aws logs put-retention-policy --log-group-name /aws/cloudhsm/CLUSTER --retention-in-days 30",
    "LG-08": "aws events disable-rule --name cloudhsm-deletions",
}
"""How each weakness is made; the first word is the rule that then fails."""
NEW_LAB = ("LG-01", "LG-06", "LG-07", "LG-08", "LG-10", "NW-05", "NW-06", "AV-08", "AV-11", "BK-03", "BK-06")
"""Rules that fail in a new lab. Their fixes run first, and later ones need the trail."""
CHOICES = {"NAME": "payments", "EMAIL": "ops@example.com", "REASON": "done"}
"""Values for what only a person can choose."""


@pytest.fixture(scope="module")
def names() -> Iterator[Mapping[str, str]]:
    """A lab; yields the values of the placeholders."""
    with own_lab("--hsms 2 --azs 2 --seed-keys 2 --delay 0"):
        yield known()


@pytest.mark.parametrize("case", [*(f"{rule} new lab" for rule in NEW_LAB), *WEAKNESSES])
def test_a_weakness_is_found_and_its_fix_works(case: str, names: Mapping[str, str]) -> None:
    rule = case.split()[0]
    if case in WEAKNESSES:
        run(filled(WEAKNESSES[case], names))
    found = checked(rule)
    assert found["outcome"] == "broken"
    for line in dict.fromkeys(each["fix"] for each in found["observations"] if each["outcome"] == "broken"):
        run(filled(line, CHOICES))
    found = checked(rule)
    assert found["outcome"] == "kept", found


def known() -> Mapping[str, str]:
    """The ids that stand for the placeholders."""
    cluster, backup = (data(f"{noun} list", f"[0].{noun}_id") for noun in ("cluster", "backup"))
    (described,) = json.loads(shell("aws cloudhsmv2 describe-clusters").stdout)["Clusters"]
    account = json.loads(shell("aws sts get-caller-identity").stdout)["Account"]
    trail = f"cloudtrail-{account}-us-east-1"
    return {"TRAIL": trail, "GROUP": described["SecurityGroup"], "CLUSTER": cluster, "BACKUP": backup}


def filled(line: str, names: Mapping[str, str]) -> str:
    for word, value in names.items():
        line = re.sub(rf"\b{word}\b", value, line)
    return line


def checked(rule):
    return data(f"posture check --rule {rule}", "rules[0]", ANY)


def run(line: str) -> None:
    """Run a line in a shell, as printed, and confirm it where it asks."""
    if not line.startswith("hsmctl"):
        shell(line)
        return
    for command in line.split(" && "):
        hsmctl(command.removeprefix("hsmctl "), operator=Operator({}, confirms=True))
