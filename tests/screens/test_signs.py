"""Only `sign_of` gives a tick to a cluster, a tab, an HSM, a client, a key or a user."""

import ast
from pathlib import Path

import pytest

from hsmctl.base.marks import Mark, Tone
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.state.verdicts import signs
from hsmctl.screens.state.verdicts.signs import NO_FINDING, everything, hsm_subject, key_subject, sign_of
from hsmctl.status.rules.problem import Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.advice.repair_checklist import Repair
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind, NextStep, StepAction, SyncFinding, SyncSeverity
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

pytestmark = pytest.mark.extended

SCREENS = Path(signs.__file__).parents[2]
TICKS = {mark.name for mark in Mark if mark.tone is Tone.GOOD}
OWN_TICKS = {
    "the definition": ("state/verdicts/signs.py",),
    "it takes ticks away": ("widgets/glyph.py",),
    "fields of forms, and checks of plans": (
        "forms/",
        "views/first_start/",
        "widgets/confirm_window.py",
        "widgets/password_window.py",
    ),
    "steps that are done": (
        "state/facts/cluster_progress.py",
        "views/initialization/",
        "views/operation.py",
        "widgets/plan_text.py",
        "widgets/repair_text.py",
        "widgets/approval_text.py",
    ),
    "events": ("state/content/events.py", "views/log.py", "views/timeline/"),
    "the evidence behind a sign: paths, hops, compared copies, certificates, copies of backups": (
        "state/content/reachability.py",
        "views/net/path.py",
        "views/sync/coverage.py",
        "views/sync/matrix.py",
        "views/cluster/details.py",
        "views/fleet/panels.py",
        "views/backups.py",
    ),
    "what the status does not judge": (
        "views/integration.py",
        "views/lab.py",
        "views/metrics.py",
        "views/team.py",
        "views/tokens.py",
    ),
}
"""The files that tick something that cannot be the subject of a problem."""


def own_ticks(source):
    """The lines that make a tick, other than to compare with it or to pass it to `sign_of`."""
    tree = ast.parse(source)
    compared = set()
    drawn = set()
    docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    for node in ast.walk(tree):
        called = node.func.id if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) else ""
        if isinstance(node, ast.Compare) or called == "rank":
            compared.update(ast.walk(node))
        if called in ("sign", "chip", "verdict_lines") and node.args:
            drawn.add(node.args[0])
    for node in ast.walk(tree):
        is_mark = isinstance(node, ast.Attribute) and node.attr in TICKS and ast.unparse(node.value) == "Mark"
        is_glyph = isinstance(node, ast.Constant) and "✓" in str(node.value) and node not in docstrings
        is_unjudged = isinstance(node, ast.Name) and node.id == "NO_FINDING" and node in drawn
        if (is_mark and node not in compared) or is_glyph or is_unjudged:
            yield node.lineno


def test_no_view_makes_a_tick_of_its_own():
    exceptions = tuple(path for paths in OWN_TICKS.values() for path in paths)
    offenders = []
    for path in SCREENS.rglob("*.py"):
        name = path.relative_to(SCREENS).as_posix()
        source = path.read_text()
        if not name.startswith(exceptions) and any(word in source for word in (*TICKS, "✓", "NO_FINDING")):
            offenders += [f"{name}:{line}" for line in own_ticks(source)]
    assert offenders == []


@pytest.mark.parametrize("source", ["mark = Mark.PROVED", "text = f'✓ {name}'", "sign(NO_FINDING)"])
def test_each_way_to_a_tick_is_noticed(source):
    assert list(own_ticks(source)) == [1]


def problem(severity, **fields):
    return Problem(topic=StatusTopic.KEYS, severity=severity, brief="", says="", **fields)


@pytest.mark.parametrize(
    ("severity", "seen", "expected"),
    [
        (StatusSeverity.PENDING, NO_FINDING, Mark.PENDING),
        (StatusSeverity.UNKNOWN, Mark.PENDING, Mark.UNREADABLE),
        (StatusSeverity.UNKNOWN, Mark.ATTENTION, Mark.ATTENTION),
        (StatusSeverity.CRITICAL, Mark.ATTENTION, Mark.BAD),
        (StatusSeverity.CRITICAL, Mark.DIFFERENT, Mark.DIFFERENT),
    ],
)
def test_the_worse_of_a_problem_and_a_reading_decides(severity, seen, expected):
    assert sign_of(everything, KnownProblems([problem(severity)]), seen) is expected


@pytest.mark.parametrize(("seen", "expected"), [(Mark.PROVED, Mark.UNPROVEN), (Mark.BAD, Mark.BAD)])
def test_age_takes_only_ticks_away(seen, expected):
    assert sign_of(everything, KnownProblems(is_old=True), seen) is expected


def test_the_faulty_hsm_stays_marked_when_only_its_repair_names_it():
    repair = Repair(rows=(), current=0, due=NextStep(StepAction.CHECK, "", ""), faulty_ids=("hsm-faulty",))
    known = KnownProblems([problem(StatusSeverity.CRITICAL, remedy=Remedy(repair=repair))])
    assert sign_of(hsm_subject("hsm-faulty"), known) is Mark.BAD
    assert sign_of(hsm_subject("hsm-other"), known) is NO_FINDING


def test_a_key_does_not_get_the_sign_of_its_namesake():
    severity = SyncSeverity.DRIFT
    finding = SyncFinding(EvidenceKind.KEY, "kek", "", severity, EvidenceLevel.LOGIN, references=("0x1",))
    known = KnownProblems([problem(StatusSeverity.CRITICAL, about="kek", sync_finding=finding)])
    assert sign_of(key_subject("kek", ["0x1"]), known) is Mark.BAD
    assert sign_of(key_subject("kek", ["0x2"]), known) is NO_FINDING
    assert sign_of(key_subject("kek", []), known) is Mark.BAD
