"""`integration check`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from textwrap import wrap

import click

from hsmctl.base.command import advice_lines
from hsmctl.base.errors import ExitCode
from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.base.text_format import counted
from hsmctl.base.time_limit import seconds_left
from hsmctl.cli.parameters import timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, Check, Page, View
from hsmctl.integration.commands.options import hosts_option
from hsmctl.integration.rules.finding import summary, worst


@dataclass(frozen=True, slots=True, kw_only=True)
class IntegrationResult:
    """The check of one integration."""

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
            name=each.name or None,
            host=each.host,
            level=worst(each.findings),
            findings=each.findings,
        )
        for each in session.connection.use(IntegrationChecks).check(names, hosts, password_file, seconds=seconds_left())
    )
    return session.show(CHECK, results, code=exit_code(_findings(results)))


def exit_code(findings: Sequence[Finding]) -> ExitCode:
    """The exit code for these findings."""
    if all(each.level is FindingLevel.UNKNOWN for each in findings):
        return ExitCode.UNKNOWN
    return {FindingLevel.BAD: ExitCode.NO, FindingLevel.UNKNOWN: ExitCode.PARTIAL}.get(worst(findings), ExitCode.OK)


def finding_lines(findings: Sequence[Finding], page: Page) -> Iterator[str]:
    """Each finding in full, and each fix once."""
    told = {""}
    for each in findings:
        line = f"  {each.level.mark.glyph} {each.what}: {each.says}"
        yield from wrap(
            line, page.width or len(line), subsequent_indent="    ", break_long_words=False, break_on_hyphens=False
        )
        if each.fix not in told:
            told.add(each.fix)
            yield from advice_lines("    next: ", each.fix)


def _findings(results: Sequence[IntegrationResult]) -> list[Finding]:
    return [finding for result in results for finding in result.findings]


def _lines(results: tuple[IntegrationResult, ...], page: Page) -> Iterator[str]:
    for each in results:
        yield f"{each.level.mark.glyph} {f'{each.name} on ' if each.name else ''}{each.host}: {summary(each.findings)}"
        yield from finding_lines([one for one in each.findings if page.wide or one.level is not FindingLevel.OK], page)


def _cases(result: IntegrationResult) -> Iterator[Case]:
    for what in dict.fromkeys(each.what for each in result.findings):
        found = [each for each in result.findings if each.what == what]
        yield Case(
            labels={"client": result.host, "integration": result.name or "", "what": what},
            level=worst(found).level,
            says="\n".join(each.says for each in found if each.level is not FindingLevel.OK),
        )


def _verdict(results: tuple[IntegrationResult, ...]) -> Check:
    named = sum(each.name is not None for each in results)
    return Check(
        level=worst(_findings(results)).level,
        says=f"{counted(named, 'integration')}: {summary(_findings(results))}",
        figures={"integrations": named, "failing": sum(each.level is FindingLevel.BAD for each in results)},
        cases=[case for each in results for case in _cases(each)],
    )


CHECK: View[tuple[IntegrationResult, ...]] = View(
    schema="integration.check@1",
    document=tuple[IntegrationResult, ...],
    lines=_lines,
    names=lambda results: [each.name for each in results if each.name],
    items=lambda results: results,
    nothing="no integrations to check; to create one, see hsmctl help integrations",
    check=_verdict,
)
