"""One answer for a connection that can take several ways: addresses of a NAT gateway, zones of a firewall, a pod."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.net.rules.finding import NetFinding, NetPath, NetSeverity, NetVerdict, PairResult, verdict_of


def either(results: Sequence[PairResult], if_some_block: NetSeverity) -> PairResult:
    """The worst way, with the findings of all; what blocks only some ways gets the severity `if_some_block`."""
    worst = max(results, key=lambda result: result.verdict.rank)
    findings = tuple(dict.fromkeys(finding for result in (worst, *results) for finding in result.findings))
    if all(result.verdict is NetVerdict.BLOCKED for result in results):
        return replace(worst, findings=findings)
    findings = tuple(_lowered(finding, if_some_block) for finding in findings)
    verdict = verdict_of(findings)
    return replace(
        worst,
        verdict=verdict,
        findings=findings,
        forward=_unblocked(worst.forward, verdict),
        reply=_unblocked(worst.reply, verdict),
    )


def _lowered(finding: NetFinding, severity: NetSeverity) -> NetFinding:
    if finding.blocks:
        return replace(finding, severity=severity)
    return finding


def _unblocked(path: NetPath, verdict: NetVerdict) -> NetPath:
    hops = (hop._replace(verdict=verdict) if hop.verdict is NetVerdict.BLOCKED else hop for hop in path.hops)
    return path._replace(hops=tuple(hops))
