"""Checks of the rules about the account's identities: root user, users, roles and client hosts."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial

from hsmctl.base.command import AwsCommand, begins_with_aws
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.text_format import counted, shell_word
from hsmctl.posture.rules.facts import AccountFacts
from hsmctl.posture.rules.iam_access import ANY, YES, Evaluator, Resource, tag_keys
from hsmctl.posture.rules.iam_conditions import Chosen
from hsmctl.posture.rules.iam_fixes import narrowing, profile_fix, role_fix, user_fix
from hsmctl.posture.rules.iam_reach import Reach, Way
from hsmctl.posture.rules.iam_trust import ASSUME
from hsmctl.posture.rules.identity import IamUser, Principal, RootUser
from hsmctl.posture.rules.observation import Observation, broken, not_applicable, or_kept, unknown

DESTRUCTIVE = ("cloudhsm:DeleteBackup", "cloudhsm:DeleteCluster", "cloudhsm:DeleteHsm")
OPENING = ("ec2:AuthorizeSecurityGroupIngress", "ec2:ModifySecurityGroupRules")
CHANGING = ("cloudhsm:InitializeCluster", "cloudhsm:ModifyCluster", "cloudhsm:PutResourcePolicy")
SECRETS = ("secretsmanager:GetSecretValue",)
_SILENCING = (
    "cloudtrail:DeleteTrail",
    "cloudtrail:PutEventSelectors",
    "cloudtrail:StopLogging",
    "cloudtrail:UpdateTrail",
    "logs:DeleteLogGroup",
    "logs:DeleteLogStream",
    "logs:PutRetentionPolicy",
)
_ON_BACKUPS = (
    "cloudhsm:CopyBackupToRegion",
    "cloudhsm:DeleteBackup",
    "cloudhsm:ModifyBackupAttributes",
    "cloudhsm:PutResourcePolicy",
    "cloudhsm:RestoreBackup",
)
_USING = (
    *DESTRUCTIVE,
    *CHANGING,
    *_ON_BACKUPS,
    *(f"cloudhsm:{name}" for name in ("CreateCluster", "CreateHsm", "DescribeBackups", "DescribeClusters")),
)
_OLDEST_KEY = timedelta(days=90)
_MOST_NAMED_GROUPS = 5
"""More ARNs would not fit into a user's inline policies."""


def root_user(root: RootUser, _: AccountFacts) -> Iterator[Observation]:
    """IA-01."""
    found = []
    if root.has_password and not root.has_mfa:
        found.append(broken("the root user has no MFA", about="root"))
    if root.has_access_keys:
        found.append(broken("the root user has access keys", about="root"))
    return or_kept(found, f"the root user has {'MFA' if root.has_mfa else 'no password'} and no access keys")


def console_mfa(users: Sequence[IamUser], facts: AccountFacts) -> Iterator[Observation]:
    """IA-02."""
    people = [user for user in users if user.has_password]
    without = (
        broken(
            f"user {user.name} has a console password and no MFA; the next command removes the password",
            f"user/{user.name}",
            AwsCommand(f"iam delete-login-profile --user-name {shell_word(user.name)}"),
        )
        for user in people
        if not user.has_mfa
    )
    found = (*without, *_unreported(users, facts))
    return _dated(or_kept(found, f"{counted(len(people), 'user')} with a console password, all with MFA"), users)


def key_age(users: Sequence[IamUser], facts: AccountFacts) -> Iterator[Observation]:
    """IA-03."""
    old = (
        broken(
            f"an access key of {user.name} is {(facts.at - since).days} days old",
            f"user/{user.name}",
            f"move whatever uses the key of {user.name} to a role or a new key, then deactivate the old key",
        )
        if since
        else unknown(f"the credential report has no date for an access key of {user.name}", f"user/{user.name}")
        for user in users
        for since in user.keys_since
        if since is None or facts.at - since > _OLDEST_KEY
    )
    number = sum(len(user.keys_since) for user in users)
    return _dated(or_kept(old, f"{counted(number, 'access key')}, none older than {_OLDEST_KEY.days} days"), users)


def destroying(principals: Sequence[Principal], facts: AccountFacts) -> Iterator[Observation]:
    """IA-04."""
    return _Rights(Reach(principals, facts), facts).nobody_may(DESTRUCTIVE, "destroy clusters, HSMs or backups")


def opening(principals: Sequence[Principal], facts: AccountFacts) -> Iterator[Observation]:
    """IA-05."""
    return _Rights(Reach(principals, facts), facts).nobody_may(OPENING, "open the HSMs' ports")


def reading_secrets(principals: Sequence[Principal], facts: AccountFacts) -> Iterator[Observation]:
    """IA-06."""
    return _Rights(Reach(principals, facts), facts).nobody_may(SECRETS, "read every secret")


def host_roles(profiles: Mapping[str, str], facts: AccountFacts) -> Iterator[Observation]:
    """IA-07."""
    if not profiles:
        return iter((not_applicable("no client host of the context is an EC2 instance"),))
    found = []
    for instance, profile in profiles.items():
        host = f"client host {facts.hosts.get(instance, instance)}"
        if not profile:
            found.append(broken(f"{host} has no role", instance, profile_fix(instance, "")))
        elif isinstance(facts.principals, Failed):
            found.append(unknown(f"{host}: {facts.principals.error}", instance, facts.principals.error.hint))
        elif not any(profile in each.profiles for each in facts.principals.value):
            says = f"{host} has an instance profile without a role"
            found.append(broken(says, instance, profile_fix(instance, profile)))
    return or_kept(found, f"{counted(len(profiles), 'client host')} with a role")


def changing(principals: Sequence[Principal], facts: AccountFacts) -> Iterator[Observation]:
    """IA-08."""
    return _Rights(Reach(principals, facts), facts).nobody_may(CHANGING, "change clusters or share backups")


def separate_duties(principals: Sequence[Principal], facts: AccountFacts) -> Iterator[Observation]:
    """IA-09."""
    rights = _Rights(Reach(principals, facts), facts)
    return rights.nobody_may(_SILENCING, "delete HSMs or backups, and the logs that record it", besides=DESTRUCTIVE)


def roles_instead_of_keys(users: Sequence[IamUser], facts: AccountFacts) -> Iterator[Observation]:
    """IA-10."""
    if isinstance(facts.principals, Failed):
        return iter((unknown(str(facts.principals.error), fix=facts.principals.error.hint),))
    holders = {f"user/{user.name}" for user in users if user.keys_since}
    evaluator = Evaluator(facts)
    found = list(_unreported(users, facts))
    for user in (each for each in facts.principals.value if each.name in holders):
        verdict = max(evaluator.may(user, each, _resources(facts, evaluator, user, each)) for each in _USING)
        if verdict == YES:
            fix = f"move the CloudHSM permissions of {user.name} to a role that it assumes"
            found.append(broken(f"{user.name} has an access key and CloudHSM permissions", user.name, fix))
        elif verdict:
            says = f"{user.name} has an access key and may have CloudHSM permissions: {verdict.doubt}"
            found.append(unknown(says, user.name, _review(user)))
    says = f"{counted(len(holders), 'user')} with access keys, none with CloudHSM permissions"
    return _dated(or_kept(found, says), users)


def _unreported(users: Sequence[IamUser], facts: AccountFacts) -> Iterator[Observation]:
    """The users that are newer than the credential report."""
    reported = {user.name for user in users}
    for each in facts.principals.value if isinstance(facts.principals, Ok) else ():
        if each.kind == "user" and each.own_name not in reported:
            fix = "check again later: IAM writes a new report at most every four hours"
            yield unknown(f"{each.name} is not in the credential report yet", each.name, fix)


def _dated(found: Iterator[Observation], users: Sequence[IamUser]) -> Iterator[Observation]:
    """The observations with the time of an older credential report."""
    at = users[0].reported if users else None
    return (replace(each, at=at, says=f"{each.says} (as of {at:%H:%M} UTC)") if at else each for each in found)


def _review(principal: Principal) -> str:
    return f"review {principal.name}; if it is safe, add a waiver: hsmctl help posture"


def _resources(facts: AccountFacts, evaluator: Evaluator, principal: Principal, action: str) -> Iterator[Resource]:
    """What the action must not reach. Without a cluster, that is the next one."""
    service = action.partition(":")[0]
    ids = [cluster.cluster_id for cluster in facts.clusters] or [f"cluster-{ANY}"]
    if action in _ON_BACKUPS or service == "cloudtrail":
        yield from evaluator.some(principal, action, "trail/" if service == "cloudtrail" else "backup/")
    elif service == "secretsmanager":
        yield Resource(evaluator.arn(service, f"secret:{ANY}-AbCdEf"), tag_keys("resource", {}))
    elif service == "logs":
        ends = ("", ":*", f":log-stream:hsm-{ANY}")
        yield from (Resource(evaluator.arn(service, f"log-group:/aws/cloudhsm/{i}{end}")) for i in ids for end in ends)
    elif service == "ec2":
        vpcs = {each.security_group: each.vpc_id for each in facts.clusters if each.security_group}
        for group, vpc in vpcs.items():
            place = {"ec2:vpc": evaluator.arn(service, f"vpc/{vpc}"), "ec2:region": facts.region}
            yield Resource(evaluator.arn(service, f"security-group/{group}"), place)
        if not vpcs:
            yield Resource(evaluator.arn(service, f"security-group/sg-{ANY}"))
    else:
        tags = {cluster.cluster_id: cluster.tags for cluster in facts.clusters}
        for name in ids:
            arn = evaluator.arn(service, f"cluster/{name}")
            keys = tag_keys("resource", tags.get(name, {}))
            retags = evaluator.may(principal, "cloudhsm:TagResource", [Resource(arn, keys)])
            yield Resource(arn, {"aws:resourcetag/": Chosen.FREELY} if retags == YES else {} if retags else keys)
        if action == "cloudhsm:DeleteHsm":  # it has no resource-level permissions, so a denial for clusters misses it
            yield Resource("*", tag_keys("resource", {}))


@dataclass(frozen=True, slots=True)
class _Rights:
    """Judges who can do actions without MFA and from a foreign network."""

    reach: Reach
    facts: AccountFacts

    def nobody_may(self, actions: Sequence[str], what: str, besides: Sequence[str] = ()) -> Iterator[Observation]:
        """Who can do one of the actions, and also one of `besides`; `what` says it in words."""
        resources = partial(_resources, self.facts)
        ways = self.reach.ways(actions, resources)
        also = self.reach.ways(besides, resources) if besides and ways else ways
        users = self.facts.users.value if isinstance(self.facts.users, Ok) else ()
        programs = {f"user/{user.name}" for user in users if user.is_program}
        found = []
        foreign = []
        for each in self.reach.principals:
            if each.name not in ways or each.name not in also:
                continue
            way = ways[each.name]
            if owner := self.reach.trust.owner(each):
                says = f"{each.name} is managed by {owner}, which controls who uses it and whether MFA is required"
                foreign.append(replace(not_applicable(says), about=each.name))
            elif (verdict := min(way.verdict, also[each.name].verdict, self.reach.trust.exposed(each))) == YES:
                fix = self._fix(each, ways, actions, is_program=each.name in programs)
                warns = each.name in programs and begins_with_aws(fix)
                note = "; it has no MFA device, so the next command stops any program that does this" if warns else ""
                found.append(broken(f"{each.name} can {what}: {_how(way)}{note}", each.name, fix))
            elif verdict:
                found.append(unknown(f"{each.name} may be able to {what}: {verdict.doubt}", each.name, _review(each)))
        judged = len(self.reach.principals) - len(foreign)
        yield from or_kept(
            found, f"{judged} users and roles checked; none can do this from an outside network without MFA"
        )
        yield from foreign

    def _fix(self, principal: Principal, ways: Mapping[str, Way], actions: Sequence[str], *, is_program: bool) -> str:
        way = ways[principal.name]
        if principal.kind == "role":
            return role_fix(principal, way, self.reach)
        if is_program and actions == SECRETS:
            return narrowing(principal, way)
        if way.means == ASSUME and way.through:
            return role_fix(way.through, ways[way.through.name], self.reach)
        groups = [each.arn for each in _resources(self.facts, self.reach.evaluator, principal, OPENING[0])]
        named = actions == OPENING and len(groups) <= _MOST_NAMED_GROUPS and ANY not in groups[0]
        return user_fix(principal, way, actions, groups if named else ("*",))


def _how(way: Way) -> str:
    actions = ", ".join(way.actions)
    if way.through:
        return f"{way.means} gives it the permissions of {way.through.name}"
    if way.means:
        return f"{way.means} lets it grant itself {actions}"
    return actions
