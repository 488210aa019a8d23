"""Checks of the rules about the AWS account: root user, users, principals and client hosts."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import timedelta

from hsmctl.base.evidence import Failed
from hsmctl.base.text_format import counted, shell_word
from hsmctl.posture.rules.facts import AccountFacts
from hsmctl.posture.rules.iam_access import Access, access
from hsmctl.posture.rules.identity import IamUser, Principal, RootUser
from hsmctl.posture.rules.observation import Observation, broken, kept, not_applicable, or_kept, unknown

DESTRUCTIVE = ("cloudhsm:DeleteBackup", "cloudhsm:DeleteCluster", "cloudhsm:DeleteHsm")
OPENING = ("ec2:AuthorizeSecurityGroupIngress", "ec2:ModifySecurityGroupRules")
CHANGING = ("cloudhsm:InitializeCluster", "cloudhsm:ModifyCluster", "cloudhsm:PutResourcePolicy")
SILENCING = ("cloudtrail:DeleteTrail", "cloudtrail:StopLogging", "logs:DeleteLogGroup")
SECRETS = ("secretsmanager:GetSecretValue",)
OLDEST_KEY = timedelta(days=90)


def root_user(root: RootUser, _: AccountFacts) -> Iterator[Observation]:
    """IA-01."""
    if not root.has_mfa:
        yield broken("the root user has no MFA", about="root")
    if root.has_access_keys:
        yield broken("the root user has access keys", about="root")
    if root.has_mfa and not root.has_access_keys:
        yield kept("the root user has MFA and no access keys")


def console_mfa(users: Sequence[IamUser], _: AccountFacts) -> Iterator[Observation]:
    """IA-02."""
    people = [user for user in users if user.has_password]
    without = (
        broken(
            f"user {user.name} has a console password and no MFA; the next command removes the password",
            f"user/{user.name}",
            f"aws iam delete-login-profile --user-name {shell_word(user.name)}",
        )
        for user in people
        if not user.has_mfa
    )
    return or_kept(without, f"{counted(len(people), 'user')} with a console password, all with MFA")


def key_age(users: Sequence[IamUser], facts: AccountFacts) -> Iterator[Observation]:
    """IA-03."""
    old = (
        broken(f"an access key of {user.name} is {(facts.at - since).days} days old", about=f"user/{user.name}")
        for user in users
        for since in user.keys_since
        if facts.at - since > OLDEST_KEY
    )
    number = sum(len(user.keys_since) for user in users)
    return or_kept(old, f"{counted(number, 'access key')}, none older than {OLDEST_KEY.days} days")


def nobody_may(
    actions: Sequence[str], what: str, *, to_all: bool = False
) -> Callable[[Sequence[Principal], AccountFacts], Iterator[Observation]]:
    """A check that no principal may do one of the actions without a condition; `what` says it in words.

    The next step is a policy that demands MFA for them.
    """

    def check(principals: Sequence[Principal], _: AccountFacts) -> Iterator[Observation]:
        found = {each.name: _unguarded(each, actions, to_all=to_all) for each in principals}
        able = (
            broken(f"{name} can {what}: {', '.join(allowed)}", name, _deny_without_mfa(name, allowed))
            for name, allowed in found.items()
            if allowed
        )
        return or_kept(able, f"{len(principals)} users and roles: none can without a condition")

    return check


def _deny_without_mfa(name: str, actions: Sequence[str]) -> str:
    """The command that denies the actions to a principal who has not used MFA."""
    kind, _, own = name.partition("/")
    unless = {"BoolIfExists": {"aws:MultiFactorAuthPresent": "false"}}
    statement = {"Effect": "Deny", "Action": list(actions), "Resource": "*", "Condition": unless}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]}, separators=(",", ":"))
    policy_name = f"{actions[0].partition(':')[2]}-needs-mfa"
    put = f"aws iam put-{kind}-policy --{kind}-name {shlex.quote(own)} --policy-name {policy_name}"
    return f"{put} --policy-document {shlex.quote(policy)}"


def host_roles(roles: Mapping[str, str], facts: AccountFacts) -> Iterator[Observation]:
    """IA-07."""
    if not roles:
        return iter((not_applicable("the context names no client host that is an instance"),))
    without = (
        broken(
            f"client host {facts.hosts.get(name, name)} has no role",
            about=name,
            fix=f"aws ec2 associate-iam-instance-profile --instance-id {name} --iam-instance-profile Name=NAME",
        )
        for name, role in roles.items()
        if not role
    )
    return or_kept(without, f"{counted(len(roles), 'client host')} with a role")


def separate_duties(principals: Sequence[Principal], _: AccountFacts) -> Iterator[Observation]:
    """IA-09."""
    both = (
        broken(
            f"{each.name} can delete HSMs or backups, and the logs of it",
            each.name,
            _deny_without_mfa(each.name, actions),
        )
        for each in principals
        if _unguarded(each, DESTRUCTIVE) and (actions := _unguarded(each, SILENCING))
    )
    return or_kept(both, f"{len(principals)} users and roles: none can do both without a condition")


def roles_instead_of_keys(users: Sequence[IamUser], facts: AccountFacts) -> Iterator[Observation]:
    """IA-10."""
    if isinstance(facts.principals, Failed):
        return iter((unknown(str(facts.principals.error), fix=facts.principals.error.hint),))
    holders = {f"user/{user.name}" for user in users if user.keys_since}
    actions = (*DESTRUCTIVE, *CHANGING, "cloudhsm:CreateHsm", "cloudhsm:DescribeClusters")
    found = (
        broken(f"{each.name} has an access key and rights for CloudHSM", each.name)
        for each in facts.principals.value
        if each.name in holders and _unguarded(each, actions)
    )
    return or_kept(found, f"{counted(len(holders), 'user')} with access keys, none with rights for CloudHSM")


def _unguarded(principal: Principal, actions: Sequence[str], *, to_all: bool = False) -> list[str]:
    return [action for action in actions if access(principal, action, to_all=to_all) is Access.YES]


destroying = nobody_may(DESTRUCTIVE, "destroy clusters, HSMs or backups")
opening = nobody_may(OPENING, "open the HSMs' ports")
reading_secrets = nobody_may(SECRETS, "read every secret", to_all=True)
changing = nobody_may(CHANGING, "change clusters or share backups")
