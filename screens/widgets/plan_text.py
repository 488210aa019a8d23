"""Formats the parts of a plan: its steps, effects, checks and fingerprints.

A *final* step is one that cannot be undone. `done` always holds the numbers of the steps that a resumed plan has
finished, and *pinned* text stays visible while the plan scrolls.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from itertools import batched
from math import ceil
from textwrap import wrap

from hsmctl.access.actions import AccessAction
from hsmctl.aws.cluster import Cluster
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import elapsed_text, list_names, pluralize
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step, finality
from hsmctl.change.rules.plan_checks import distinct_checks
from hsmctl.change.rules.plan_extent import HSM_CHANGES, extent_text, risk_sentences
from hsmctl.change.rules.plan_rows import PlanRow
from hsmctl.change.rules.shared_inputs import StepHsm, StepUser
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.key.rules.change_steps import ChangeInputs, KeyAction, StepKeyName
from hsmctl.screens.state.facts.step_counter import numbered_rows
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.plan_wording import PlanWording
from hsmctl.screens.widgets.column import align_left_and_right, wrap_spans
from hsmctl.screens.widgets.detail import in_columns
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign

_MARGIN = 13
"""Width of the names of effects."""
_LONGEST_PINNED = 170
"""The longest warning, in characters, that may stay visible above the buttons."""


def heading(text: str) -> Spans:
    """Show the heading of a part."""
    return ((text, TextRole.HEADING),)


def is_final(row: PlanRow, done: Collection[int]) -> bool:
    """Return whether a step is still to come and cannot be undone."""
    return row.step.effect is Effect.DESTROY and row.step_numbers[0] not in done


def number_labels(rows: Sequence[PlanRow], merged_rows: Sequence[PlanRow] = ()) -> dict[int, str]:
    """Return each row's label, keyed by its first step: its number, or a dot if the row above has the same.

    Args:
        merged_rows: The same rows with alike ones merged. These are labelled instead, with a range of numbers.
    """
    numbers = {step_number: row.number for row in rows for step_number in row.step_numbers}
    labels = {}
    previous = 0
    for row in merged_rows or rows:
        last = max(numbers[step_number] for step_number in row.step_numbers)
        label = str(row.number) if last == row.number else f"{row.number}–{last}"
        labels[row.step_numbers[0]] = "·" if last == previous else label
        previous = last
    width = max(2, *map(len, labels.values())) if labels else 0
    return {step_number: f"{label:>{width}} " for step_number, label in labels.items()}


def step_lines(
    rows: Iterable[PlanRow],
    labels: Mapping[int, str],
    width: int,
    done: Collection[int] = (),
    *,
    in_full: bool = False,
) -> Iterator[Spans]:
    """Yield the steps with their usual durations.

    Args:
        labels: The result of `number_labels`.
        in_full: Whether to show their conditions and details too.
    """
    for row in rows:
        step = row.step
        label = labels[row.step_numbers[0]]
        text = capital(step.says if in_full else step.heading)
        note = elapsed_text(step.usual) if step.usual else ""
        if row.step_numbers[0] in done:
            # A row can be a request followed by the wait for it, so it may be half done.
            note = "✓ done" if row.step_numbers[-1] in done else "requested; the wait is left"
            spans = (label, TextRole.MUTED), (text, TextRole.MUTED)
        elif is_final(row, done):
            spans = (f"{label}{Mark.ATTENTION.glyph} ", TextRole.BAD), (text, TextRole.BAD)
        else:
            spans = (label, TextRole.HEADING), (text, TextRole.PLAIN)
        if note:
            first, *more = wrap_spans(spans, width - len(note) - 2)
            yield align_left_and_right(first, ((note, TextRole.MUTED),), width)
            yield from more
        else:
            yield from wrap_spans(spans, width)


def extent_heading(text: str, plan: Plan, width: int, *, in_lab: bool = False) -> Spans:
    """Show the heading of the steps, with the cluster's sizes and the whole time. That time is the usual one on AWS."""
    extent = extent_text(plan)
    if in_lab and any(step.usual for step in plan.steps):
        extent += " on AWS"
    return align_left_and_right(heading(text), ((extent, TextRole.PLAIN),), width) if extent else heading(text)


def risk_lines(rows: Iterable[PlanRow], width: int) -> Iterator[Spans]:
    """Yield the warnings that name these rows as irreversible."""
    for sentence in risk_sentences(rows):
        yield from wrap_spans(((f"{Mark.ATTENTION.glyph} ", TextRole.BAD), (sentence, TextRole.BAD)), width)


def phase_lines(
    phases: Mapping[str, Sequence[PlanRow]], done: Collection[int], columns: int, width: int
) -> list[Spans]:
    """Show a line for each phase with its usual time, in so many columns."""
    column_width = width // columns
    lines = []
    for title, rows in phases.items():
        name: Spans = (f"{rows[0].number:>2} ", TextRole.HEADING), (title, TextRole.PLAIN)
        usual = sum((row.step.usual for row in rows if row.step.usual), timedelta())
        note = elapsed_text(usual) if usual else ""
        if all(row.step_numbers[-1] in done for row in rows):
            note = "✓ done"
        elif any(is_final(row, done) for row in rows):
            name = ((f"{rows[0].number:>2} {title} {Mark.ATTENTION.glyph}", TextRole.BAD),)
        lines.append(align_left_and_right(name, ((f"{note}  ", TextRole.MUTED),), column_width))
    height = ceil(len(lines) / columns)
    return in_columns(list(batched(lines, height)), column_width)


def limit_lines(limits: Iterable[str], width: int) -> Iterator[Spans]:
    """Yield the notes about what cannot be checked with the current settings."""
    for limit in limits:
        yield from wrap_spans((sign(Mark.UNREADABLE), (f" {limit}", TextRole.MUTED)), width)


def final_lines(rows: Iterable[PlanRow], width: int) -> Iterator[Spans]:
    """Yield a warning for each irreversible step, for when its row is scrolled out of view."""
    for row in rows:
        step = row.step
        text = f"Step {row.number} {finality(step.undo_days, step.undone_by)}: {step.heading}"
        yield from wrap_spans(((f"{Mark.ATTENTION.glyph} ", TextRole.BAD), (text, TextRole.BAD)), width)


def final_summary_lines(steps: Sequence[Step], width: int) -> Iterable[Spans]:
    """Show steps that cannot be undone, and are too many to stay in sight, as one sentence."""
    text = f"{len(steps)} steps cannot be undone"
    names = [name for name in dict.fromkeys(map(deleted_item_name, steps)) if name]
    if names:
        text += f", for {list_names(names)}"
    return wrap_spans(((f"{Mark.ATTENTION.glyph} ", TextRole.BAD), (text, TextRole.BAD)), width)


def deleted_item_name(step: Step) -> str:
    """Return the id or name of what a step deletes; empty if it concerns the whole target.

    Copying a key counts too, because exporting a secret cannot be undone either.
    """
    match step.action:
        case ClusterAction.DELETE_HSM:
            return StepHsm.of(step.inputs).hsm
        case AccessAction.DELETE_USER:
            return StepUser.of(step.inputs).name
        case KeyAction.DELETE_KEY | KeyAction.COPY_KEY:
            key = StepKeyName.of(step.inputs)
            return bytes.fromhex(key.label).decode(errors="replace") or key.id
    return ""


def effect_lines(plan: Plan, width: int) -> Iterator[Spans]:
    """Show how the plan can be undone, if that is not evident."""
    if plan.steps and all(map(_disables_key, plan.steps)):
        yield from _fact_lines("Undo", "Enable (:enable) gives the uses back", width)


def deletion_lines(plan: Plan, cluster: Cluster | None, width: int) -> Iterator[Spans]:
    """Show the details of a plan that deletes HSMs."""
    if cluster and plan.noun in ("cluster", "hsm"):
        for name, value in _deletion_effects(plan, cluster):
            yield from _fact_lines(name, value, width)


def _disables_key(step: Step) -> bool:
    return step.action == KeyAction.CHANGE_KEY and ChangeInputs.of(step.inputs).why == "disable"


def cost_lines(plan: Plan, width: int) -> Iterable[Spans]:
    """Show what the plan means for the bill."""
    return _fact_lines("Cost", plan.cost, width, TextRole.STRONG)


def warning_lines(warnings: Iterable[str], width: int) -> Iterator[Spans]:
    """Show what the operator should know before starting."""
    for warning in warnings:
        yield from wrap_spans((sign(Mark.ATTENTION), (f" {capital(warning)}", TextRole.WARN)), width)


def pinned_warnings(plan: Plan) -> list[str]:
    """Return the first warning, unless it is too long to stay in sight."""
    return [warning for warning in plan.warnings[:1] if len(warning) <= _LONGEST_PINNED]


def first_warning_lines(plan: Plan, width: int) -> Iterator[Spans]:
    """Return the first warning with a count of the others, for the part of the window that does not scroll."""
    pinned = pinned_warnings(plan)
    others = len(plan.warnings) - len(pinned)
    if pinned and others:
        pinned[0] += f" ({pluralize(others, 'more warning')} in this plan)"
    elif others:
        pinned.append(f"This plan has {pluralize(others, 'warning')}")
    return warning_lines(pinned, width)


def _deletion_effects(plan: Plan, cluster: Cluster) -> Iterator[tuple[str, str]]:
    """Yield facts about a plan that deletes HSMs."""
    deleted_ids = {StepHsm.of(step.inputs).hsm for step in plan.steps if step.action == ClusterAction.DELETE_HSM}
    addresses = ", ".join(hsm.address for hsm in cluster.hsms if hsm.hsm_id in deleted_ids and hsm.address)
    reused = any(StepHsm.of(step.inputs).address for step in plan.steps if step.action == ClusterAction.CREATE_HSM)
    if addresses:
        fate = "used again" if reused else "released"
        yield "IP address", f"{addresses} will be {fate}"
    changes = [step.action for step in plan.steps if step.action in HSM_CHANGES]
    if deleted_ids and changes[0] == ClusterAction.CREATE_HSM:
        yield "On failure", "the old HSM is kept until the new one is ready"


def compared_lines(checks: Iterable[Precondition], width: int) -> Iterator[Spans]:
    """Yield the full fingerprints that the operator must compare with another source before applying.

    The 64 digits are shown in groups of four, on one line if they fit and otherwise on two.
    """
    for check in checks:
        if not check.fingerprint:
            continue
        yield from _fact_lines("Compare", capital(check.what), width, TextRole.STRONG)
        digits = check.fingerprint.replace(":", "")
        halves = [" ".join(wrap(half, 4)) for half in wrap(digits, 32)]
        if width >= _MARGIN + 80:
            halves = [" ".join(halves)]
        first, *more = halves
        yield from _fact_lines("SHA-256", first, width, TextRole.STRONG)
        for half in more:
            yield from _fact_lines("", half, width, TextRole.STRONG)


def check_lines(checks: Iterable[Precondition], width: int) -> Iterator[Spans]:
    """Yield each precondition with its result; a failed one with its fix or the reason for waiving it.

    The text is the requirement (`what`). A failed check shows its error (`refusal`) instead, if it has a sentence of
    its own for that (`problem`) or could not be made (`unknown`). A key's label at the start keeps its case.
    """
    for check in checks:
        mark = _check_mark(check)
        text = check.what
        text_role = TextRole.PLAIN
        if not check.holds:
            text_role = TextRole.STRONG if mark is Mark.UNPROVEN else role(mark)
            if check.problem or check.unknown:
                text = check.refusal
        begins_with_label = text.startswith(f"{check.key_label} ")
        if not begins_with_label:
            text = capital(text)
        if check.why:
            text += f": {check.why}"
        yield from wrap_spans((sign(mark), (f" {text}", text_role)), width)
        if check.waived:
            yield from wrap_spans((("  Waived: ", TextRole.MUTED), (check.waived, TextRole.PLAIN)), width)
        elif not check.holds and check.fix:
            yield from wrap_spans((("  Next: ", TextRole.MUTED), (check.fix, TextRole.ACCENT)), width)


def permission_lines(plan: Plan, width: int, command: str = "", fix_command: str = "") -> Iterator[Spans]:
    """Show the IAM actions that the plan calls, the shell command that makes it, and that of a failed check's fix."""
    yield from _fact_lines("Fix", fix_command, width, TextRole.ACCENT)
    yield from _fact_lines("IAM", " ".join(plan.permissions), width)
    yield from _fact_lines("Command", command, width, TextRole.ACCENT)


def plan_lines(plan: Plan, wording: PlanWording, width: int) -> Iterator[Spans]:
    """Return a whole plan: steps, effects, cost, warnings, permissions and checks.

    Args:
        wording: Rewords the plan's texts for the terminal UI, for example with the cluster's name in place of its id.
    """
    plan = wording.plan(plan)
    yield extent_heading("Steps", plan, width)
    rows = numbered_rows(plan)
    yield from step_lines(rows, number_labels(rows), width, in_full=True)
    yield from risk_lines(rows, width)
    yield ()
    yield from effect_lines(plan, width)
    yield from cost_lines(plan, width)
    yield from warning_lines(plan.warnings, width)
    yield from permission_lines(plan, width)
    if checks := distinct_checks(plan):
        yield from ((), heading("Checks when it was planned"), *check_lines(map(wording.check, checks), width))


def _check_mark(check: Precondition) -> Mark:
    """Return the symbol of a precondition."""
    if check.is_partial:
        return Mark.UNREADABLE
    if check.holds:
        return check.grade.mark
    if check.waived:
        return Mark.ATTENTION
    return Mark.UNPROVEN if check.unknown else Mark.BAD


def _fact_lines(name: str, value: str, width: int, value_role: TextRole = TextRole.PLAIN) -> Iterable[Spans]:
    if value:
        return wrap_spans(((name.ljust(_MARGIN), TextRole.MUTED), (value, value_role)), width)
    return ()
