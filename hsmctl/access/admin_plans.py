"""What plans that an admin runs through a client host have in common."""

from __future__ import annotations

from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import ClassVar

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.ports import CallerIdentity
from hsmctl.base.ports import Clock
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.host.change_preconditions import AdminAccess, ChangeEffects, ChangePreconditions
from hsmctl.host.cli_hosts import ConsoleService
from hsmctl.host.cli_ports import Console


@dataclass(frozen=True, slots=True, kw_only=True)
class AdminPlans:
    """Makes plans, and opens the client host of their steps."""

    noun: ClassVar[str]
    """The command noun whose playbook runs the plans."""
    clock: Clock
    identity: CallerIdentity
    console: ConsoleService
    readiness: ChangePreconditions

    def _plan(
        self,
        cluster: Cluster,
        access: AdminAccess,
        title: str,
        steps: tuple[Step, ...],
        effects: ChangeEffects,
        warnings: tuple[str, ...] = (),
    ) -> Plan:
        """A plan with the preconditions that its effects need."""
        return Plan(
            title=title,
            region=cluster.region,
            account=self.identity.caller().account,
            made_at=self.clock.now(),
            cluster_id=cluster.cluster_id,
            steps=steps,
            preconditions=self.readiness.preconditions(access, effects),
            noun=self.noun,
            warnings=warnings,
        )

    def _opened(self, step: Step) -> AbstractContextManager[Console]:
        """Open cloudhsm-cli on the client host of a step."""
        return self.console.open(step.inputs["cluster_id"], step.inputs["host"])
