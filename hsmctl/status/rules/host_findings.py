"""Converts the results of the client check that `status --all` has just run into problems.

Only causes are reported. If a host has wrong addresses, for example, its failure to connect is left out, and the same
fault in three components is one problem.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.findings import FindingLevel
from hsmctl.base.fix import Fix
from hsmctl.host.rules.client_check import ClientAspect, ClientFinding
from hsmctl.host.rules.probe import LOCAL
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic, unread_problem
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

_MAY_BE_INTENDED = (ClientAspect.AVAILABILITY, ClientAspect.TUNNEL)
"""Aspects whose warnings count as OK, because they can be deliberate and no setting could say so. They are the SDK's
key availability check, and a connection through a forwarded port."""


def judge_client_checks(facts: Facts, blocked_hosts: Collection[str]) -> Iterator[Problem]:
    """Yield the problems of each checked host.

    Args:
        blocked_hosts: The hosts whose network path is blocked. That is already reported, so their failure to connect is
            left out.
    """
    problems: list[Problem] = []
    for host, outcome in (facts.client_checks or {}).items():
        if isinstance(outcome, Failed):
            yield _unchecked_host_problem(facts, host, outcome.error)
            continue
        findings = [finding for finding in outcome.value if finding.level is not FindingLevel.OK or finding.is_untested]
        # certificate_findings.py reports expiries.
        findings = [finding for finding in findings if finding.what != ClientAspect.CERTIFICATE_EXPIRY]
        if host in blocked_hosts or any(map(_explains_connection, findings)):
            findings = [finding for finding in findings if finding.what != ClientAspect.CONNECTION]
        findings = [finding for finding in findings if not any(map(facts.is_unhealthy, finding.unhealthy_hsms))]
        problems += _host_problems(host, findings)
    for problem in problems:
        yield _with_common_command(problem, problems)


def _with_common_command(problem: Problem, problems: Sequence[Problem]) -> Problem:
    """Return a host's problem with one command for all hosts that have the same fault, if there is such a command."""
    command = problem.remedy.fix.command
    if not isinstance(command, Command):
        return problem
    hosts = [
        other.client
        for other in problems
        if other.discriminator == problem.discriminator
        and isinstance(other.remedy.fix.command, Command)
        and other.remedy.fix.command.verb == command.verb
    ]
    if len(hosts) == 1:
        return problem
    if command.verb == "client install-ca":  # which takes only one host
        command = Command("client fix", *hosts, cluster=command.cluster)
    elif command.verb == "client configure":
        command = command.with_changes(*hosts)
    elif command.verb == "net probe" and LOCAL not in hosts:
        command = command.with_changes(options={"--client": tuple(hosts)})
    return replace(problem, remedy=Remedy(fix=replace(problem.remedy.fix, command=command)))


def follows_from_hosts(problem: Problem, facts: Facts, hosts_with_problems: Collection[str]) -> bool:
    """Return whether a problem only says that no client host was usable, while each has a problem of its own.

    Such a problem is `about` the level of evidence "host", and not about one host by name. This applies only if the
    hosts were checked in this run.
    """
    if facts.client_checks is None or problem.cause is not Cause.NOT_CONNECTED or problem.about != EvidenceLevel.HOST:
        return False
    return {*facts.client_hosts} <= {*hosts_with_problems}


def _unchecked_host_problem(facts: Facts, host: str, error: HsmctlError) -> Problem:
    check = Command("client check", host, cluster=facts.cluster.cluster_id)
    return replace(
        unread_problem(StatusTopic.REACH, f"client {host}", error),
        says=f"client {host} was not checked: " + str(error).removeprefix(f"{host}: "),
        client=host,
        remedy=Remedy(fix=Fix.from_hint(error.hint or check)),
    )


def _explains_connection(finding: ClientFinding) -> bool:
    """Return whether a finding is a fault of `cloudhsm-cli` that would keep it from connecting."""
    if finding.component != "cli" or finding.what in (ClientAspect.CONNECTION, *_MAY_BE_INTENDED):
        return False
    return finding.level is FindingLevel.BAD or finding.what == ClientAspect.ADDRESSES


def _host_problems(host: str, findings: Sequence[ClientFinding]) -> Iterator[Problem]:
    """Yield a host's problems, merging the findings that differ only in their component."""
    components_by_cause: dict[ClientFinding, list[str]] = {}
    for finding in findings:
        components_by_cause.setdefault(replace(finding, component=""), []).append(finding.component)
    for finding, components in components_by_cause.items():
        severity = StatusSeverity.of(finding.level)
        if finding.level is FindingLevel.WARN and finding.what in _MAY_BE_INTENDED:
            severity = StatusSeverity.OK
        elif finding.misses_working_hsm:  # as in `client check`, and as its stored problem will be
            severity = StatusSeverity.CRITICAL
        yield Problem(
            topic=StatusTopic.REACH,
            severity=severity,
            cause=Cause.NOT_CONNECTED if finding.what == ClientAspect.CONNECTION else Cause.CLIENT_SETUP,
            brief="client set-up",
            says=f"client {host}, {finding.what} of {' and '.join(components)}: " + finding.says,
            about=f"client {host}",
            discriminator=(finding.what, *components),
            client=host,
            remedy=Remedy(fix=Fix.from_hint(finding.fix)),
        )
