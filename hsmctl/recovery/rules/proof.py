"""Judges whether a cluster could be restored in its own region, for the first part of `recovery report`.

`recovery/report.py` reads the data, and the functions here return findings with a level, a message and a fix. A drill
is a restore test: it restores a backup into a temporary cluster and compares it with a manifest, a signed list of keys
and users. A proof is a drill that passed.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.command import Blank, Command
from hsmctl.base.evidence import Failed, Outcome
from hsmctl.base.findings import FindingLevel
from hsmctl.base.settings.repairs import customer_ca_hint
from hsmctl.base.text_format import age, pluralize
from hsmctl.cluster.rules.backup import Freshness, awaits_first_backup, check_backup_age, new_backup_fix
from hsmctl.cluster.rules.past_drills import PastDrill, without_failed_backups
from hsmctl.cluster.rules.safety_checks import MOST_FRESH
from hsmctl.recovery.rules.drill import DrillResult, DrillVerdict
from hsmctl.recovery.rules.finding import BAD, OK, WARN, RecoveryFinding
from hsmctl.status.rules.drill_leftovers import DrillLeftover

PROOF_AGE = timedelta(days=90)
"""The default for the maximum age of the manifest and of the last drill that passed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryReport:
    """The output of `recovery report`: whether a cluster can be restored, and whether it can fail over."""

    cluster_id: str
    level: FindingLevel
    proof: DrillResult | None
    """The newest drill that passed."""
    home: tuple[RecoveryFinding, ...]
    """The findings on restoring the cluster in its own region, in the order in which to fix them."""
    standby_region: str | None
    standby: tuple[RecoveryFinding, ...]
    """The findings on whether another region could take over, also in that order."""


def judge_leftovers(leftovers: Iterable[DrillLeftover], running: Collection[str]) -> Iterator[RecoveryFinding]:
    """Yield a finding for each temporary cluster of a drill, which is bad unless the drill is still running.

    Args:
        running: The ids of the operations that some process is running now.
    """
    for leftover in leftovers:
        topic = leftover.cluster_id
        if leftover.operation and leftover.operation.operation_id in running:
            yield RecoveryFinding(topic, OK, "temporary cluster of a running restore test")
            continue
        remains = (
            f"the cluster with {pluralize(leftover.hsms, 'HSM')}, which is still billed"
            if leftover.hsms
            else "the cluster or its backups"
        )
        fix = leftover.resume or Command("recovery clean", leftover.cluster_id, cluster=None)
        yield RecoveryFinding(topic, BAD, f"an unfinished restore test left behind {remains}", fix)


def judge_customer_ca(located: Outcome[str]) -> RecoveryFinding:
    """Check that the customer CA's certificate was found; without it no client connects to a restored cluster."""
    if isinstance(located, Failed):
        return RecoveryFinding("customer CA", BAD, str(located.error), customer_ca_hint(located.error))
    return RecoveryFinding("customer CA", OK, located.value)


def judge_backup_age(
    cluster: Cluster, backups: Sequence[Backup], now: datetime, returned_at: datetime | None = None
) -> RecoveryFinding:
    """Check the age of the newest of these backups, as `backup check` does."""
    backup_check = check_backup_age(cluster, backups, now, MOST_FRESH, returned_at)
    fix = str(new_backup_fix(cluster.cluster_id))
    if backup_check.freshness is Freshness.NOT_APPLICABLE:
        fix = Command("backup list", cluster=cluster.cluster_id)
    if backup_check.newest is None:
        return RecoveryFinding(
            "backup", BAD, "no READY backup (backups that failed a restore test are not counted)", fix
        )
    says = f"{backup_check.newest.backup_id} is {age(now, backup_check.newest.created)} old"
    return RecoveryFinding("backup", *((BAD, says, fix) if backup_check.freshness is Freshness.OLD else (OK, says, "")))


def is_just_restored(cluster: Cluster, backups: Sequence[Backup], drills: Sequence[PastDrill], now: datetime) -> bool:
    """Return whether the cluster's first backup is not due yet, and its source backup is still usable."""
    usable_ids = {
        backup.backup_id for backup in without_failed_backups(backups, drills) if backup.state is BackupState.READY
    }
    return cluster.source_backup_id in usable_ids and awaits_first_backup(cluster, backups, now)


def soften_before_first_backup(finding: RecoveryFinding, cluster: Cluster) -> RecoveryFinding:
    """Lower a bad finding to a warning if it is only due to a just-restored cluster having no backup yet."""
    if finding.level is not BAD:
        return finding
    if finding.topic == "backup":
        says = f"just restored from {cluster.source_backup_id}; newer keys are in no backup yet"
        return replace(finding, level=WARN, says=says, fix="AWS takes the first within 24 hours: " + finding.fix)
    if finding.topic in ("proof", "backup copy"):
        return replace(finding, level=WARN, fix="after the first backup: " + finding.fix)
    return finding


def judge_manifest_age(cluster_id: str, newest: datetime | None, now: datetime, max_age: timedelta) -> RecoveryFinding:
    """Check that a recent manifest exists; `newest` is the time of the latest, or None if there is none."""
    fix = Command("recovery manifest", cluster=cluster_id, options={"--sign": Blank("KEY")})
    if newest is None:
        return RecoveryFinding("manifest", WARN, "none on this machine; a full restore test needs one", fix)
    says = f"signed {age(now, newest)} ago"
    return RecoveryFinding("manifest", *((WARN, says, fix) if now - newest > max_age else (OK, says, "")))


def newest_proof(drills: Sequence[DrillResult]) -> DrillResult | None:
    """Return the latest drill that passed, or None; `drills` must be sorted newest first."""
    return next((drill for drill in drills if drill.verdict is DrillVerdict.PASSED), None)


def judge_proof_age(cluster_id: str, proof: DrillResult | None, now: datetime, max_age: timedelta) -> RecoveryFinding:
    """Check that a drill has passed within `max_age`."""
    fix = Command("backup drill", cluster=cluster_id)
    if proof is None:
        return RecoveryFinding("proof", BAD, "no restore test has passed yet", fix)
    says = "; ".join((f"{age(now, proof.at)} ago, {proof}", *proof.notes))
    return RecoveryFinding("proof", *((BAD, says, fix) if now - proof.at > max_age else (OK, says, "")))


def judge_unsuccessful_drills(
    drills: Sequence[DrillResult], failed: PastDrill | None, fix: str, now: datetime
) -> Iterator[RecoveryFinding]:
    """Yield a finding for an unresolved failed drill, and one if the latest drill had no verdict.

    Args:
        drills: The cluster's drills, newest first.
        failed: The failed drill that still counts against the cluster; None if there is none.
        fix: The steps that resolve that failure.
    """
    for drill in drills:
        if failed and (drill.verdict, drill.backup_id, drill.at) == (DrillVerdict.FAILED, failed.backup_id, failed.at):
            names = tuple(map(str, drill.differences))
            yield RecoveryFinding("failed drill", BAD, f"{age(now, drill.at)} ago, {drill}", fix, names)
            break
    if drills and (last := drills[0]).verdict is DrillVerdict.UNKNOWN:
        yield RecoveryFinding("last drill", WARN, f"{age(now, last.at)} ago, {last}", last.fix)
