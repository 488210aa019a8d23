"""The command `integration check`, and its output for people and for monitoring systems."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from textwrap import wrap

import click

from hsmctl.base.command import advice_lines
from hsmctl.base.errors import ExitCode
from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.base.text_format import pluralize
from hsmctl.base.time_limit import seconds_left
from hsmctl.cli.parameters import timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.integration.commands.options import hosts_option
from hsmctl.integration.rules.finding import summary, worst


@dataclass(frozen=True, slots=True, kw_only=True)
class IntegrationResult:
    """The findings about one integration; `level` is the worst of their levels."""

    name: str | None
    """Null for a host whose integrations could not be listed."""
    host: str
    level: FindingLevel
    findings: tuple[Finding, ...]


@verb("check", "hsmctl integration check", "hsmctl integration check web --host app1 -o nagios", checks=True)
@click.argument("names", nargs=-1)
@hosts_option
@click.option("--password-file", metavar="FILE", default="", help="File with the password of Oracle's own crypto user.")
@timeout_option()
def check(session: Session, names: tuple[str, ...], hosts: tuple[str, ...], password_file: str) -> int:
    """Check that services use their HSM keys safely, and still would after a restart.

    -o wide also lists what is right. Exit 1 if something is wrong, 6 if something is unknown, 3 if everything is.
    """
    from hsmctl.integration.checks import IntegrationChecks

    session.check_account()
    results = tuple(
        IntegrationResult(
            name=checked_integration.name or None,
            host=checked_integration.host,
            level=worst(checked_integration.findings),
            findings=checked_integration.findings,
        )
        for checked_integration in session.connection.use(IntegrationChecks).check(
            names, hosts, password_file, seconds=seconds_left()
        )
    )
    return session.show(CHECK, results, code=exit_code(_all_findings(results)))


def exit_code(findings: Sequence[Finding]) -> ExitCode:
    """Return the exit code for these findings. Warnings do not affect it.

    It is UNKNOWN (3) if all findings are unknown or there are none. Otherwise it is NO (1) if one is bad, PARTIAL (6)
    if one is unknown, and else OK.
    """
    if all(finding.level is FindingLevel.UNKNOWN for finding in findings):
        return ExitCode.UNKNOWN
    return {FindingLevel.BAD: ExitCode.NO, FindingLevel.UNKNOWN: ExitCode.PARTIAL}.get(worst(findings), ExitCode.OK)


def finding_lines(findings: Sequence[Finding], page: Page) -> Iterator[str]:
    """Yield the findings, wrapped to the page. A fix that several of them share is printed only once."""
    printed_fixes = {""}
    for finding in findings:
        line = f"  {finding.level.mark.glyph} {finding.what}: {finding.says}"
        yield from wrap(
            line, page.width or len(line), subsequent_indent="    ", break_long_words=False, break_on_hyphens=False
        )
        if finding.fix not in printed_fixes:
            printed_fixes.add(finding.fix)
            yield from advice_lines("    next: ", finding.fix)


def _all_findings(results: Sequence[IntegrationResult]) -> list[Finding]:
    return [finding for result in results for finding in result.findings]


def _result_lines(results: tuple[IntegrationResult, ...], page: Page) -> Iterator[str]:
    """Yield a summary of each integration and its findings; those that passed appear only with `-o wide`."""
    for result in results:
        yield (
            f"{result.level.mark.glyph} {f'{result.name} on ' if result.name else ''}{result.host}: "
            f"{summary(result.findings)}"
        )
        yield from finding_lines(
            [finding for finding in result.findings if page.wide or finding.level is not FindingLevel.OK], page
        )


def _monitoring_cases(result: IntegrationResult) -> Iterator[Case]:
    """Yield one case for each kind of check, with the worst level and the messages that report a problem."""
    for check_name in dict.fromkeys(finding.what for finding in result.findings):
        findings = [finding for finding in result.findings if finding.what == check_name]
        yield Case(
            labels={"client": result.host, "integration": result.name or "", "what": check_name},
            level=worst(findings).level,
            says="\n".join(finding.says for finding in findings if finding.level is not FindingLevel.OK),
        )


def _monitoring_result(results: tuple[IntegrationResult, ...]) -> MonitoringResult:
    """Summarize the results for the monitoring formats, such as `-o nagios`."""
    integration_count = sum(result.name is not None for result in results)
    return MonitoringResult(
        level=worst(_all_findings(results)).level,
        says=f"{pluralize(integration_count, 'integration')}: {summary(_all_findings(results))}",
        figures={
            "integrations": integration_count,
            "failing": sum(result.level is FindingLevel.BAD for result in results),
        },
        cases=[case for result in results for case in _monitoring_cases(result)],
    )


CHECK: View[tuple[IntegrationResult, ...]] = View(
    schema="integration.check@1",
    document=tuple[IntegrationResult, ...],
    lines=_result_lines,
    names=lambda results: [result.name for result in results if result.name],
    items=lambda results: results,
    nothing="no integrations to check; to create one, see hsmctl help integrations",
    check=_monitoring_result,
)
