"""The identity rules on accounts as IAM's API returns them, with policies from the IAM user guide."""

import json
import shlex
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest
from support.command_run import hsmctl
from support.sample_cluster import NOW
from support.world import World, with_clients

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.iam_policy import PolicyRole
from hsmctl.base.evidence import Ok
from hsmctl.posture.io.iam import AwsAccountAccess
from hsmctl.posture.rules.facts import AccountFacts
from hsmctl.posture.rules.iam_conditions import is_condition_met
from hsmctl.posture.rules.identity import IamCondition, statements_of
from hsmctl.posture.rules.judge import judge_account

OWN, OTHER = "111122223333", "444455556666"
IAM = f"arn:aws:iam::{OWN}:"
HSM, EC2, LOGS, SECRET = (f"arn:aws:{each}:us-east-1:{OWN}:" for each in ("cloudhsm", "ec2", "logs", "secretsmanager"))
CLUSTER = Cluster(
    cluster_id="cluster-a",
    state=ClusterState.ACTIVE,
    region="us-east-1",
    security_group="sg-1",
    vpc_id="vpc-1",
    tags={"env": "prod"},
)
PRESENT, AGE, IP = "aws:MultiFactorAuthPresent", "aws:MultiFactorAuthAge", "aws:SourceIp"
MFA, NO_MFA = {"Bool": {PRESENT: "true"}}, {"BoolIfExists": {PRESENT: "false"}}
OFFICE = {"IpAddress": {IP: "203.0.113.0/24"}}
ACCOUNT, INSTANCES = {"AWS": f"{IAM}root"}, {"Service": "ec2.amazonaws.com"}
SSO = "AWSReservedSSO_Admin_0123456789abcdef"
PROFILE = f"{IAM}instance-profile/app"


def allow(action="cloudhsm:*", when=None, on="*"):
    return {"Effect": "Allow", "Action": action, "Resource": on, "Condition": when or {}}


def deny(action="cloudhsm:*", when=None, on="*"):
    return {**allow(action, when, on), "Effect": "Deny"}


def holder(kind, name, statements, path="/", **more):
    policies = [{"PolicyName": "own", "PolicyDocument": {"Statement": list(statements)}}]
    row = {f"{kind}Name": name, "Arn": f"{IAM}{kind.lower()}{path}{name}", "Path": path, f"{kind}PolicyList": policies}
    return f"{kind}DetailList", row | more


def user(*statements, name="ann", **more):
    return holder("User", name, statements, **more)


def group(*statements):
    return holder("Group", "ops", statements)


def role(trusts, *statements, when=None, name="ops", action="sts:AssumeRole", **more):
    trust = {"Effect": "Allow", "Principal": trusts, "Action": action, **({"Condition": when} if when else {})}
    return holder("Role", name, statements, AssumeRolePolicyDocument={"Statement": trust}, **more)


def managed(*statements):
    versions = [{"IsDefaultVersion": True, "Document": {"Statement": list(statements)}}]
    return "Policies", {"Arn": f"{IAM}policy/p", "PolicyVersionList": versions}


ATTACHED = {"AttachedManagedPolicies": [{"PolicyArn": f"{IAM}policy/p"}]}
BOUNDED = {"PermissionsBoundary": {"PermissionsBoundaryArn": f"{IAM}policy/p"}}
SAML = {"Federated": f"{IAM}saml-provider/idp"}
SSO_ADMIN = role(SAML, allow("*"), name=SSO, action="sts:AssumeRoleWithSAML", path="/aws-reserved/sso.amazonaws.com/")
MFA_ADMIN = role(ACCOUNT, allow("*"), when=MFA)


def credentials(*, password=False, mfa=False, key=None, second_key=None):
    """Ann's row of the credential report; keys are given by their age in days."""
    keys = [
        f"{str(days is not None).lower()},{NOW - timedelta(days=days) if days else 'N/A'}" for days in (key, second_key)
    ]
    return "report", f"ann,{str(password).lower()},{str(mfa).lower()},{','.join(keys)}"


def root(**counts):
    return "summary", {f"Account{name}": count for name, count in counts.items()}


def judged(rule, *parts, written=NOW):
    answer = {}
    for name, row in parts:
        answer.setdefault(name, []).append(row)
    columns = "user,password_enabled,mfa_active," + ",".join(
        f"access_key_{n}_active,access_key_{n}_last_rotated" for n in "12"
    )
    report = "\n".join([columns, *answer.pop("report", ())]).encode()
    summary, profile = answer.pop("summary", [{}])[0], answer.pop("profile", [""])[0]
    client = SimpleNamespace(
        get_account_summary=lambda: {"SummaryMap": summary},
        generate_credential_report=lambda: {"State": "COMPLETE"},
        get_credential_report=lambda: {"Content": report, "GeneratedTime": written},
        get_account_authorization_details=lambda **_: answer,
    )
    iam = AwsAccountAccess(with_clients(lambda *_: client))
    facts = AccountFacts(account=OWN, region="us-east-1", at=NOW, clusters=(CLUSTER,), host_roles=Ok({"i-1": profile}))
    facts = replace(facts, root=Ok(iam.root()), users=Ok(iam.users()), principals=Ok(iam.principals()))
    return judge_account(facts, only=[rule])[0]


KEY, READ = credentials(key=1), "secretsmanager:GetSecretValue"
RULES = {
    "IA-01": (
        [root(MFAEnabled=1, PasswordPresent=1)],
        [root(PasswordPresent=1)],
        [root(PasswordPresent=0, AccessKeysPresent=1)],
    ),
    "IA-02": ([user(), credentials(password=True, mfa=True)], [user(), credentials(password=True)], [user()]),
    "IA-03": ([credentials(key=90)], [credentials(key=91)], [credentials(key=1, second_key=400)]),
    "IA-04": ([user(allow(when=MFA))], [user(allow())], [user(allow(), deny(when={"Bool": {PRESENT: "false"}}))]),
    "IA-05": (
        [user(allow("ec2:*", on=f"{EC2}security-group/sg-2"))],
        [user(allow("ec2:*", on=f"{EC2}security-group/sg-1"))],
        [user(allow("ec2:*"), deny("ec2:AuthorizeSecurityGroup*"))],
    ),
    "IA-06": (
        [role(INSTANCES, allow(READ, on=f"{SECRET}secret:app-??????"))],
        [role(INSTANCES, allow(READ))],
        [role(INSTANCES, allow(READ, on=f"{SECRET}secret:*-??????"))],
    ),
    "IA-07": (
        [("profile", PROFILE), role(INSTANCES, InstanceProfileList=[{"Arn": PROFILE}])],
        [],
        [("profile", PROFILE)],
    ),
    "IA-08": (
        [user(allow(when=OFFICE))],
        [user(allow("cloudhsm:ModifyCluster"))],
        [user(allow(), deny(on=f"{HSM}cluster/*"))],
    ),
    "IA-09": (
        [user(allow(), allow("logs:*", on=f"{LOGS}log-group:/shop/*"))],
        [user(allow(), allow("cloudtrail:StopLogging"))],
        [user(allow(), allow("logs:*"), deny("logs:DeleteLogGroup"))],
    ),
    "IA-10": (
        [KEY, user(allow("sts:AssumeRole")), MFA_ADMIN],
        [KEY, user(allow("cloudhsm:DescribeClusters"))],
        [KEY, user(GroupList=["ops"]), group(allow("cloudhsm:RestoreBackup"))],
    ),
}
"""For each rule an account that passes, one that fails, and one that only looks as if it passed."""


@pytest.mark.parametrize("rule", RULES)
def test_a_good_account_passes(rule) -> None:
    assert judged(rule, *RULES[rule][0]).outcome == "kept"


@pytest.mark.parametrize("rule", RULES)
def test_a_bad_account_fails(rule) -> None:
    assert judged(rule, *RULES[rule][1]).outcome == "broken"


@pytest.mark.parametrize("rule", RULES)
def test_an_account_that_only_looks_good_does_not_pass(rule) -> None:
    assert judged(rule, *RULES[rule][2]).outcome == ("unknown" if rule == "IA-02" else "broken")


def test_a_root_user_without_credentials_needs_no_mfa() -> None:
    assert judged("IA-01", root(PasswordPresent=0, MFAEnabled=0)).outcome == "kept"


def test_an_older_credential_report_is_dated() -> None:
    written = NOW - timedelta(days=400)
    assert judged("IA-03", KEY, written=written).observations[0].at == written


DELETE, GITHUB = "cloudhsm:DeleteCluster", "token.actions.githubusercontent.com"
ONLY_SSO = {"ArnLike": {"aws:PrincipalArn": f"{IAM}role/aws-reserved/sso.amazonaws.com/*"}}
SAFE = {
    "denied without MFA": [user(allow("*"), deny("*", NO_MFA))],
    "recent MFA": [user(allow(when={"NumericLessThan": {AGE: 3600}}))],
    "denied without an MFA age": [user(allow(), deny(when={"Null": {AGE: True}}))],
    "denied outside the office": [
        user(allow(), deny(when={"NotIpAddress": OFFICE["IpAddress"], "Bool": {"aws:ViaAWSService": "false"}}))
    ],
    "own VPC": [role(INSTANCES, allow(when={"StringEquals": {"aws:SourceVpc": "vpc-1"}}))],
    "another region": [user(allow(when={"StringEquals": {"aws:RequestedRegion": "eu-west-1"}}))],
    "another cluster": [user(allow(DELETE, on=f"{HSM}cluster/cluster-b"))],
    "another tag": [user(allow(DELETE, {"StringEquals": {"aws:ResourceTag/env": "test"}}))],
    "expired": [user(allow(when={"DateLessThan": {"aws:CurrentTime": "2020-01-01T00:00:00Z"}}))],
    "NotAction": [user({"Effect": "Allow", "NotAction": ["cloudhsm:*", "iam:*"], "Resource": "*"})],
    "boundary": [user(allow("*"), **BOUNDED), managed(allow("s3:*"))],
    "grant within a boundary": [user(allow("iam:PutUserPolicy"), **BOUNDED), managed(allow("iam:PutUserPolicy"))],
    "MFA in the trust policy": [MFA_ADMIN, user(allow("sts:AssumeRole"))],
    "chain from a role with MFA": [MFA_ADMIN, role({"AWS": f"{IAM}role/ops"}, allow(), name="second")],
    "only for Identity Center": [SSO_ADMIN, role(ACCOUNT, allow(), when=ONLY_SSO)],
    "trusts a user who needs MFA": [user(deny("*", NO_MFA)), role({"AWS": f"{IAM}user/ann"}, allow())],
    "trusts a user whose boundary denies it": [
        user(**BOUNDED),
        managed(allow("s3:*"), deny("sts:AssumeRole")),
        role({"AWS": f"{IAM}user/ann"}, allow()),
    ],
    "own credentials": [user(allow("iam:*AccessKey*", on="arn:aws:iam::*:user/${aws:username}")), MFA_ADMIN],
    "passes a harmless role": [user(allow(["iam:PassRole", "ec2:RunInstances"])), role(INSTANCES, allow("s3:*"))],
}
UNSAFE = {
    "any address": [user(allow(when={"IpAddress": {IP: "0.0.0.0/0"}}))],
    "half of all addresses": [user(allow(when={"IpAddress": {IP: ["203.0.113.0/24", "128.0.0.0/1"]}}))],
    "all but one address": [user(allow(), deny(when=OFFICE))],
    "denied nowhere": [user(allow(), deny(when={"NotIpAddress": {IP: ["0.0.0.0/0", "::/0"]}}))],
    "any endpoint": [user(allow(when={"StringLike": {"aws:SourceVpce": "vpce-*"}}))],
    "denied with old MFA": [user(allow(), deny(when={"NumericGreaterThan": {AGE: "3600"}}))],
    "MFA if it exists": [user(allow(when={"BoolIfExists": {PRESENT: "true"}}))],
    "MFA key is present": [user(allow(when={"Null": {PRESENT: "false"}}))],
    "denial with two conditions": [user(allow(), deny(when={**NO_MFA, "Bool": {"aws:SecureTransport": "false"}}))],
    "user agent": [user(allow(when={"StringEquals": {"aws:UserAgent": "ours"}}))],
    "NotResource": [user({"Effect": "Allow", "Action": DELETE, "NotResource": f"{HSM}cluster/cluster-b"})],
    "sets the tag": [
        user(allow("cloudhsm:TagResource"), allow(DELETE, {"StringEquals": {"aws:ResourceTag/env": "test"}}))
    ],
    "writes its policy": [user(allow("iam:PutUserPolicy", on=IAM + "user/${aws:username}"))],
    "writes its group's policy": [user(allow("iam:AttachGroupPolicy"), GroupList=["ops"]), group()],
    "new policy version": [user(**ATTACHED), managed(allow("iam:CreatePolicyVersion"))],
    "removes the denial": [user(allow(), deny(when=NO_MFA), allow("iam:DeleteUserPolicy"))],
    "leaves the group": [user(allow(), allow("iam:RemoveUserFromGroup"), GroupList=["ops"]), group(deny(when=NO_MFA))],
    "removes its boundary": [user(allow("*"), **BOUNDED), managed(allow("iam:DeleteUserPermissionsBoundary"))],
    "joins a group": [user(allow("iam:AddUserToGroup")), group(allow())],
    "another's key": [user(allow("iam:CreateAccessKey")), user(allow(), name="bob")],
    "makes a role": [user(allow(["iam:CreateRole", "iam:AttachRolePolicy"], on=f"{IAM}role/app-*"))],
    "writes a role's policy": [user(allow(["iam:PutRolePolicy", "sts:AssumeRole"])), role(ACCOUNT)],
    "rewrites the trust policy": [user(allow("iam:UpdateAssumeRolePolicy")), MFA_ADMIN],
    "assumes a role": [user(allow("sts:AssumeRole", on=f"{IAM}role/ops")), role(ACCOUNT, allow())],
    "is trusted by name": [user(), role({"AWS": f"{IAM}user/ann"}, allow())],
    "is trusted by name, and its boundary is silent": [
        user(**BOUNDED),
        managed(allow("s3:*")),
        role({"AWS": f"{IAM}user/ann"}, allow()),
    ],
    "chain": [user(allow("sts:*")), role(ACCOUNT, name="first"), role({"AWS": f"{IAM}role/first"}, allow())],
    "passes a role": [user(allow(["iam:PassRole", "ec2:RunInstances"])), role(INSTANCES, allow())],
}
UNCLEAR = {
    "unknown key": [user(allow(when={"StringEquals": {"example:Key": "x"}}))],
    "unknown denial": [user(allow(), deny(when={"StringEquals": {"example:Key": "x"}}))],
    "missing policy": [user(**ATTACHED)],
    "missing boundary": [user(allow(), **BOUNDED)],
    "identity provider": [role(SAML, allow(), action="sts:AssumeRoleWithSAML")],
}
OPEN_ROLES = {
    "instance": role(INSTANCES, allow()),
    "another account": role({"AWS": OTHER}, allow(), when={"StringEquals": {"sts:ExternalId": "x"}}),
    "pipeline": role(
        {"Federated": f"{IAM}oidc-provider/{GITHUB}"},
        allow(),
        action="sts:AssumeRoleWithWebIdentity",
        when={"StringLike": {f"{GITHUB}:sub": "repo:ours/*"}},
    ),
}


@pytest.mark.parametrize("name", SAFE)
def test_who_is_stopped_is_not_accused(name) -> None:
    assert judged("IA-04", *SAFE[name]).outcome == "kept"


@pytest.mark.parametrize("name", UNSAFE)
def test_who_is_not_stopped_is_named(name) -> None:
    assert ("user/ann", "broken") in [
        (each.about, each.outcome) for each in judged("IA-04", *UNSAFE[name]).observations
    ]


@pytest.mark.parametrize("operator", ["ArnLike", "ArnEquals"])
@pytest.mark.parametrize(
    ("pattern", "matches"),
    [
        ("*", True),
        ("arn:*:iam::*:user/*", True),
        ("arn:aws:iam::*:*", True),
        ("arn:aws:*:user/ann", False),
        ("arn:aws:iam::*user/ann", False),
        (f"arn:aws:iam::{OWN}", False),
        ("arn:aws:sts::*", False),
        ("arn:aws:iam::*", None),
    ],
)
def test_arns_are_compared_part_by_part(operator, pattern, matches) -> None:
    condition = IamCondition(operator, "aws:PrincipalArn", (pattern,))
    assert is_condition_met(condition, {"aws:principalarn": f"{IAM}user/ann"}, wanted=True) is matches


@pytest.mark.parametrize("name", UNCLEAR)
def test_what_is_not_understood_is_unknown(name) -> None:
    assert judged("IA-04", *UNCLEAR[name]).outcome == "unknown"


@pytest.mark.parametrize("name", OPEN_ROLES)
def test_no_fix_demands_mfa_of_a_machine(name) -> None:
    (seen,) = judged("IA-04", OPEN_ROLES[name]).observations
    assert seen.outcome == "broken"
    assert seen.fix.startswith("in the policy own of role/ops, remove cloudhsm:Delete")


def test_no_fix_locks_identity_center_out_of_a_role() -> None:
    seen = judged("IA-04", SSO_ADMIN, role(ACCOUNT, allow())).observations[0]
    assert seen.fix.endswith(f"could lock out role/{SSO}")


def test_the_fix_of_a_trust_policy_keeps_its_conditions() -> None:
    (seen,) = judged("IA-04", role(ACCOUNT, allow(), when={"BoolIfExists": {PRESENT: "true"}})).observations
    (statement,) = json.loads(shlex.split(seen.fix)[-1])["Statement"]
    assert statement["Condition"] == {"BoolIfExists": {PRESENT: "true"}, **MFA}


def test_roles_of_identity_center_and_the_organization_name_their_owner() -> None:
    result = judged("IA-04", SSO_ADMIN, role({"AWS": OTHER}, allow("*"), name="OrganizationAccountAccessRole"))
    assert [each.outcome for each in result.observations] == ["kept", "not-applicable", "not-applicable"]
    assert "permission set Admin" in result.observations[1].says
    assert OTHER in result.observations[2].says


def printed(words, folder):
    return json.loads(hsmctl(World(), "iam", "policy", *words.split(), folder=folder).out)["Statement"]


def outcomes(principal):
    return {judged(f"IA-0{number}", principal).outcome for number in "45689"}


@pytest.mark.parametrize("name", PolicyRole)
def test_the_policies_of_hsmctl_pass_as_the_manual_says(name, tmp_path) -> None:
    statements = printed(f"{name} --state s3://acme-ops/prod --sink secretsmanager:hsm", tmp_path)
    assert outcomes(role(ACCOUNT, *statements, when=MFA)) == {"kept"}
    harmless = name in (PolicyRole.VIEWER, PolicyRole.AUDITOR, PolicyRole.KMS, PolicyRole.NETWORK)
    assert outcomes(role(INSTANCES, *statements)) == ({"kept"} if harmless else {"kept", "broken"})
    for networks in ("203.0.113.7", "vpc-0a1b2c3d", "vpc-0a1b2c3d --from 203.0.113.0/24 --from 2001:db8::/48"):
        assert outcomes(role(INSTANCES, *printed(f"{name} --from {networks}", tmp_path))) == {"kept"}


@pytest.mark.parametrize(
    ("request_keys", "allowed"),
    [
        ({"aws:sourceip": "203.0.113.7"}, True),
        ({"aws:sourcevpc": "vpc-0a1b2c3d"}, True),
        ({"aws:viaawsservice": "true"}, True),
        ({"aws:sourceip": "198.51.100.7"}, False),
    ],
)
def test_a_machine_keeps_its_rights_in_its_own_network(request_keys, allowed, tmp_path) -> None:
    own = statements_of({"Statement": printed("scaler --from vpc-0a1b2c3d --from 203.0.113.0/24", tmp_path)})
    keys = {"aws:sourceip": None, "aws:sourcevpc": None, "aws:viaawsservice": "false", **request_keys}
    (denial,) = (each for each in own if not each.allows)
    assert {is_condition_met(each, keys, wanted=True) for each in denial.conditions} == (
        {True, False} if allowed else {True}
    )
