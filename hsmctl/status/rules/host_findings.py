"""Turns what a check of the client hosts has just found into problems."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.findings import FindingLevel
from hsmctl.base.fix import Fix
from hsmctl.host.rules.client_check import AVAILABILITY, CERTIFICATE_EXPIRY, TUNNEL, ClientFinding
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic, of_error
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceLevel

_MAY_BE_INTENDED = (AVAILABILITY, TUNNEL)
"""Warnings about these are no problem, because no setting could state that they are wanted."""


def read_hosts(facts: Facts) -> set[str]:
    """Return the hosts that were just read; what is stored about their set-up says nothing new."""
    return {host for host, outcome in (facts.client_checks or {}).items() if isinstance(outcome, Ok)}


def of_client_checks(facts: Facts, blocked_hosts: Collection[str]) -> Iterator[Problem]:
    """Yield the problems of each host. That one of the `blocked_hosts` does not connect follows from its path."""
    for host, outcome in (facts.client_checks or {}).items():
        if isinstance(outcome, Failed):
            yield _of_unread_host(facts, host, outcome.error)
            continue
        findings = [finding for finding in outcome.value if finding.level is not FindingLevel.OK]
        findings = [finding for finding in findings if finding.what != CERTIFICATE_EXPIRY]  # the list reports those
        if host in blocked_hosts or any(map(_explains_connection, findings)):
            findings = [finding for finding in findings if finding.what != "connection"]
        yield from _of_findings(host, findings)


def follows_from_hosts(problem: Problem, facts: Facts, troubled_hosts: Collection[str]) -> bool:
    """Return whether it only says that no host could be used, while each has just been found to have a problem."""
    if facts.client_checks is None or problem.cause is not Cause.NOT_CONNECTED or problem.about != EvidenceLevel.HOST:
        return False
    return {*facts.client_hosts} <= {*troubled_hosts}


def _of_unread_host(facts: Facts, host: str, error: HsmctlError) -> Problem:
    check = Command("client check", host, cluster=facts.cluster.cluster_id)
    return replace(
        of_error(StatusTopic.REACH, f"client {host}", error),
        says=f"client {host} was not checked: " + str(error).removeprefix(f"{host}: "),
        client=host,
        remedy=Remedy(fix=Fix.of_hint(error.hint or check)),
    )


def _explains_connection(finding: ClientFinding) -> bool:
    if finding.component != "cli" or finding.what in ("connection", *_MAY_BE_INTENDED):
        return False
    return finding.level is FindingLevel.BAD or finding.what == "addresses"


def _of_findings(host: str, findings: Sequence[ClientFinding]) -> Iterator[Problem]:
    """Yield one problem for what is wrong with several components in the same way."""
    components_by_cause: dict[ClientFinding, list[str]] = {}
    for finding in findings:
        components_by_cause.setdefault(replace(finding, component=""), []).append(finding.component)
    for finding, components in components_by_cause.items():
        severity = StatusSeverity.of(finding.level)
        if finding.level is FindingLevel.WARN and finding.what in _MAY_BE_INTENDED:
            severity = StatusSeverity.OK
        yield Problem(
            topic=StatusTopic.REACH,
            severity=severity,
            cause=Cause.NOT_CONNECTED if finding.what == "connection" else Cause.CLIENT_SETUP,
            brief="client set-up",
            says=f"client {host}, {finding.what} of {' and '.join(components)}: " + finding.says,
            about=f"client {host}",
            discriminator=(finding.what, *components),
            client=host,
            remedy=Remedy(fix=Fix.of_hint(finding.fix)),
        )
