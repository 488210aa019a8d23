"""Every command that `posture check` prints for an identity rule works as printed, and touches no other principal."""

import json

import boto3
import pytest
from support.forked_runs import ANY, data, own_lab, shell

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("iam_fixes")]
RULES = " ".join(f"--rule IA-{number:02}" for number in range(1, 11))


def policy(action, **more):
    statement = {"Effect": "Allow", "Action": action, **(more or {"Resource": "*"})}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def failed():
    """The rule, principal and fix of everything that fails or is unknown."""
    rules = data(f"posture check {RULES}", "rules", ANY)
    seen = [(row["rule"], each) for row in rules for each in row["observations"]]
    return [(rule, each["about"], each["fix"]) for rule, each in seen if each["outcome"] in ("broken", "unknown")]


def run_commands(found):
    for line in dict.fromkeys(fix for _, _, fix in found if fix.startswith("aws ")):
        shell(line)


@pytest.fixture(scope="module")
def iam():
    with own_lab("--hsms 1 --seed-keys 0"):
        yield boto3.Session().client("iam")


def test_a_client_host_gets_a_role(iam) -> None:
    found = failed()
    assert [rule for rule, _, _ in found] == ["IA-07"]
    run_commands(found)
    assert failed() == []

    name = f"cloudhsm-client-{found[0][1]}"
    iam.remove_role_from_instance_profile(InstanceProfileName=name, RoleName=name)
    iam.delete_role_policy(RoleName=name, PolicyName="find-hsms")
    iam.delete_role(RoleName=name)
    found = failed()
    assert [rule for rule, _, _ in found] == ["IA-07"]
    run_commands(found)
    assert failed() == []


def test_users_and_their_roles_need_mfa_afterwards(iam) -> None:
    run_commands(failed())
    users = {"admin": "*", "granter": "iam:PutUserPolicy", "switcher": "sts:AssumeRole", "retruster": "iam:Update*"}
    for name, action in users.items():
        account = iam.create_user(UserName=name)["User"]["Arn"].split(":")[4]
        iam.put_user_policy(UserName=name, PolicyName="own", PolicyDocument=policy(action))
    iam.create_login_profile(UserName="admin", Password="Secret-12345")
    iam.create_role(RoleName="ops", AssumeRolePolicyDocument=policy("sts:AssumeRole", Principal={"AWS": account}))
    iam.put_role_policy(RoleName="ops", PolicyName="own", PolicyDocument=policy("*"))
    found = failed()
    assert {rule for rule, _, _ in found} == {"IA-02", "IA-04", "IA-05", "IA-06", "IA-08", "IA-09"}
    assert {about for rule, about, _ in found if rule == "IA-04"} == {"role/ops", *(f"user/{each}" for each in users)}
    run_commands(found)
    assert failed() == []
    names = iam.list_user_policies(UserName="admin")["PolicyNames"]
    documents = [iam.get_user_policy(UserName="admin", PolicyName=each)["PolicyDocument"] for each in names]
    assert len(json.dumps(documents, separators=(",", ":"))) < 2048


def test_a_role_of_instances_gets_advice_that_works(iam) -> None:
    run_commands(failed())
    trust = policy("sts:AssumeRole", Principal={"Service": "ec2.amazonaws.com"})
    iam.create_role(RoleName="web", AssumeRolePolicyDocument=trust)
    iam.put_role_policy(RoleName="web", PolicyName="own", PolicyDocument=policy("secretsmanager:GetSecretValue"))
    ((_, _, fix),) = failed()
    assert fix.startswith("in the policy own of role/web, remove secretsmanager:GetSecretValue or limit it")
    limited = policy("secretsmanager:GetSecretValue", Resource="arn:aws:secretsmanager:*:*:secret:web-??????")
    iam.put_role_policy(RoleName="web", PolicyName="own", PolicyDocument=limited)
    assert failed() == []
