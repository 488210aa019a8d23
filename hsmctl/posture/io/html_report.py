"""The results of a posture check as one HTML page for somebody who has never seen hsmctl."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from importlib import resources
from textwrap import shorten
from xml.etree.ElementTree import Element

from hsmctl import __version__
from hsmctl.base.findings import Severity
from hsmctl.base.text_format import counted
from hsmctl.posture.io.html_elements import Child, page, tag
from hsmctl.posture.io.report_drawings import SYMBOLS, chapter_bars, outcome_counts, zones
from hsmctl.posture.posture import PostureReport
from hsmctl.posture.rules.judge import PostureResult
from hsmctl.posture.rules.observation import Observation, PostureOutcome
from hsmctl.posture.rules.rule import RuleGroup

_FIRST_STEPS = 8
"""How many failed rules the summary names."""
_LOCKED = {"true": "yes", "false": "no"}
_OPEN = (PostureOutcome.BROKEN, PostureOutcome.UNKNOWN)


def html_report(report: PostureReport) -> str:
    """The whole page; it loads nothing from elsewhere and reads well in print and without colour."""
    style = resources.files("hsmctl.posture").joinpath("report.css").read_text(encoding="utf-8")
    title = f"CloudHSM security posture, account {report.account}, {report.region}"
    body = [*_summary(report), *_clusters(report), *_users(report), *_chapters(report), *_ends(report)]
    return page(f"{title} (lab)" if report.of_lab else title, style, *_header(report), _contents(body), *body)


def _header(report: PostureReport) -> Iterator[Child]:
    names = ", ".join(cluster.name or cluster.cluster_id for cluster in report.clusters) or "no cluster"
    yield tag("h1", "Security posture of AWS CloudHSM", " (lab)" if report.of_lab else "")
    if report.of_lab:
        says = "This report covers hsmctl's emulated lab. It is not evidence about a real account or HSM."
        yield tag("p", tag("strong", says), class_="lead")
    yield tag("p", f"Account {report.account}, region {report.region}: {names}", class_="muted")
    made = f"Checked on {report.at:%Y-%m-%d at %H:%M} UTC by {report.made_by} with hsmctl {__version__}"
    yield tag("p", made, class_="muted")


def _contents(body: Sequence[Child]) -> Element:
    """A link to each chapter; gives the chapters their ids."""
    links = []
    for number, heading in enumerate(each for each in body if isinstance(each, Element) and each.tag == "h2"):
        heading.set("id", f"chapter-{number}")
        links.append(tag("li", tag("a", heading.text, href=f"#chapter-{number}")))
    return tag("nav", tag("h2", "Contents"), tag("ol", *links))


def _users(report: PostureReport) -> Iterator[Child]:
    """The users of each cluster."""
    if report.clusters:
        yield tag("h2", "HSM users")
    for cluster in report.clusters:
        yield tag("h3", cluster.name or cluster.cluster_id)
        rows = [
            (user.name, user.role, user.mfa or "no", user.quorum or "no", _LOCKED.get(user.locked, user.locked))
            for user in report.users.get(cluster.cluster_id, ())
        ]
        head = tag("tr", *(tag("th", name) for name in ("User", "Role", "MFA", "Approver", "Locked")))
        table = tag("table", head, *(tag("tr", *(tag("td", cell) for cell in row)) for row in rows))
        yield table if rows else tag("p", "The users could not be read.")


def _summary(report: PostureReport) -> Iterator[Child]:
    """The verdict in a sentence, the rules by chapter, and the most severe findings."""
    by_outcome = {each: [one for one in report.results if one.outcome is each] for each in PostureOutcome}
    broken = by_outcome[PostureOutcome.BROKEN]
    yield tag("h2", "Summary")
    yield tag("p", _verdict(broken, len(by_outcome[PostureOutcome.UNKNOWN])), class_="lead")
    signs = [f"{SYMBOLS[each]} {each.word}: {len(found)}" for each, found in by_outcome.items() if found]
    yield tag("p", " · ".join(signs))
    yield chapter_bars(outcome_counts([(each.rule.group.heading, each.outcome) for each in report.results]))
    if broken:
        yield tag("h3", "The most severe findings")
        rows = [
            tag("tr", tag("td", each.severity), tag("td", each.rule.rule_id, class_="id"), *_finding(each))
            for each in broken[:_FIRST_STEPS]
        ]
        head = tag("tr", tag("th", "Severity"), tag("th", "Rule"), tag("th", "Finding"), tag("th", "Why it matters"))
        yield tag("table", head, *rows)
    if more := broken[_FIRST_STEPS:]:
        yield tag("p", f"and {len(more)} more, in the chapters below", class_="muted")


def _verdict(broken: Sequence[PostureResult], unknown: int) -> str:
    severities = [each.severity for each in broken]
    told = ", ".join(f"{severities.count(each)} {each}" for each in Severity if each in severities)
    says = f"{counted(len(broken), 'requirement')} not met ({told})" if broken else "All checked rules passed"
    if unknown:
        return f"{says}; {counted(unknown, 'requirement')} could not be checked."
    return f"{says}."


def _finding(result: PostureResult) -> Iterator[Element]:
    first, *others = (each for each in result.observations if each.outcome is result.outcome)
    yield tag("td", shorten(first.says, 100, placeholder=" …"), f" and {len(others):,} more" if others else "")
    yield tag("td", result.rule.why)


def _clusters(report: PostureReport) -> Iterator[Child]:
    """Each cluster with its HSMs, zone by zone."""
    if report.clusters:
        yield tag("h2", "Clusters")
    for cluster in report.clusters:
        active = f"{len(cluster.active_hsms)} of {counted(len(cluster.hsms), 'HSM')} active"
        yield tag("h3", f"{cluster.name or 'no name'} ({cluster.cluster_id})")
        yield tag("p", f"{cluster.state.upper()}, {cluster.hsm_type}, mode {cluster.mode}, {active}", class_="muted")
        scope = report.key_scopes.get(cluster.cluster_id)
        yield tag("p", scope.line if scope else "Its keys were not listed.")
        yield zones(cluster)


def _chapters(report: PostureReport) -> Iterator[Child]:
    """Every control with its evidence, chapter by chapter."""
    for group in RuleGroup:
        found = [each for each in report.results if each.rule.group is group]
        if found:
            yield tag("h2", group.heading)
            yield from (_control(each, report) for each in found)


def _control(result: PostureResult, report: PostureReport) -> Element:
    rule = result.rule
    outcome = result.outcome
    word = f"{SYMBOLS[outcome]} {outcome.word}" + (f", {result.severity}" if outcome in _OPEN else "")
    several = len(report.clusters) > 1 and result.scope != report.account
    steps = dict.fromkeys(each.fix for each in result.observations if each.fix and each.outcome in _OPEN)
    return tag(
        "div",
        tag("h3", f"{rule.rule_id} ", rule.says[:1].upper() + rule.says[1:]),
        tag("p", tag("span", word, class_="word"), f" · {result.scope}" if several else ""),
        tag("ul", *(tag("li", *_evidence(each, report)) for each in result.observations)),
        tag("p", f"Why it matters: {rule.why}.") if outcome in _OPEN else None,
        *(tag("p", "Next step: ", tag("code", step)) for step in steps),
        tag("p", f"Source: {rule.basis}", class_="muted"),
        class_=f"control {outcome} {result.severity}",
    )


def _evidence(seen: Observation, report: PostureReport) -> Iterator[Child]:
    """What was seen, how it is known, and when."""
    yield seen.says
    if seen.waiver:
        yield f" (accepted: {seen.waiver})"
    if seen.grade is not None:
        yield tag("span", f" [{seen.grade}, {seen.at or report.at:%Y-%m-%d %H:%M} UTC]", class_="muted")


def _ends(report: PostureReport) -> Iterator[Child]:
    """Waivers, what could not be seen, and how to read the report."""
    waived = [(one, each) for one in report.results for each in one.observations if each.waiver]
    if waived:
        yield tag("h2", "Accepted findings")
        yield tag("ul", *(tag("li", f"{one.rule.rule_id}: {each.says}: {each.waiver}") for one, each in waived))
    unseen = [
        (one, each) for one in report.results for each in one.observations if each.outcome is PostureOutcome.UNKNOWN
    ]
    if unseen:
        yield tag("h2", "What could not be checked")
        yield tag("ul", *(tag("li", f"{one.rule.rule_id}: {each.says}") for one, each in unseen))
    yield tag("h2", "How to read this report")
    yield tag(
        "p",
        "“reported” means that AWS or an HSM says so, “proved” that it was verified cryptographically, "
        "“inferred” that it follows from counts. Anything that could not be read is unknown and never counts as "
        "passed. The organization's service control policies are not visible to this check; they can only remove "
        "permissions.",
    )
