"""The service behind the `mtls` commands: trust anchors, and enforcement of mutual TLS.

Enforcement drops every connection without a client certificate at once. So it is refused until several preconditions,
the *interlocks*, are met: every HSM has the trust anchors, the anchors and client certificates are valid long enough,
two client hosts connect with a certificate, the user `admin` can act, and no registered host, KMS or unregistered
source would be cut off.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from typing import TYPE_CHECKING, override

from hsmctl.access.actions import AccessAction
from hsmctl.access.admin_plans import AdminPlans, AdminStep, HostStep
from hsmctl.access.mtls_guard import MtlsGuard
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, NotFound, Partial, Unreachable, UsageError, after_change
from hsmctl.base.polling import Wait
from hsmctl.change.action import served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.impact import REPEAT, Impact
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import PLAN_AGAIN, Effect, Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses, absolute
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.cluster.change_preconditions import ChangeEffects
from hsmctl.host.approval import AdminAccess, Approval
from hsmctl.host.rules.client_check import certificate_command
from hsmctl.host.rules.mtls import (
    LEAST_LIFE,
    MAX_ANCHORS,
    NO_CERTIFICATE,
    Anchor,
    MtlsEnforcement,
    MtlsPolicy,
    MtlsState,
    admin_problem,
    date_or_unknown,
    missing_anchors,
    too_few_hosts,
)
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.host.rules.user import ADMIN_NAME, FULL, UNKNOWN, not_reported
from hsmctl.key.admin_login.admins import Admins
from hsmctl.state.remember import remember_deletion
from hsmctl.state.rules.observation import StoredFinding
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.rules.evidence.observed import is_about_anchor

if TYPE_CHECKING:
    from hsmctl.access.io.client_certificate import ClientCertificates
    from hsmctl.host.io.cli_session import CliSession

KMS = "no-key-store"
ANCHORS = "anchors-everywhere"
LASTING = "certificates-last"
HOSTS = "hosts-over-mtls"
ADMIN = "admin-usable"
_ENFORCEMENT_CHECKS = (KMS, ANCHORS, LASTING, HOSTS, ADMIN)
_REQUIREMENTS: Mapping[str, str] = {
    KMS: "no KMS key store uses the cluster",
    ANCHORS: "every HSM has the trust anchors",
    LASTING: f"trust anchors are valid for {LEAST_LIFE.days} more days",
    HOSTS: f"enough client hosts present a certificate that is valid for {LEAST_LIFE.days} more days",
    ADMIN: "the user admin can log in on every HSM",
}
_PROBLEMS: Mapping[str, str] = {
    KMS: "a KMS key store uses the cluster",
    ANCHORS: "the trust anchors are not on every HSM",
    LASTING: f"a trust anchor expires within {LEAST_LIFE.days} days",
    HOSTS: f"too few client hosts present a certificate that is valid for {LEAST_LIFE.days} more days",
    ADMIN: "the user admin cannot log in on every HSM",
}
_FIXES: Mapping[str, str] = {
    KMS: "mTLS cannot be enforced on a cluster that KMS uses",
    ANCHORS: Command("mtls register", Blank("FILE"), cluster=SAME_CLUSTER),
    LASTING: "register a trust anchor that expires later, then give the clients certificates issued by it",
    HOSTS: "run for each host: " + certificate_command(Blank("HOST")),
    ADMIN: Command("user list", cluster=SAME_CLUSTER),
}
_EFFECTS = ChangeEffects(service=QuorumTopic.CLUSTER)
"""Says that an mTLS change needs the approvals of the quorum service `cluster`. `_plan`, of the base class, derives the
usual preconditions from it, such as the host's connections and enough approvals."""


@dataclass(frozen=True, kw_only=True)
class AnchorInputs(Inputs):
    """A trust anchor to register, in PEM."""

    certificate: str | None = None
    path: str | None = None
    """The certificate's file, which earlier versions stored instead of the certificate."""

    def read(self) -> str:
        """Return the certificate."""
        return self.certificate or _certificate_checker().read_anchor(self.path or "")

    def added_to(self, uses: Uses) -> Uses:
        """Add the file to what a step needs."""
        return replace(uses, files=(*uses.files, self.path or ""))


@dataclass(frozen=True, kw_only=True)
class InterlockInputs(Inputs):
    """The cluster that a precondition of enforcement is about, and the client host that is asked."""

    cluster_id: str
    host: str


class MutualTls(AdminPlans):
    """Plans and runs the changes of trust anchors and enforcement.

    In its methods, `access` says which admin makes a change, through which client host.
    """

    noun = "mtls"

    def playbook(self) -> Playbook:
        """Return the kinds of step of mTLS plans, and the functions that recheck preconditions."""
        actions = served_by(self, RegisterAnchor, CheckAnchor, DeregisterAnchor, SetEnforcement)
        return Playbook(actions=actions, readers=dict.fromkeys(_ENFORCEMENT_CHECKS, self._recheck))

    def check_nobody_cut_off(self, cluster: Cluster, host: str) -> Iterator[Precondition]:
        """Check every registered host and every other source before enforcement; `HOSTS` needs only two good hosts."""
        if anchors := tuple(anchor.certificate for anchor in self._read_anchors(cluster, host)):
            yield from self.use(MtlsGuard).check_policy(cluster, MtlsPolicy(anchors=anchors, is_enforced=True))
        yield self.use(MtlsGuard).check_sources(cluster)

    def state(self, cluster: Cluster, host: str | None = None) -> MtlsState:
        """Read the trust anchors with coverage and expiry, and check the certificate of each client host; no login."""
        with self.connection.console.open(cluster.cluster_id, host) as console:
            anchors = console.anchors()
            self.use(CertificateNotes).note_anchors(cluster.cluster_id, anchors)
            return MtlsState(
                cluster_id=cluster.cluster_id,
                host=console.host,
                active=len(cluster.active_hsms),
                connected=len(console.hsms()),
                anchors=anchors,
                ends={anchor.reference: self._expiry(anchor.certificate) for anchor in anchors},
                hosts=self._certificate_problems(cluster.cluster_id, anchors),
            )

    def _read_anchors(self, cluster: Cluster, host: str) -> tuple[Anchor, ...]:
        with self.connection.console.open(cluster.cluster_id, host) as console:
            return console.anchors()

    def find_anchor(self, access: AdminAccess, wanted: AnchorInputs) -> Anchor | None:
        """Return the registered anchor with this certificate, or None."""
        pem = wanted.read().strip()
        return next(
            (anchor for anchor in self.read_and_note_anchors(access) if anchor.certificate.strip() == pem), None
        )

    def read_and_note_anchors(self, access: AdminAccess) -> tuple[Anchor, ...]:
        """Read the trust anchors of a step's cluster, and tell `status` about them."""
        with self.connection.console.open(access.cluster_id, access.host) as console:
            anchors = console.anchors()
        self.use(CertificateNotes).note_anchors(access.cluster_id, anchors)
        return anchors

    def plan_register(self, cluster: Cluster, access: AdminAccess, path: str) -> Plan:
        """Plan to register a trust anchor on every HSM that lacks it.

        Raises:
            UsageError: the file is not an allowed CA certificate.
            Conflict: two other anchors are registered already.
        """
        path = absolute(path)
        certificate = _certificate_checker().read_anchor(path)
        registered_pems = {anchor.certificate.strip() for anchor in self._read_anchors(cluster, access.host)}
        if certificate.strip() not in registered_pems and len(registered_pems) >= MAX_ANCHORS:
            raise Conflict(
                "the trust anchor limit is reached",
                f"a cluster can have at most {MAX_ANCHORS}",
                Command("mtls deregister", Blank("0x…"), cluster=SAME_CLUSTER),
            )
        anchor = AnchorInputs(certificate=certificate)
        register = RegisterAnchor(access=access, anchor=anchor).step(f"register {path} as a trust anchor")
        check = CheckAnchor(access=access, anchor=anchor).step("check that every HSM has it")
        return self._plan(cluster, access, "register a trust anchor", (register, check), _EFFECTS)

    def plan_deregister(self, cluster: Cluster, access: AdminAccess, reference: str) -> Plan:
        """Plan to remove a trust anchor.

        No client host's certificate may depend on it. For the only anchor, such hosts are just named.

        Raises Conflict if there is no such anchor, or it is the only one and mTLS is enforced. Raises Unreachable if it
        is the only one, and reading whether mTLS is enforced has failed.
        """
        certificates = {anchor.reference: anchor.certificate for anchor in self._read_anchors(cluster, access.host)}
        if reference not in certificates:
            raise NotFound(
                f"no trust anchor {reference}",
                f"the cluster has: {', '.join(certificates) or 'none'}",
                Command("mtls status", cluster=SAME_CLUSTER),
            )
        says = f"deregister trust anchor {reference}"
        step = DeregisterAnchor(access=access, reference=reference, certificate=certificates[reference]).step(says)
        remaining = tuple(pem for other, pem in certificates.items() if other != reference)
        warnings = (
            "running applications lose their connections if they still use a certificate of this trust anchor, which "
            "hsmctl cannot see; first restart those that were started before their host got its new certificate",
            *(() if remaining else self._check_last_anchor(cluster)),
        )
        plan = self._plan(cluster, access, says, (step,), _EFFECTS, warnings)
        before = MtlsPolicy(anchors=tuple(certificates.values()))
        host_checks = self.use(MtlsGuard).check_policy(cluster, MtlsPolicy(anchors=remaining), before)
        if not remaining:
            host_checks = tuple(map(_as_doubt, host_checks))
        return replace(plan, preconditions=(*plan.preconditions, *host_checks), checked_actions=(step.action,))

    def _check_last_anchor(self, cluster: Cluster) -> tuple[str, ...]:
        """Refuse to deregister the only trust anchor while mTLS is enforced; return the plan's warnings.

        Only a logged-in crypto user can read the enforcement, so `evidence.enforcement` is empty if that did not
        succeed.
        """
        evidence = self.use(EvidenceChecks).policies(cluster)
        if evidence.enforcement == MtlsEnforcement.NONE:
            return ()
        effect = "without a trust anchor nobody could connect, not even an admin"
        release = Command("mtls release", cluster=cluster.cluster_id)
        login = self.connection.logins.find(cluster)
        if not evidence.enforcement and login.user and self.connection.logins.has_password(cluster):
            level = list(evidence.failures)[-1]
            what = "cannot check that the only trust anchor is not needed"
            raise Unreachable(what, evidence.failures[level], evidence.hints[level])
        if not evidence.enforcement:
            return (f"whether mTLS is enforced could not be read; if it is, {effect}. Run this first: " + release,)
        raise Conflict(
            "cannot deregister the only trust anchor",
            f"mTLS is enforced, so {effect}",
            "register another one and give the clients certificates of it, or run: " + release,
        )

    def plan_enforce(self, cluster: Cluster, access: AdminAccess, level: MtlsEnforcement) -> Plan:
        """Plan to require client certificates, or to stop requiring them."""
        if access.admin != ADMIN_NAME:
            raise UsageError(
                f"--admin {access.admin}", "only the user admin can change mTLS enforcement", "--admin admin"
            )
        setting = SetEnforcement(access=access, level=level)
        if level is not MtlsEnforcement.CLUSTER:
            step = setting.step("allow connections without a client certificate")
            return self._plan(cluster, access, "stop enforcing mutual TLS", (step,), _EFFECTS)
        step = replace(setting.step("require a client certificate"), effect=Effect.DESTROY, undone_by="mtls release")
        enforcement_checks = [self._enforcement_check(key, cluster, access) for key in _ENFORCEMENT_CHECKS]
        warnings = ("connections without a client certificate are dropped immediately",)
        plan = self._plan(cluster, access, "enforce mutual TLS", (step,), _EFFECTS, warnings)
        host_checks = self.check_nobody_cut_off(cluster, access.host)
        preconditions = (*plan.preconditions, *enforcement_checks, *host_checks)
        return replace(plan, preconditions=preconditions, checked_actions=(step.action,))

    def _enforcement_check(self, key: str, cluster: Cluster, access: AdminAccess) -> Precondition:
        inputs = InterlockInputs(cluster_id=cluster.cluster_id, host=access.host).stored()
        return self._recheck(Precondition(what=_REQUIREMENTS[key], holds=False, key=key, inputs=inputs), {})

    def _recheck(self, precondition: Precondition, _: StepResults) -> Precondition:
        """Check a precondition again. If it cannot be checked, it is not met."""
        inputs = InterlockInputs.of(precondition.inputs)
        cluster = self.account.cluster(inputs.cluster_id)
        try:
            why = self._why_not_met(precondition.key, cluster, inputs.host)
            problem = _PROBLEMS[precondition.key]
        except HsmctlError as error:
            why = str(error)
            problem = f"cannot check that {precondition.what}"
        return replace(precondition, holds=not why, problem=problem, why=why, fix=_FIXES[precondition.key])

    def _why_not_met(self, key: str, cluster: Cluster, host: str) -> str:
        """Return why the precondition `key` is not met, as seen through `host`; empty if it is met."""
        if key == KMS:
            return ", ".join(
                store.name for store in self.connection.key_stores.all() if store.cluster_id == cluster.cluster_id
            )
        if key == ADMIN:
            with self.connection.console.open(cluster.cluster_id, host) as console:
                return admin_problem(console.users())
        anchors = self._read_anchors(cluster, host)
        if key == ANCHORS:
            return missing_anchors(anchors)
        if key == LASTING:
            return self._expiring_anchors(anchors)
        return too_few_hosts(self._certificate_problems(cluster.cluster_id, anchors))

    def _expiring_anchors(self, anchors: Sequence[Anchor]) -> str:
        """Describe the trust anchors that expire too soon or cannot be parsed; empty if there are none."""
        valid_until = self.clock.now() + LEAST_LIFE
        expiring = []
        for anchor in anchors:
            expiry = self._expiry(anchor.certificate)
            if not expiry or expiry < valid_until:
                expiring.append(f"{anchor.reference} expires {date_or_unknown(expiry)}")
        return ", ".join(expiring)

    def _certificate_problems(self, cluster_id: str, anchors: Sequence[Anchor]) -> Mapping[str, str]:
        """Return for each client host why it presents no valid certificate; the text is empty if it does."""
        hosts = self.connection.host_names(cluster_id, self.connection.clients.names())
        return {host: self._certificate_problem(host, cluster_id, anchors) for host in hosts}

    def _certificate_problem(self, host: str, cluster_id: str, anchors: Sequence[Anchor]) -> str:
        try:
            with self.connection.console.open(cluster_id, host) as console:
                path = console.configuration().certificate_of(cluster_id)
                if not path:
                    return NO_CERTIFICATE
                pem = self.connection.clients.read(host, path)
                self.use(CertificateNotes).note_cli_certificate(cluster_id, host, path, pem)
                _certificate_checker().check(
                    pem, [anchor.certificate for anchor in anchors], self.clock.now() + LEAST_LIFE
                )
                if not console.hsms():
                    return "not connected to any HSM"
        except (Conflict, Unreachable, Denied, UsageError) as error:
            return str(error)
        return ""

    def _expiry(self, certificate: str) -> datetime | None:
        try:
            return _certificate_checker().expires_at(certificate)
        except UsageError:
            return None


@dataclass(frozen=True, kw_only=True)
class RegisterAnchor(AdminStep[MutualTls]):
    """Registers a trust anchor on every HSM that lacks it."""

    action = AccessAction.REGISTER_ANCHOR
    impact = Impact.THROUGH_CLI

    anchor: AnchorInputs

    @override
    def uses(self, results: StepResults) -> Uses:
        return self.anchor.added_to(super().uses(results))

    @override
    def to_finish(self, plan: Plan) -> str:
        return (
            f"{REPEAT}; until then keep the clients' present certificates, because an HSM that returns rejects this CA"
        )

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        certificate = self.anchor.read()

        def act(session: CliSession, approval: Approval | None) -> None:
            session.register_anchor(certificate, approval)

        yield from self.service.use(Admins).act(self.planned, QuorumTopic.CLUSTER, act)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        anchor = self.service.find_anchor(self.access, self.anchor)
        if anchor and anchor.coverage == FULL:
            return {}
        return None


@dataclass(frozen=True, kw_only=True)
class CheckAnchor(HostStep[MutualTls]):
    """Checks that every HSM has a trust anchor, and raises Partial if one lacks it."""

    action = AccessAction.CHECK_ANCHOR
    effect = Effect.WAIT
    impact = Impact.NONE

    anchor: AnchorInputs

    @override
    def uses(self, results: StepResults) -> Uses:
        return self.anchor.added_to(super().uses(results))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "checking the coverage"
        anchor = self.service.find_anchor(self.access, self.anchor)
        if anchor and anchor.coverage == UNKNOWN:
            unreported = not_reported("cannot check the trust anchor")
            raise Partial(unreported.what, unreported.why, unreported.hint)
        if anchor is None or anchor.coverage != FULL:
            state = f"coverage {anchor.coverage}" if anchor else "not registered"
            raise Partial(
                "the trust anchor",
                f"not on every HSM: {state}",
                "register it again: " + Command("mtls register", Blank("FILE"), cluster=SAME_CLUSTER),
            )
        return {"trust_anchor": anchor.reference, "coverage": anchor.coverage}


@dataclass(frozen=True, kw_only=True)
class DeregisterAnchor(AdminStep[MutualTls]):
    """Removes a trust anchor."""

    action = AccessAction.DEREGISTER_ANCHOR
    effect = Effect.DESTROY
    undone_by = "mtls register"
    impact = Impact.THROUGH_CLI | Impact.REMOVES_ACCESS

    reference: str
    certificate: str | None = None
    """In PEM, so that the journal tells which trust anchors an earlier backup has."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        """Check the hosts again, and that the reference still means the certificate that was confirmed."""
        cluster = self.service.account.cluster(operation.target)
        plan = self.service.plan_deregister(cluster, self.access, self.reference)
        if self.certificate not in (None, DeregisterAnchor.of(plan.steps[0].inputs).certificate):
            why = "it was registered after the plan was made"
            raise Conflict(f"{self.reference} is another trust anchor now", why, PLAN_AGAIN)
        return plan.checks

    @override
    def to_finish(self, plan: Plan) -> str:
        return REPEAT

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        reference = self.reference
        yield from self.service.use(Admins).act(
            self.planned, QuorumTopic.CLUSTER, lambda session, approval: session.deregister_anchor(reference, approval)
        )
        remaining: Sequence[Anchor] = ()
        with suppress(HsmctlError):  # the anchor is gone, even if the host no longer connects
            remaining = self.service.read_and_note_anchors(self.access)
        if any(anchor.reference == reference for anchor in remaining):
            raise Partial(self.planned.says, "an HSM still has it", Command("mtls status", cluster=SAME_CLUSTER))

        def is_deleted(finding: StoredFinding) -> bool:
            return is_about_anchor(finding) and finding.name == reference

        remember_deletion(self.service.connection.history, self.access.cluster_id, self.service.clock.now(), is_deleted)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        references = [anchor.reference for anchor in self.service.read_and_note_anchors(self.access)]
        if self.reference in references:
            return None
        return {}


@dataclass(frozen=True, kw_only=True)
class SetEnforcement(AdminStep[MutualTls]):
    """Sets whether a client certificate is required."""

    action = AccessAction.SET_ENFORCEMENT
    impact = Impact.THROUGH_CLI | Impact.REMOVES_ACCESS
    is_repeatable = True

    level: MtlsEnforcement

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        if self.level is MtlsEnforcement.CLUSTER:
            host = self.access.host
            yield from self.service.check_nobody_cut_off(self.service.account.cluster(operation.target), host)

    @override
    def to_finish(self, plan: Plan) -> str:
        return REPEAT

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        level = self.level
        reported_levels = []

        def act(session: CliSession, approval: Approval | None) -> None:
            session.set_enforcement(level, approval)
            with after_change("the enforcement was set"):
                reported_levels.append(session.enforcement())

        yield from self.service.use(Admins).act(self.planned, QuorumTopic.CLUSTER, act)
        return {"mtls_enforcement": reported_levels[0]}


def _as_doubt(check: Precondition) -> Precondition:
    """Let a check of hosts pass as unknown: AWS does not say whether they connect again when no anchor is left."""
    if check.unknown:
        return replace(check, holds=True)
    why = (
        "their open connections are dropped, and new ones may fail until the paths of the client certificate "
        "and its key are deleted from their configuration files"
    )
    return replace(check, holds=True, unknown=True, why=why)


def _certificate_checker() -> ClientCertificates:
    from hsmctl.access.io.client_certificate import ClientCertificates  # loads cryptography

    return ClientCertificates()
