"""`sync check --via each-hsm`: the HSMs of a real cluster one by one, or else the evidence of the whole cluster."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.fanout import within
from hsmctl.cli.session import Session
from hsmctl.sync.commands.check_cluster import EvidenceOptions, check_evidence, find_cluster
from hsmctl.sync.commands.check_document import CHECK, CheckRequirements, document
from hsmctl.sync.commands.run_check import remember_comparison
from hsmctl.sync.each_hsm import EachHsmChecks
from hsmctl.sync.rules.cluster_evidence import EvidenceLevel

_MOST_SECONDS = 180.0
"""The time limit if none is typed."""
_OWN_PART = 2 / 3
"""The part of the time limit for reading single HSMs; the rest is for the other evidence."""
_EXPERIMENTAL = "--via each-hsm is experimental: it has not been tried on AWS"


def check_each_hsm(session: Session, cluster: str | None, wanted: EvidenceOptions, seconds: float | None) -> int:
    """Check a cluster, print the result and return the exit code."""
    if wanted.replicas:
        fix = "leave out --replica, --deep, --require, --min-copies and the baseline options"
        raise UsageError("--via each-hsm", "it only compares the key listings of one cluster", fix)
    connection, limit = session.connection, seconds or _MOST_SECONDS
    until = connection.clock.monotonic() + limit - session.age()
    found = within(lambda: find_cluster(session, cluster), "the cluster", clock=connection.clock, deadline=until)
    try:
        left = (until - connection.clock.monotonic()) * _OWN_PART
        report = connection.use(EachHsmChecks).check(found, wanted.client, seconds=left)
    except HsmctlError as error:
        warning = f"Could not read the HSMs individually, so this result is for the cluster as a whole. Cause: {error}"
        warning += f". Fix: {error.hint}" if error.hint else ""
        return check_evidence(session, cluster, frozenset(EvidenceLevel), wanted, seconds, (warning,))
    for user in report.scope.users[: 1 if report.differences else None]:  # a problem is stored once
        remember_comparison(connection.history, report, user, connection.clock.now())
    answer = document(report, CheckRequirements(full_scope=wanted.full_scope), None, connection.aws.requests)
    answer = replace(answer, reads_limit=len(report.scope.users) * (1 + 2 * len(report.readings)))
    warnings = (*answer.warnings, _EXPERIMENTAL)
    return session.show(CHECK, answer, region=found.region, warnings=warnings, code=answer.exit)
