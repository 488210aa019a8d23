"""Draw the chain of evidence behind a finding, its next steps, and the earlier checks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from textwrap import wrap

from hsmctl.screens.state.hints import ui_hint
from hsmctl.screens.widgets.column import apart, wrap_spans
from hsmctl.screens.widgets.detail import fact_lines, heading, in_columns
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, role, sign
from hsmctl.screens.widgets.tinted import tinted
from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.sync.rules.evidence.cluster_evidence import Clue, CoverageFinding, EvidenceLevel, NextStep, StepAction
from hsmctl.sync.rules.verdict import SyncVerdict

_INFERRED = "inferred"
_SOURCES = {"": "", _INFERRED: _INFERRED, "audit log": "from the audit log"}
_KEYS = {StepAction.HOLD: ":hold", StepAction.CHECK: "c", StepAction.EVIDENCE: "e", StepAction.RELEASE: ":release"}


def finding_lines(finding: CoverageFinding, room: Size) -> list[Spans]:
    """Show the facts, the evidence and the conclusion. The less room, the less is shown beside the conclusion."""
    source = "CloudWatch" if finding.source is EvidenceLevel.CONTROL else "cloudhsm-cli"
    said = finding.says[:1].upper() + finding.says[1:]
    clues = finding.clues or (Clue(f"{finding.kind.capitalize()} {finding.name}", said, source),)
    mark = finding.severity.mark
    since = f"{finding.since:%Y-%m-%d %H:%M} UTC" if finding.since else ""
    named = ((name.capitalize(), value) for name, value in finding.facts)
    facts = [
        line
        for pair in (*named, ("Since", since), ("Effect", finding.effect))
        for line in fact_lines([(pair[0].ljust(6), pair[1])], room.width)
    ]
    whole = clue_lines(clues, mark, room.width)
    forms = [*facts, (), *whole] if facts else whole, whole, clue_lines(clues, mark, room.width, short=True)
    return next((form for form in forms if len(form) <= room.height), clue_lines(clues[-1:], mark, room.width))


def clue_lines(clues: Sequence[Clue], mark: Mark, width: int, *, short: bool = False) -> list[Spans]:
    """Show numbered clues on a line that leads to the conclusion, which has this sign."""
    lines: list[Spans] = []
    for number, clue in enumerate(clues, 1):
        last, concludes = number == len(clues), clue.source == _INFERRED
        source = _SOURCES.get(clue.source, f"reported by {clue.source}"), TextRole.WARN if concludes else TextRole.MUTED
        lead = sign(mark) if concludes else (str(number), TextRole.HEADING)
        rail: Spans = SPACE, (" " if last else "│", TextRole.LINE)
        first, *more = wrap(clue.title, max(20, width - len(source[0]) - 6), break_on_hyphens=False)
        says = wrap(clue.says, max(20, width - 5), break_on_hyphens=False) if last or not short else ()
        block = [
            apart((SPACE, lead, (f"  {first}", TextRole.STRONG)), (source,), width),
            *((*rail, (f"  {line}", TextRole.STRONG)) for line in more),
            *((*rail, (f"  {line}", TextRole.PLAIN)) for line in says),
        ]
        lines += tinted(block, role(mark)) if concludes else block
        lines += [] if last or short else [rail]
    return lines


def name_lines(title: str, names: Sequence[str], room: Size) -> list[Spans]:
    """List as many names as fit, in columns."""
    if not names or room.height < 3:
        return []
    width = min(40, max(map(len, names)) + 2)
    count = max(1, (room.width - 1) // width)
    rows = min(room.height - 2, -(-len(names) // count))
    cells: list[Spans] = [((f" {name}", TextRole.MUTED),) for name in names[: rows * count]]
    columns = [cells[start : start + rows] for start in range(0, len(cells), rows)]
    return [(), heading(title, "a lists all keys" if len(cells) < len(names) else ""), *in_columns(columns, width)]


def step_lines(steps: Sequence[NextStep], caution: str, room: Size) -> list[Spans]:
    """Show the steps with their keys, as fully as the room allows; `f` does the first one that is open."""
    current = next((each for each in steps if each.command and not each.done), None)
    sentences = wrap_spans((SPACE, sign(Mark.ATTENTION), (f" {caution}", TextRole.STRONG)), room.width)
    warning = tinted(sentences, TextRole.WARN) if caution else []
    blocks = [list(_step(each, room.width, current=each is current)) for each in steps]
    told = [block if each is current else block[:1] for each, block in zip(steps, blocks, strict=True)]
    forms = (
        [line for block in (*blocks, warning) if block for line in ((), *block)][1:],
        [line for block in (*blocks, warning) for line in block],
        [line for block in (*told, warning) for line in block],
    )
    only = next((block for each, block in zip(steps, blocks, strict=True) if each is current), blocks[0])
    return next(
        (form for form in forms if len(form) <= room.height), only[: max(1, room.height - len(warning))] + warning
    )


def _step(step: NextStep, width: int, *, current: bool) -> Iterator[Spans]:
    lead: Span = sign(Mark.REPORTED) if step.done else ("●", TextRole.HEADING) if current else ("○", TextRole.MUTED)
    key = "" if step.done else "f" if current else _KEYS.get(step.action, "")
    title: Spans = SPACE, lead, (f" {step.title}", TextRole.STRONG if current else TextRole.PLAIN)
    yield apart(title, ((f" {key} ", TextRole.KEYCAP),) if key else (), width)
    says = step.says.replace(" as case.json", " to a file")  # the screen asks for the name
    yield from wrap_spans((("   ", TextRole.PLAIN), (says, TextRole.MUTED)), width) if says else ()
    if step.action is StepAction.REPAIR and step.command:
        yield from wrap_spans((("   ", TextRole.PLAIN), (ui_hint(step.command), TextRole.ACCENT)), width)


def option_lines(options: Sequence[tuple[str, str]], room: Size) -> list[Spans]:
    """Show other ways to check, each with what it adds."""
    blocks = [
        [(SPACE, (line, TextRole.ACCENT)), *wrap_spans((("   ", TextRole.PLAIN), (says, TextRole.MUTED)), room.width)]
        for line, says in options
    ]
    if sum(map(len, blocks)) > room.height:
        return [(SPACE, (f"{line:<24}", TextRole.ACCENT), (says, TextRole.MUTED)) for line, says in options]
    spaced = sum(map(len, blocks)) + len(blocks) <= room.height + 1
    return [line for block in blocks for line in (*block, *[()] * spaced)]


def past_lines(past: Sequence[PastCheck], room: Size) -> Iterator[Spans]:
    """Show the earlier checks, newest first; those in a row with the same result share an entry."""
    runs = groupby(reversed(past), key=lambda check: (check.verdict, "" if check.well else check.says))
    for _, (_, run) in zip(range(room.height), runs, strict=False):
        newest, *older = run
        since = f", {len(older) + 1:,} checks" if older else ""
        since += f" since {older[-1].at:%m-%d %H:%M}" if older and room.width > 60 else ""
        mark = SyncVerdict(newest.verdict).mark
        word = "No differences" if newest.well else newest.verdict.capitalize()
        yield (
            SPACE,
            sign(mark),
            (f" {newest.at:%m-%d %H:%M}  ", TextRole.MUTED),
            (word, TextRole.PLAIN),
            (since, TextRole.MUTED),
        )
