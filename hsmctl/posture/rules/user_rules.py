"""Checks of the rules about the users of a cluster, approvals and client certificates."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.evidence import Ok
from hsmctl.base.settings.hints import ADD_CRYPTO_USER
from hsmctl.base.text_format import counted
from hsmctl.host.rules.mtls import MtlsEnforcement
from hsmctl.host.rules.quorum import QuorumTopic, approvers, disputed, largest
from hsmctl.host.rules.user import ADMIN_NAME, ENABLED, FULL, KMS_USER, HsmUser, Role
from hsmctl.posture.rules.facts import ClusterFacts
from hsmctl.posture.rules.observation import Observation, broken, kept, not_applicable, or_kept, unknown
from hsmctl.status.rules.problem import StatusSeverity, StatusTopic
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind, EvidenceLevel
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.user_findings import kms_user_repair

_FIRST_TYPE = "hsm1.medium"
_GUARDED = (QuorumTopic.USER, QuorumTopic.QUORUM)


def admins(report: CoverageReport, _: ClusterFacts) -> Iterator[Observation]:
    """US-01."""
    if report.evidence.users is None:
        yield _unread(report)
        return
    names = [user.name for user in _usable(report.evidence.users) if user.role == Role.ADMIN]
    says = f"{'only ' if len(names) == 1 else ''}{counted(len(names), 'admin')} can log in on every HSM"
    yield kept(f"{says}: {', '.join(names)}") if len(names) > 1 else broken(says, fix=_new_user(report, Role.ADMIN))


def _usable(users: Sequence[HsmUser]) -> list[HsmUser]:
    return [user for user in users if user.locked == "false" and user.coverage == FULL]


def _as_admin(command: Command, report: CoverageReport, about: str, topic: QuorumTopic = QuorumTopic.USER) -> str:
    """The command with the options that it needs if the admin has MFA, or if the change needs approvals."""
    evidence = report.evidence
    options: dict[str, str] = {}
    if any(user.name == ADMIN_NAME and user.mfa for user in evidence.users or ()):
        options["--admin-key"] = Blank("MFA_KEY")
    if ((evidence.values or {}).get(topic) or 0) > 1:
        options["--bundle"] = f"approve-{about}.json"
    return command.changed(cluster=evidence.cluster_id, options=options)


def _new_user(report: CoverageReport, role: Role) -> str:
    return _as_admin(
        Command("user create", Blank("NAME"), cluster=SAME_CLUSTER, options={"--role": role}), report, "NAME"
    )


def _registration(name: str, report: CoverageReport, *, with_mfa: bool) -> str:
    """The user logs in for it, and so needs its own MFA key."""
    options = {"--key": Blank("FILE"), "--admin-key": Blank("FILE") if with_mfa else ""}
    return Command("quorum register", name, cluster=report.evidence.cluster_id, options=options)


def _register(report: CoverageReport) -> str:
    """The next step towards one more approver."""
    for user in _usable(report.evidence.users or ()):
        if user.role == Role.ADMIN and not user.approves:
            return _registration(user.name, report, with_mfa=bool(user.mfa))
    return _new_user(report, Role.ADMIN)


def _enrolment(user: HsmUser, report: CoverageReport) -> str:
    """The next step towards MFA. It ends a registration as an approver, so one must be spare until that is renewed."""
    command = _as_admin(
        Command("user mfa enrol", user.name, cluster=SAME_CLUSTER, options={"--key": Blank("FILE")}),
        report,
        f"mfa-{user.name}",
    )
    if not user.approves:
        return command
    needed = largest(report.evidence.values or {})
    if needed and len(approvers(report.evidence.users or ())) <= needed + 1:
        return _register(report) + "  # first one more approver: enabling MFA ends a registration"
    return command + " && " + _registration(user.name, report, with_mfa=True)


def quorum(report: CoverageReport, _: ClusterFacts) -> Iterator[Observation]:
    """US-02."""
    values = report.evidence.values
    if values is None:
        yield _unread(report)
        return
    first = "" if len(approvers(report.evidence.users or ())) > 2 else _register(report)
    for topic in _GUARDED:
        value = values.get(topic)
        if topic in values and value is None:
            yield unknown(f"the quorum value for {topic} differs between HSMs", about=topic)
        elif not value:
            yield broken(
                f"changes to {topic} values need no approval"
                if topic is QuorumTopic.QUORUM
                else "user changes need no approval",
                about=topic,
                fix=first
                or _as_admin(
                    Command("quorum set", topic, "2", cluster=SAME_CLUSTER),
                    report,
                    f"quorum-{topic}",
                    QuorumTopic.QUORUM,
                ),
            )
        else:
            yield kept(f"{topic}: {value} approvals")


def spare_approver(report: CoverageReport, _: ClusterFacts) -> Iterator[Observation]:
    """US-03."""
    users, values = report.evidence.users, report.evidence.values
    if users is None or values is None:
        yield _unread(report)
        return
    needed, able = largest(values), approvers(_usable(users))
    if disputed(values):
        yield unknown(f"the quorum value for {', '.join(disputed(values))} differs between HSMs")
    elif not needed:
        yield not_applicable("no change needs approvals")
    elif len(able) > needed:
        yield kept(f"{len(able)} approvers for a quorum of {needed}: {', '.join(able)}")
    else:
        yield broken(f"there are {len(able)} approvers for a quorum of {needed}", fix=_register(report))


def second_factor(report: CoverageReport, _: ClusterFacts) -> Iterator[Observation]:
    """US-04."""
    if report.evidence.users is None:
        return iter((_unread(report),))
    found = [user for user in report.evidence.users if user.role == Role.ADMIN]
    if not found:
        return iter((not_applicable("no admin is activated"),))
    without = (
        broken(
            f'admin "{user.name}" has no MFA{" on some HSMs" if user.mfa else ""}',
            about=user.name,
            fix=_enrolment(user, report),
        )
        for user in sorted(found, key=lambda each: each.name == ADMIN_NAME)  # who runs the commands comes last
        if user.mfa != ENABLED
    )
    return or_kept(without, f"all {len(found)} admins have MFA")


def locked(report: CoverageReport, facts: ClusterFacts) -> Iterator[Observation]:
    """US-05."""
    if report.evidence.users is None:
        return iter((_unread(report),))
    told = {each.name: each.sentence for each in report.findings if each.kind is EvidenceKind.USER}
    found = (
        broken(
            told[user.name] if user.locked != "true" and user.name in told else f"user {user.name} is locked",
            about=user.name,
            fix=_as_admin(_unlock_command(user, facts), report, f"unlock-{user.name}"),
        )
        for user in report.evidence.users
        if user.locked in ("true", "inconsistent")
    )
    unseen = (user.name for user in report.evidence.users if user.locked == "unknown")
    doubts = (unknown(f"the HSMs do not report whether {name} is locked", name) for name in unseen)
    return or_kept((*found, *doubts), f"none of {len(report.evidence.users)} users is locked")


def _unlock_command(user: HsmUser, facts: ClusterFacts) -> Command:
    """Return the command that unlocks a user; KMS must get the new password of its own."""
    if user.name == KMS_USER and _may_have_key_store(facts):
        return kms_user_repair(facts.cluster.cluster_id)
    return Command("user unlock", user.name, cluster=SAME_CLUSTER)


def _may_have_key_store(facts: ClusterFacts) -> bool:
    status_facts = facts.status.value.facts if isinstance(facts.status, Ok) else None
    if status_facts is None or not isinstance(status_facts.stores, Ok):
        return True
    return any(store.cluster_id == facts.cluster.cluster_id for store in status_facts.stores.value)


def crypto_users(report: CoverageReport, _: ClusterFacts) -> Iterator[Observation]:
    """US-06."""
    if report.evidence.users is None:
        yield _unread(report)
        return
    names = [user.name for user in report.evidence.users if user.role == Role.CRYPTO_USER and user.name != KMS_USER]
    if len(names) == 1:
        yield broken(f"{names[0]} is the only crypto user", fix=_new_user(report, Role.CRYPTO_USER))
    else:
        yield kept(f"{len(names)} crypto users") if names else not_applicable("there is no crypto user")


def client_certificates(report: CoverageReport, facts: ClusterFacts) -> Iterator[Observation]:
    """CR-05."""
    evidence = report.evidence
    if facts.cluster.hsm_type == _FIRST_TYPE:
        yield not_applicable(f"{_FIRST_TYPE} has no mTLS")
    elif evidence.enforcement == MtlsEnforcement.CLUSTER:
        yield kept(f"every connection needs a certificate; {len(evidence.anchors or ())} trust anchors")
    elif _has_key_store(facts):
        yield not_applicable("a KMS key store uses the cluster, and KMS cannot connect with mTLS")
    elif evidence.enforcement:
        yield broken("clients can connect without a certificate")
    else:
        why = evidence.failures.get(EvidenceLevel.LOGIN) or evidence.failures.get(EvidenceLevel.HOST) or "not read"
        fix = ADD_CRYPTO_USER
        if evidence.as_user or evidence.failed_logins or EvidenceLevel.HOST in evidence.failures:
            fix = "correct what keeps the crypto user from reading it: hsmctl help troubleshooting"
        elif EvidenceLevel.HOST in evidence.failures:
            fix = "a client host must reach the cluster first: hsmctl help client-hosts"
        yield unknown(f"only a crypto user can read it: {why}", fix=fix)


def _has_key_store(facts: ClusterFacts) -> bool:
    findings = facts.status.value.findings if isinstance(facts.status, Ok) else ()
    return any(
        each.topic is StatusTopic.KMS and each.about and each.severity is not StatusSeverity.UNKNOWN
        for each in findings
    )


def _unread(report: CoverageReport) -> Observation:
    why = report.evidence.failures.get(EvidenceLevel.HOST, "no answer")
    return unknown(
        f"users and approvals can only be read through a client host: {why}",
        fix=Command("client check", cluster=SAME_CLUSTER),
    )
