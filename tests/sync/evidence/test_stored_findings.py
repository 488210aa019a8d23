"""The stored form of a finding is a format of its own."""

from dataclasses import fields
from datetime import UTC, datetime

import pytest

from hsmctl.base.evidence import Grade
from hsmctl.sync.rules.evidence.cluster_evidence import (
    Certainty,
    Clue,
    EvidenceKind,
    NextStep,
    StepAction,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.stored_findings import from_details, to_details

FINDING = SyncFinding(
    kind=EvidenceKind.KEY,
    name="db-kek",
    says="it is not on every HSM",
    severity=SyncSeverity.DRIFT,
    source=EvidenceLevel.LOGIN,
    grade=Grade.INFERRED,
    repair="hsmctl sync repair db-kek",
    headline="db-kek is missing on hsm-a",
    cause="missing",
    hsms=("hsm-a",),
    candidates=("hsm-b",),
    certainty=Certainty.PROBABLE,
    since=datetime(2026, 3, 1, 9, 30, tzinfo=UTC),
    effect="some requests fail",
    references=("0x0a",),
    facts=(("type", "aes"),),
    clues=(Clue(title="Counts", says="hsm-a has one fewer", source="CloudWatch"),),
    steps=(NextStep(action=StepAction.HOLD, title="Hold", says="block deletions", command="hsmctl sync", done=True),),
    caution="do not remove hsm-c",
    listed_by="ops_cu",
)
STORED = {
    "kind": "key",
    "name": "db-kek",
    "says": "it is not on every HSM",
    "severity": "drift",
    "source": "login",
    "grade": "inferred",
    "repair": "hsmctl sync repair db-kek",
    "headline": "db-kek is missing on hsm-a",
    "cause": "missing",
    "hsms": ["hsm-a"],
    "candidates": ["hsm-b"],
    "certainty": "probable",
    "since": "2026-03-01T09:30:00Z",
    "effect": "some requests fail",
    "references": ["0x0a"],
    "facts": [["type", "aes"]],
    "clues": [{"title": "Counts", "says": "hsm-a has one fewer", "source": "CloudWatch"}],
    "steps": [{"action": "hold", "title": "Hold", "says": "block deletions", "command": "hsmctl sync", "done": True}],
    "caution": "do not remove hsm-c",
    "listed_by": "ops_cu",
}
"""As 0.1.0-3 stored it."""
WORDS = {
    "kind": ["connection", "hsm", "user", "key", "quorum", "trust anchor", "count"],
    "severity": ["drift", "attributes", "unseen", "note"],
    "source": ["control", "host", "login"],
    "grade": ["proved", "reported", "inferred"],
    "certainty": ["certain", "probable", "candidates", "unknown"],
}


def test_a_finding_is_stored_and_read_under_the_released_names():
    assert to_details(FINDING).items() >= STORED.items()
    assert from_details(STORED) == FINDING


def test_every_field_of_a_finding_is_stored():
    in_stored_finding = {"holders", "read_holders", "whose"}  # `read_holders` are the `holders` of the stored reading
    assert {field.name for field in fields(SyncFinding)} - {*to_details(FINDING)} == in_stored_finding


@pytest.mark.parametrize("name", WORDS)
def test_every_stored_word_is_read(name):
    for word in WORDS[name]:
        assert to_details(from_details(STORED | {name: word}))[name] == word


def test_every_stored_action_is_read():
    actions = ["hold", "wait", "check", "evidence", "release", "repair"]
    steps = [STORED["steps"][0] | {"action": action} for action in actions]
    assert to_details(from_details(STORED | {"steps": steps}))["steps"] == steps


def test_a_finding_without_a_time_is_read():
    assert from_details(STORED | {"since": None}).since is None


def test_a_field_of_a_later_version_is_ignored():
    assert from_details(STORED | {"added": 1}) == FINDING


@pytest.mark.parametrize("details", [None, {"keys": "0a", "times": []}, STORED | {"kind": "later"}])
def test_other_details_are_no_finding(details):
    assert from_details(details) is None


def test_the_troubles_of_a_user_are_read_in_both_forms():
    released = STORED | {"kind": "user", "says": "locked, missing on some HSM"}
    assert from_details(released).troubles == ("locked", "missing on some HSM")
    assert from_details(released | {"troubles": ["locked"]}).troubles == ("locked",)
