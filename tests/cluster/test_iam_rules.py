"""Tests that each role's policy allows the calls of its plans, and that viewers can change nothing."""

import json
import re
from pathlib import Path

import pytest
from support.cluster.plan_world import opened
from support.command_run import hsmctl
from support.world import ZONES, World, three_hsms

import hsmctl as hsmctl_package
from hsmctl.aws.iam_policy import PolicyRole, PolicyScope, policy
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.cluster.hsms import Hsms
from hsmctl.net.io.aws_operations import OPERATIONS
from hsmctl.password.iam_statements import password_statements

REPORT = "iam:GenerateCredentialReport"
"""IAM's name for writing a report that only says what is there."""
READS = ("Describe", "Get", "List", "Search", "Filter", "Lookup")


def allowed(role: PolicyRole) -> set[str]:
    return {action for statement in policy(role, PolicyScope()) for action in statement.actions}


def calls() -> set[str]:
    """Every AWS action that hsmctl calls: the names under which its errors are translated, and the network's."""
    found = {operation.action for operation in OPERATIONS.values()}
    for path in Path(hsmctl_package.__file__).parent.rglob("*.py"):
        # Allowed only with --state or accounts: see tests/team and tests/net/test_account_access.py.
        if path.name not in ("s3_bucket.py", "assumed_role.py"):
            found |= set(re.findall(r'[^_]aws_errors\(f?"(\w+:\w+)', path.read_text()))
    return found - {"sts:GetCallerIdentity", "cloudwatch:PutMetricData"}  # needs no permission; only on request


def test_every_call_is_allowed_by_a_role_and_readers_have_no_other() -> None:
    assert calls() <= set.union(*map(allowed, PolicyRole))
    assert allowed(PolicyRole.AUDITOR) <= calls()
    reads = {action for action in calls() if action.partition(":")[2].startswith(READS)}
    reads.remove("kms:GetParametersForImport")  # it begins an import
    assert reads <= allowed(PolicyRole.AUDITOR)
    assert reads - allowed(PolicyRole.VIEWER) == allowed(PolicyRole.AUDITOR) - allowed(PolicyRole.VIEWER) - {REPORT}


def test_no_condition_needs_a_tag_unless_it_is_asked_for() -> None:
    def tags(tag: str) -> list[str]:
        every = (each for role in PolicyRole if role != "drill" for each in policy(role, PolicyScope(tag=tag)))
        return [name for each in every for names in each.conditions.values() for name in names if "Tag/" in name]

    assert tags("") == []
    assert tags("team") == ["aws:RequestTag/team", "aws:ResourceTag/team", "aws:ResourceTag/team"]


RESOURCES = {
    action: kinds.split()
    for kinds, actions in {
        "backup": "CopyBackupToRegion DeleteBackup RestoreBackup ModifyBackupAttributes "
        "GetResourcePolicy PutResourcePolicy DeleteResourcePolicy",
        "cluster": "CreateHsm DeleteCluster InitializeCluster ModifyCluster",
        "backup cluster": "TagResource UntagResource ListTags",
    }.items()
    for action in actions.split()
}
"""The kinds of resources of each CloudHSM action (service authorization reference); the others have none."""


@pytest.mark.parametrize("role", PolicyRole)
def test_every_statement_names_resources_that_its_actions_have(role: PolicyRole) -> None:
    for statement in policy(role, PolicyScope(account="111122223333")):
        kinds = {arn.split(":")[-1].split("/")[0] for arn in statement.resources}
        for action in (each.removeprefix("cloudhsm:") for each in statement.actions if each.startswith("cloudhsm:")):
            assert kinds == {"*"} or kinds <= set(RESOURCES.get(action, ())), action


def test_a_viewer_only_reads() -> None:
    assert all(action.partition(":")[2].startswith(READS) for action in allowed(PolicyRole.VIEWER))


@pytest.mark.parametrize("role", PolicyRole)
def test_the_policy_is_printed_as_iam_json(role: PolicyRole, tmp_path: Path) -> None:
    document = json.loads(hsmctl(World(), "iam", "policy", role.value, folder=tmp_path).out)
    assert document["Version"] == "2012-10-17"
    sids = [statement["Sid"] for statement in document["Statement"]]
    assert len(sids) == len(set(sids))
    assert not any("*" in statement["Action"] for statement in document["Statement"])


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("backup", "allows deleting any backup, and sharing it"),
        ("backup --tag team", "allows deleting any backup with the tag team, and sharing it"),
        ("drill", "allows giving any cluster the tag hsmctl:drill and then deleting it"),
        ("drill --tag team", "allows deleting any HSM, backup"),
        ("scaler --only cluster-a2b3c4d5e6f", "allows deleting any HSM"),
        ("provisioner --in eu-central-1", "allows deleting any HSM"),
        ("break-glass --only cluster-a2b3c4d5e6f", "--only does not limit which backups"),
        ("kms --in eu-central-1", "every key store"),
        ("viewer --only cluster-a2b3c4d5e6f", ""),
        ("scaler", ""),
    ],
)
def test_a_policy_that_allows_more_than_expected_says_so(words: str, said: str, tmp_path: Path) -> None:
    ran = hsmctl(World(), "iam", "policy", *words.split(), folder=tmp_path)
    assert json.loads(ran.out)["Statement"]
    assert said in ran.err
    assert bool(ran.err) == bool(said)


@pytest.mark.parametrize(
    ("network", "said"), [("10.0.0.0/16", "private"), ("0.0.0.0/0", "too wide"), ("::/0", "too wide"), ("x", "neither")]
)
def test_a_network_that_locks_the_role_out_or_stops_nobody_is_refused(network: str, said: str, tmp_path: Path) -> None:
    ran = hsmctl(World(), "iam", "policy", "scaler", "--from", network, folder=tmp_path)
    assert (ran.code, ran.out) == (2, "")
    assert said in ran.err


def test_the_scaler_policy_allows_all_calls_of_scaling_plans(tmp_path: Path) -> None:
    _, connection = opened(three_hsms(), tmp_path)
    told = {SafetyCheck.SIZE: "x", SafetyCheck.ZONES: "x"}
    called = {
        *connection.use(Hsms).plan_add(three_hsms(), ZONES[:1], {}).permissions,
        *connection.use(Hsms).plan_scale(three_hsms(), dict.fromkeys(ZONES, 0), told).permissions,
    }
    assert called <= allowed(PolicyRole.SCALER)
    assert "cloudhsm:DeleteCluster" not in allowed(PolicyRole.SCALER)


@pytest.mark.parametrize("role", [PolicyRole.SCALER, PolicyRole.PROVISIONER, PolicyRole.BREAK_GLASS])
def test_a_role_that_removes_hsms_can_run_the_key_check(role: PolicyRole) -> None:
    context = Context(name="prod", user="ops", password=Source(SourceKind.SECRETS_MANAGER, ("hsm/ops",)))
    reads = {action for statement in password_statements(role, PolicyScope(), context) for action in statement.actions}
    assert "secretsmanager:GetSecretValue" in reads
    assert {"cloudwatch:GetMetricData", "logs:DescribeLogStreams", "logs:FilterLogEvents"} <= allowed(role)


def test_options_narrow_the_arns() -> None:
    scope = PolicyScope(account="111122223333", region="eu-central-1", cluster="cluster-a2b3c4d5e6f")
    (create,) = [each for each in policy(PolicyRole.SCALER, scope) if each.sid == "HsmCreate"]
    assert create.resources == ("arn:aws:cloudhsm:eu-central-1:111122223333:cluster/cluster-a2b3c4d5e6f",)
    (delete,) = [each for each in policy(PolicyRole.SCALER, scope) if each.sid == "HsmDelete"]
    assert delete.resources == ("*",)


def test_what_brings_a_cluster_up_needs_no_arn_unless_one_cluster_is_named() -> None:
    def limits(scope: PolicyScope) -> list[tuple]:
        actions = {"cloudhsm:CreateHsm", "cloudhsm:InitializeCluster", "cloudhsm:TagResource"}
        statements = policy(PolicyRole.PROVISIONER, scope)
        return [(granted.resources, granted.conditions) for granted in statements if actions & set(granted.actions)]

    assert limits(PolicyScope()) == [(("*",), {})] * 3
    assert (
        limits(PolicyScope(region="eu-west-1")) == [(("*",), {"StringLike": {"aws:RequestedRegion": "eu-west-1"}})] * 3
    )
    assert limits(PolicyScope(cluster="cluster-a")) == [(("arn:aws:cloudhsm:*:*:cluster/cluster-a",), {})] * 3
