"""The posture rules about a cluster's HSM users and quorums (US), and about mutual TLS (CR-05).

A suggested command gets `--bundle` if a quorum applies to it.
"""

from collections.abc import Iterator, Sequence

from hsmctl.base.command import ADMIN_VERBS, SAME_CLUSTER, Blank, Command, join_text
from hsmctl.base.evidence import Ok
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.settings.hints import ADD_CLIENT, ADD_CRYPTO_USER, PASSWORD_SOURCE
from hsmctl.base.text_format import pluralize
from hsmctl.host.rules.client_check import certificate_command
from hsmctl.host.rules.mtls import MtlsEnforcement
from hsmctl.host.rules.quorum import (
    QuorumTopic,
    approvers,
    inconsistent_services,
    largest_quorum_value,
    registration_command,
)
from hsmctl.host.rules.user import (
    ADMIN_NAME,
    ENABLED,
    FULL,
    KMS_USER,
    UNKNOWN,
    UNREPORTED_FIX,
    HsmUser,
    Role,
    UserDefect,
    acting_admin,
    as_admin,
)
from hsmctl.posture.rules.facts import ClusterFacts
from hsmctl.posture.rules.observation import PostureFinding, broken, kept, kept_if_empty, not_applicable, unknown
from hsmctl.posture.rules.rule import cluster_rule
from hsmctl.status.rules.problem import Cause, StatusSeverity, StatusTopic
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.user_findings import advice_without_admin, kms_user_repair
from hsmctl.token.rules.hsm_types import type_named

_REQUIRED_QUORUMS = {QuorumTopic.QUORUM: "changes to quorum values", QuorumTopic.USER: "user changes"}
"""The services that should have a quorum, each with the words for what its quorum protects."""
_ADVISED_QUORUM = 2
_UNREPORTED_ADMIN = "cloudhsm-cli does not report the role, lock or coverage of every admin"


@cluster_rule(
    "US-01",
    RuleSeverity.HIGH,
    says="there should be at least two admins",
    why="if the only admin is locked or lost, nobody can manage users, and AWS cannot help",
    fix=Command("user create", Blank("NAME"), cluster=SAME_CLUSTER, options={"--role": "admin"}),
    basis="CloudHSM user guide, best practices for HSM users",
    needs="policies",
)
def check_admin_count(report: CoverageReport, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that two admins can log in (US-01)."""
    if report.evidence.users is None:
        yield _unread_finding(report, facts)
        return
    names = [user.name for user in _usable_users(report.evidence.users) if user.role == Role.ADMIN]
    says = f"{'only ' if len(names) == 1 else ''}{pluralize(len(names), 'admin')} can log in on every HSM"
    if len(names) > 1:
        yield kept(f"{says}: {', '.join(names)}")
    elif _has_unreported_admin(report.evidence.users):
        yield unknown(_UNREPORTED_ADMIN, fix=UNREPORTED_FIX)
    else:
        yield broken(
            says,
            fix=_with_admin_options(_create_user_command(Role.ADMIN), report, facts, _user_bundle(report, "admin")),
        )


def _has_unreported_admin(users: Sequence[HsmUser]) -> bool:
    return any(user.role in (Role.ADMIN, UNKNOWN) and user.troubles == (UserDefect.UNKNOWN,) for user in users)


def _usable_users(users: Sequence[HsmUser]) -> list[HsmUser]:
    """Return the users that exist on every HSM and are not locked."""
    return [user for user in users if user.locked == "false" and user.coverage == FULL]


def _with_admin_options(
    command: Command, report: CoverageReport, facts: ClusterFacts, bundle: str, caution: str = ""
) -> str:
    """Return the command with the options that an admin needs to run it on this cluster.

    These are `--bundle`, unless `bundle` is empty, and the admin's MFA key, unless the configuration names it.
    """
    evidence = report.evidence
    options = {"--bundle": bundle}
    admin = acting_admin(evidence.users or ())
    if admin is None:
        return as_admin(command, None)
    if command.verb not in ADMIN_VERBS:
        admin = ADMIN_NAME
    if admin != ADMIN_NAME:
        options = {"--admin": admin, **options}
    has_mfa = any(user.name == admin and user.mfa for user in evidence.users or ())
    if has_mfa and admin not in facts.admins_with_key:
        options = {"--admin-key": Blank("MFA_KEY"), **options}
    return command.with_changes(cluster=evidence.cluster_id, options=options) + caution


def _bundle(report: CoverageReport, topic: QuorumTopic, change_name: str) -> str:
    """Return a file name for the approvals of a change; empty if the service `topic` has no quorum."""
    if (report.evidence.values or {}).get(topic):
        return f"approve-{change_name}.json"
    return ""


def _user_bundle(report: CoverageReport, change_name: str) -> str:
    return _bundle(report, QuorumTopic.USER, change_name)


def _later_user_bundle(report: CoverageReport, change_name: str) -> str:
    """Return the bundle for a user change that the operator will run after the fix of US-02.

    Fixes are meant to be run in the order of the report. If there are enough approvers, that of US-02 turns the quorum
    on, so the later change needs a bundle even if the quorum is off now.
    """
    if _can_have_quorum(report):
        return f"approve-{change_name}.json"
    return _user_bundle(report, change_name)


def _can_have_quorum(report: CoverageReport) -> bool:
    """Return whether there are enough approvers for the advised quorum, with one to spare."""
    return len(approvers(report.evidence.users or ())) > _ADVISED_QUORUM


def _create_user_command(role: Role) -> Command:
    return Command("user create", Blank("NAME"), cluster=SAME_CLUSTER, options={"--role": role})


def _add_approver_command(report: CoverageReport, facts: ClusterFacts, wanted: int) -> str:
    """Return the next step towards `wanted` approvers: first create enough admins, then register their keys."""
    usable_admins = [user for user in _usable_users(report.evidence.users or ()) if user.role == Role.ADMIN]
    unregistered = [admin.name for admin in usable_admins if not admin.approves]
    if len(usable_admins) < wanted or not unregistered:
        return _with_admin_options(_create_user_command(Role.ADMIN), report, facts, _user_bundle(report, "admin"))
    return registration_command(unregistered[0])


def _enrol_mfa_command(user: HsmUser, report: CoverageReport, facts: ClusterFacts) -> str:
    """Return the command that enables MFA. It saves where the key is, which every later login of the admin needs."""
    command = Command(
        "user mfa enrol", user.name, cluster=SAME_CLUSTER, options={"--key": Blank("FILE"), "--save": True}
    )
    caution = f"  # {user.name} can then log in only with this key"
    return _with_admin_options(command, report, facts, _user_bundle(report, f"mfa-{user.name}"), caution)


@cluster_rule(
    "US-02",
    RuleSeverity.HIGH,
    says="user and quorum changes should require approval by at least two admins",
    why="one person alone can create users and reset passwords",
    basis="CloudHSM user guide, quorum authentication; PCI DSS 3.7.6; NIST SP 800-53 AC-5",
    needs="policies",
)
def check_quorums(report: CoverageReport, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that changes to users and to quorum values need approvals (US-02).

    The service `quorum` is reported first, because the value of `user` may never exceed its value.
    """
    values = report.evidence.values
    if values is None:
        yield _unread_finding(report, facts)
        return
    for topic, changes in _REQUIRED_QUORUMS.items():
        value = values.get(topic)
        if topic in values and value is None:
            yield unknown(f"the quorum value for {topic} differs between HSMs", about=topic)
        elif value:
            yield kept(f"{topic}: {value} approvals")
        else:
            yield broken(f"{changes} need no approval", about=topic, fix=_quorum_step(topic, report, facts))


def _quorum_step(topic: QuorumTopic, report: CoverageReport, facts: ClusterFacts) -> str:
    """Return the command that sets the quorum of a service, or that adds an approver if there are too few."""
    if not _can_have_quorum(report):
        return _add_approver_command(report, facts, _ADVISED_QUORUM + 1)
    command = Command("quorum set", topic, str(_ADVISED_QUORUM), cluster=SAME_CLUSTER)
    bundle = ""
    if topic is not QuorumTopic.QUORUM:  # the quorum of `quorum` is on by then
        bundle = f"approve-quorum-{topic}.json"
    return _with_admin_options(command, report, facts, bundle, "  # no admin can then make such a change alone")


@cluster_rule(
    "US-03",
    RuleSeverity.HIGH,
    says="there should be at least one more approver than the largest quorum value",
    why="if one approver is lost, users can never be changed again",
    basis="CloudHSM user guide, best practices for HSM users",
    needs="policies",
)
def check_spare_approver(report: CoverageReport, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that there are more approvers than the largest quorum value (US-03)."""
    users = report.evidence.users
    values = report.evidence.values
    if users is None or values is None:
        yield _unread_finding(report, facts)
        return
    needed = largest_quorum_value(values)
    usable_approvers = approvers(_usable_users(users))
    if inconsistent_services(values):
        yield unknown(f"the quorum value for {', '.join(inconsistent_services(values))} differs between HSMs")
    elif not needed:
        yield not_applicable("no change needs approvals")
    elif len(usable_approvers) > needed:
        yield kept(f"{len(usable_approvers)} approvers for a quorum of {needed}: {', '.join(usable_approvers)}")
    else:
        says = f"there are {len(usable_approvers)} approvers for a quorum of {needed}"
        yield broken(says, fix=_add_approver_command(report, facts, needed + 1))


@cluster_rule(
    "US-04",
    RuleSeverity.HIGH,
    says="admins should use MFA",
    why="a stolen password is enough to manage all users",
    basis="CloudHSM user guide, MFA for users; NIST SP 800-53 IA-2(1); PCI DSS 8.4",
    needs="policies",
    # Fixes are printed in this order. MFA comes before the quorum, which would have to approve each enrolment.
    listed_after="US-01",
)
def check_admin_mfa(report: CoverageReport, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that every admin has MFA on every HSM (US-04)."""
    if report.evidence.users is None:
        return iter((_unread_finding(report, facts),))
    admin_users = [user for user in report.evidence.users if user.role == Role.ADMIN]
    if any(user.role == UNKNOWN for user in report.evidence.users):
        return iter((unknown(_UNREPORTED_ADMIN, fix=UNREPORTED_FIX),))
    if not admin_users:
        return iter((not_applicable("no admin is activated"),))
    findings = (
        broken(
            f'admin "{user.name}" has no MFA{" on some HSMs" if user.mfa else ""}',
            about=user.name,
            fix=_enrol_mfa_command(user, report, facts),
        )
        for user in sorted(
            admin_users, key=lambda admin: admin.name == ADMIN_NAME
        )  # the admin who runs the fixes is last
        if user.mfa != ENABLED
    )
    return kept_if_empty(findings, f"all {len(admin_users)} admins have MFA")


@cluster_rule(
    "US-05",
    RuleSeverity.MEDIUM,
    says="no user should be locked",
    why="someone may be guessing passwords, or an application has a wrong one",
    basis="NIST SP 800-53 AC-2(3), AC-7",
    needs="policies",
)
def check_locked_users(report: CoverageReport, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that no user is locked on any HSM (US-05).

    A retired user, whom the settings declare to stay locked, does not have the defect LOCKED, and so passes if it is
    locked everywhere. For a lock on only some HSMs, the report's own sentence about that user is shown.
    """
    if report.evidence.users is None:
        return iter((_unread_finding(report, facts),))
    sentence_by_user = {
        finding.name: finding.sentence for finding in report.findings if finding.kind is EvidenceKind.USER
    }
    findings = []
    for user in report.evidence.users:
        if user.locked == "inconsistent" or UserDefect.LOCKED in user.troubles:
            says = f"user {user.name} is locked"
            if user.locked != "true":
                says = sentence_by_user.get(user.name, says)
            bundle = _later_user_bundle(report, f"unlock-{user.name}")
            fix = _with_admin_options(_unlock_command(user, facts), report, facts, bundle)
            findings.append(broken(says, user.name, advice_without_admin(report.findings).get(user.name, fix)))
    unreported_names = (user.name for user in report.evidence.users if user.locked == "unknown")
    findings += (unknown(f"the HSMs do not report whether {name} is locked", name) for name in unreported_names)
    users_in_use = [user for user in report.evidence.users if not user.is_retired]
    return kept_if_empty(findings, f"none of {len(users_in_use)} users is locked")


def _unlock_command(user: HsmUser, facts: ClusterFacts) -> Command:
    """Return the command that unlocks a user.

    If that is the user of KMS, the key store must get the new password too.
    """
    if user.name == KMS_USER and _may_have_key_store(facts):
        return kms_user_repair(facts.cluster.cluster_id)
    return Command("user unlock", user.name, cluster=SAME_CLUSTER)


def _may_have_key_store(facts: ClusterFacts) -> bool:
    """Return whether a KMS key store uses the cluster, or the key stores could not be read."""
    status_facts = facts.status.value.facts if isinstance(facts.status, Ok) else None
    if status_facts is None or not isinstance(status_facts.stores, Ok):
        return True
    return any(store.cluster_id == facts.cluster.cluster_id for store in status_facts.stores.value)


@cluster_rule(
    "US-06",
    RuleSeverity.LOW,
    says="duties should be divided among several crypto users",
    why="one password gives access to all keys",
    fix=Command("user create", Blank("NAME"), cluster=SAME_CLUSTER, options={"--role": "crypto-user"}),
    basis="CloudHSM user guide, best practices for HSM users",
    needs="policies",
)
def check_crypto_users(report: CoverageReport, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that there is more than one crypto user, not counting the user of KMS (US-06)."""
    if report.evidence.users is None:
        yield _unread_finding(report, facts)
        return
    names = [user.name for user in report.evidence.users if user.role == Role.CRYPTO_USER and user.name != KMS_USER]
    if len(names) == 1:
        # Without its password, no check could list the new user's keys.
        create = _create_user_command(Role.CRYPTO_USER).with_changes(
            options={"--sink": PASSWORD_SOURCE, "--save": True}
        )
        fix = _with_admin_options(create, report, facts, _later_user_bundle(report, "crypto-user"))
        yield broken(f"{names[0]} is the only crypto user", fix=fix)
    elif names:
        yield kept(f"{len(names)} crypto users")
    else:
        yield not_applicable("there is no crypto user")


def _mtls_steps(report: CoverageReport, facts: ClusterFacts) -> str:
    """Return the commands up to enforcement. Once a CA is registered, `mtls enforce` names what a host lacks."""
    commands: list[str] = []
    if not report.evidence.anchors:
        register = Command("mtls register", Blank("CA_FILE"), cluster=SAME_CLUSTER)
        commands.append(_with_admin_options(register, report, facts, _bundle(report, QuorumTopic.CLUSTER, "anchor")))
        commands += map(certificate_command, facts.client_hosts)
    enforce = Command("mtls enforce", cluster=SAME_CLUSTER)
    if acting_admin(report.evidence.users or ()) is None:
        return as_admin(enforce, None)
    commands.append(_with_admin_options(enforce, report, facts, _bundle(report, QuorumTopic.CLUSTER, "mtls")))
    return join_text(" && ", commands) + "  # hosts without a certificate, and KMS, can then no longer connect"


@cluster_rule(
    "CR-05",
    RuleSeverity.MEDIUM,
    says="client certificates (mTLS) should be required",
    why="a stolen password is enough to use keys from any host that reaches the HSMs",
    basis="CloudHSM user guide, mutual TLS; NIST SP 800-53 IA-3",
    needs="policies",
)
def check_mutual_tls(report: CoverageReport, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that mutual TLS is enforced (CR-05).

    Reading the setting takes a crypto user's login, and without one `evidence.enforcement` is empty and the result is
    unknown.

    If a user has logged in or failed to, or the host failed, another user would not help, so the fix points to
    troubleshooting.
    """
    evidence = report.evidence
    if not type_named(facts.cluster.hsm_type).has_mtls:
        yield not_applicable(f"{facts.cluster.hsm_type} has no mTLS")
    elif evidence.enforcement == MtlsEnforcement.CLUSTER:
        yield kept(f"every connection needs a certificate; {len(evidence.anchors or ())} trust anchors")
    elif _has_key_store(facts):
        yield not_applicable("a KMS key store uses the cluster, and KMS cannot connect with mTLS")
    elif evidence.enforcement:
        yield broken("clients can connect without a certificate", fix=_mtls_steps(report, facts))
    else:
        why = evidence.failures.get(EvidenceLevel.LOGIN) or evidence.failures.get(EvidenceLevel.HOST) or "not read"
        fix = ADD_CRYPTO_USER
        if not facts.client_hosts:
            fix = ADD_CLIENT
        elif evidence.as_user or evidence.failed_logins or EvidenceLevel.HOST in evidence.failures:
            fix = "correct what keeps the crypto user from reading it: hsmctl help troubleshooting"
        yield unknown(f"only a crypto user can read it: {why}", fix=fix)


def _has_key_store(facts: ClusterFacts) -> bool:
    """Return whether `status` has seen a KMS key store that uses the cluster.

    `status` has one KMS finding for each such store, healthy or not, with the store's name in `about`. The finding that
    there is no store has no name. Findings of unknown severity do not count.
    """
    problems = facts.status.value.findings if isinstance(facts.status, Ok) else ()
    return any(
        problem.topic is StatusTopic.KMS and problem.about and problem.severity is not StatusSeverity.UNKNOWN
        for problem in problems
        if problem.cause is not Cause.EXPIRY  # imported key material needs no key store
    )


def _unread_finding(report: CoverageReport, facts: ClusterFacts) -> PostureFinding:
    """Return the finding for a report that lacks the users or the quorum values."""
    why = report.evidence.failures.get(EvidenceLevel.HOST, "no answer")
    return unknown(
        f"users and approvals can only be read through a client host: {why}",
        fix=Command("client check", cluster=SAME_CLUSTER) if facts.client_hosts else ADD_CLIENT,
    )
