"""Converts a plan and its result into documents for JSON, and into text.

`run_change` in `change.py` prints the plan with these functions before it runs or for --dry-run, and prints a
`CompletedChange` afterwards. The short text sums up the checks that passed; `-o wide` and JSON list all of them.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta

from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.command import advice_lines
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import clip_long_words, elapsed_text
from hsmctl.change.rules.alike_warnings import fold_alike_warnings
from hsmctl.change.rules.event import ENDED_EARLY, OperationFinished
from hsmctl.change.rules.outcome import ChangeState, outcome_text
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step, finality
from hsmctl.change.rules.plan_checks import fold_checks, loss_checks
from hsmctl.change.rules.plan_extent import extent_text, risk_sentences
from hsmctl.change.rules.plan_rows import PlanRow, plan_rows, rows_by_stage
from hsmctl.change.rules.plan_summary import is_summarized, summarize_plan
from hsmctl.cli.view import Page, View

_LINE_WIDTH = 80
_MOST_ROWS = 12
"""A plan with more rows is folded, if it has stages."""
_FOR_LATER_STEPS = ("known_backups",)
"""Results that only the next steps of an operation need; the text of its result leaves them out."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PreconditionRow:
    """A precondition of a plan or a step."""

    what: str
    """The condition, as a sentence."""
    holds: bool
    waived: str | None
    """The reason given for ignoring it, if it was waived."""
    grade: str
    """How the result is known: proved, reported or inferred."""
    why: str | None
    way_out: str | None
    """How to meet or override the condition; null if there is no advice."""
    problem: str | None = None
    """What is wrong; null if it holds."""
    partial: bool = False
    """Whether it holds only as far as it was checked; `why` says what is left open."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StepRow:
    """One step of a plan."""

    number: int
    action: str
    says: str
    """What the step does, in words."""
    effect: str
    """One of wait, change and destroy. A step that destroys must be confirmed."""
    states: tuple[str, ...]
    """The cluster states in which it can start."""
    permissions: tuple[str, ...]
    """The IAM actions that the step needs."""
    usual_seconds: float | None
    preconditions: tuple[PreconditionRow, ...]
    """The preconditions of this step, in addition to those of the plan."""
    undo_days: int = 0
    """For a step that destroys: the days after which it cannot be undone; 0 if that is at once."""
    undone_by: str | None = None
    """For a step that destroys: the command that undoes it, if there is one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanShown:
    """A planned change."""

    title: str
    target: str
    cluster_id: str | None
    region: str
    account: str
    destructive: bool
    confirmation: str | None
    """The text to type, or to give with --confirm."""
    ready: bool
    """Whether all preconditions are met."""
    preconditions: tuple[PreconditionRow, ...]
    steps: tuple[StepRow, ...]
    permissions: tuple[str, ...]
    warnings: tuple[str, ...]
    cost: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class CompletedChange:
    """A completed change."""

    operation_id: str
    """Empty if --if-missing has found nothing to do."""
    title: str
    target: str
    found: Mapping[str, str]
    """Results of its steps, such as new ids."""
    next: str | None = None
    """The command that shows the result or continues the work."""


def plan_document(plan: Plan) -> PlanShown:
    """Return the plan as a document.

    A plan must be confirmed if a step cannot be undone (`destructive`), or if it sets a name to type (`confirmed_by`).
    """
    needs_confirmation = plan.destructive or plan.confirmed_by
    return PlanShown(
        title=plan.title,
        target=plan.target,
        cluster_id=plan.cluster_id,
        region=plan.region,
        account=plan.account,
        destructive=plan.destructive,
        confirmation=plan.confirmation if needs_confirmation else None,
        ready=not plan.unmet,
        preconditions=tuple(map(_precondition_row, plan.preconditions)),
        steps=tuple(step_document(number, step) for number, step in enumerate(plan.steps, 1)),
        permissions=plan.permissions,
        warnings=plan.warnings,
        cost=plan.cost or None,
    )


def folded_document(plan: Plan) -> PlanShown:
    """Return the document for the text of a plan, in which a request and its wait are one step."""
    document = plan_document(replace(plan, steps=tuple(row.step for row in plan_rows(plan.steps))))
    return _with_losses_first(document, plan)


def _with_losses_first(document: PlanShown, plan: Plan) -> PlanShown:
    return replace(document, preconditions=(*map(_precondition_row, loss_checks(plan)), *document.preconditions))


def change_document(finished: OperationFinished, plan: Plan, next_command: str = "") -> CompletedChange:
    """Return the result of a plan as a document, without results of several lines such as certificates.

    Only `operation show` has those.
    """
    short_results = {name: value for name, value in finished.results.items() if "\n" not in value}
    target = finished.results.get("cluster_id", plan.target)
    return CompletedChange(
        operation_id=finished.operation_id,
        title=plan.title,
        target=target,
        found=short_results,
        next=next_command or None,
    )


def step_document(number: int, step: Step) -> StepRow:
    """Return the step as a document."""
    usual_seconds = None
    if step.usual is not None:
        usual_seconds = step.usual.total_seconds()
    return StepRow(
        number=number,
        action=step.action,
        says=step.says,
        effect=step.effect,
        states=tuple(sorted(step.states)),
        permissions=step.permissions,
        usual_seconds=usual_seconds,
        preconditions=tuple(map(_precondition_row, step.preconditions)),
        undo_days=step.undo_days,
        undone_by=step.undone_by or None,
    )


def _precondition_row(precondition: Precondition) -> PreconditionRow:
    return PreconditionRow(
        what=precondition.what,
        holds=precondition.holds,
        waived=precondition.waived or None,
        grade=precondition.grade,
        why=precondition.why or None,
        way_out=precondition.fix or None,
        problem=None if precondition.holds else precondition.refusal,
        partial=precondition.is_partial,
    )


def plan_lines(plan: PlanShown, names: ClusterNames) -> Iterator[str]:
    """Yield the whole plan as text, with every safety check and how its result is known."""
    yield from _title_lines(plan, names)
    # All removals have the same preconditions: the text lists each once, the document lists them for each step.
    step_preconditions = (precondition for step in plan.steps for precondition in step.preconditions)
    for precondition in dict.fromkeys((*plan.preconditions, *step_preconditions)):
        yield from _precondition_lines(precondition, wide=True)
    yield from map(_step_line, plan.steps)
    yield from _closing_lines(plan)


def short_plan_lines(plan: Plan, names: ClusterNames, left_out: Sequence[Precondition] = ()) -> Iterator[str]:
    """Yield the short text of a plan.

    Args:
        left_out: Failed checks that the caller reports itself.
    """
    document = folded_document(plan)
    *titles, last = _title_lines(document, names)
    yield from titles
    extent = extent_text(plan) if document.ready and not loss_checks(plan) else ""  # a loss comes first
    if not extent:
        yield last
    elif len(joined := f"{last} · {extent}") <= _LINE_WIDTH:
        yield joined
    else:
        yield from (last, f"  {extent}")
    yield from short_check_lines(plan, left_out)
    if document.ready:
        rows = plan_rows(plan.steps)
        is_staged = len(rows) > _MOST_ROWS and rows[0].step.stage
        rows = rows_by_stage(rows) if is_staged else rows
        yield from _heading_lines(rows)
        note = " (-o wide lists every step)" if is_staged else ""
        yield from [f"{Mark.ATTENTION.glyph} {risk}{note}" for risk in risk_sentences(rows)] or filter(None, [note])
    yield from _closing_lines(document)


def _heading_lines(rows: Sequence[PlanRow]) -> Iterator[str]:
    """Yield one line for each row, with the usual times in a column."""
    texts = [f"{row.number} {row.step.heading}" for row in rows]
    width = max((len(text) for row, text in zip(rows, texts, strict=True) if row.step.usual), default=0)
    for row, text in zip(rows, texts, strict=True):
        mark = Mark.ATTENTION.glyph if row.step.effect is Effect.DESTROY else " "
        yield f"{mark} {text:<{width}}  {elapsed_text(row.step.usual)}" if row.step.usual else f"{mark} {text}"


def short_check_lines(plan: Plan, left_out: Sequence[Precondition] = ()) -> Iterator[str]:
    """Yield those lines of `short_plan_lines` that are about the checks."""
    checks = fold_checks(plan)
    for check in checks.for_decision:
        if (check.what, check.why) not in [(other.what, other.why) for other in left_out]:
            yield from _precondition_lines(_precondition_row(check), wide=False)
    if len(checks.passed) == 1:
        yield from _precondition_lines(_precondition_row(checks.passed[0]), wide=False)
    elif checks.passed:
        other = "other " if checks.for_decision else ""
        yield f"  {Mark.REPORTED.glyph} {len(checks.passed)} {other}safety checks passed (-o wide lists them)"
    yield from (f"  {Mark.UNREADABLE.glyph} {limit}" for limit in checks.limits)
    for check in checks.partial:
        yield from _precondition_lines(_precondition_row(check), wide=False)


def _title_lines(plan: PlanShown, names: ClusterNames) -> Iterator[str]:
    yield " ".join(map(names.full, plan.title.split(" ")))
    if plan.cluster_id and plan.cluster_id not in plan.title.split(" "):
        yield f"  in {names.full(plan.cluster_id)}"


def _closing_lines(plan: PlanShown) -> Iterator[str]:
    for warning in fold_alike_warnings(plan.warnings):
        yield from advice_lines("warning: ", warning)
    if plan.cost:
        yield f"cost: {plan.cost}"


def _step_line(step: StepRow) -> str:
    text = f"{step.number} {step.says}"
    if step.usual_seconds:
        text += f" (usually {elapsed_text(timedelta(seconds=step.usual_seconds))})"
    if step.effect == Effect.DESTROY:
        return f"{Mark.ATTENTION.glyph} {text} ({finality(step.undo_days, step.undone_by)})"
    return f"  {text}"


def _dry_run_lines(plan: PlanShown, page: Page) -> Iterator[str]:
    yield from plan_lines(plan, page.clusters)
    yield _how_to_apply(plan)


def _how_to_apply(plan: PlanShown) -> str:
    if plan.ready and not plan.steps:
        return "Nothing was changed, and nothing needs to be"
    advice = "run it without --dry-run"
    if not plan.ready:
        advice = f"fix the failed checks, then {advice}"
    if plan.confirmation:
        advice += f" and confirm with {plan.confirmation}"
    return f"Nothing was changed. To apply the plan, {advice}"


def plan_view(plan: Plan, runnable: Callable[[Plan], Plan]) -> View[PlanShown]:
    """Return the view of a dry run, whose text is the short one unless `-o wide` is given.

    The short text sums up passed checks, waits, and steps for many keys.

    Args:
        runnable: Completes the commands that the plan suggests, so that they run as they are printed.
    """

    def lines(document: PlanShown, page: Page) -> Iterator[str]:
        if page.wide:
            yield from _dry_run_lines(_with_losses_first(document, runnable(plan)), page)
            return
        yield from map(clip_long_words, short_plan_lines(runnable(summarize_plan(plan)), page.clusters))
        yield _how_to_apply(document)
        if is_summarized(plan):
            yield "To list every key, add -o wide"

    return replace(PLAN, lines=lines)


def _precondition_mark(precondition: PreconditionRow) -> Mark:
    if precondition.partial:
        return Mark.UNREADABLE
    if precondition.holds:
        return Mark.REPORTED
    if precondition.waived:
        return Mark.ATTENTION
    return Mark.BAD


def _precondition_lines(precondition: PreconditionRow, *, wide: bool) -> Iterator[str]:
    line = f"  {_precondition_mark(precondition).glyph} {precondition.problem or precondition.what}"
    if precondition.why:
        separator = ";" if precondition.holds else ":"
        line += f"{separator} " + precondition.why
    if wide:
        line += f" [{precondition.grade}]"
    first, *more = advice_lines("", line)  # a command ends its line
    yield from (first, *("    " + later for later in more))
    if precondition.waived:
        yield f"    overridden: {precondition.waived}"
    elif not precondition.holds and precondition.way_out:
        yield from advice_lines("    next: ", precondition.way_out)


def _change_lines(change: CompletedChange, page: Page) -> Iterator[str]:
    """Yield the title of a finished change, the results of its steps, and the command to run next.

    A step can suggest that command in its result "next". Numbers are dropped from the names of results, so that `hsm_1`
    and `hsm_2` are both shown as "hsm".
    """
    results = dict(change.found)
    title = page.clusters.in_sentence(results.pop(ENDED_EARLY, change.title))
    verdict = outcome_text(ChangeState.DONE, title) if change.operation_id else f"Already done: {title}"
    yield f"{Mark.REPORTED.glyph} {verdict}"
    next_command = results.pop("next", "") or change.next  # a step's own suggestion replaces the general one
    for name, value in results.items():
        is_in_title = name == "cluster_id" and value in change.title
        if value and not is_in_title and name not in _FOR_LATER_STEPS:
            words = [word for word in name.split("_") if not word.isdecimal()]
            yield f"  {' '.join(words)}  {value}"
    if next_command:
        yield from advice_lines("next: ", next_command)


def _new_names(change: CompletedChange) -> list[str]:
    """Return the ids of the new HSMs, backups, key stores or KMS keys; without any, the target of the change."""
    new_ids = [value for value in change.found.values() if value.startswith(("hsm-", "backup-"))]
    new_ids += [change.found[name] for name in ("key_store_id", "kms_key_id") if name in change.found]
    return new_ids or [change.target]


PLAN: View[PlanShown] = View(
    schema="operation.plan@1",
    document=PlanShown,
    lines=_dry_run_lines,
    names=lambda plan: [plan.target],
    items=lambda plan: plan.steps,
)
CHANGE: View[CompletedChange] = View(
    schema="operation.change@1",
    document=CompletedChange,
    lines=_change_lines,
    names=_new_names,
)
