"""Merges the results for a connection that can take one of several paths into a single result.

AWS may pick any address of a NAT gateway or any zone of a firewall, and a Kubernetes pod may send from its own address
or its node's. `explain.py` analyzes each alternative for one client, HSM and port, and merges the results here.
"""

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.net.rules.finding import NetFinding, NetPath, NetSeverity, NetVerdict, PairResult, verdict_of


def merge_alternatives(results: Sequence[PairResult], if_some_block: NetSeverity) -> PairResult:
    """Return the result of the worst alternative, with the findings of all.

    The connection is blocked only if every alternative is. Otherwise the blocking findings get a lower severity, the
    verdict is derived anew from all findings, and it replaces BLOCKED on the hops of the request and the reply.

    Args:
        results: For each alternative, its verdict, findings and paths.
        if_some_block: The severity that blocking findings get if only some of the alternatives are blocked: DEGRADED if
            AWS uses all of them, and UNKNOWN if only one applies and it is not known which.
    """
    worst = max(results, key=lambda result: result.verdict.rank)
    findings = tuple(dict.fromkeys(finding for result in (worst, *results) for finding in result.findings))
    if all(result.verdict is NetVerdict.BLOCKED for result in results):
        return replace(worst, findings=findings)
    findings = tuple(_lower_blocking_severity(finding, if_some_block) for finding in findings)
    verdict = verdict_of(findings)
    return replace(
        worst,
        verdict=verdict,
        findings=findings,
        forward=_replace_blocked_verdicts(worst.forward, verdict),
        reply=_replace_blocked_verdicts(worst.reply, verdict),
    )


def _lower_blocking_severity(finding: NetFinding, severity: NetSeverity) -> NetFinding:
    if finding.blocks:
        return replace(finding, severity=severity)
    return finding


def _replace_blocked_verdicts(path: NetPath, verdict: NetVerdict) -> NetPath:
    hops = (hop._replace(verdict=verdict) if hop.verdict is NetVerdict.BLOCKED else hop for hop in path.hops)
    return path._replace(hops=tuple(hops))
