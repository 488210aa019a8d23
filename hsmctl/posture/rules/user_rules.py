"""Checks of the rules about the users of a cluster, approvals and client certificates."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from hsmctl.base.evidence import Ok
from hsmctl.base.settings_hints import ADD_CRYPTO_USER
from hsmctl.base.text_format import counted, shell_word
from hsmctl.host.rules.mtls import MtlsEnforcement
from hsmctl.host.rules.quorum import QuorumTopic, approvers, disputed, largest
from hsmctl.host.rules.user import ENABLED, FULL, HsmUser, Role
from hsmctl.posture.rules.facts import ClusterFacts
from hsmctl.posture.rules.observation import Observation, broken, kept, not_applicable, or_kept, unknown
from hsmctl.status.rules.finding import StatusSeverity, StatusTopic
from hsmctl.sync.rules.cluster_evidence import EvidenceLevel
from hsmctl.sync.rules.cluster_verdict import CoverageReport

_FIRST_TYPE = "hsm1.medium"
_GUARDED = (QuorumTopic.USER, QuorumTopic.QUORUM)


def admins(report: CoverageReport, _: ClusterFacts) -> Iterator[Observation]:
    """US-01."""
    if report.evidence.users is None:
        yield _unread(report)
        return
    names = [user.name for user in _usable(report.evidence.users) if user.role == Role.ADMIN]
    says = f"{counted(len(names), 'admin')} can log in on every HSM"
    yield kept(f"{says}: {', '.join(names)}") if len(names) > 1 else broken(says)


def _usable(users: Sequence[HsmUser]) -> list[HsmUser]:
    return [user for user in users if user.locked == "false" and user.coverage == FULL]


def _register(users: Sequence[HsmUser], cluster_id: str) -> str:
    """The next step towards one more approver."""
    names = (user.name for user in _usable(users) if user.role == Role.ADMIN and not user.approves)
    if name := next(names, ""):
        return f"hsmctl quorum register {shell_word(name)} --key FILE --cluster {cluster_id}"
    return f"hsmctl user create NAME --role admin --cluster {cluster_id}"


def quorum(report: CoverageReport, facts: ClusterFacts) -> Iterator[Observation]:
    """US-02."""
    values = report.evidence.values
    if values is None:
        yield _unread(report)
        return
    users, cluster_id = report.evidence.users or (), facts.cluster.cluster_id
    first = "" if len(approvers(users)) > 2 else _register(users, cluster_id)
    for topic in _GUARDED:
        value = values.get(topic)
        if topic in values and value is None:
            yield unknown(f"the HSMs disagree about the approvals for {topic}", about=topic)
        elif not value:
            yield broken(
                f"changes of {topic} values need no approval"
                if topic is QuorumTopic.QUORUM
                else "changes of users need no approval",
                about=topic,
                fix=first or f"hsmctl quorum set {topic} 2 --cluster {cluster_id}",
            )
        else:
            yield kept(f"{topic}: {value} approvals")


def spare_approver(report: CoverageReport, facts: ClusterFacts) -> Iterator[Observation]:
    """US-03."""
    users, values = report.evidence.users, report.evidence.values
    if users is None or values is None:
        yield _unread(report)
        return
    needed, able = largest(values), approvers(_usable(users))
    if disputed(values):
        yield unknown(f"the HSMs disagree about the approvals for {', '.join(disputed(values))}")
    elif not needed:
        yield not_applicable("no change needs approvals")
    elif len(able) > needed:
        yield kept(f"{len(able)} approvers for a quorum of {needed}: {', '.join(able)}")
    else:
        yield broken(
            f"there are {len(able)} approvers for a quorum of {needed}", fix=_register(users, facts.cluster.cluster_id)
        )


def second_factor(report: CoverageReport, facts: ClusterFacts) -> Iterator[Observation]:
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
            fix=f"hsmctl user mfa enrol {shell_word(user.name)} --key FILE --cluster {facts.cluster.cluster_id}",
        )
        for user in found
        if user.mfa != ENABLED
    )
    return or_kept(without, f"all {len(found)} admins have MFA")


def locked(report: CoverageReport, facts: ClusterFacts) -> Iterator[Observation]:
    """US-05."""
    if report.evidence.users is None:
        return iter((_unread(report),))
    found = (
        broken(
            f"user {user.name} is locked{'' if user.locked == 'true' else ' on some HSMs'}",
            about=user.name,
            fix=f"hsmctl user unlock {shell_word(user.name)} --cluster {facts.cluster.cluster_id}",
        )
        for user in report.evidence.users
        if user.locked in ("true", "inconsistent")
    )
    unseen = (user.name for user in report.evidence.users if user.locked == "unknown")
    doubts = (unknown(f"the HSMs do not say whether {name} is locked", name) for name in unseen)
    return or_kept((*found, *doubts), f"none of {len(report.evidence.users)} users is locked")


def crypto_users(report: CoverageReport, _: ClusterFacts) -> Iterator[Observation]:
    """US-06."""
    if report.evidence.users is None:
        yield _unread(report)
        return
    names = [user.name for user in report.evidence.users if user.role == Role.CRYPTO_USER and user.name != "kmsuser"]
    if len(names) == 1:
        yield broken(f"{names[0]} is the only crypto user")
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
        yield unknown(f"only a crypto user can read it: {why}", fix=ADD_CRYPTO_USER)


def _has_key_store(facts: ClusterFacts) -> bool:
    findings = facts.status.value.findings if isinstance(facts.status, Ok) else ()
    return any(
        each.topic is StatusTopic.KMS and each.about and each.severity is not StatusSeverity.UNKNOWN
        for each in findings
    )


def _unread(report: CoverageReport) -> Observation:
    why = report.evidence.failures.get(EvidenceLevel.HOST, "no answer")
    return unknown(f"users and approvals can only be read through a client host: {why}", fix="hsmctl client check")
