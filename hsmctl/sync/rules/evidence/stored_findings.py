"""Converts a sync finding to and from the JSON values in which it is stored.

The values become the `details` of a stored problem, on this machine or in a team's S3 bucket. From them `status` shows
the problem's evidence and steps without running a check.

The names here are a stored format, which older and newer releases share. They stay when a field of the finding is
renamed, and a field that is added must be read with a default.
"""

from dataclasses import replace
from typing import Any

from hsmctl.base.json_encoding import json_value
from hsmctl.base.stored_commands import restore_advice, store_advice, stored_commands
from hsmctl.base.typed_json import StoredForm, read_as
from hsmctl.host.rules.user import UserDefect
from hsmctl.password.rules.stored_password import StoredPassword
from hsmctl.sync.rules.evidence.cluster_evidence import Clue, EvidenceKind, NextStep, SyncFinding, password_step

_TROUBLES = {trouble.lower(): trouble for trouble in UserDefect}
"""Each `UserDefect` by its stored form, which is in lower case like every value of an enumeration."""
_FORMS = (
    StoredForm(SyncFinding, types={"repair": stored_commands}, required=["grade", "cause", "hsms", "since", "steps"]),
    StoredForm(NextStep, types={"command": stored_commands}),
)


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
        finding = read_as(SyncFinding, details, *_FORMS)
    except ValueError:
        return None
    troubles = tuple(_TROUBLES.get(words, words) for words in finding.troubles)
    if finding.kind is EvidenceKind.USER and "troubles" not in details:  # earlier releases stored them only as `says`
        troubles = tuple(finding.says.split(", "))
    steps = tuple(_safe_step(step, finding.listed_by) for step in finding.steps)
    return replace(finding, troubles=troubles, steps=steps)


def _clue_details(clue: Clue) -> dict[str, object]:
    return {"title": clue.title, "says": clue.says, "source": clue.source}


def _step_details(step: NextStep) -> dict[str, object]:
    return {"action": step.action, "title": step.title, "says": step.says, "command": step.command, "done": step.done}


def _safe_step(step: NextStep, user: str) -> NextStep:
    """Replace one step of earlier releases, because following it can undo a password rotation."""
    if step.title == "Set the configured password on every HSM":
        return password_step(StoredPassword(user=user))
    return step
