"""The posture (security audit) rules about the account's root user, IAM users and roles (IA).

Several rules ask who could do a dangerous action with stolen credentials, that is, without MFA and from an outside
network. `iam_reach.py` answers that from the policies, also for users and roles that could first grant themselves the
action or assume another role.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.command import AwsCommand, Command, begins_with_aws
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.settings.hints import INSTANCE, set_client
from hsmctl.base.text_format import pluralize
from hsmctl.posture.rules.iam_access import ANY, YES, Evaluator, Resource, tag_keys
from hsmctl.posture.rules.iam_conditions import CallerValue
from hsmctl.posture.rules.iam_fixes import narrowing_advice, profile_fix, role_fix, user_fix
from hsmctl.posture.rules.iam_reach import AccessPath, PrincipalReach
from hsmctl.posture.rules.iam_trust import ASSUME
from hsmctl.posture.rules.identity import IamUser, Principal, RootUser
from hsmctl.posture.rules.observation import PostureFinding, broken, kept_if_empty, not_applicable, unknown
from hsmctl.posture.rules.rule import account_rule

if TYPE_CHECKING:
    from hsmctl.posture.rules.facts import AccountFacts

DELETE_ACTIONS = ("cloudhsm:DeleteBackup", "cloudhsm:DeleteCluster", "cloudhsm:DeleteHsm")
OPEN_PORT_ACTIONS = ("ec2:AuthorizeSecurityGroupIngress", "ec2:ModifySecurityGroupRules")
CHANGE_ACTIONS = ("cloudhsm:InitializeCluster", "cloudhsm:ModifyCluster", "cloudhsm:PutResourcePolicy")
READ_SECRET_ACTIONS = ("secretsmanager:GetSecretValue",)
_LOG_TAMPERING_ACTIONS = (
    "cloudtrail:DeleteTrail",
    "cloudtrail:PutEventSelectors",
    "cloudtrail:StopLogging",
    "cloudtrail:UpdateTrail",
    "logs:DeleteLogGroup",
    "logs:DeleteLogStream",
    "logs:PutRetentionPolicy",
)
"""The actions that stop or delete the logs of CloudTrail and of the HSMs."""
_BACKUP_ACTIONS = (
    "cloudhsm:CopyBackupToRegion",
    "cloudhsm:DeleteBackup",
    "cloudhsm:ModifyBackupAttributes",
    "cloudhsm:PutResourcePolicy",
    "cloudhsm:RestoreBackup",
)
"""The actions whose resource is a backup."""
_CLOUDHSM_ACTIONS = (
    *DELETE_ACTIONS,
    *CHANGE_ACTIONS,
    *_BACKUP_ACTIONS,
    *(f"cloudhsm:{name}" for name in ("CreateCluster", "CreateHsm", "DescribeBackups", "DescribeClusters")),
)
"""The actions that count as using CloudHSM."""
_MAX_KEY_AGE = timedelta(days=90)
_MOST_NAMED_GROUPS = 5
"""The most security groups that a suggested policy names. More ARNs would not fit into a user's inline policies."""


@account_rule(
    "IA-01",
    RuleSeverity.CRITICAL,
    says="the root user should have MFA and no access keys",
    why="anyone with its password or key can delete every cluster and backup",
    fix="sign in as root and open Security credentials: assign an MFA device, and delete the access keys",
    basis="CIS AWS 2.3 and 2.4 (v6.0); AWS FSBP IAM.4, IAM.9",
    needs="root",
)
def check_root_user(root: RootUser, _: AccountFacts) -> Iterator[PostureFinding]:
    """Check that the root user has MFA or no password, and has no access keys (IA-01)."""
    findings = []
    if root.has_password and not root.has_mfa:
        findings.append(broken("the root user has no MFA", about="root"))
    if root.has_access_keys:
        findings.append(broken("the root user has access keys", about="root"))
    return kept_if_empty(findings, f"the root user has {'MFA' if root.has_mfa else 'no password'} and no access keys")


@account_rule(
    "IA-02",
    RuleSeverity.HIGH,
    says="every user with a console password should have MFA",
    why="a stolen password is enough to act in the account",
    fix="assign the user an MFA device",
    basis="CIS AWS 2.9 (v6.0); AWS FSBP IAM.5",
    needs="users",
    also_needs=("principals",),
)
def check_console_mfa(users: Sequence[IamUser], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that every IAM user with a console password has MFA (IA-02)."""
    console_users = [user for user in users if user.has_password]
    without_mfa = (
        broken(
            f"user {user.name} has a console password and no MFA; the next command removes the password",
            f"user/{user.name}",
            AwsCommand(t"iam delete-login-profile --user-name {user.name}"),
        )
        for user in console_users
        if not user.has_mfa
    )
    findings = (*without_mfa, *_unreported_user_findings(users, facts))
    return _add_report_time(
        kept_if_empty(findings, f"{pluralize(len(console_users), 'user')} with a console password, all with MFA"), users
    )


@account_rule(
    "IA-03",
    RuleSeverity.MEDIUM,
    says="access keys should be rotated every 90 days",
    why="old keys remain in files and backups; roles need none",
    fix="use a role or IAM Identity Center, then deactivate the key",
    basis="CIS AWS 2.13 (v6.0); AWS FSBP IAM.3",
    needs="users",
)
def check_access_key_age(users: Sequence[IamUser], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that no active access key is older than 90 days (IA-03)."""
    findings = []
    for user in users:
        about = f"user/{user.name}"
        for created in user.keys_since:
            if created is None:
                findings.append(unknown(f"the credential report has no date for an access key of {user.name}", about))
            elif (age := facts.at - created) > _MAX_KEY_AGE:
                fix = f"move whatever uses the key of {user.name} to a role or a new key, then deactivate the old key"
                findings.append(broken(f"an access key of {user.name} is {age.days} days old", about, fix))
    key_count = sum(len(user.keys_since) for user in users)
    return _add_report_time(
        kept_if_empty(findings, f"{pluralize(key_count, 'access key')}, none older than {_MAX_KEY_AGE.days} days"),
        users,
    )


@account_rule(
    "IA-04",
    RuleSeverity.HIGH,
    says="deleting clusters, HSMs or backups should require a condition such as MFA",
    why="one stolen session is enough to destroy the keys and their backups",
    fix=Command("iam policy", "break-glass", cluster=None)
    + " prints the policy for a role that people assume with MFA",
    basis="NIST SP 800-53 AC-3, AC-6; CIS AWS 2.15 (v6.0)",
    needs="principals",
    also_needs=("users",),
)
def check_deletion_rights(principals: Sequence[Principal], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that stolen credentials cannot delete clusters, HSMs or backups (IA-04)."""
    return _Rights(PrincipalReach(principals, facts), facts).nobody_may(
        DELETE_ACTIONS, "destroy clusters, HSMs or backups"
    )


@account_rule(
    "IA-05",
    RuleSeverity.MEDIUM,
    says="opening the HSMs' ports should require a condition such as MFA",
    why="one rule in the security group exposes the HSMs",
    fix="limit ec2:AuthorizeSecurityGroupIngress to a role that people assume with MFA",
    basis="NIST SP 800-53 AC-6, SC-7",
    needs="principals",
    also_needs=("users",),
)
def check_port_rights(principals: Sequence[Principal], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that stolen credentials cannot open the HSMs' ports in their security group (IA-05)."""
    return _Rights(PrincipalReach(principals, facts), facts).nobody_may(OPEN_PORT_ACTIONS, "open the HSMs' ports")


@account_rule(
    "IA-06",
    RuleSeverity.MEDIUM,
    says="reading all secrets of the account should require a condition such as MFA",
    why="passwords of crypto users are often stored there",
    fix="limit secretsmanager:GetSecretValue to the secrets that a role needs",
    basis="NIST SP 800-53 AC-6; AWS FSBP IAM.21",
    needs="principals",
    also_needs=("users",),
)
def check_secret_rights(principals: Sequence[Principal], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that stolen credentials cannot read every secret in Secrets Manager (IA-06)."""
    return _Rights(PrincipalReach(principals, facts), facts).nobody_may(READ_SECRET_ACTIONS, "read every secret")


@account_rule(
    "IA-07",
    RuleSeverity.MEDIUM,
    says="client hosts in AWS should use an IAM role",
    why="without one, they need stored access keys to look up the cluster's addresses",
    fix="give the instance a role",
    basis="NIST SP 800-53 IA-5; AWS FSBP IAM.3",
    needs="host_roles",
    also_needs=("principals",),
)
def check_host_roles(profiles: Mapping[str, str], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that each client host on EC2 has an instance profile with a role (IA-07)."""
    if not (profiles or facts.hosts):
        return iter((not_applicable("no client host of the context is an EC2 instance"),))
    findings = [
        unknown(
            f"client host {name}: EC2 has no instance {instance} in {facts.region}",
            instance,
            "if it was replaced: " + set_client(name, source=INSTANCE),
        )
        for instance, name in facts.hosts.items()
        if instance not in profiles
    ]
    for instance, profile in profiles.items():
        host = f"client host {facts.hosts.get(instance, instance)}"
        if not profile:
            findings.append(broken(f"{host} has no role", instance, profile_fix(instance, "")))
        elif isinstance(facts.principals, Failed):
            findings.append(unknown(f"{host}: {facts.principals.error}", instance, facts.principals.error.hint))
        elif not any(profile in principal.profiles for principal in facts.principals.value):
            says = f"{host} has an instance profile without a role"
            findings.append(broken(says, instance, profile_fix(instance, profile)))
    return kept_if_empty(findings, f"{pluralize(len(profiles), 'client host')} with a role")


@account_rule(
    "IA-08",
    RuleSeverity.HIGH,
    says="initializing or modifying clusters and sharing backups should require a condition such as MFA",
    why="one stolen session is enough to shorten the retention or give a backup away",
    fix="limit these actions to a role that people assume with MFA",
    basis="NIST SP 800-53 AC-3, CM-5",
    needs="principals",
    also_needs=("users",),
)
def check_change_rights(principals: Sequence[Principal], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that stolen credentials cannot initialize or modify clusters, or share backups (IA-08)."""
    return _Rights(PrincipalReach(principals, facts), facts).nobody_may(
        CHANGE_ACTIONS, "change clusters or share backups"
    )


@account_rule(
    "IA-09",
    RuleSeverity.MEDIUM,
    says="deleting both HSMs and logs should require a condition such as MFA",
    why="the record of a deletion can be deleted too",
    fix="give these permissions to different roles",
    basis="NIST SP 800-53 AC-5",
    needs="principals",
    also_needs=("users",),
)
def check_separate_duties(principals: Sequence[Principal], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that no stolen credentials can delete both HSMs and the logs of that deletion (IA-09)."""
    rights = _Rights(PrincipalReach(principals, facts), facts)
    return rights.nobody_may(
        _LOG_TAMPERING_ACTIONS, "delete HSMs or backups, and the logs that record it", besides=DELETE_ACTIONS
    )


@account_rule(
    "IA-10",
    RuleSeverity.MEDIUM,
    says="CloudHSM should be used through IAM roles, not users' access keys",
    why="an access key works from anywhere until it is deleted",
    fix="use a role or IAM Identity Center, then deactivate the key",
    basis="NIST SP 800-53 IA-5",
    needs="users",
    also_needs=("principals",),
)
def check_access_key_rights(users: Sequence[IamUser], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that no IAM user with an access key has permissions in CloudHSM (IA-10)."""
    if isinstance(facts.principals, Failed):
        return iter((unknown(str(facts.principals.error), fix=facts.principals.error.hint),))
    key_holders = {f"user/{user.name}" for user in users if user.keys_since}
    evaluator = Evaluator(facts)
    findings = list(_unreported_user_findings(users, facts))
    for user in (principal for principal in facts.principals.value if principal.name in key_holders):
        verdict = max(
            evaluator.may(user, action, _protected_resources(facts, evaluator, user, action))
            for action in _CLOUDHSM_ACTIONS
        )
        if verdict == YES:
            fix = f"move the CloudHSM permissions of {user.name} to a role that it assumes"
            findings.append(broken(f"{user.name} has an access key and CloudHSM permissions", user.name, fix))
        elif verdict:
            says = f"{user.name} has an access key and may have CloudHSM permissions: {verdict.doubt}"
            findings.append(unknown(says, user.name, _review_advice(user)))
    says = f"{pluralize(len(key_holders), 'user')} with access keys, none with CloudHSM permissions"
    return _add_report_time(kept_if_empty(findings, says), users)


def _unreported_user_findings(users: Sequence[IamUser], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Yield an unknown finding for each user that is newer than the credential report."""
    reported = {user.name for user in users}
    for principal in facts.principals.value if isinstance(facts.principals, Ok) else ():
        if principal.kind == "user" and principal.own_name not in reported:
            fix = "check again later: IAM writes a new report at most every four hours"
            yield unknown(f"{principal.name} is not in the credential report yet", principal.name, fix)


def _add_report_time(findings: Iterator[PostureFinding], users: Sequence[IamUser]) -> Iterator[PostureFinding]:
    """Add the time of the credential report to the findings, unless IAM has just written that report."""
    report_time = users[0].reported if users else None
    if report_time is None:
        return findings
    return (
        replace(finding, at=report_time, says=f"{finding.says} (as of {report_time:%H:%M} UTC)") for finding in findings
    )


def _review_advice(principal: Principal) -> str:
    return f"review {principal.name}; if it is safe, add a waiver: hsmctl help posture"


def _protected_resources(
    facts: AccountFacts, evaluator: Evaluator, principal: Principal, action: str
) -> Iterator[Resource]:
    """Yield the resources that must be protected from the action, each with its known condition keys.

    They are any backup or trail, a made-up secret that only a wildcard matches, the clusters' audit logs, their
    security groups, or the clusters themselves. `ANY` is a name that no policy contains; if there is no cluster, an id
    with it stands for the next one.

    If the principal may tag a cluster, it can choose the tags (`FREELY`), so a condition on them protects nothing.
    """
    service = action.partition(":")[0]
    cluster_ids = [cluster.cluster_id for cluster in facts.clusters] or [f"cluster-{ANY}"]
    if action in _BACKUP_ACTIONS or service == "cloudtrail":
        yield from evaluator.sample_resources(principal, action, "trail/" if service == "cloudtrail" else "backup/")
    elif service == "secretsmanager":
        yield Resource(evaluator.arn(service, f"secret:{ANY}-AbCdEf"), tag_keys("resource", {}))
    elif service == "logs":
        suffixes = ("", ":*", f":log-stream:hsm-{ANY}")
        yield from (
            Resource(evaluator.arn(service, f"log-group:/aws/cloudhsm/{cluster_id}{suffix}"))
            for cluster_id in cluster_ids
            for suffix in suffixes
        )
    elif service == "ec2":
        vpcs = {cluster.security_group: cluster.vpc_id for cluster in facts.clusters if cluster.security_group}
        for group, vpc in vpcs.items():
            location_keys = {"ec2:vpc": evaluator.arn(service, f"vpc/{vpc}"), "ec2:region": facts.region}
            yield Resource(evaluator.arn(service, f"security-group/{group}"), location_keys)
        if not vpcs:
            yield Resource(evaluator.arn(service, f"security-group/sg-{ANY}"))
    else:
        tags = {cluster.cluster_id: cluster.tags for cluster in facts.clusters}
        for name in cluster_ids:
            arn = evaluator.arn(service, f"cluster/{name}")
            keys = tag_keys("resource", tags.get(name, {}))
            may_tag = evaluator.may(principal, "cloudhsm:TagResource", [Resource(arn, keys)])
            if may_tag == YES:
                yield Resource(arn, {"aws:resourcetag/": CallerValue.FREELY})
            elif may_tag:  # it may be able to change the tags, so their values are unknown
                yield Resource(arn)
            else:
                yield Resource(arn, keys)
        if action == "cloudhsm:DeleteHsm":  # it has no resource-level permissions, so a denial for clusters misses it
            yield Resource("*", tag_keys("resource", {}))


@dataclass(frozen=True, slots=True)
class _Rights:
    """Finds the users and roles that can do actions without MFA and from an outside network."""

    reach: PrincipalReach
    facts: AccountFacts

    def nobody_may(self, actions: Sequence[str], what: str, besides: Sequence[str] = ()) -> Iterator[PostureFinding]:
        """Yield a finding for each user or role that can do one of the actions, or one that passes the rule.

        `reach.ways` finds who can do the actions, and how. A role that IAM Identity Center or the organization manages
        (`trust.owner`) is only listed as not applicable. For any other, stolen credentials must also be enough to act
        as it (`trust.exposure_of`), which is always so for a user. The rule fails if all of this is certain, and is
        unknown if some of it is in doubt.

        Args:
            what: The actions in words, to follow "can".
            besides: If given, only users and roles that can also do one of these actions are reported.
        """
        resources = partial(_protected_resources, self.facts)
        ways = self.reach.ways(actions, resources)
        other_ways = self.reach.ways(besides, resources) if besides and ways else ways
        users = self.facts.users.value if isinstance(self.facts.users, Ok) else ()
        programs = {f"user/{user.name}" for user in users if user.is_program}
        findings = []
        managed_elsewhere = []
        for principal in self.reach.principals:
            if principal.name not in ways or principal.name not in other_ways:
                continue
            way = ways[principal.name]
            if owner := self.reach.trust.owner(principal):
                says = f"{principal.name} is managed by {owner}, which controls who uses it and whether MFA is required"
                managed_elsewhere.append(replace(not_applicable(says), about=principal.name))
            elif (
                verdict := min(way.verdict, other_ways[principal.name].verdict, self.reach.trust.exposure_of(principal))
            ) == YES:
                fix = self._fix(principal, ways, actions, is_program=principal.name in programs)
                note = ""
                if principal.name in programs and begins_with_aws(fix):
                    note = "; it has no MFA device, so the next command stops any program that does this"
                findings.append(broken(f"{principal.name} can {what}: {_describe_way(way)}{note}", principal.name, fix))
            elif verdict:
                findings.append(
                    unknown(
                        f"{principal.name} may be able to {what}: {verdict.doubt}",
                        principal.name,
                        _review_advice(principal),
                    )
                )
        checked_count = len(self.reach.principals) - len(managed_elsewhere)
        yield from kept_if_empty(
            findings, f"{checked_count} users and roles checked; none can do this from an outside network without MFA"
        )
        yield from managed_elsewhere

    def _fix(
        self, principal: Principal, ways: Mapping[str, AccessPath], actions: Sequence[str], *, is_program: bool
    ) -> str:
        """Return the fix for a user or role that can do the actions.

        A role's trust policy should demand MFA. A program that reads secrets gets advice to narrow its policy. For a
        user who gets the actions by assuming a role (`way.through`), that role is fixed. Any other user gets a policy
        that denies the actions without MFA; for opening ports it names the HSMs' security groups, if there are real
        ones and not too many.

        Args:
            ways: How each user and role can do the actions, by its name.
            is_program: Whether it is a user with only access keys, which cannot use MFA.
        """
        way = ways[principal.name]
        if principal.kind == "role":
            return role_fix(principal, way, self.reach)
        if is_program and actions == READ_SECRET_ACTIONS:
            return narrowing_advice(principal, way)
        if way.means == ASSUME and way.through:
            return role_fix(way.through, ways[way.through.name], self.reach)
        groups = [
            group.arn
            for group in _protected_resources(self.facts, self.reach.evaluator, principal, OPEN_PORT_ACTIONS[0])
        ]
        names_groups = actions == OPEN_PORT_ACTIONS and len(groups) <= _MOST_NAMED_GROUPS and ANY not in groups[0]
        return user_fix(principal, way, actions, groups if names_groups else ("*",))


def _describe_way(way: AccessPath) -> str:
    """Return in words how a user or role gets to do the actions."""
    actions = ", ".join(way.actions)
    if way.through:
        return f"{way.means} gives it the permissions of {way.through.name}"
    if way.means:
        return f"{way.means} lets it grant itself {actions}"
    return actions
