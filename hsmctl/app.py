"""The services of one context, each made when it is first asked for: what both front ends work with."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings_loader import load_lab_context
from hsmctl.cluster_services import ClusterServices

if TYPE_CHECKING:
    from hsmctl.access.admin_login import Admins
    from hsmctl.access.approval_signing import SigningService
    from hsmctl.access.client_setup import ClientService
    from hsmctl.access.mtls import MtlsService
    from hsmctl.access.quorum import QuorumService
    from hsmctl.access.user import UserService
    from hsmctl.aws.cluster import Backup
    from hsmctl.change.operations import Playbook
    from hsmctl.change.rules.plan import Plan
    from hsmctl.host.change_preconditions import ChangePreconditions
    from hsmctl.host.cli_ports import SigningKeys
    from hsmctl.host.ports import Clients
    from hsmctl.integration.services import IntegrationServices
    from hsmctl.key.repair_plans import KeyRepair
    from hsmctl.kms.services import KmsServices
    from hsmctl.lab_client.lab import LabService
    from hsmctl.lab_client.tools import LabServices
    from hsmctl.posture.posture import PostureService
    from hsmctl.recovery_services import RecoveryServices
    from hsmctl.token.ports import Login
    from hsmctl.token.rules.replica import Replica


@dataclass
class Hsmctl(ClusterServices):
    """The services of one context."""

    @cached_property
    def key_repair(self) -> KeyRepair:
        """Makes the attributes and the sharing of a cluster's keys equal again."""
        from hsmctl.key.repair_plans import KeyRepair

        return KeyRepair(
            clock=self.hold.clock,
            identity=self.identity,
            console=self.console,
            readiness=self.readiness,
            hold=self.hold,
            login=self.checking_login,
        )

    @cached_property
    def readiness(self) -> ChangePreconditions:
        """The checks before something is written through a client host."""
        from hsmctl.host.change_preconditions import ChangePreconditions

        return ChangePreconditions(
            console=self.console, cluster=self.cluster.show, key_stores=lambda: self.safety_checks.key_stores
        )

    def _signing_keys(self) -> SigningKeys:
        from hsmctl.access.io.signing_key_file import FileSigningKeys
        from hsmctl.access.signing_keys import SigningPlaces

        return SigningPlaces(
            files=FileSigningKeys(),
            certificates=lambda: self.keys.certificates,
            use=lambda: self.keys.use,
            tokens=self._signing_tokens,
        )

    def _signing_tokens(self) -> Mapping[str, Replica]:
        """The context's tokens; in the lab, each HSM is one too."""
        clusters = self.aws.plane.clusters() if self.context.kind is ContextKind.LAB else ()
        return {**{each.name: each for cluster in clusters for each in self.replicas(cluster)}, **self.tokens_by_name()}

    @cached_property
    def signing(self) -> SigningService:
        """Approving off-line."""
        from hsmctl.access.approval_signing import SigningService
        from hsmctl.access.io.approval_bundle import FileBundles

        records = self.ports.journal.records
        return SigningService(
            clock=self.clock, keys=self._signing_keys(), bundles=FileBundles(), ask=self.asked, records=records
        )

    @cached_property
    def admins(self) -> Admins:
        """Logins of admins, whose passwords are always typed, and the approvals they ask for."""
        from hsmctl.access.admin_login import Admins
        from hsmctl.access.approvals import Approvals
        from hsmctl.access.io.approval_bundle import FileBundles

        approvals = Approvals(clock=self.clock, bundles=FileBundles(), records=self.ports.journal.records)
        return Admins(console=self.console, approvals=approvals, keys=self._signing_keys(), ask=self.asked)

    @cached_property
    def user(self) -> UserService:
        """The users of clusters."""
        from hsmctl.access.user import UserService
        from hsmctl.access.user_steps import UserSteps

        admins = self.admins
        return UserService(
            clock=self.clock,
            identity=self.identity,
            console=admins.console,
            readiness=self.readiness,
            steps=UserSteps(clock=self.clock, admins=admins, keys=admins.keys, ask=admins.ask),
        )

    @cached_property
    def quorum(self) -> QuorumService:
        """Approvals by several admins."""
        from hsmctl.access.quorum import QuorumService

        admins = self.admins
        return QuorumService(
            clock=self.clock,
            identity=self.identity,
            console=admins.console,
            readiness=self.readiness,
            admins=admins,
            keys=admins.keys,
            ask=admins.ask,
        )

    @cached_property
    def clients(self) -> Clients:
        """The set-up of the client hosts."""
        return self.ports.clients

    @cached_property
    def client(self) -> ClientService:
        """Setting up client hosts."""
        from hsmctl.access.client_setup import ClientService
        from hsmctl.cluster.io.cluster_ca import CustomerCas

        cas = CustomerCas(self.context.customer_ca)
        return ClientService(clock=self.clock, identity=self.identity, clients=self.clients, cas=cas)

    @cached_property
    def mtls(self) -> MtlsService:
        """Client certificates of clusters."""
        from hsmctl.access.io.client_certificate import FileClientCertificates
        from hsmctl.access.mtls import MtlsService

        return MtlsService(
            clock=self.clock,
            identity=self.identity,
            console=self.admins.console,
            readiness=self.readiness,
            admins=self.admins,
            clients=self.clients,
            certificates=FileClientCertificates(),
            key_stores=self.readiness.key_stores,
            cluster=self.readiness.cluster,
        )

    @cached_property
    def kms(self) -> KmsServices:
        """KMS key stores and keys."""
        from hsmctl.kms.services import KmsServices

        return KmsServices(
            ports=self.ports,
            drafts=self.drafts("kms"),
            readiness=self.readiness,
            admins=lambda: self.admins,
            tokens=lambda: self.keys,
            place=self._replica,
            customer_ca=self.context.customer_ca,
            every=self.look_seconds,
            late=self.late_seconds,
        )

    @cached_property
    def integration(self) -> IntegrationServices:
        """Servers and programs that use keys."""
        from hsmctl.integration.services import IntegrationServices

        return IntegrationServices(self, self.ports.service_hosts)

    def warned(self, plan: Plan) -> Plan:
        """The plan with warnings about recent changes of others, and about the services that it can stop."""
        from hsmctl.integration.rules.deletion_warnings import with_service_warnings

        return with_service_warnings(self.timeline.warned(plan), self.journal.records)

    @cached_property
    def posture(self) -> PostureService:
        """The security posture of clusters and their account."""
        from hsmctl.posture.posture import PostureService
        from hsmctl.posture.sources import copies_elsewhere, key_check, network_access

        region, ports = self.aws.plane.region, self.ports

        def may_log_in(replica: Replica) -> bool:
            return _is_stored(self.login_entry(replica).password)

        return PostureService(
            clock=self.clock,
            identity=self.identity,
            region=region,
            status=self.status,
            evidence=replace(self.evidence, login=self._login_without_typing),
            access=ports.account_access,
            records=ports.account_records,
            vpcs=ports.vpc_settings,
            audit=ports.audit,
            check_clients=lambda cluster: dict(self.client.check(cluster, (), seconds=20)),
            backups=ports.backups,
            copies=copies_elsewhere(region, self.aws.regions, self._backups_in, self.clock),
            customer_ca=ports.customer_ca,
            network=network_access(self.net, self.context.clients),
            keys=key_check(
                lambda: self.key,
                lambda: self.keys.lint,
                self.replicas,
                may_log_in,
            ),
            clients=self.context.clients,
            waivers=self.context.waivers,
        )

    def _backups_in(self, region: str) -> Sequence[Backup]:
        return self.aws.plane_in(region, 1).backups()

    def _login_without_typing(self) -> Login | None:
        """The crypto user that checks keys; None if its password would have to be typed."""
        return self.checking_login() if _is_stored(self.context.password) else None

    @cached_property
    def recovery(self) -> RecoveryServices:
        """Drills, recovery reports, what-if and capacity."""
        from hsmctl.recovery_services import RecoveryServices

        return RecoveryServices(self, self._login_without_typing)

    @cached_property
    def lab(self) -> LabService:
        """The lab in the settings' lab folder, whatever the context."""
        from hsmctl.lab_client.lab import LabService

        program = self.ports.lab
        return LabService(clock=self.clock, control=program, faults=program, connect=self._lab_tools)

    def _lab_tools(self) -> LabServices:
        """The services over the lab's own context, which a started lab has written."""
        from hsmctl.lab_client.tools import LabServices

        lab = Hsmctl(load_lab_context(self.settings), self.ask)
        return LabServices(
            cluster=lab.cluster, ceremony=lab.ceremony, tokens=lab.tokens, login=lab.login, replicas=lab.replicas
        )

    def playbook(self, noun: str) -> Playbook:
        """What runs the steps of a noun's plans.

        Raises:
            Conflict: this version has no such noun.
        """
        known: Mapping[str, Callable[[], Playbook]] = {
            "key": lambda: self.keys.playbook,
            "cluster": lambda: self.cluster.playbook(),
            "client": lambda: self.client.playbook,
            "kms": lambda: self.kms.playbook(),
            "integration": lambda: self.integration.playbook,
            "mtls": lambda: self.mtls.playbook,
            "backup": lambda: self.backup.playbook(),
            "recovery": lambda: self.recovery.drills.playbook(),
            "user": lambda: self.user.playbook,
            "quorum": lambda: self.quorum.playbook,
            "sync": self._sync_playbook,
        }
        if noun not in known:
            raise Conflict(f"an operation of {noun}", "this version of hsmctl cannot resume it", "use the newer hsmctl")
        return replace(known[noun](), surroundings=self.ports.surroundings)

    def _sync_playbook(self) -> Playbook:
        from hsmctl.host.change_preconditions import crypto_user_uses

        playbook = self.key_repair.playbook
        runners = {action: replace(each, uses=crypto_user_uses) for action, each in playbook.runners.items()}
        return replace(playbook, runners=runners)


def _is_stored(password: Source | None) -> bool:
    """Whether a password can be read without somebody who types it."""
    return password is not None and password.kind is not SourceKind.PROMPT
