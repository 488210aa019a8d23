"""Initializes a cluster: fetches its CSR, verifies the hardware, has the CSR signed, and submits it to AWS.

Each of these is a method for one `cluster init` command. `plan` lists them all as the steps of one plan. The progress
and the certificates are stored for each cluster, so that a later command can continue; each event is also written to
the journal and to a readable transcript.

The stored digests are compared with the cluster's current CSR, which changes if the first HSM is replaced.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from pathlib import Path
from typing import ClassVar, override

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.output_files import check_outputs
from hsmctl.base.polling import Wait, poll_until
from hsmctl.base.settings.hints import SET_HARDWARE_ROOTS
from hsmctl.change.action import Action, ServedAction, served_by
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.clusters import wait_cluster_step
from hsmctl.cluster.hsm_actions import add_steps
from hsmctl.cluster.io.certificate_rules import CertificateChecker, check_not_hardware
from hsmctl.cluster.output_kinds import NEW_CA_KEY
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import DESCRIBE_PERMISSIONS
from hsmctl.cluster.rules.hsm_steps import check_created
from hsmctl.cluster.rules.initialization import (
    CaChoice,
    CaKind,
    HardwareCheck,
    InitializationStatus,
    check_may_submit,
    check_same_ca,
    check_unchanged,
    initialization_status,
)
from hsmctl.cluster.rules.scale import emptiest_zones
from hsmctl.cluster.zones import HsmZones
from hsmctl.connection import Service
from hsmctl.initialization.host_proofs import HostProofs, Proofs, new_doubts
from hsmctl.initialization.io.ca_choice import NamedAuthorities
from hsmctl.initialization.io.hardware_identity import HardwareRoots
from hsmctl.initialization.lifetimes import lifetime_proofs
from hsmctl.initialization.rules.options import ALLOW_UNREACHABLE
from hsmctl.initialization.rules.up_steps import new_zones
from hsmctl.initialization.up_hosts import UpHosts
from hsmctl.state.io.initialization_files import InitializationStore
from hsmctl.state.rules.initialization import ANCHOR, Initialization

CSR = "csr.pem"
SIGNED = "signed.pem"
NEW_CA = "new-ca.pem"
"""The stored certificate of a CA that hsmctl created for the cluster. After an interruption, it tells that CA's files
from other files of the same name."""
_HARDWARE_FILES = {
    "hsm": "hsm.pem",
    "aws_hardware": "aws-hardware.pem",
    "manufacturer_hardware": "manufacturer-hardware.pem",
}
"""Files for the certificates that AWS shows only until the cluster is initialized."""

_CSR_TIME_LIMIT = timedelta(hours=1)


class Initializations(Service):
    """Initializes clusters, at once or by a plan."""

    def get_status(self, cluster: Cluster) -> InitializationStatus:
        """Return the current step of the initialization and the next one."""
        return initialization_status(cluster, self.store.load(cluster.cluster_id), self.csr_sha256(cluster))

    def fetch(self, cluster: Cluster, *, restart: bool = False) -> Initialization:
        """Store the cluster's CSR and certificates; `restart` replaces the stored ones.

        Storing another CSR resets the progress, so it must be verified and signed again.

        Raises Conflict if there is no CSR yet. Without `restart`, also if the CSR differs from the one that was fetched
        or signed.
        """
        cluster_id = cluster.cluster_id
        csr_sha256 = self.csr_sha256(cluster)
        initialization = self.store.load(cluster_id)
        if not restart:
            check_unchanged(cluster_id, initialization.signed_csr_sha256, csr_sha256, "signed")
            check_unchanged(cluster_id, initialization.csr_sha256, csr_sha256, "fetched")
        if not csr_sha256:
            check_created(cluster)
            check_unchanged(cluster_id, "", csr_sha256, "fetched")  # raises that there is no CSR
        if initialization.csr_sha256 == csr_sha256:
            return initialization
        certificates_by_file = {file: getattr(cluster.certificates, field) for field, file in _HARDWARE_FILES.items()}
        csr = cluster.certificates.csr or ""
        self.store.keep(cluster_id, {CSR: csr, **{file: text for file, text in certificates_by_file.items() if text}})
        return self.save_progress(
            Initialization(cluster_id=cluster_id, csr_sha256=csr_sha256), "csr fetched", csr_sha256=csr_sha256
        )

    def verify(self, cluster: Cluster, identity: HardwareCheck) -> Initialization:
        """Verify the hardware against both root certificates, or record the reason for skipping that.

        Raises:
            Denied: a certificate is expired or was not issued by its issuer, or the CSR has another key.
            Conflict: the CSR has changed.
            UsageError: no root certificates are given.
        """
        initialization = self.fetch(cluster)
        if skip := identity.skip:
            updated = replace(initialization, verified_sha256=initialization.csr_sha256, unverified=skip, statements=())
            return self.save_progress(updated, "identity UNVERIFIED", reason=skip)
        verifier = self.use(HardwareRoots).verifier(identity)
        if verifier is None:
            hint = SET_HARDWARE_ROOTS
            raise UsageError("hardware not verified", "no root certificates", hint)
        statements = verifier.verify(cluster.certificates)
        # This verifies the hardware of the current CSR, so an earlier UNVERIFIED mark is removed.
        updated = replace(
            initialization, verified_sha256=initialization.csr_sha256, statements=statements, unverified=""
        )
        return self.save_progress(updated, "identity verified", statements=statements)

    def sign(self, cluster: Cluster, choice: CaChoice) -> Initialization:
        """Sign the CSR with the chosen CA, or take the certificate that an offline CA signed.

        Raises:
            Conflict: the hardware is not verified, the CSR has changed, or the certificate breaks a rule of CloudHSM.
            Denied: the CA's passphrase or PIN is wrong.
        """
        cluster_id = cluster.cluster_id
        initialization = self.store.load(cluster_id)
        csr_sha256 = self.csr_sha256(cluster)
        check_unchanged(
            cluster_id, initialization.signed_csr_sha256 or initialization.csr_sha256, csr_sha256, "fetched"
        )
        if initialization.verified_sha256 != csr_sha256:
            raise Conflict(
                f"the hardware of {cluster_id} is not verified", "", Command("cluster init verify", cluster=cluster_id)
            )
        csr = cluster.certificates.csr or ""
        if choice.ca is CaKind.NEW:
            unfinished_ca = self.store.document(cluster_id, NEW_CA)
            self.use(NamedAuthorities).create(
                choice, unfinished_ca, lambda pem: self.store.keep(cluster_id, {NEW_CA: pem})
            )
        authority = self.use(NamedAuthorities).open(choice)
        signed = authority.sign(csr)
        anchor = authority.certificate()
        statements = self._check_signed(cluster, signed, anchor)
        self.store.keep(cluster_id, {SIGNED: signed, ANCHOR: anchor})
        updated = replace(
            initialization,
            signed_csr_sha256=csr_sha256,
            signed_sha256=self._certificates.fingerprint(signed),
            anchor_sha256=self._certificates.fingerprint(anchor),
            signed_by=self.use(NamedAuthorities).describe(choice),
        )
        return self.save_progress(
            updated, f"CSR signed by {updated.signed_by}", statements=statements, csr_sha256=csr_sha256
        )

    def plan_submit(self, cluster: Cluster, allow_unreachable: str = "") -> Plan:
        """Return the plan that submits the signed certificate and the trust anchor to AWS.

        Raises Conflict if an earlier step is missing, or the CSR has changed.

        Args:
            allow_unreachable: A reason to waive the checks of the client host; empty to enforce them.
        """
        self.check_may_submit(cluster)
        anchor_sha256 = self.store.load(cluster.cluster_id).anchor_sha256
        submission = replace(self._submission(cluster, allow_unreachable), anchor_sha256=anchor_sha256)
        steps = (submit_step(submission), wait_cluster_step("initialized"))
        anchor = self.require_document(cluster.cluster_id, ANCHOR)
        proofs = Proofs(self._ca_to_confirm(anchor)) + self.anchor_proofs(cluster, anchor)
        return self.build_plan(cluster, steps, proofs + self.certificate_proofs(cluster, CaChoice()), allow_unreachable)

    def plan(self, cluster: Cluster, choice: CaChoice, identity: HardwareCheck, allow_unreachable: str = "") -> Plan:
        """Plan all remaining steps of the initialization: HSM, CSR, verification, signature, submission.

        A cluster without HSMs first gets one, because the CSR comes from it.

        Raises Conflict if the cluster is not UNINITIALIZED.

        Args:
            allow_unreachable: A reason to waive the checks of the client host; empty to enforce them.
        """
        if cluster.state is not ClusterState.UNINITIALIZED:
            fix = self.get_status(cluster).next
            if cluster.state is ClusterState.ACTIVE:
                fix = Command("status", cluster=cluster.cluster_id)
            why = "only an UNINITIALIZED cluster can be initialized"
            raise Conflict(f"{cluster.cluster_id} is {cluster.state}", why, fix)
        anchor = self.use(NamedAuthorities).known_certificate(choice)
        first_hsm_steps: tuple[Step, ...] = ()
        self.check_may_sign(cluster, choice, identity, anchor)
        if not cluster.hsms:
            zones = emptiest_zones(cluster, 1, avoided=self.use(HsmZones).doubts(cluster).avoided)
            first_hsm_steps = (*check_ca_steps(choice), *add_steps(cluster, zones))
        steps = (
            *first_hsm_steps,
            fetch_step(),
            verify_step(identity),
            sign_step(choice, self.use(NamedAuthorities).describe(choice)),
            submit_step(self._submission(cluster, allow_unreachable)),
            wait_cluster_step("initialized"),
        )
        warnings = []
        if identity.skip:
            warnings.append("the hardware is not verified: the cluster stays marked UNVERIFIED")
        signer = self.store.load(cluster.cluster_id).signed_by
        if signer and not self.is_signed_anew(cluster.cluster_id, choice):
            warnings.append(f"the CSR is not signed again: the certificate from {signer} is submitted")
            anchor = self.store.document(cluster.cluster_id, ANCHOR)
        proofs = Proofs(self._ca_to_confirm(anchor), tuple(warnings)) + self.anchor_proofs(cluster, anchor)
        return self.build_plan(cluster, steps, proofs + self.certificate_proofs(cluster, choice), allow_unreachable)

    def check_may_sign(self, cluster: Cluster, choice: CaChoice, identity: HardwareCheck, anchor: str | None) -> None:
        """Refuse what would stop the verification or the signature, as far as that is known without a secret.

        Raises:
            Conflict: the CA's certificate `anchor` breaks a rule of CloudHSM.
            UsageError: a new CA cannot be written, or there are no root certificates.
            Denied: the root certificates are not those of the hardware.
        """
        if not identity.skip:
            self._check_hardware(cluster, identity)
        if cluster.cluster_id and self.store.load(cluster.cluster_id).signed_sha256:
            return
        if choice.signed:
            self._certificates.describe(self.use(NamedAuthorities).open(choice).sign(""))
        if anchor:
            check_not_hardware(anchor, cluster.certificates)
            self._certificates.check_anchor(anchor, self.clock.now())
        has_made_ca = cluster.cluster_id and self.store.document(cluster.cluster_id, NEW_CA)
        if choice.ca is CaKind.NEW and not has_made_ca:
            check_outputs((Path(choice.key), NEW_CA_KEY))

    def _check_hardware(self, cluster: Cluster, identity: HardwareCheck) -> None:
        verifier = self.use(HardwareRoots).verifier(identity)
        if verifier is None:
            raise UsageError("the hardware cannot be verified", "no root certificates", SET_HARDWARE_ROOTS)
        verifier.check_roots()
        if cluster.certificates.csr:
            verifier.verify(cluster.certificates)

    def anchor_proofs(self, cluster: Cluster, anchor: str | None) -> Proofs:
        """Return the refusal or the warning for a trust anchor that expires early; None stands for a new CA."""
        if anchor is None:
            return Proofs()
        fix = self._signing_advice(cluster, "use a CA that lasts longer, as with -days 3652 of openssl")
        return lifetime_proofs("the trust anchor", self._certificates.describe(anchor).expires, self.clock.now(), fix)

    def _signing_advice(self, cluster: Cluster, advice: str) -> str:
        """Add the command that replaces a stored signature, which the other commands would keep."""
        if cluster.cluster_id and self.store.load(cluster.cluster_id).signed_sha256:
            files = {"--signed-cert": Blank("FILE"), "--trust-anchor": Blank("CA_FILE")}
            return f"{advice}, then run " + Command("cluster init sign", cluster=cluster.cluster_id, options=files)
        return advice

    def certificate_proofs(self, cluster: Cluster, choice: CaChoice) -> Proofs:
        """Return a passed check that describes the certificate to submit, and what speaks against its expiry.

        Raises Conflict if the offline CA's certificate breaks a rule of CloudHSM.
        """
        cluster_id = cluster.cluster_id
        csr = cluster.certificates.csr
        if not csr:
            return Proofs()
        if self.store.load(cluster_id).signed_sha256 and not self.is_signed_anew(cluster_id, choice):
            signed = self.require_document(cluster_id, SIGNED)
            anchor = self.require_document(cluster_id, ANCHOR)
        elif choice.signed:
            authority = self.use(NamedAuthorities).open(choice)
            signed = authority.sign(csr)
            anchor = authority.certificate()
            self._check_signed(cluster, signed, anchor)
        else:
            return Proofs()
        certificate = self._certificates.describe(signed)
        certificate_check = Precondition(
            what=f"the cluster's certificate is issued by {certificate.issuer}",
            holds=True,
            why=f"valid until {certificate.expires:%Y-%m-%d}, SHA-256 {certificate.sha256}",
        )
        proofs = Proofs((certificate_check,))
        if certificate.expires < self._certificates.describe(anchor).expires:  # otherwise the anchor is at fault
            fix = self._signing_advice(cluster, "have the CSR signed for longer, as with -days 3652 of openssl")
            proofs += lifetime_proofs("the cluster's certificate", certificate.expires, self.clock.now(), fix)
        return proofs

    def is_signed_anew(self, cluster_id: str, choice: CaChoice) -> bool:
        """Return whether `choice` has a different certificate from the same offline CA as the stored one.

        The operator may have had the CSR signed again, for example with a longer validity.
        """
        if not choice.signed:
            return False
        initialization = self.store.load(cluster_id)
        authority = self.use(NamedAuthorities).open(choice)
        try:
            signed_sha256 = self._certificates.fingerprint(authority.sign(""))
            anchor_sha256 = self._certificates.fingerprint(authority.certificate())
        except Conflict:  # the files are no longer needed, and may be gone
            return False
        return anchor_sha256 == initialization.anchor_sha256 and signed_sha256 != initialization.signed_sha256

    def actions(self) -> Mapping[str, ServedAction]:
        """Return the kinds of step of an initialization."""
        return served_by(self, CheckCa, FetchCsr, VerifyHardware, SignCsr, InitializeCluster)

    @property
    def store(self) -> InitializationStore:
        """The stored progress and certificates."""
        return self.connection.initializations

    @property
    def _certificates(self) -> CertificateChecker:
        return self.use(CertificateChecker)

    def _submission(self, cluster: Cluster, allow_unreachable: str) -> InitializeCluster:
        return InitializeCluster(host=self.use(UpHosts).activation_host_name(cluster), waived=allow_unreachable or None)

    def build_plan(self, cluster: Cluster, steps: tuple[Step, ...], proofs: Proofs, allow_unreachable: str) -> Plan:
        """Build the plan, adding the checks of the client host that is to activate the cluster.

        These checks can be waived, because the operator may activate from another machine.
        """
        (submission,) = (InitializeCluster.of(step.inputs) for step in steps if step.action == ClusterAction.INITIALIZE)
        title = f"initialize {cluster.cluster_id}"
        if submission.host is None:
            warning = "the context has no client host, so it is not known whether the cluster can be activated; "
            proofs = Proofs(warnings=(warning + self.use(UpHosts).new_host_advice(cluster),)) + proofs
        else:
            host_proofs = self.use(HostProofs).check_cli(submission.host, cluster).with_waiver()
            host_proofs += self.use(HostProofs).check_network(submission.host, cluster, new_zones(steps), ())
            host_free_check = self.use(UpHosts).activation_check(submission.host, cluster)
            if not host_free_check.holds:
                warning = f"{host_free_check.refusal}: {host_free_check.why}; " + host_free_check.fix
                proofs = Proofs(warnings=(warning,)) + proofs
            if not host_free_check.holds and not host_free_check.unknown:
                title += ", which no client host of the context could activate"
                host_proofs = host_proofs.with_fix(
                    host_free_check.fix
                ).with_waiver()  # never advise allowing or changing that host
            proofs += host_proofs
        plan = self.connection.plan("cluster", title, cluster, steps, proofs.preconditions, warnings=proofs.warnings)
        return plan.with_waivers({ALLOW_UNREACHABLE: allow_unreachable})

    def check_may_submit(self, cluster: Cluster) -> None:
        """Raise Conflict unless the stored certificates are valid for the cluster's present CSR."""
        cluster_id = cluster.cluster_id
        check_may_submit(cluster, self.store.load(cluster_id), self.csr_sha256(cluster))
        documents = (self.require_document(cluster_id, SIGNED), self.require_document(cluster_id, ANCHOR))
        self._check_signed(cluster, *documents)

    def _check_signed(self, cluster: Cluster, signed: str, anchor: str) -> tuple[str, ...]:
        check_not_hardware(anchor, cluster.certificates)
        return self._certificates.check_signed(cluster.certificates.csr or "", signed, anchor, self.clock.now())

    def _ca_to_confirm(self, anchor: str | None) -> tuple[Precondition, ...]:
        """Return a check that shows the fingerprint of the CA that the cluster will trust forever, if known."""
        if not anchor:
            return ()
        ca = self._certificates.describe(anchor)
        return (Precondition.to_compare(f"the CA is {ca.subject}", ca.sha256),)

    def require_document(self, cluster_id: str, name: str) -> str:
        """Return a stored certificate; raise Conflict if it is missing."""
        text = self.store.document(cluster_id, name)
        if text is None:
            raise Conflict(
                f"{name} is missing",
                "the file was deleted from the state folder",
                Command("cluster init sign", cluster=cluster_id),
            )
        return text

    def csr_sha256(self, cluster: Cluster) -> str:
        """Return the SHA-256 of the cluster's present CSR; empty if it has none."""
        csr = cluster.certificates.csr
        if csr:
            return self._certificates.fingerprint(csr)
        return ""

    def save_progress(
        self, initialization: Initialization, event: str, **details: str | tuple[str, ...]
    ) -> Initialization:
        """Write the journal and the transcript, then store the progress."""
        self.log_event(initialization.cluster_id, event, details)
        self.store.save(initialization)
        return initialization

    def log_event(self, cluster_id: str, event: str, details: Mapping[str, str | tuple[str, ...]]) -> None:
        """Write an event into the journal and, one line for each detail, into the transcript."""
        record = {"cluster": cluster_id, "what": event, "break_glass": self.connection.check_may_write(), **details}
        self.journal.append("ceremony", record)
        lines = [event]
        for name, detail in details.items():
            if isinstance(detail, str):
                lines.append(f"  {name}: {detail}")
            else:
                lines += [f"  {sentence}" for sentence in detail]
        for line in lines:
            self.store.note(cluster_id, line)


@dataclass(frozen=True, kw_only=True)
class _CaAction(Action[Initializations]):
    """A step that uses the chosen CA. `Effect.WAIT` marks any step that changes nothing in AWS and can be repeated."""

    effect = Effect.WAIT
    impact = Impact.NONE

    authority: CaChoice

    @override
    def uses(self, results: StepResults) -> Uses:
        authority = self.authority
        files = [authority.certificate, authority.passphrase_file, authority.signed, authority.anchor]
        if not authority.token:  # on a token, the key is a name
            files.insert(0, authority.key)
        settings: tuple[str, ...] = ()
        if authority.ca is CaKind.CONTEXT:
            settings = ("customer_ca",)
        return Uses(files=tuple(files), tokens=(authority.token,), settings=settings)

    @override
    def secrets(self, operation: Operation) -> Iterable[StepSecret]:
        return self.service.use(NamedAuthorities).secrets(self.authority)


class CheckCa(_CaAction):
    """Tests whether the CA can sign, before anything is bought."""

    action = ClusterAction.CHECK_CA

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "opening the CA"
        self.service.use(NamedAuthorities).check_usable(self.authority)
        return {}


class FetchCsr(Action[Initializations]):
    """Waits for the CSR of the first HSM, and fetches it."""

    action = ClusterAction.WAIT_CSR
    effect = Effect.WAIT
    permissions = DESCRIBE_PERMISSIONS
    impact = Impact.NONE

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        def read_cluster() -> Cluster:
            cluster = self.service.account.cluster(results["cluster_id"])
            check_created(cluster)
            return cluster

        cluster = yield from poll_until(
            read_cluster,
            lambda cluster: bool(cluster.certificates.csr),
            lambda cluster: f"{cluster.cluster_id} has no CSR yet",
            clock=self.service.clock,
            every=self.service.connection.poll_interval,
            limit=_CSR_TIME_LIMIT,
        )
        return {"csr_sha256": self.service.fetch(cluster).csr_sha256}


@dataclass(frozen=True, kw_only=True)
class VerifyHardware(Action[Initializations]):
    """Verifies the hardware, or records that this was skipped."""

    action = ClusterAction.VERIFY_IDENTITY
    effect = Effect.WAIT
    impact = Impact.NONE

    identity: HardwareCheck

    @override
    def uses(self, results: StepResults) -> Uses:
        """Return the files or the setting from which the check takes its root certificates."""
        if self.identity.skip:
            return Uses()
        if self.identity.aws_root:
            return Uses(files=(self.identity.aws_root, self.identity.manufacturer_root))
        return Uses(settings=("hardware_roots",))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        cluster = self.service.account.cluster(results["cluster_id"])
        initialization = self.service.verify(cluster, self.identity)
        yield from initialization.statements
        identity = "UNVERIFIED" if initialization.unverified else "verified"
        return {"identity": identity}


class SignCsr(_CaAction):
    """Signs the CSR. If a stored signature is used instead, it needs neither the CA's files nor its secrets."""

    action = ClusterAction.SIGN_CSR

    @override
    def uses(self, results: StepResults) -> Uses:
        is_signed = "cluster_id" in results and self.service.store.load(results["cluster_id"]).signed_csr_sha256
        if is_signed:
            return Uses()
        return super().uses(results)

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        cluster_id = operation.found.get("cluster_id", "")
        is_signed = cluster_id and self.service.store.load(cluster_id).signed_csr_sha256
        if not is_signed or self.service.is_signed_anew(cluster_id, self.authority):
            yield from super().secrets(operation)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        cluster = self.service.account.cluster(results["cluster_id"])
        initialization = self.service.store.load(cluster.cluster_id)
        is_signed = initialization.signed_csr_sha256 == self.service.csr_sha256(cluster)
        if is_signed and not self.service.is_signed_anew(cluster.cluster_id, self.authority):
            # Use the stored signature: signing again would make another certificate for the same key.
            yield f"the CSR is already signed by {initialization.signed_by}"
        else:
            yield "signing"
            initialization = self.service.sign(cluster, self.authority)
        return {"signed_sha256": initialization.signed_sha256, "anchor_sha256": initialization.anchor_sha256}


@dataclass(frozen=True, kw_only=True)
class InitializeCluster(Action[Initializations]):
    """Checks the certificate, the CA and the connection to the HSM once more, then calls InitializeCluster."""

    action = ClusterAction.INITIALIZE
    effect = Effect.DESTROY
    """It cannot be undone, so resuming it needs a new confirmation."""
    permissions = ("cloudhsm:InitializeCluster",)
    cluster_states = frozenset({ClusterState.UNINITIALIZED})
    impact = Impact.FINAL
    reasons: ClassVar[Mapping[str, str]] = {ALLOW_UNREACHABLE: "waived"}

    anchor_sha256: str | None = None
    """The SHA-256 of the CA certificate that the operator confirmed; None if no CA had signed yet."""
    host: str | None = None
    """The client host that is to activate the cluster, and must reach its HSM first."""
    waived: str | None = None
    """The operator's reason for not testing that `host` reaches the HSM."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
        cluster = self.service.account.cluster(operation.target)
        plan = self.service.build_plan(cluster, tuple(steps), Proofs(), self.waived or "")
        return (*plan.checks, *new_doubts(plan.warnings, operation.plan))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        cluster = self.service.account.cluster(results["cluster_id"])
        self.service.check_may_submit(cluster)
        cluster_id = cluster.cluster_id
        check_same_ca(self.service.store.load(cluster_id), results.get("anchor_sha256", self.anchor_sha256))
        signed = self.service.require_document(cluster_id, SIGNED)
        anchor = self.service.require_document(cluster_id, ANCHOR)
        if self.host and not self.waived:
            yield from self.service.use(HostProofs).check_port(self.host, cluster)
        yield "calling InitializeCluster"
        self.service.log_event(cluster_id, "InitializeCluster called", {})
        self.service.plane.initialize(cluster_id, signed, anchor)
        self.service.save_progress(
            replace(self.service.store.load(cluster_id), submitted_at=self.service.clock.now()),
            "InitializeCluster accepted",
        )
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Tell a resumed operation whether the submission happened: return empty results if so, else None.

        Raises Conflict if the cluster was initialized with another certificate.
        """
        cluster = self.service.account.cluster(results["cluster_id"])
        if cluster.state is ClusterState.UNINITIALIZED:
            return None
        certificate = cluster.certificates.cluster
        signed_sha256 = self.service.store.load(cluster.cluster_id).signed_sha256
        # AWS may not show the certificate yet while the initialization is in progress.
        if certificate and self.service.use(CertificateChecker).fingerprint(certificate) != signed_sha256:
            raise Conflict(
                f"{cluster.cluster_id} is {cluster.state}",
                "it was initialized with a different certificate from the one signed here",
                "look up the caller in the InitializeCluster event in CloudTrail",
            )
        return {}


def check_ca_steps(authority: CaChoice) -> tuple[Step, ...]:
    """Return the step that tests whether the chosen CA can sign; no step if the CA needs no secret."""
    if authority.is_software:
        says = "check the passphrase of the CA's key"
    elif authority.ca is CaKind.TOKEN:
        says = "log in to the cluster or token with the CA's key"
    else:
        return ()
    return (CheckCa(authority=authority).step(says),)


def fetch_step() -> Step:
    """Return the step that fetches the CSR."""
    return FetchCsr().step("fetch the CSR and the certificates")


def verify_step(identity: HardwareCheck) -> Step:
    """Return the step that verifies the hardware, or records that this was skipped."""
    says = "verify both hardware certificate chains"
    if identity.skip:
        says = "skip the hardware check (UNVERIFIED)"
    return VerifyHardware(identity=identity).step(says)


def sign_step(authority: CaChoice, description: str) -> Step:
    """Return the step that signs the CSR with the chosen CA."""
    return SignCsr(authority=authority).step(f"sign the HSM's CSR: {description}")


def submit_step(submission: InitializeCluster) -> Step:
    """Return the step that calls InitializeCluster."""
    says = "send the signed certificate and the trust anchor to AWS"
    if submission.host and not submission.waived:
        return submission.step(f"check that {submission.host} reaches the HSM, then {says}", short=says)
    return submission.step(says)
