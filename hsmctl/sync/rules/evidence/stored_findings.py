"""Converts a sync finding to and from the JSON values in which it is stored.

The values become the `details` of a stored problem, on this machine or in a team's S3 bucket. From them `status` shows
the problem's evidence and steps without running a check.

The names here are a stored format, which older and newer releases share. They stay when a field of the finding is
renamed, and a field that is added must be read with a default.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from hsmctl.base.evidence import Grade
from hsmctl.base.json_encoding import json_value
from hsmctl.base.stored_commands import restore_advice, store_advice, stored_commands
from hsmctl.host.rules.user import UserDefect
from hsmctl.password.rules.stored_password import StoredPassword
from hsmctl.sync.rules.evidence.cluster_evidence import (
    Certainty,
    Clue,
    EvidenceKind,
    EvidenceLevel,
    NextStep,
    StepAction,
    SyncFinding,
    SyncSeverity,
    password_step,
)

_TROUBLES = {trouble.lower(): trouble for trouble in UserDefect}
"""Each `UserDefect` by its stored form, which is in lower case like every value of an enumeration."""


def to_details(finding: SyncFinding) -> object:
    """Return the finding as the JSON values that are stored with its problem."""
    details = {
        "kind": finding.kind,
        "name": finding.name,
        "says": finding.says,
        "severity": finding.severity,
        "source": finding.source,
        "grade": finding.grade,
        "repair": finding.repair,
        "headline": finding.headline,
        "cause": finding.cause,
        "troubles": finding.troubles,
        "hsms": finding.hsms,
        "candidates": finding.candidates,
        "certainty": finding.certainty,
        "since": finding.since,
        "effect": finding.effect,
        "references": finding.references,
        "facts": finding.facts,
        "clues": [_clue_details(clue) for clue in finding.clues],
        "steps": [_step_details(step) for step in finding.steps],
        "caution": finding.caution,
        "listed_by": finding.listed_by,
        "made_after": finding.made_after,
        "first_hsms": finding.first_hsms,
        "named_before": finding.named_before,
    }
    return store_advice({name: json_value(value) for name, value in details.items()})


def from_details(details: Any) -> SyncFinding | None:  # noqa: ANN401 - JSON
    """Return the finding that was stored; None if the details are no finding. Fields of later versions are ignored."""
    details = restore_advice(details)
    try:
        return SyncFinding(
            kind=EvidenceKind(details["kind"]),
            name=details["name"],
            says=details["says"],
            severity=SyncSeverity(details["severity"]),
            source=EvidenceLevel(details["source"]),
            grade=Grade(details["grade"]),
            repair=stored_commands(details["repair"]),
            headline=details["headline"],
            cause=details["cause"],
            troubles=_parse_troubles(details),
            hsms=tuple(details["hsms"]),
            candidates=tuple(details["candidates"]),
            certainty=Certainty(details["certainty"]),
            since=_parse_time(details["since"]),
            effect=details["effect"],
            references=tuple(details["references"]),
            facts=tuple((name, value) for name, value in details["facts"]),
            clues=tuple(_parse_clue(clue) for clue in details["clues"]),
            steps=tuple(_parse_step(step, details["listed_by"]) for step in details["steps"]),
            caution=details["caution"],
            listed_by=details["listed_by"],
            made_after=_parse_time(details.get("made_after")),
            first_hsms=tuple(details.get("first_hsms", ())),
            named_before=tuple(details.get("named_before", ())),
        )
    except (KeyError, TypeError, ValueError):
        return None


def _parse_troubles(details: Mapping[str, Any]) -> tuple[str, ...]:
    """Return what is wrong with a user, also from details that have no such field yet."""
    if "troubles" in details:
        return tuple(_TROUBLES.get(words, words) for words in details["troubles"])
    if details["kind"] == EvidenceKind.USER:  # earlier releases stored the words only as `says`
        return tuple(str(details["says"]).split(", "))
    return ()


def _parse_time(text: str | None) -> datetime | None:
    if not text:
        return None
    return datetime.fromisoformat(text)


def _clue_details(clue: Clue) -> dict[str, object]:
    return {"title": clue.title, "says": clue.says, "source": clue.source}


def _parse_clue(details: Mapping[str, str]) -> Clue:
    return Clue(title=details["title"], says=details["says"], source=details["source"])


def _step_details(step: NextStep) -> dict[str, object]:
    return {"action": step.action, "title": step.title, "says": step.says, "command": step.command, "done": step.done}


def _parse_step(details: Mapping[str, Any], user: str) -> NextStep:
    """Return a stored step.

    One step of earlier releases is replaced, because following it can undo a password rotation.
    """
    if details["title"] == "Set the configured password on every HSM":  # the outdated step
        return password_step(StoredPassword(user=user))
    return NextStep(
        action=StepAction(details["action"]),
        title=details["title"],
        says=details["says"],
        command=stored_commands(details["command"]),
        done=details["done"],
    )
