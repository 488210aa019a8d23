"""The next step for a user or role that can do too much.

A command is printed only where it locks out nobody who could show MFA. Services and federated sessions never can.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping, Sequence

from hsmctl.base.command import AwsCommand, joined
from hsmctl.base.text_format import shell_word
from hsmctl.posture.rules.iam_access import grants
from hsmctl.posture.rules.iam_conditions import like
from hsmctl.posture.rules.iam_reach import Reach, Way
from hsmctl.posture.rules.iam_trust import trusted
from hsmctl.posture.rules.identity import Principal, listed

_MFA = "aws:MultiFactorAuthPresent"
_GRANTING = (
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
"""The actions that give rights or remove a denial; short, because a user's inline policies share 2,048 characters."""


def user_fix(user: Principal, way: Way, actions: Sequence[str], resources: Sequence[str]) -> str:
    """The commands that deny the actions without MFA, and also the means to undo that."""
    steps: list[str] = [_deny(user, f"{actions[0].partition(':')[2]}-needs-mfa", actions, resources)]
    names = (name for each in user.about("iam") if each.allows for name in each.by_service.get("iam", ()))
    named = any(like(name, pattern.lower()) for name in names for pattern in _GRANTING)
    if way.means or named or any(grants(user, pattern.replace("*", "User")) for pattern in _GRANTING):
        steps.append(_deny(user, "granting-needs-mfa", _GRANTING, ("*",)))
    return joined(" && ", steps)


def role_fix(role: Principal, way: Way, reach: Reach) -> str:
    """The command that demands MFA in the trust policy if only this account's users assume the role, or else advice."""
    other = reach.user_of(role)
    users = [*trusted(role, "Service"), *trusted(role, "Federated"), *sorted(reach.trust.others(role))]
    if users or other or not role.trust:
        if users:
            who = users[0]
        elif other:
            who = other.name
        else:
            who = "its caller"
        return f"{narrowing(role, way)}; requiring MFA could lock out {who}"
    statements = [
        {**each, "Condition": _with_mfa(each.get("Condition", {}))} if each.get("Effect") == "Allow" else each
        for each in listed(role.trust_policy["Statement"])
    ]
    document = _document({**role.trust_policy, "Statement": statements})
    return AwsCommand(
        f"iam update-assume-role-policy --role-name {shell_word(role.own_name)} --policy-document {document}"
    )


def narrowing(principal: Principal, way: Way) -> str:
    """Advice for a program, whose needs only its owner knows."""
    actions = (way.means,) if way.means else way.actions
    names = sorted({each.policy for action in actions for each in grants(principal, action)} - {""})
    if way.through and not names:
        return f"remove {principal.name} from the trust policy of {way.through.name} if it does not need that role"
    where = f"the policy {', '.join(names)}" if names else "the policies"
    limit = "the resources that it needs"
    if not way.means and actions[0].startswith(("cloudhsm:", "ec2:")):
        limit = "your network (aws:SourceIp), as the option --from of iam policy does"
    return f"in {where} of {principal.name}, remove {', '.join(actions)} or limit it to {limit}"


def profile_fix(instance_id: str, profile_arn: str) -> str:
    """The commands that give an instance a role that can look up HSMs; `profile_arn` is its empty profile, if any."""
    name = f"cloudhsm-client-{instance_id}"
    trust = {"Effect": "Allow", "Principal": {"Service": "ec2.amazonaws.com"}, "Action": "sts:AssumeRole"}
    reads = {"Effect": "Allow", "Action": "cloudhsm:DescribeClusters", "Resource": "*"}
    profile = shell_word(profile_arn.rpartition("/")[2] or name)
    steps: list[str] = [
        AwsCommand(f"iam create-role --role-name {name} --assume-role-policy-document {_policy(trust)}"),
        AwsCommand(
            f"iam put-role-policy --role-name {name} --policy-name find-hsms --policy-document {_policy(reads)}"
        ),
        *(() if profile_arn else (AwsCommand(f"iam create-instance-profile --instance-profile-name {name}"),)),
        AwsCommand(f"iam add-role-to-instance-profile --instance-profile-name {profile} --role-name {name}"),
    ]
    if not profile_arn:  # EC2 learns of a new profile after some seconds
        associate = f"ec2 associate-iam-instance-profile --instance-id {instance_id}"
        steps += ["sleep 10", AwsCommand(f"{associate} --iam-instance-profile Name={name}")]
    return joined(" && ", steps)


def _with_mfa(conditions: Mapping[str, Mapping[str, object]]) -> Mapping[str, object]:
    others = {key: value for key, value in conditions.get("Bool", {}).items() if key.lower() != _MFA.lower()}
    return {**conditions, "Bool": {**others, _MFA: "true"}}


def _deny(user: Principal, name: str, actions: Sequence[str], resources: Sequence[str]) -> str:
    unless = {"BoolIfExists": {_MFA: "false"}}
    policy = _policy({"Effect": "Deny", "Action": actions, "Resource": resources, "Condition": unless})
    put = f"iam put-user-policy --user-name {shell_word(user.own_name)}"
    return AwsCommand(f"{put} --policy-name {name} --policy-document {policy}")


def _policy(statement: Mapping[str, object]) -> str:
    return _document({"Version": "2012-10-17", "Statement": [statement]})


def _document(document: Mapping[str, object]) -> str:
    return shlex.quote(json.dumps(document, separators=(",", ":")))
