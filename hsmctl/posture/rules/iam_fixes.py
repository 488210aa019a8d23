"""Writes the fixes that hsmctl's security audit suggests for IAM users, roles and client hosts.

A fix is a command only if it locks out nobody who could use MFA. Services and federated sessions never can, so their
roles get advice in words.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from hsmctl.base.command import AwsCommand, join_text
from hsmctl.posture.rules.aws_commands import json_argument
from hsmctl.posture.rules.iam_access import grants
from hsmctl.posture.rules.iam_conditions import matches_wildcards
from hsmctl.posture.rules.iam_reach import AccessPath, PrincipalReach
from hsmctl.posture.rules.iam_trust import trusted_principals
from hsmctl.posture.rules.identity import Principal, as_list

_MFA = "aws:MultiFactorAuthPresent"
_ESCALATION_ACTIONS = (
    "iam:AddUserToGroup",
    "iam:Attach*Policy",
    "iam:CreateAccessKey",
    "iam:CreateLoginProfile",
    "iam:CreatePolicyVersion",
    "iam:Delete*Policy",
    "iam:Detach*Policy",
    "iam:PassRole",
    "iam:Put*Policy",
    "iam:RemoveUserFromGroup",
    "iam:UpdateAssumeRolePolicy",
    "iam:UpdateLoginProfile",
    "iam:*PermissionsBoundary",
)
"""The actions that give permissions or remove a denial. The list uses wildcards, because a user's inline policies share
2,048 characters."""


def user_fix(user: Principal, path: AccessPath, actions: Sequence[str], resources: Sequence[str]) -> str:
    """Return the commands that deny a user the actions without MFA, and also any means to remove that denial.

    The second denial is added if the user got the actions by escalation (`path.means`), or if its policies allow one of
    `_ESCALATION_ACTIONS`. Both sides can have wildcards, so that is tested in both directions. A granted
    `iam:PutRolePolicy` matches the pattern `iam:Put*Policy`. A granted `iam:*` is found by asking for a sample of each
    pattern, such as `iam:PutUserPolicy`.

    Args:
        resources: The ARNs for which the actions are denied.
    """
    steps: list[str] = [_deny_command(user, f"{actions[0].partition(':')[2]}-needs-mfa", actions, resources)]
    iam_actions = (
        name
        for statement in user.statements_for_service("iam")
        if statement.allows
        for name in statement.by_service.get("iam", ())
    )
    # This finds granted names that match our patterns; `grants` below finds granted wildcards such as iam:*.
    has_escalation_action = any(
        matches_wildcards(name, pattern.lower()) for name in iam_actions for pattern in _ESCALATION_ACTIONS
    )
    if (
        path.means
        or has_escalation_action
        or any(grants(user, pattern.replace("*", "User")) for pattern in _ESCALATION_ACTIONS)
    ):
        steps.append(_deny_command(user, "granting-needs-mfa", _ESCALATION_ACTIONS, ("*",)))
    return join_text(" && ", steps)


def role_fix(role: Principal, path: AccessPath, reach: PrincipalReach) -> str:
    """Return the command that demands MFA in a role's trust policy, or advice if that could lock somebody out.

    It could if the role trusts a service, an identity provider or another account, if another role may need to assume
    it (`dependent`), or if no statement of its trust policy is known.
    """
    dependent = reach.dependent_role(role)
    callers_without_mfa = [
        *trusted_principals(role, "Service"),
        *trusted_principals(role, "Federated"),
        *sorted(reach.trust.other_trusted_accounts(role)),
    ]
    if callers_without_mfa or dependent or not role.trust:
        if callers_without_mfa:
            who = callers_without_mfa[0]
        elif dependent:
            who = dependent.name
        else:
            who = "its caller"
        return f"{narrowing_advice(role, path)}; requiring MFA could lock out {who}"
    statements = [_with_mfa(statement) for statement in as_list(role.trust_policy["Statement"])]
    document = json_argument({**role.trust_policy, "Statement": statements})
    return AwsCommand(t"iam update-assume-role-policy --role-name {role.own_name} --policy-document {document}")


def narrowing_advice(principal: Principal, path: AccessPath) -> str:
    """Return advice to narrow the policies of a role or a program's user, whose needs only its owner knows.

    The advice is to remove the means of escalation if there is one, and otherwise the actions themselves. If the
    principal takes over a role (`path.through`) although none of its own policies grants that, the role's trust policy
    must be what allows it, so that is the one to change.
    """
    actions = (path.means,) if path.means else path.actions
    policy_names = sorted({statement.policy for action in actions for statement in grants(principal, action)} - {""})
    if path.through and not policy_names:
        return f"remove {principal.name} from the trust policy of {path.through.name} if it does not need that role"
    where = f"the policy {', '.join(policy_names)}" if policy_names else "the policies"
    limit = "the resources that it needs"
    if not path.means and actions[0].startswith(("cloudhsm:", "ec2:")):
        limit = "your network (aws:SourceIp), as the option --from of iam policy does"
    return f"in {where} of {principal.name}, remove {', '.join(actions)} or limit it to {limit}"


def profile_fix(instance_id: str, profile_arn: str) -> str:
    """Return the commands that give an EC2 instance a role that can look up HSMs.

    Args:
        profile_arn: The instance's profile, which has no role; empty if the instance has no profile.
    """
    name = f"cloudhsm-client-{instance_id}"
    trust = {"Effect": "Allow", "Principal": {"Service": "ec2.amazonaws.com"}, "Action": "sts:AssumeRole"}
    reads = {"Effect": "Allow", "Action": "cloudhsm:DescribeClusters", "Resource": "*"}
    profile = profile_arn.rpartition("/")[2] or name
    steps: list[str] = [
        AwsCommand(t"iam create-role --role-name {name} --assume-role-policy-document {_policy_json(trust)}"),
        AwsCommand(
            t"iam put-role-policy --role-name {name} --policy-name find-hsms --policy-document {_policy_json(reads)}"
        ),
        *(() if profile_arn else (AwsCommand(t"iam create-instance-profile --instance-profile-name {name}"),)),
        AwsCommand(t"iam add-role-to-instance-profile --instance-profile-name {profile} --role-name {name}"),
    ]
    if not profile_arn:  # EC2 learns of a new profile after some seconds
        associate = t"ec2 associate-iam-instance-profile --instance-id {instance_id}"
        steps += ["sleep 10", AwsCommand(t"{associate} --iam-instance-profile Name={name}")]
    return join_text(" && ", steps)


def _with_mfa(statement: Mapping[str, Any]) -> Mapping[str, object]:
    """Return a statement of a trust policy with a condition that demands MFA. A Deny statement stays as it is."""
    if statement.get("Effect") != "Allow":
        return statement
    conditions = statement.get("Condition", {})
    others = {key: value for key, value in conditions.get("Bool", {}).items() if key.lower() != _MFA.lower()}
    return {**statement, "Condition": {**conditions, "Bool": {**others, _MFA: "true"}}}


def _deny_command(user: Principal, name: str, actions: Sequence[str], resources: Sequence[str]) -> str:
    """Return the command that gives the user an inline policy `name`, which denies the actions without MFA.

    It replaces an earlier policy of that name, so it keeps that policy's resources, such as those of another cluster.
    """
    earlier = (arn for statement in user.statements if statement.policy == name for arn in statement.resources)
    resources = list(dict.fromkeys((*earlier, *resources)))
    unless = {"BoolIfExists": {_MFA: "false"}}
    policy = _policy_json({"Effect": "Deny", "Action": actions, "Resource": resources, "Condition": unless})
    put = t"iam put-user-policy --user-name {user.own_name}"
    return AwsCommand(t"{put} --policy-name {name} --policy-document {policy}")


def _policy_json(statement: Mapping[str, object]) -> str:
    return json_argument({"Version": "2012-10-17", "Statement": [statement]})
