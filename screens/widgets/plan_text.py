"""The parts of a plan as lines: its steps, its effects, its checks, and what must be compared."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import timedelta
from itertools import groupby
from textwrap import wrap

from hsmctl.screens.state.hints import ui_hint
from hsmctl.screens.widgets.capitals import capital
from hsmctl.screens.widgets.column import apart, wrap_spans
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign

from hsmctl.aws.cluster import Cluster
from hsmctl.base.marks import GRADES, Mark
from hsmctl.base.text_format import lasting
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.cluster.rules.actions import ClusterAction

Numbered = tuple[int, Step]
_MARGIN = 13
"""Width of the names of effects."""
_FINGERPRINT = re.compile(r"SHA-256 ([0-9a-fA-F:]{64,})")


def heading(text: str) -> Spans:
    """Show the heading of a part."""
    return ((text, TextRole.HEADING),)


def is_final(numbered: Numbered, done: Collection[int]) -> bool:
    """Return whether a step is still to come and cannot be undone."""
    return numbered[1].effect is Effect.DESTROY and numbered[0] not in done


def step_lines(steps: Iterable[Numbered], width: int, done: Collection[int] = ()) -> Iterator[Spans]:
    """Show steps with their usual times; those that cannot be undone say so."""
    for number, step in steps:
        final, over = is_final((number, step), done), number in done
        its = TextRole.MUTED if over else TextRole.BAD if final else TextRole.PLAIN
        note = "✓ done" if over else f"about {lasting(step.usual)}" if step.usual else ""
        says = f"{capital(step.says)}{'. This cannot be undone.' if final else ''}"
        lead = f"{number:>2} ", its if final or over else TextRole.HEADING
        first, *more = wrap_spans((lead, (says, its)), width - len(note) - 2 * bool(note))
        yield apart(first, ((note, TextRole.MUTED),), width) if note else first
        yield from more


def effect_lines(plan: Plan, width: int, cluster: Cluster | None = None) -> Iterator[Spans]:
    """Show what the plan means for the cluster, the time and the bill, then its warnings."""
    timed = [step.usual for step in plan.steps if step.usual]
    facts = (
        *(_hsm_effects(plan, cluster) if cluster else ()),
        ("Time", f"about {lasting(sum(timed, timedelta()))}" if len(timed) > 1 else ""),
        ("Cost", plan.cost),
    )
    for name, value in facts:
        yield from _fact(name, value, width)
    for warning in plan.warnings:
        yield from wrap_spans((sign(Mark.ATTENTION), (f" {capital(warning)}", TextRole.WARN)), width)


def _hsm_effects(plan: Plan, cluster: Cluster) -> Iterator[tuple[str, str]]:
    changes = {str(ClusterAction.CREATE_HSM): 1, str(ClusterAction.DELETE_HSM): -1}
    counts = [len(cluster.hsms)]
    for change, run in groupby(changes[step.action] for step in plan.steps if step.action in changes):
        counts.append(counts[-1] + change * len(list(run)))
    going = {step.inputs.get("hsm") for step in plan.steps if step.action == ClusterAction.DELETE_HSM}
    if len(counts) > 1 and plan.noun in ("cluster", "hsm"):
        yield "HSMs", " → ".join(map(str, counts))
        addresses = ", ".join(hsm.address for hsm in cluster.hsms if hsm.hsm_id in going and hsm.address)
        reused = any(step.inputs.get("address") for step in plan.steps if step.action == ClusterAction.CREATE_HSM)
        yield "IP address", addresses and f"{addresses} is {'used again' if reused else 'released'}"
        yield "On failure", "the old HSM is kept until the new one is ready" if going and counts[1] > counts[0] else ""


def checks_of(plan: Plan) -> Sequence[Precondition]:
    """Return the plan's conditions, each once: every removal has the same ones."""
    own = (each for step in plan.steps for each in step.preconditions)
    return list({(each.what, each.why, each.holds): each for each in (*plan.preconditions, *own)}.values())


def to_compare(check: Precondition) -> bool:
    """Return whether only a person can tell that this condition is met, by comparing a fingerprint."""
    return check.holds and _FINGERPRINT.fullmatch(check.why) is not None


def compared_lines(checks: Iterable[Precondition], width: int) -> Iterator[Spans]:
    """Show what must be compared, with the whole fingerprint."""
    for check in filter(to_compare, checks):
        yield from _fact("Compare", capital(check.what), width, TextRole.STRONG)
        digits = check.why.split()[-1].replace(":", "")
        halves = [" ".join(wrap(half, 4)) for half in wrap(digits, 32)]
        for index, part in enumerate([" ".join(halves)] if width >= _MARGIN + 80 else halves):
            yield from _fact("" if index else "SHA-256", part, width, TextRole.STRONG)


def check_lines(checks: Iterable[Precondition], width: int) -> Iterator[Spans]:
    """Show conditions; one that is not met with its fix, or the reason for waiving it."""
    for each in checks:
        mark = _check_mark(each)
        what = each.refusal if not each.holds and (each.problem or each.unknown) else each.what
        says = f" {capital(what)}{f': {each.why}' if each.why else ''}"
        yield from wrap_spans((sign(mark), (says, TextRole.PLAIN if each.holds else role(mark))), width)
        if each.waived:
            yield from wrap_spans((("  Waived: ", TextRole.MUTED), (each.waived, TextRole.PLAIN)), width)
        elif not each.holds and each.fix:
            yield from wrap_spans((("  Fix: ", TextRole.MUTED), (ui_hint(each.fix), TextRole.ACCENT)), width)


def permission_lines(plan: Plan, width: int, command: str = "") -> Iterator[Spans]:
    """Show the IAM actions that the plan calls, and the shell command that makes it."""
    yield from _fact("IAM", " ".join(plan.permissions), width)
    yield from _fact("Command", command, width, TextRole.ACCENT)


def plan_lines(plan: Plan, width: int) -> Iterator[Spans]:
    """Show a whole plan."""
    yield heading("Steps")
    yield from step_lines(enumerate(plan.steps, 1), width)
    yield ()
    yield from effect_lines(plan, width)
    yield from permission_lines(plan, width)
    if checks := checks_of(plan):
        yield from ((), heading("Checks"), *check_lines(checks, width))


def _check_mark(each: Precondition) -> Mark:
    if each.holds:
        return GRADES.get(each.grade, Mark.REPORTED)
    if each.waived:
        return Mark.ATTENTION
    return Mark.UNPROVEN if each.unknown else Mark.BAD


def _fact(name: str, value: str, width: int, its: TextRole = TextRole.PLAIN) -> Iterable[Spans]:
    return wrap_spans(((name.ljust(_MARGIN), TextRole.MUTED), (value, its)), width) if value else ()
