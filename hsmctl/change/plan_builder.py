"""Builds plans: fills in region, account and time, which all plans about AWS resources need."""

from __future__ import annotations

from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.ports import CallerIdentity, ControlPlane
from hsmctl.base.ports import Clock
from hsmctl.change.rules.plan import Plan, Precondition, Step


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanBuilder:
    """Builds plans from steps."""

    clock: Clock
    plane: ControlPlane
    identity: CallerIdentity
    noun: str = "cluster"
    """The command noun whose playbook runs the plans."""

    def plan(
        self,
        title: str,
        cluster: Cluster | None,
        steps: tuple[Step, ...],
        preconditions: tuple[Precondition, ...] = (),
        *,
        subject: str = "",
        warnings: tuple[str, ...] = (),
        cost: str = "",
    ) -> Plan:
        """A plan with these steps, made now."""
        state = () if cluster is None else (Precondition(what=f"{cluster.cluster_id} is {cluster.state}", holds=True),)
        return Plan(
            title=title,
            region=self.plane.region,
            account=self.identity.caller().account,
            made_at=self.clock.now(),
            cluster_id=None if cluster is None else cluster.cluster_id,
            steps=steps,
            preconditions=(*state, *preconditions),
            noun=self.noun,
            subject=subject,
            warnings=warnings,
            cost=cost,
        )
