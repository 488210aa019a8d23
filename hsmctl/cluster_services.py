"""The services that change clusters, HSMs, backups and keys."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict
from hsmctl.base.settings import ContextKind
from hsmctl.reading_services import ReadingServices

if TYPE_CHECKING:
    from hsmctl.change.operations import Playbook
    from hsmctl.cluster.activation import ActivationService
    from hsmctl.cluster.backups import BackupService
    from hsmctl.cluster.cluster_plans import ClusterPlans
    from hsmctl.cluster.clusters import ClusterService
    from hsmctl.cluster.hsm_plans import HsmPlans
    from hsmctl.cluster.initialization import InitializationService
    from hsmctl.cluster.initialization_ports import Authority, HardwareIdentity
    from hsmctl.cluster.io.ca_choice import NamedAuthorities
    from hsmctl.key.list_and_generate import KeyService
    from hsmctl.key.services import KeyServices
    from hsmctl.sync.canary import CanaryService
    from hsmctl.token.rules.replica import Replica


@dataclass
class ClusterServices(ReadingServices):
    """The services of one context that change clusters, HSMs, backups and keys."""

    @cached_property
    def cluster(self) -> ClusterService:
        """Clusters, HSMs and backups."""
        from hsmctl.cluster.cluster_runners import ClusterRunners
        from hsmctl.cluster.clusters import ClusterService

        plane = self.aws.plane
        return ClusterService(
            clock=self.clock,
            plane=plane,
            identity=self.identity,
            operations=self.operations,
            lifecycle=ClusterRunners(
                clock=self.clock,
                plane=plane,
                edits=self.ports.edits,
                every=self.look_seconds,
                late=self.late_seconds,
            ),
            playbook=self._cluster_playbook,
            wanted=self.context.clusters,
        )

    def _cluster_playbook(self) -> Playbook:
        from hsmctl.change.operations import Playbook
        from hsmctl.cluster.hsm_runners import HsmRunners

        lifecycle, safety_checks = self.cluster.lifecycle, self.safety_checks
        hsms = HsmRunners(
            clock=self.clock,
            plane=lifecycle.plane,
            cluster=lifecycle.cluster,
            counts=safety_checks.counts,
            every=lifecycle.every,
            late=lifecycle.late,
        )
        runners = (lifecycle.runners(), hsms.runners(), self.ceremony.runners(), self.activation.runners())
        return Playbook({action: run for each in runners for action, run in each.items()}, safety_checks.readers())

    @cached_property
    def changes(self) -> ClusterPlans:
        """Creating, deleting and modifying clusters."""
        from hsmctl.cluster.cluster_plans import ClusterPlans

        return ClusterPlans(
            plane=self.aws.plane, drafts=self.drafts(), safety_checks=self.safety_checks, placement=self.ports.placement
        )

    @cached_property
    def hsm(self) -> HsmPlans:
        """Adding, removing and replacing HSMs."""
        from hsmctl.cluster.hsm_plans import HsmPlans

        return HsmPlans(drafts=self.drafts(), safety_checks=self.safety_checks, price=self.context.price_per_hour)

    @cached_property
    def backup(self) -> BackupService:
        """Backups, in the context's region and copied to others."""
        from hsmctl.cluster.backups import BackupService

        return BackupService(
            clock=self.clock,
            plane=self.aws.plane,
            drafts=self.drafts("backup"),
            backups=self.ports.backups,
            every=self.look_seconds,
            late=self.late_seconds,
        )

    @cached_property
    def activation(self) -> ActivationService:
        """Activating clusters."""
        from hsmctl.cluster.activation import ActivationService
        from hsmctl.cluster.io.activation import CliActivation
        from hsmctl.cluster.io.password_storage import sink

        activation = CliActivation(self.ports.consoles)
        return ActivationService(drafts=self.drafts(), cluster=self.cluster.show, activation=activation, sinks=sink)

    @cached_property
    def ceremony(self) -> InitializationService:
        """Initializing clusters."""
        from hsmctl.cluster.initialization import InitializationService

        return InitializationService(
            clock=self.clock,
            plane=self.aws.plane,
            drafts=self.drafts(),
            journal=self.journal,
            cluster=self.cluster.show,
            ceremonies=self.ports.ceremonies,
            certificate_checker=self.ports.certificate_checker,
            authorities=self._authorities(),
            hardware=self._hardware,
            guard=self.check_may_write,
            every=self.look_seconds,
        )

    def _authorities(self) -> NamedAuthorities:
        from hsmctl.cluster.ca_passphrase import passphrases
        from hsmctl.cluster.io.ca_choice import NamedAuthorities

        return NamedAuthorities(
            context_authority=self.ports.authority,
            passphrase=passphrases(self.asked),
            token=self._token_authority,
            clock=self.clock,
            state_folder=self.settings.state_folder,
            protected=self.context.protect,
        )

    def _token_authority(self, named: Mapping[str, str], anchor: str) -> Authority:
        """A CA whose key is on a token; `anchor` is its certificate, or "" where the token holds it."""
        from hsmctl.key.token_ca import TokenAuthority
        from hsmctl.token.rules.key_name import KeyName

        return TokenAuthority(
            certificates=self.keys.certificates,
            journal=self.journal,
            replica=self.token(named["token"]),
            key=KeyName.parse(named["key"]),
            anchor=anchor,
        )

    def _hardware(self, roots: Mapping[str, str]) -> HardwareIdentity | None:
        """Verifies against the roots that are named, or against the context's."""
        named = [Path(roots[name]) for name in ("aws_root", "manufacturer_root") if name in roots]
        return self.ports.hardware(named if len(named) == 2 else ())

    @cached_property
    def key(self) -> KeyService:
        """Making keys, and seeing them on every HSM."""
        from hsmctl.key.list_and_generate import KeyService

        return KeyService(
            clock=self.clock,
            tokens=self.tokens,
            login=self.login,
            sync=lambda: self.sync,
            journal=self.journal,
            guard=self.check_may_write,
        )

    @cached_property
    def keys(self) -> KeyServices:
        """Work on single keys."""
        from hsmctl.key.services import KeyAccess, key_services

        access = KeyAccess(
            clock=self.clock,
            tokens=self.tokens,
            login=self.login,
            journal=self.journal,
            guard=self.check_may_write,
            replica=self._replica,
            cluster_replicas=lambda cluster_id: self.replicas(self.cluster.show(cluster_id)),
            console=lambda: self.console,
            holds=lambda: self.hold.holds,
            history=lambda: self.history,
            key=lambda: self.key,
            lock_folder=self.settings.state_folder / "locks",
            time_limit=self.time_limit,
        )
        return key_services(access)

    def _replica(self, name: str, cluster_id: str | None) -> Replica:
        """The replica of this name, among the context's tokens or in a cluster.

        Raises:
            Conflict: there is none, or it belongs to another cluster.
        """
        outside = cluster_id is None or any(entry.name == name for entry in self.context.tokens)
        known = self.token_replicas() if outside else self.replicas(self.cluster.show(cluster_id or ""))
        for replica in known:
            if replica.name == name and replica.realm == (cluster_id or ""):
                return replica
            if replica.name == name:
                why = f"the plan was made for {cluster_id or 'no cluster'}, this is {replica.realm or 'no cluster'}"
                raise Conflict(f"{name} is another token now", why, "hsmctl config show")
        raise Conflict(f"no replica {name}", "the plan was made where there was one", "hsmctl key list")

    @cached_property
    def canary(self) -> CanaryService:
        """Makes a key to see whether it reaches every HSM, and destroys it."""
        from hsmctl.sync.canary import CanaryService

        return CanaryService(
            clock=self.sync.clock,
            journal=self.journal,
            tokens=self.sync.tokens,
            login=self.sync.login,
            sync=self.sync,
            locks=self.ports.locks,
            any_user=self.context.kind is ContextKind.LAB,
        )
