"""The report for a maintainer. It has fixed words, numbers and shapes, and no name, id or secret."""

import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from typing import Any

from acceptance_run.clean_up import Left
from acceptance_run.findings import Findings, Verdict
from acceptance_run.record import Record
from acceptance_run.trial import Trial
from hsmctl import __version__
from hsmctl.app.assumptions.anonymous import Anonymizer

LAB_NOTE = "This run was on the lab, so it confirms nothing about AWS."


class Outcome(StrEnum):
    """How a step has ended."""

    PASSED = "passed"
    FAILED = "failed"
    SKIPPED = "skipped"


@dataclass(slots=True)
class StepResult:
    """A step as the report shows it."""

    outcome: Outcome
    says: str = ""
    seconds: float = 0.0
    error: str = ""
    """The redacted message of a program."""
    seen: dict[str, object] = field(default_factory=dict)
    states: list[str] = field(default_factory=list)
    """The states of the clusters and HSMs, as boto3 has read them meanwhile."""
    retries: list[dict[str, object]] = field(default_factory=list)
    """How each earlier attempt has ended, and why it was repeated."""
    fallback: StepResult | None = None
    """How plain calls have ended that stood in for hsmctl."""

    def end(self, outcome: Outcome, says: str = "", error: str = "") -> None:
        self.outcome = outcome
        self.says = says
        self.error = error

    def note_retry(self, because: str) -> None:
        self.retries.append(_without_empty({"says": self.says, "error": self.error, "because": because}))

    def note_time(self, began: float, changes: Sequence[tuple[float, str]]) -> None:
        self.seconds = round(time.monotonic() - began, 1)
        self.states = [f"{at - began:.0f} s: {state}" for at, state in changes if at >= began]


def redact(record: Record, text: str) -> str:
    """Return a message as the report of `doctor` would. Its error codes follow if the text had to be cut."""
    site = record.site
    names = (site.profile, site.host, site.source, record.cluster_name)
    anonymizer = Anonymizer(names)
    beginning = anonymizer.text(text)
    return " ".join((beginning, *(code for code in anonymizer.codes(text) if code not in beginning)))


def build_report(trial: Trial, results: Mapping[str, StepResult], left: Left | None) -> dict[str, Any]:
    is_lab = trial.account.is_lab
    return {
        "hsmctl_acceptance": __version__,
        "environment": "lab" if is_lab else "aws",
        **({"note": LAB_NOTE} if is_lab else {}),
        "assumptions": [_assumption(trial.findings, name, is_lab=is_lab) for name in trial.findings.evidence],
        "steps": [{"name": name, **_step(result)} for name, result in results.items()],
        "most_hsms": trial.watch.most_hsms,
        "hsm_hours": trial.watch.hsm_hours(),
        "left": {kind: len(ids) for kind, ids in asdict(left).items()} if left else None,
        "doctor": trial.doctor,
    }


def has_passed(report: Mapping[str, Any]) -> bool:
    return all(step["outcome"] == Outcome.PASSED for step in report["steps"]) and not _refuted(report)


def summarize(report: Mapping[str, Any]) -> Iterator[str]:
    outcomes = Counter(step["outcome"] for step in report["steps"])
    verdicts = Counter(assumption["verdict"] for assumption in report["assumptions"])
    mark = "✓" if has_passed(report) else "×"
    yield f"{mark} Steps: {', '.join(f'{outcomes[outcome]} {outcome}' for outcome in Outcome)}"
    for step in report["steps"]:
        if step["outcome"] == Outcome.FAILED:
            yield f"  {step['name']}: {step['says']}"
    yield f"Assumptions: {', '.join(f'{verdicts[verdict]} {verdict}' for verdict in Verdict)}"
    for assumption in _refuted(report):
        yield f"  {assumption['name']}: {assumption['says']}"
    if "note" in report:
        yield report["note"]


def _refuted(report: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    return [assumption for assumption in report["assumptions"] if assumption["verdict"] == Verdict.REFUTED]


def _assumption(findings: Findings, name: str, *, is_lab: bool) -> dict[str, object]:
    decisive = findings.decisive(name)
    row: dict[str, object] = {"name": name, "verdict": decisive.verdict, "says": decisive.says}
    if is_lab and decisive.verdict is Verdict.CONFIRMED:
        row |= {"verdict": Verdict.NOT_TESTED, "says": f"only on the lab: {decisive.says}", "holds_on_lab": True}
    if is_lab and decisive.verdict is Verdict.OBSERVED:
        row |= {"verdict": Verdict.NOT_TESTED, "says": f"only on the lab: {decisive.says}", "observed_on_lab": True}
    row["evidence"] = [
        _without_empty({"source": item.source, "says": item.says, "shape": item.shape})
        for item in findings.evidence[name]
    ]
    return row


def _step(result: StepResult) -> dict[str, object]:
    members = asdict(result)
    members["fallback"] = {}
    if result.fallback:
        members["fallback"] = {name: value for name, value in _step(result.fallback).items() if name != "seconds"}
    return _without_empty(members)


def _without_empty(members: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in members.items() if value not in ("", [], {})}
