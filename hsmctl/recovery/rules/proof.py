"""Whether a cluster's keys are known to come back: customer CA, backup, manifest and drills."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.command import Blank, Command
from hsmctl.base.evidence import Failed, Outcome
from hsmctl.base.findings import FindingLevel
from hsmctl.base.settings.repairs import customer_ca_hint
from hsmctl.base.text_format import age, counted
from hsmctl.cluster.rules.backup import Freshness, awaits_first_backup, checked, new_backup_fix
from hsmctl.cluster.rules.past_drills import PastDrill, without_failed
from hsmctl.cluster.rules.safety_checks import MOST_FRESH
from hsmctl.recovery.rules.drill import DrillResult, DrillVerdict
from hsmctl.recovery.rules.finding import BAD, OK, WARN, RecoveryFinding
from hsmctl.status.rules.drill_leftovers import DrillLeftover

PROOF_AGE = timedelta(days=90)


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryReport:
    """Whether a cluster can be recovered."""

    cluster_id: str
    level: FindingLevel
    proof: DrillResult | None
    """The newest drill that passed."""
    home: tuple[RecoveryFinding, ...]
    """Whether its keys come back, in the order in which things are to be done."""
    standby_region: str | None
    standby: tuple[RecoveryFinding, ...]
    """Whether another region could take over, in the same order."""


def of_leftovers(found: Iterable[DrillLeftover], running: Collection[str]) -> Iterator[RecoveryFinding]:
    """The temporary clusters of drills; `running` are the ids of operations that a process is running."""
    for each in found:
        topic = each.cluster_id
        if each.operation and each.operation.operation_id in running:
            yield RecoveryFinding(topic, OK, "temporary cluster of a running restore test")
            continue
        what = (
            f"the cluster with {counted(each.hsms, 'HSM')}, which is still billed"
            if each.hsms
            else "the cluster or its backups"
        )
        fix = each.resume or Command("recovery clean", each.cluster_id, cluster=None)
        yield RecoveryFinding(topic, BAD, f"an unfinished restore test left behind {what}", fix)


def of_customer_ca(located: Outcome[str]) -> RecoveryFinding:
    """Without the customer CA's certificate no client connects to a restored cluster."""
    if isinstance(located, Failed):
        return RecoveryFinding("customer CA", BAD, str(located.error), customer_ca_hint(located.error))
    return RecoveryFinding("customer CA", OK, located.value)


def of_backup(cluster: Cluster, backups: Sequence[Backup], now: datetime) -> RecoveryFinding:
    """The age of the newest of these backups, judged as `backup check` does."""
    found = checked(cluster, backups, now, MOST_FRESH)
    fix = str(new_backup_fix(cluster.cluster_id))
    if found.freshness is Freshness.NOT_APPLICABLE:
        fix = Command("backup list", cluster=cluster.cluster_id)
    if found.newest is None:
        return RecoveryFinding(
            "backup", BAD, "no READY backup (backups that failed a restore test are not counted)", fix
        )
    says = f"{found.newest.backup_id} is {age(now, found.newest.created)} old"
    return RecoveryFinding("backup", *((BAD, says, fix) if found.freshness is Freshness.OLD else (OK, says, "")))


def is_just_restored(cluster: Cluster, backups: Sequence[Backup], drills: Sequence[PastDrill], now: datetime) -> bool:
    """Whether its first backup is not due yet, and the one that it came from could be restored again."""
    usable_ids = {backup.backup_id for backup in without_failed(backups, drills) if backup.state is BackupState.READY}
    return cluster.source_backup_id in usable_ids and awaits_first_backup(cluster, backups, now)


def before_first_backup(finding: RecoveryFinding, cluster: Cluster) -> RecoveryFinding:
    """The finding for a cluster that was just restored: what needs a backup of its own is only a warning."""
    if finding.level is not BAD:
        return finding
    if finding.topic == "backup":
        says = f"just restored from {cluster.source_backup_id}; newer keys are in no backup yet"
        return replace(finding, level=WARN, says=says, fix="AWS takes the first within 24 hours: " + finding.fix)
    if finding.topic in ("proof", "backup copy"):
        return replace(finding, level=WARN, fix="after the first backup: " + finding.fix)
    return finding


def of_manifest(cluster_id: str, newest: datetime | None, now: datetime, most: timedelta) -> RecoveryFinding:
    """The age of the newest manifest."""
    fix = Command("recovery manifest", cluster=cluster_id, options={"--sign": Blank("KEY")})
    if newest is None:
        return RecoveryFinding("manifest", WARN, "none on this machine; a restore test needs one", fix)
    says = f"signed {age(now, newest)} ago"
    return RecoveryFinding("manifest", *((WARN, says, fix) if now - newest > most else (OK, says, "")))


def newest_proof(drills: Sequence[DrillResult]) -> DrillResult | None:
    """The last drill that passed; `drills` are newest first."""
    return next((each for each in drills if each.verdict is DrillVerdict.PASSED), None)


def of_proof(cluster_id: str, proof: DrillResult | None, now: datetime, most: timedelta) -> RecoveryFinding:
    """The age of the newest drill that passed."""
    fix = Command("backup drill", cluster=cluster_id)
    if proof is None:
        return RecoveryFinding("proof", BAD, "no restore test has passed yet", fix)
    says = "; ".join((f"{age(now, proof.at)} ago, {proof}", *proof.notes))
    return RecoveryFinding("proof", *((BAD, says, fix) if now - proof.at > most else (OK, says, "")))


def of_bad_drills(drills: Sequence[DrillResult], failed: PastDrill | None, now: datetime) -> Iterator[RecoveryFinding]:
    """The drill whose failure still counts, and a last one without a verdict; `drills` are newest first."""
    for each in drills:
        if failed and (each.verdict, each.backup_id, each.at) == (DrillVerdict.FAILED, failed.backup_id, failed.at):
            names = tuple(map(str, each.differences))
            fix = "after the next backup: " + Command("backup drill", cluster=each.cluster_id)
            yield RecoveryFinding("failed drill", BAD, f"{age(now, each.at)} ago, {each}", fix, names)
            break
    if drills and (last := drills[0]).verdict is DrillVerdict.UNKNOWN:
        yield RecoveryFinding("last drill", WARN, f"{age(now, last.at)} ago, {last}", last.fix)
