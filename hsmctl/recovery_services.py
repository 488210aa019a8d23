"""The services of recovery in one context, each made when it is first asked for."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict
from hsmctl.base.settings import ContextKind

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.cluster_services import ClusterServices
    from hsmctl.recovery.capacity import CapacityService
    from hsmctl.recovery.drill_client import DrillReader
    from hsmctl.recovery.drill_plans import DrillPlans
    from hsmctl.recovery.drill_runners import DrillRunners
    from hsmctl.recovery.manifests import ManifestService
    from hsmctl.recovery.report import RecoveryReportService
    from hsmctl.recovery.rules.what_if import KeyFacts
    from hsmctl.recovery.what_if import WhatIfService
    from hsmctl.token.ports import Login


@dataclass
class RecoveryServices:
    """Manifests, drills, reports, what-if and capacity."""

    app: ClusterServices
    stored_login: Callable[[], Login | None]
    """The crypto user; None if its password would have to be typed."""

    def cluster(self, cluster_id: str | None) -> Cluster:
        """The cluster with this id, or the only one that is not the temporary cluster of a drill."""
        from hsmctl.recovery.rules.drill_steps import TAG

        lasting = [] if cluster_id else [each for each in self.app.cluster.list() if TAG not in each.tags]
        return lasting[0] if len(lasting) == 1 else self.app.cluster.only(cluster_id)

    def login(self) -> Login:
        """The crypto user.

        Raises:
            Conflict: the context has none.
        """
        if (login := self.app.checking_login()) is None:
            raise Conflict("no crypto user", "only a crypto user can list keys", "set user and password in the context")
        return login

    @cached_property
    def manifests(self) -> ManifestService:
        """Signed lists of keys and users."""
        from hsmctl.recovery.manifests import ManifestService

        app, folder = self.app, self.app.settings.state_folder / "manifests"
        return ManifestService(
            clock=app.clock, journal=app.journal, folder=folder, evidence=app.evidence, login=self.login
        )

    @cached_property
    def _reader(self) -> DrillReader:
        from hsmctl.recovery.drill_client import DrillReader

        return DrillReader(
            region=self.app.aws.plane.region,
            entries=self.app.context.clients,
            console=self.app.console,
            clients=self.app.ports.clients,
            files=self.app.ports.drill_hosts,
            account=self.app.ports.recovery_account,
            login=self.login,
        )

    @cached_property
    def plans(self) -> DrillPlans:
        """Plans drills."""
        from hsmctl.recovery.drill_plans import DrillPlans

        return DrillPlans(
            context=self.app.context,
            restores=self.app.changes,
            manifests=self.manifests,
            reader=self._reader,
            account=self.app.ports.recovery_account,
            operations=self.app.operations.all,
        )

    @cached_property
    def drills(self) -> DrillRunners:
        """Runs drills."""
        from hsmctl.recovery.drill_removal import DrillRemoval
        from hsmctl.recovery.drill_runners import DrillRunners

        app, ports = self.app, self.app.ports
        removal = DrillRemoval(
            clock=app.clock,
            plane=app.aws.plane,
            backups=ports.backups,
            safety_checks=app.safety_checks,
            every=app.look_seconds,
        )
        return DrillRunners(
            clock=app.clock,
            journal=app.journal,
            clusters=app.cluster,
            metrics=ports.metrics,
            account=ports.recovery_account,
            reader=self._reader,
            removal=removal,
        )

    @cached_property
    def reports(self) -> RecoveryReportService:
        """Whether clusters can be recovered."""
        from hsmctl.recovery.report import RecoveryReportService

        app = self.app
        return RecoveryReportService(
            clock=app.clock,
            plane=app.aws.plane,
            regions=app.aws.regions,
            plane_in=lambda region: app.aws.plane_in(region, 2),
            operations=app.operations,
            manifests=self.manifests,
            customer_ca=app.ports.customer_ca,
            account=app.ports.recovery_account,
            clients=app.ports.clients,
            entries=app.context.clients,
        )

    @cached_property
    def what_if(self) -> WhatIfService:
        """What depends on the HSMs of a cluster."""
        from hsmctl.recovery.what_if import WhatIfService

        app = self.app
        return WhatIfService(
            clock=app.clock,
            safety_checks=app.safety_checks,
            net=app.net,
            clients=app.ports.clients,
            entries=app.context.clients,
        )

    def key_reader(self, login: Login | None, *, by_host: bool = False) -> Callable[[Cluster, float], KeyFacts]:
        """Reads where keys are, within some seconds: on each HSM of the lab, else through a client host."""
        from hsmctl.sync.rules.cluster_evidence import EvidenceLevel

        app = self.app
        if login and not by_host and app.context.kind is ContextKind.LAB:
            return lambda cluster, seconds: tuple(app.sync.readings(app.replicas(cluster), seconds=seconds))
        check = replace(app.evidence, login=lambda: login).check
        levels = frozenset(EvidenceLevel if login else [EvidenceLevel.CONTROL])
        return lambda cluster, seconds: check(cluster, levels, None, app.clock.monotonic() + seconds).evidence

    @cached_property
    def capacity(self) -> CapacityService:
        """The use of limits."""
        from hsmctl.recovery.capacity import CapacityService

        app = self.app
        return CapacityService(
            clock=app.clock,
            plane=app.aws.plane,
            metrics=app.ports.metrics,
            history=app.history,
            account=app.ports.recovery_account,
            console=app.console,
            login=self.stored_login,
        )
