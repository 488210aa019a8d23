"""Formats a repair, the steps that resolve a problem, as a numbered checklist.

`room` is the size of the pane. The rows come first, so that they do not move when the notes below them change.
"""

from collections.abc import Sequence

from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.column import align_left_and_right, wrap_spans
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, keycap, sign
from hsmctl.screens.widgets.tinted import tinted
from hsmctl.sync.rules.advice.next_steps import OUR_ADVICE
from hsmctl.sync.rules.advice.problem_end import is_dismissal
from hsmctl.sync.rules.advice.repair_checklist import FinishedRepair, Repair
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction

RUNNING = sign(Mark.PENDING), (" running ", TextRole.ACCENT)
_WHOSE_ADVICE = "Replacing the HSM is hsmctl's advice. AWS documents no repair for a key that one HSM lacks."


def early_title(repair: Repair) -> str:
    """Return what `f` does while the due step is to wait for a later check; empty for any other step."""
    return "Check now" if repair.due.action is StepAction.WAIT and repair.due_command_is("sync check") else ""


def repair_lines(repair: Repair, room: Size, caution: str = "", *, in_full: bool = False) -> list[Spans]:
    """Return the checklist, the `caution` (what must not be done), and the notes and keys of the current step.

    A height of 0 means no limit. If not everything fits, the other rows get one line each, or else only the current one
    is shown. Neither `f` nor `Y` is offered while AWS is creating or deleting an HSM for the step (`is_running`).

    Args:
        in_full: Whether to say whose advice the repair is. Beside the key, that would read as a warning against it.
    """
    due = repair.due
    notes = [due.says.removeprefix(OUR_ADVICE).lstrip()]
    if in_full and due.says.startswith(OUR_ADVICE):
        notes.append(_WHOSE_ADVICE)
    keys: list[Spans] = []
    is_choice = due.action is not StepAction.HOLD  # the steps beside a hold are not taken instead of it
    for other in repair.alternatives:
        if other.action is StepAction.EVIDENCE:
            keys.append(keycap("e", "Ask AWS Support instead" if is_choice else "Ask AWS Support"))
        else:
            notes.append(alternative_text(other) if is_choice else other.sentence)
    if due.command and not repair.is_running:
        keys.append(keycap("Y", "Copy command"))
    note_lines = [line for note in notes if note for line in wrap_spans((SPACE, (note, TextRole.MUTED)), room.width)]
    warning = []
    if caution:
        sentences = wrap_spans((SPACE, sign(Mark.ATTENTION), (f" {caution}", TextRole.STRONG)), room.width)
        warning = tinted(sentences, TextRole.WARN)
    key_lines = _key_lines(keys, room.width)
    rows = _row_lines(repair, room.width, wraps_all=True)
    if 0 < room.height < len(rows) + len(note_lines) + len(warning) + len(key_lines):
        rows = _row_lines(repair, room.width, wraps_all=False)
    if 0 < room.height < len(rows):
        rows = _step_lines(repair, repair.current, room.width)
    blocks = [block for block in (rows, note_lines, warning, key_lines) if block]
    spaced = [line for block in blocks for line in ((), *block)][1:]
    if len(spaced) <= room.height:
        return spaced
    return [*rows, *warning, *note_lines, *key_lines]  # what does not fit is cut from the end


def alternative_text(step: NextStep) -> str:
    """Return a step that can be taken instead of the due one. A dismissal keeps its condition."""
    if is_dismissal(step):
        return f"Instead: {step.sentence.removesuffix('.')}: " + step.command
    return f"Instead: {capital(' '.join(step.lines).removeprefix('Or '))}"


def finished_repair_lines(repair: FinishedRepair, room: Size) -> list[Spans]:
    """Return what was repaired."""
    return list(wrap_spans((SPACE, sign(Mark.REPORTED), (f" {repair.says}", TextRole.STRONG)), room.width))


def _key_lines(keys: Sequence[Spans], width: int) -> list[Spans]:
    """Return the hints in one line if they fit, or else each in its own."""
    line = SPACE, *(span for key in keys for span in key)
    if keys and sum(len(text) for text, _ in line) <= width:
        return [line]
    return [(SPACE, *key) for key in keys]


def _row_lines(repair: Repair, width: int, *, wraps_all: bool) -> list[Spans]:
    return [
        line for position in range(len(repair.rows)) for line in _step_lines(repair, position, width, wraps=wraps_all)
    ]


def _step_lines(repair: Repair, position: int, width: int, *, wraps: bool = False) -> list[Spans]:
    """Return one row of the checklist: past, current or still to come. The current one is always wrapped.

    A row before the current one that was not done gets a dash. Rows are numbered only if there are several, which is
    when `repair.progress` is not empty.
    """
    title, is_done = repair.rows[position]
    label = f" {position + 1}  " if repair.progress else " "
    if position == repair.current:
        right: Spans = ()
        if repair.is_running:
            right = RUNNING
        elif early_title(repair):
            right = keycap("f", early_title(repair))
        elif repair.due.command:
            right = ((" f ", TextRole.KEYCAP),)
        spans = SPACE, ("●", TextRole.HEADING), (label, TextRole.STRONG), (title, TextRole.STRONG)
        first, *more = wrap_spans(spans, width - sum(len(text) for text, _ in right) - 2)
        return [align_left_and_right(first, right, width), *more]
    row: Spans
    if is_done:
        row = SPACE, sign(Mark.REPORTED), (label, TextRole.PLAIN), (title, TextRole.PLAIN)
    else:
        bullet = "–" if position < repair.current else "○"
        row = SPACE, (bullet + label, TextRole.MUTED), (title, TextRole.MUTED)
    return list(wrap_spans(row, width)) if wraps else [row]
