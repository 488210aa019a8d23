"""What plans that an admin runs through a client host have in common."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, ClassVar

from hsmctl.aws.cluster import Cluster
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.cluster.change_preconditions import ChangeEffects, ChangePreconditions
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole


class AdminPlans(Service):
    """Makes plans, and opens the client host of their steps."""

    noun: ClassVar[str]
    """The command noun whose playbook runs the plans."""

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
            account=self.account.caller().account,
            made_at=self.clock.now(),
            cluster_id=cluster.cluster_id,
            steps=steps,
            preconditions=self.use(ChangePreconditions).preconditions(access, effects),
            noun=self.noun,
            warnings=warnings,
        )

    def _opened(self, step: Step) -> AbstractContextManager[CliConsole]:
        """Open cloudhsm-cli on the client host of a step."""
        return self.connection.console.open(step.inputs["cluster_id"], step.inputs["host"])
