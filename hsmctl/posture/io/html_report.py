"""Renders the results of a posture check as one HTML page, for an auditor who has never seen hsmctl.

`posture report` writes the page to a file.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from importlib import resources
from textwrap import shorten
from xml.etree.ElementTree import Element

from hsmctl import __version__
from hsmctl.base.command import advice_lines
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.text_format import and_more, pluralize
from hsmctl.posture.io.html_elements import Child, page, tag
from hsmctl.posture.io.report_drawings import SYMBOLS, chapter_bars, draw_zones, outcome_counts
from hsmctl.posture.posture import PostureReport
from hsmctl.posture.rules.judge import PostureResult
from hsmctl.posture.rules.observation import NOT_CHECKED, PostureFinding, PostureOutcome
from hsmctl.posture.rules.rule import RuleGroup

_RULES_IN_SUMMARY = 8
"""How many failed rules the summary names."""
_LOCKED_TEXTS = {"true": "yes", "false": "no"}
_OPEN_OUTCOMES = (PostureOutcome.BROKEN, PostureOutcome.UNKNOWN)


def html_report(report: PostureReport) -> str:
    """Return the whole page. It loads nothing from elsewhere, and reads well in print and without colour."""
    style = resources.files("hsmctl.posture").joinpath("report.css").read_text(encoding="utf-8")
    title = f"CloudHSM security posture, account {report.account}, {report.region}"
    body = [
        *_summary_chapter(report),
        *_clusters_chapter(report),
        *_users_chapter(report),
        *_rule_chapters(report),
        *_closing_chapters(report),
    ]
    return page(f"{title} (lab)" if report.of_lab else title, style, *_header(report), _contents(body), *body)


def _header(report: PostureReport) -> Iterator[Child]:
    names = ", ".join(cluster.name or cluster.cluster_id for cluster in report.clusters) or "no cluster"
    yield tag("h1", "Security posture of AWS CloudHSM", " (lab)" if report.of_lab else "")
    if report.of_lab:
        says = "This report covers hsmctl's emulated lab. It is not evidence about a real account or HSM."
        yield tag("p", tag("strong", says), class_="lead")
    yield tag("p", f"Account {report.account}, region {report.region}: {names}", class_="muted")
    origin = f"Checked on {report.at:%Y-%m-%d at %H:%M} UTC by {report.made_by} with hsmctl {__version__}"
    yield tag("p", origin, class_="muted")


def _contents(body: Sequence[Child]) -> Element:
    """Return the table of contents, and give each chapter's heading in `body` the id that its link needs."""
    links = []
    for number, heading in enumerate(child for child in body if isinstance(child, Element) and child.tag == "h2"):
        heading.set("id", f"chapter-{number}")
        links.append(tag("li", tag("a", heading.text, href=f"#chapter-{number}")))
    return tag("nav", tag("h2", "Contents"), tag("ol", *links))


def _users_chapter(report: PostureReport) -> Iterator[Child]:
    """Yield the chapter with a table of each cluster's HSM users."""
    if report.clusters:
        yield tag("h2", "HSM users")
    for cluster in report.clusters:
        yield tag("h3", cluster.name or cluster.cluster_id)
        rows = [
            (user.name, user.role, user.mfa or "no", user.quorum or "no", _LOCKED_TEXTS.get(user.locked, user.locked))
            for user in report.users.get(cluster.cluster_id, ())
        ]
        head = tag("tr", *(tag("th", name) for name in ("User", "Role", "MFA", "Approver", "Locked")))
        table = tag("table", head, *(tag("tr", *(tag("td", cell) for cell in row)) for row in rows))
        yield table if rows else tag("p", "The users could not be read.")


def _summary_chapter(report: PostureReport) -> Iterator[Child]:
    """Yield the first chapter: the verdict in a sentence, a chart of the outcomes, and the most severe findings."""
    by_outcome = {
        outcome: [result for result in report.results if result.outcome is outcome] for outcome in PostureOutcome
    }
    broken = by_outcome[PostureOutcome.BROKEN]
    yield tag("h2", "Summary")
    unknown_count = sum(result.outcome is PostureOutcome.UNKNOWN or result.is_unchecked for result in report.results)
    yield tag("p", _verdict(broken, len(by_outcome[PostureOutcome.KEPT]), unknown_count), class_="lead")
    totals = [f"{text}: {count}" for text, count in Counter(map(_outcome_text, report.results)).items()]
    yield tag("p", " · ".join(filter(None, (*totals, report.unseen_keys_text))))
    yield chapter_bars(outcome_counts([(result.rule.group.heading, result.outcome) for result in report.results]))
    if broken:
        yield tag("h3", "The most severe findings")
        rows = [
            tag("tr", tag("td", result.severity), tag("td", result.rule.rule_id, class_="id"), *_summary_cells(result))
            for result in broken[:_RULES_IN_SUMMARY]
        ]
        head = tag("tr", tag("th", "Severity"), tag("th", "Rule"), tag("th", "Finding"), tag("th", "Why it matters"))
        yield tag("table", head, *rows)
    if more := broken[_RULES_IN_SUMMARY:]:
        yield tag("p", f"{and_more(len(more))}, in the chapters below", class_="muted")


def _outcome_text(result: PostureResult) -> str:
    return f"{SYMBOLS[result.outcome]} {NOT_CHECKED if result.is_unchecked else result.outcome.word}"


def _verdict(broken: Sequence[PostureResult], passed_count: int, unknown_count: int) -> str:
    severities = [result.severity for result in broken]
    breakdown = ", ".join(
        f"{severities.count(severity)} {severity}" for severity in RuleSeverity if severity in severities
    )
    says = "All checked rules passed"
    if broken:
        says = f"{pluralize(len(broken), 'requirement')} not met ({breakdown})"
    elif not passed_count:
        says = "No rule is known to pass"
    if unknown_count:
        return f"{says}; {pluralize(unknown_count, 'requirement')} could not be checked."
    return f"{says}."


def _summary_cells(result: PostureResult) -> Iterator[Element]:
    """Yield two table cells for a failed rule: its first finding, and why the rule matters."""
    first, *others = (finding for finding in result.observations if finding.outcome is result.outcome)
    yield tag("td", shorten(first.says, 100, placeholder=" …"), f" {and_more(len(others))}" if others else "")
    yield tag("td", result.rule.why)


def _clusters_chapter(report: PostureReport) -> Iterator[Child]:
    """Yield the chapter that shows each cluster with its HSMs, zone by zone."""
    if report.clusters:
        yield tag("h2", "Clusters")
    for cluster in report.clusters:
        active = f"{len(cluster.active_hsms)} of {pluralize(len(cluster.hsms), 'HSM')} active"
        yield tag("h3", f"{cluster.name or 'no name'} ({cluster.cluster_id})")
        yield tag("p", f"{cluster.state.upper()}, {cluster.hsm_type}, mode {cluster.mode}, {active}", class_="muted")
        scope = report.key_scopes.get(cluster.cluster_id)
        yield tag("p", scope.line if scope else "Its keys were not listed.")
        yield draw_zones(cluster)


def _rule_chapters(report: PostureReport) -> Iterator[Child]:
    """Yield a chapter for each group of rules, with every result and its evidence."""
    for group in RuleGroup:
        results = [result for result in report.results if result.rule.group is group]
        if results:
            yield tag("h2", group.heading)
            yield from (_rule_section(result, report) for result in results)


def _rule_section(result: PostureResult, report: PostureReport) -> Element:
    """Return the section for one result: the requirement, its outcome, the findings, the fixes and the source."""
    rule = result.rule
    outcome = result.outcome
    outcome_text = _outcome_text(result) + (f", {result.severity}" if outcome in _OPEN_OUTCOMES else "")
    names_cluster = len(report.clusters) > 1 and result.scope != report.account
    steps = dict.fromkeys(
        finding.fix for finding in result.observations if finding.fix and finding.outcome in _OPEN_OUTCOMES
    )
    return tag(
        "div",
        tag("h3", f"{rule.rule_id} ", rule.says[:1].upper() + rule.says[1:]),
        tag("p", tag("span", outcome_text, class_="word"), f" · {result.scope}" if names_cluster else ""),
        tag("ul", *(tag("li", *_evidence(finding, report)) for finding in result.observations)),
        tag("p", f"Why it matters: {rule.why}.") if outcome in _OPEN_OUTCOMES else None,
        *(_next_step(step) for step in steps),
        tag("p", f"Source: {rule.basis}", class_="muted"),
        class_=f"control {outcome} {result.severity}",
    )


def _next_step(step: str) -> Element:
    """Return the paragraph of a fix, in which what follows a command has its own line."""
    first, *others = advice_lines("", step)
    return tag("p", "Next step: ", tag("code", first), *(part for line in others for part in (tag("br"), line)))


def _evidence(finding: PostureFinding, report: PostureReport) -> Iterator[Child]:
    """Yield the text of a finding, with its waiver, and with how and when it was established."""
    yield finding.says
    if finding.waiver:
        yield f" (accepted: {finding.waiver})"
    if finding.grade is not None:
        yield tag("span", f" [{finding.grade}, {finding.at or report.at:%Y-%m-%d %H:%M} UTC]", class_="muted")


def _closing_chapters(report: PostureReport) -> Iterator[Child]:
    """Yield the last chapters: the waived findings, what could not be checked, and how to read the report."""
    waived = [(result, finding) for result in report.results for finding in result.observations if finding.waiver]
    if waived:
        yield tag("h2", "Accepted findings")
        yield tag(
            "ul", *(tag("li", f"{result.rule.rule_id}: {finding.says}: {finding.waiver}") for result, finding in waived)
        )
    unchecked = [
        (result, finding)
        for result in report.results
        for finding in result.observations
        if finding.outcome is PostureOutcome.UNKNOWN or finding.is_unchecked
    ]
    if unchecked:
        yield tag("h2", "What could not be checked")
        yield tag("ul", *(tag("li", f"{result.rule.rule_id}: {finding.says}") for result, finding in unchecked))
    yield tag("h2", "How to read this report")
    yield tag(
        "p",
        "“reported” means that AWS or an HSM says so, “proved” that it was verified cryptographically, "
        "“inferred” that it follows from counts. Anything that could not be read is unknown and never counts as "
        "passed. The organization's service control policies are not visible to this check; they can only remove "
        "permissions.",
    )
