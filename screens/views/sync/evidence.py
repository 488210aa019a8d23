"""Draws two panes of the Sync tab: the evidence for a finding, and earlier checks."""

from collections.abc import Iterator, Sequence
from itertools import groupby

from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.screens.views.sync.coverage import finding_row
from hsmctl.screens.widgets.column import align_left_and_right, wrap_text
from hsmctl.screens.widgets.detail import fact_lines, heading, in_columns
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, role, sign
from hsmctl.screens.widgets.tinted import tinted
from hsmctl.state.rules.past_check import PASSING_VERDICTS, PastCheck
from hsmctl.sync.rules.evidence.cluster_evidence import Clue, ClueSource, EvidenceKind, SyncFinding
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.verdict import check_mark

_SOURCES = {"": "", ClueSource.INFERRED: ClueSource.INFERRED, ClueSource.AUDIT_LOG: "from the audit log"}
"""The labels of clue sources that are not worded as "reported by …"."""
_SHORTEST_TITLE = 20
"""The least width for a clue's title beside its source. With less, the source gets a line of its own."""
_RAIL: Spans = SPACE, ("│", TextRole.LINE)


def finding_lines(finding: SyncFinding, room: Size) -> list[Spans]:
    """Return a finding's facts, evidence and conclusion. With less room, more is left out; the conclusion stays."""
    source = ClueSource.CLOUDWATCH if finding.source is EvidenceLevel.CONTROL else ClueSource.CLI
    sentence = finding.says[:1].upper() + finding.says[1:]
    clues = finding.clues or (Clue(_subject(finding), sentence, source),)
    mark = finding.severity.mark
    since = ""
    if finding.since:
        since = f"{finding.since:%Y-%m-%d %H:%M} UTC"
    named_facts = ((name.capitalize(), value) for name, value in finding.facts)
    facts = [
        line
        for pair in (*named_facts, ("Since", since), ("Effect", finding.effect))
        for line in fact_lines([(pair[0].ljust(6), pair[1])], room.width)
    ]
    full_evidence = clue_lines(clues, mark, room.width)
    unspaced = [line for line in full_evidence if line != _RAIL]
    layouts = [full_evidence, unspaced, clue_lines(clues, mark, room.width, short=True)]
    if facts:
        layouts.insert(0, [*facts, (), *full_evidence])
    return next((layout for layout in layouts if len(layout) <= room.height), clue_lines(clues[-1:], mark, room.width))


def clue_lines(clues: Sequence[Clue], mark: Mark, width: int, *, short: bool = False) -> list[Spans]:
    """Return the clues as a numbered chain, connected by a vertical line.

    Args:
        mark: The symbol and colour of an inferred conclusion.
        short: Whether to show only the titles, except for the last clue.
    """
    lines: list[Spans] = []
    for number, clue in enumerate(clues, 1):
        last = number == len(clues)
        concludes = clue.source == ClueSource.INFERRED
        source_role = TextRole.WARN if concludes else TextRole.MUTED
        source = _SOURCES.get(clue.source, f"reported by {clue.source}"), source_role
        if concludes:
            lead = sign(mark)
        else:
            lead = (str(number), TextRole.HEADING)
        rail: Spans = (SPACE, SPACE) if last else _RAIL
        title_width = width - len(source[0]) - 6
        is_source_beside = title_width >= _SHORTEST_TITLE
        first, *more = wrap_text(clue.title, title_width if is_source_beside else width - 5)
        title: Spans = SPACE, lead, (f"  {first}", TextRole.STRONG)
        says = []
        if last or not short:
            says = wrap_text(clue.says, max(20, width - 5))
        block = [
            align_left_and_right(title, (source,), width) if is_source_beside else title,
            *((*rail, (f"  {line}", TextRole.STRONG)) for line in more),
        ]
        if not is_source_beside:
            block.append((*rail, SPACE, SPACE, source))
        block += ((*rail, (f"  {line}", TextRole.PLAIN)) for line in says)
        if concludes:
            lines += tinted(block, role(mark))
        else:
            lines += block
        if not last and not short:
            lines.append(rail)
    return lines


def name_lines(title: str, names: Sequence[str], room: Size) -> list[Spans]:
    """List as many names as fit, in columns, below a blank line and a heading.

    The heading notes if some are left out.
    """
    if not names or room.height < 3:
        return []
    column_width = min(40, max(map(len, names)) + 2)
    column_count = max(1, (room.width - 1) // column_width)
    rows = min(room.height - 2, -(-len(names) // column_count))
    cells: list[Spans] = [((f" {name}", TextRole.MUTED),) for name in names[: rows * column_count]]
    columns = [cells[start : start + rows] for start in range(0, len(cells), rows)]
    note = f"{len(cells):,} of {len(names):,}" if len(cells) < len(names) else ""
    return [(), heading(title, note), *in_columns(columns, column_width)]


def _result_word(check: PastCheck) -> str:
    return "No differences" if check.verdict in PASSING_VERDICTS else check.verdict.capitalize()


def past_lines(past: Sequence[PastCheck], room: Size) -> Iterator[Spans]:
    """Yield the earlier checks, newest first. Consecutive checks with the same result share one line."""
    runs = groupby(reversed(past), key=_result_word)
    for _, (word, run) in zip(range(room.height), runs, strict=False):
        newest, *older = run
        since = ""
        if older:
            since = f", {len(older) + 1:,} checks"
        if older and room.width > 60:
            since += f" since {older[-1].at:%m-%d %H:%M}"
        mark = check_mark(newest.verdict, newest.exit)
        yield (
            SPACE,
            sign(mark),
            (f" {newest.at:%m-%d %H:%M}  ", TextRole.MUTED),
            (word, TextRole.PLAIN),
            (since, TextRole.MUTED),
        )


def _subject(finding: SyncFinding) -> str:
    """Return what a finding is about, as its row names it."""
    name = finding_row(finding).name
    return f"Key {name}" if finding.kind is EvidenceKind.KEY else name
