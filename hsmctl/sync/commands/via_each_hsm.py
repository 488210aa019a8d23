"""`sync check --via each-hsm`: the HSMs of a real cluster one by one, or else the evidence of the whole cluster."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode, HsmctlError, UsageError
from hsmctl.base.fanout import within
from hsmctl.cli.session import Session
from hsmctl.sync.commands.evidence_report import EvidenceOptions, check_evidence, find_cluster
from hsmctl.sync.commands.replica_report import CHECK, CheckRequirements, document
from hsmctl.sync.evidence_check import EvidenceChecks
from hsmctl.sync.replica_cli_check import ReplicaCliChecks
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceLevel
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.time_limits import EVIDENCE_SECONDS, each_hsm_seconds
from hsmctl.sync.rules.verdict import SyncVerdict

_PART_FOR_HSMS = 2 / 3
"""The part of the time limit for reading single HSMs; the rest is for the other evidence."""
_EXPERIMENTAL = "--via each-hsm is experimental: it has not been tried on AWS"


def check_each_hsm(session: Session, cluster_name: str | None, options: EvidenceOptions, seconds: float | None) -> int:
    """Check a cluster, print the result and return the exit code."""
    if options.replicas:
        fix = "leave out --replica, --deep, --require, --min-copies and the baseline options"
        raise UsageError("--via each-hsm", "it only compares the key listings of one cluster", fix)
    connection = session.connection
    began = connection.clock.monotonic() - session.age()
    cluster = within(
        lambda: find_cluster(session, cluster_name),
        "the cluster",
        clock=connection.clock,
        deadline=began + (seconds or EVIDENCE_SECONDS),
    )
    deadline = began + (seconds or each_hsm_seconds(len(cluster.active_hsms)))
    try:
        seconds_for_hsms = (deadline - connection.clock.monotonic()) * _PART_FOR_HSMS
        report = connection.use(ReplicaCliChecks).check(cluster, options.client, seconds=seconds_for_hsms)
    except HsmctlError as error:
        warning = f"Could not read the HSMs individually, so this result is for the cluster as a whole. Cause: {error}"
        if error.hint:
            warning += "; next: " + error.hint
        return check_evidence(session, cluster_name, frozenset(EvidenceLevel), options, seconds, (warning,))
    requirements = CheckRequirements(full_scope=options.full_scope)
    if options.require_keys:
        requirements = replace(requirements, listing_users=connection.context_of(cluster).checked_users)
    answer = document(report, requirements, None, connection.aws.requests)
    answer = replace(answer, reads_limit=max(report.reads, len(report.scope.users) * (1 + 2 * len(report.readings))))
    checks = connection.use(EvidenceChecks)
    vanished = checks.vanished(cluster, checks.recall(cluster).observations, deadline)
    if vanished and answer.exit == ExitCode.OK:
        is_lost = any(finding.severity.exit_code is ExitCode.NO for finding in vanished)
        verdict = SyncVerdict.NOT_IN_SYNC if is_lost else SyncVerdict.INCOMPLETE
        answer = replace(answer, verdict=verdict, says=vanished.pop(0).sentence, exit=verdict.exit_code)
    warnings = (*answer.warnings, *(finding.sentence for finding in vanished), _EXPERIMENTAL)
    code = session.show(
        options.view(CHECK, answer.exit), answer, region=cluster.region, warnings=warnings, code=answer.exit
    )
    _suggest_next_check(session, report, cluster.cluster_id, options.client)
    return code


def _suggest_next_check(session: Session, report: Report, cluster_id: str, client: str | None) -> None:
    """The check of the whole cluster prints the steps for a difference; keys that are being copied need only time."""
    check = Command("sync check", cluster=cluster_id, options={"--client": client or ""})
    if report.differences:
        session.suggest(check.changed(options={"--via": "login"}))
    elif report.unsettled:
        session.suggest(check.changed(options={"--via": "each-hsm"}))
