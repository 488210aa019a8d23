"""Plans a drill, and the removal of what an unfinished drill left."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from pathlib import Path

from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.base.errors import Conflict
from hsmctl.base.settings import Context
from hsmctl.base.text_format import counted, instant, lasting
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.plan import Action, Plan, Precondition, Step
from hsmctl.cluster.cluster_plans import ClusterPlans
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.cluster.rules.creation_checks import HSM_TYPE, RETENTION_DAYS, ClusterSubnet
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.recovery.drill_client import DrillReader
from hsmctl.recovery.manifests import ManifestService, VerifiedManifest
from hsmctl.recovery.ports import RecoveryAccount
from hsmctl.recovery.rules.drill import origin, ready_backups
from hsmctl.recovery.rules.drill_steps import (
    NOUN,
    REMOVAL,
    SOURCE_TAG,
    TAG,
    TEMPORARY,
    DrillClient,
    DrillLeftover,
    drill_steps,
    leftovers,
    with_inputs,
)
from hsmctl.recovery.rules.finding import MORE_QUOTA


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillOptions:
    """What the operator chose for a drill; None for the default."""

    manifest: Path | None = None
    signer: Path | None = None
    client: str | None = None
    subnet: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillPlans:
    """Plans drills in one region."""

    context: Context
    restores: ClusterPlans
    manifests: ManifestService
    reader: DrillReader
    account: RecoveryAccount
    operations: Callable[[], Sequence[Operation]]

    def newest(self, cluster_id: str) -> Backup:
        """The newest READY backup of a cluster, or the newest copy of one in this region.

        Raises:
            Conflict: there is none.
        """
        plane = self.restores.plane
        for backup in ready_backups(plane.backups(), cluster_id):
            return backup
        raise Conflict(f"no backup of {cluster_id}", f"none is READY in {plane.region}", "hsmctl backup list")

    def plan_drill(self, backup: Backup, options: DrillOptions) -> Plan:
        """Restore a backup into a temporary cluster, compare it with a manifest, and delete the cluster.

        Raises:
            Conflict: there is no fitting manifest, subnet or client host, or the backup is not READY.
        """
        source, drill, clusters = origin(backup), secrets.token_hex(8), self.restores.plane.clusters()
        signed = self._manifest(backup, options)
        cluster = next((each for each in clusters if each.cluster_id == source), None)
        subnet = self._subnet(options.subnet, cluster)
        restore = self._restore(backup, subnet, drill)
        group = cluster.security_group if cluster and cluster.vpc_id == subnet.vpc_id else ""
        client = self.reader.choose(source, options.client, group)
        steps = (*restore.steps, *drill_steps(client, subnet.zone, self._compared(backup, signed)))
        inputs = {"drill": drill, "source": source, "backup": backup.backup_id, "region": restore.region}
        checks = (each for each in restore.preconditions if not each.waived)
        return replace(
            restore,
            title=f"drill {backup.backup_id} of {source} in a temporary cluster",
            noun=NOUN,
            subject=f"drill-{source}",
            steps=with_inputs(steps, inputs),
            preconditions=(_is_signed(signed), *checks, self._hsm_quota(clusters, client.hsms)),
            warnings=tuple(_warnings(client, signed.manifest.taken_at, self._taken(backup))),
            cost=self._cost(client.hsms, steps),
        )

    def plan_clean(self, cluster_id: str | None) -> Plan:
        """Delete this temporary cluster, or the only one, and its backups.

        Raises:
            Conflict: there is no such cluster, or its drill can be resumed.
        """
        left, drafts = self._leftover(cluster_id), replace(self.restores.drafts, noun=NOUN)
        if left.resume:
            raise Conflict(left.cluster_id, "its drill is still open", left.resume)
        known = left.operation.plan.steps if left.operation else ()
        steps = (*REMOVAL, *(step for step in known if step.action is Action.UNCONFIGURE_CLIENT))
        inputs = {"drill": left.drill, "source": left.source, "backup": left.backup, "region": drafts.plane.region}
        steps = with_inputs(steps, {**inputs, TEMPORARY: left.cluster_id})
        warnings = () if known else ("the journal does not have its drill: another machine may still be running it",)
        title = f"delete {left.cluster_id}, the temporary cluster of a drill"
        return drafts.plan(title, None, steps, subject=left.cluster_id, warnings=warnings)

    def _leftover(self, cluster_id: str | None) -> DrillLeftover:
        plane = self.restores.plane
        every = leftovers(plane.clusters(), plane.backups(), self.operations())
        chosen = [each for each in every if cluster_id in (None, each.cluster_id)]
        if not every:
            raise Conflict("nothing to delete", f"no drill left anything in {plane.region}", "hsmctl cluster list")
        if len(chosen) != 1:
            names = ", ".join(each.cluster_id for each in every)
            raise Conflict(cluster_id or "recovery clean", f"the temporary clusters are {names}", "give one of them")
        return chosen[0]

    def _taken(self, backup: Backup) -> datetime:
        return backup.created or self.restores.drafts.clock.now()

    def _manifest(self, backup: Backup, options: DrillOptions) -> VerifiedManifest:
        file = options.manifest or self.manifests.nearest(origin(backup), self._taken(backup))
        signed = self.manifests.verified(file, options.signer)
        manifest = signed.manifest
        if manifest.cluster_id != origin(backup):
            why = f"it is about {manifest.cluster_id}, but the backup is of {origin(backup)}"
            raise Conflict(str(file), why, "give another --manifest or --backup")
        if manifest.as_user.lower() != self.context.user.lower():
            why = f"it lists the keys that {manifest.as_user} can see, and the context has another crypto user"
            raise Conflict(str(file), why, f"use a context with the user {manifest.as_user}")
        return signed

    def _subnet(self, wanted: str | None, cluster: Cluster | None) -> ClusterSubnet:
        """This subnet, else one in which the source cluster works, else one of the context."""
        own = (*(hsm.subnet_id for hsm in cluster.active_hsms), *cluster.subnets.values()) if cluster else ()
        name = next(filter(None, (wanted, *own, *self.context.subnets.values())), "")
        for subnet in self.restores.placement.subnets([name]) if name else ():
            return subnet
        why = f"{name or 'the cluster of the backup'} is not in {self.restores.plane.region}"
        raise Conflict("no subnet for the temporary cluster", why, "--subnet ID")

    def _restore(self, backup: Backup, subnet: ClusterSubnet, drill: str) -> Plan:
        """The plan of `cluster create --from-backup`. With one subnet, no KMS key store can ever use the cluster."""
        new = NewCluster(
            subnets=(subnet.subnet_id,),
            hsm_type=HSM_TYPE,
            mode="",
            retention_days=min(RETENTION_DAYS),
            tags={"Name": "hsmctl-drill", TAG: drill, SOURCE_TAG: origin(backup)},
            backup=backup.backup_id,
        )
        return self.restores.plan_create(new, {SafetyCheck.ZONES: "temporary"})

    def _compared(self, backup: Backup, signed: VerifiedManifest) -> dict[str, str]:
        taken, ready = self._taken(backup), ready_backups(self.restores.plane.backups(), origin(backup))
        older = next((each.backup_id for each in ready if self._taken(each) < taken), "")
        return {"manifest": str(signed.file), "sha256": signed.digest, "backup_at": taken.isoformat(), "older": older}

    def _hsm_quota(self, clusters: Sequence[Cluster], more: int) -> Precondition:
        quota = self.account.quotas(self.restores.plane.region).hsms
        used = sum(len(existing_hsms(cluster)) for cluster in clusters)
        whose = "documented default; Service Quotas could not be read" if quota.documented else "Service Quotas"
        return Precondition(
            what=f"the account's quota allows {counted(more, 'more HSM')}",
            problem="the account's HSM quota is used up",
            holds=quota.documented or used + more <= quota.value,
            why=f"{used} of {quota.value} HSMs ({whose})",
            way_out=MORE_QUOTA,
        )

    def _cost(self, hsms: int, steps: Sequence[Step]) -> str:
        time = f"{counted(hsms, 'HSM')} for about {lasting(sum((s.usual for s in steps if s.usual), timedelta()))}"
        price = self.context.price_per_hour
        if price is None:
            return f"{time}, at AWS's price per hour (set price_per_hour in the context to see it)"
        return f"{time}, at {hsms * price:.2f} USD per hour"


def _is_signed(signed: VerifiedManifest) -> Precondition:
    manifest = signed.manifest
    holds = f"{counted(len(manifest.keys), 'key')} and {counted(len(manifest.users), 'user')}"
    why = f"{holds} at {instant(manifest.taken_at)}, signed by SHA-256 {signed.signer[:16]}…"
    return Precondition(what="the manifest is as it was signed", holds=True, why=why)


def _warnings(client: DrillClient, manifest_at: datetime, backup_at: datetime) -> Iterator[str]:
    yield "if the drill is interrupted, the temporary cluster costs money until you resume the operation"
    if manifest_at > backup_at:
        yield f"the backup of {instant(backup_at)} is older than the manifest: newer keys and users count as missing"
    if not client.own_file:
        yield f"while the keys are read, other users of cloudhsm-cli on {client.name} must give --cluster-id"
