"""All services of this area for one context."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from hsmctl.change.operations import Playbook, Reader
from hsmctl.kms.key_plans import KmsKeyPlans
from hsmctl.kms.key_reading import KmsKeyReader
from hsmctl.kms.rules.store import STATE_CHECK
from hsmctl.kms.store_checks import StoreChecks
from hsmctl.kms.store_plans import StorePlans
from hsmctl.kms.store_steps import StoreRunners

if TYPE_CHECKING:
    from hsmctl.access.admin_login import Admins
    from hsmctl.aws.ports import KeyStores
    from hsmctl.change.plan_builder import PlanBuilder
    from hsmctl.change.ports import Holds, Journal
    from hsmctl.cluster.ports import ClusterPlacement
    from hsmctl.host.change_preconditions import ChangePreconditions
    from hsmctl.key.services import KeyServices
    from hsmctl.kms.key_import import KmsImport
    from hsmctl.kms.ports import KmsPorts
    from hsmctl.status.ports import CloudTrail
    from hsmctl.token.rules.replica import Replica


class _KmsOutside(Protocol):
    """The ports of a context that this area uses."""

    @property
    def kms(self) -> KmsPorts: ...
    @property
    def key_stores(self) -> KeyStores: ...
    @property
    def placement(self) -> ClusterPlacement: ...
    @property
    def trail(self) -> CloudTrail: ...
    @property
    def journal(self) -> Journal: ...
    @property
    def holds(self) -> Holds: ...


@dataclass(frozen=True, kw_only=True)
class KmsServices:
    """The services, each made when it is first used."""

    ports: _KmsOutside
    drafts: PlanBuilder
    readiness: ChangePreconditions
    admins: Callable[[], Admins]
    tokens: Callable[[], KeyServices]
    place: Callable[[str, str | None], Replica]
    customer_ca: Path | None
    every: float
    late: float

    @cached_property
    def checks(self) -> StoreChecks:
        """Finds and checks key stores."""
        return StoreChecks(
            clock=self.drafts.clock,
            plane=self.drafts.plane,
            stores=self.ports.key_stores,
            placement=self.ports.placement,
            network=self.ports.kms.network,
            console=self.readiness.console,
            customer_ca=self.customer_ca,
        )

    @cached_property
    def reader(self) -> KmsKeyReader:
        """Reads KMS keys."""
        return KmsKeyReader(
            clock=self.drafts.clock,
            identity=self.drafts.identity,
            keys=self.ports.kms.keys,
            checks=self.checks,
            trail=self.ports.trail,
            admins=self.admins,
        )

    @cached_property
    def stores(self) -> StorePlans:
        """Plans for key stores."""
        journal, ready = self.ports.journal, self.readiness
        return StorePlans(drafts=self.drafts, journal=journal, checks=self.checks, keys=self.reader, readiness=ready)

    @cached_property
    def keys(self) -> KmsKeyPlans:
        """Plans for KMS keys."""
        keys, holds, reader = self.ports.kms.keys, self.ports.holds, self.reader
        return KmsKeyPlans(drafts=self.drafts, keys=keys, reader=reader, holds=holds, every=self.every, late=self.late)

    @cached_property
    def imports(self) -> KmsImport:
        """Plans for imports."""
        from hsmctl.kms.key_import import KmsImport

        journal, keys = self.ports.journal, self.ports.kms.keys
        return KmsImport(journal=journal, keys=keys, plans=self.keys, tokens=self.tokens, place=self.place)

    def playbook(self) -> Playbook:
        """How to run one plan."""
        stores = StoreRunners(
            clock=self.drafts.clock,
            journal=self.ports.journal,
            checks=self.checks,
            changes=self.ports.kms.stores,
            admins=self.admins(),
            readiness=self.readiness,
            every=self.every,
            late=self.late,
        )

        @contextmanager
        def looking() -> Iterator[Mapping[str, Reader]]:
            with self.readiness.looking() as readers:
                yield {**readers, **self.keys.readers(), STATE_CHECK: stores.read_state}

        return Playbook({**stores.runners(), **self.keys.runners(), **self.imports.runners()}, looking=looking)
