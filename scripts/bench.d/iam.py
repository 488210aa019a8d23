"""How long the identity rules take for accounts with many roles, without the time of AWS's answers.

Called by `scripts/bench iam`.
"""

import sys
import time
from datetime import UTC, datetime
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from hsmctl.base.evidence import Ok
from hsmctl.posture.rules.facts import AccountFacts
from hsmctl.posture.rules.identity import Principal, statements_of
from hsmctl.posture.rules.judge import judge_account

IAM = "arn:aws:iam::111122223333:"
MFA = {"Bool": {"aws:MultiFactorAuthPresent": "true"}}
TRUSTS = (
    {"Principal": {"Service": "lambda.amazonaws.com"}},
    {"Principal": {"AWS": f"{IAM}root"}},
    {"Principal": {"AWS": f"{IAM}root"}, "Condition": MFA},
)


def role(number: int) -> Principal:
    """One in ten roles each is an administrator, passes a role, assumes one, and assumes any."""
    other = f"{IAM}role/r{number + 7}"
    special = [("*", "*"), (["iam:PassRole", "lambda:*"], other), ("sts:AssumeRole", other), ("sts:AssumeRole", "*")]
    usual = [([f"s{each}:Get*", f"s{each}:List*", "ec2:Describe*"], "*") for each in range(10)]
    rights = [
        {"Effect": "Allow", "Action": actions, "Resource": on} for actions, on in usual + special[number % 10 :][:1]
    ]
    return Principal(
        name=f"role/r{number}",
        arn=f"{IAM}role/r{number}",
        statements=statements_of({"Statement": rights}, "own"),
        trust_policy={"Statement": {"Effect": "Allow", "Action": "sts:AssumeRole", **TRUSTS[number % 3]}},
    )


for roles in (500, 5000):
    began = time.process_time()
    principals = Ok([role(number) for number in range(roles)])
    facts = AccountFacts(account="111122223333", region="us-east-1", at=datetime.now(UTC), principals=principals)
    results = judge_account(facts, only=("IA-04", "IA-05", "IA-06", "IA-08", "IA-09"))
    found = sum(len(each.observations) for each in results)
    print(f"{roles:5,} roles: {time.process_time() - began:4.1f} s of CPU, {found:,} observations")
