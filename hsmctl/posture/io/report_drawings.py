"""Draws the two SVG charts of the HTML posture report: the outcomes of the rules by chapter, and the HSMs by zone.

All lengths are in the units of the SVG's viewBox.
"""

from collections.abc import Mapping, Sequence
from xml.etree.ElementTree import Element

from hsmctl.aws.cluster import Cluster, Hsm, HsmState
from hsmctl.base.text_format import pluralize
from hsmctl.posture.io.html_elements import tag
from hsmctl.posture.rules.observation import PostureOutcome

SYMBOLS: Mapping[str, str] = {
    PostureOutcome.BROKEN: "×",
    PostureOutcome.UNKNOWN: "?",
    PostureOutcome.WAIVED: "~",
    PostureOutcome.KEPT: "✓",
    PostureOutcome.NOT_APPLICABLE: "–",
}
"""One sign for each outcome, so that no colour is needed."""
_COLOURS = {
    PostureOutcome.BROKEN: "#b3261e",
    PostureOutcome.UNKNOWN: "#6b3fa0",
    PostureOutcome.WAIVED: "#8a5a00",
    PostureOutcome.KEPT: "#1b6e3c",
}
_LONGEST_BAR = 440
_LABEL_WIDTH = 250
_ROW_HEIGHT = 24
_WIDTH = 760
_BOX_WIDTH = 184
_BOX_HEIGHT = 40
_GAP = 8
_COLUMNS = 4


def chapter_bars(counts: Mapping[str, Mapping[PostureOutcome, int]]) -> Element:
    """Draw a bar for each chapter, with a segment for each outcome that is as long as its number of rules.

    Args:
        counts: The number of rules by chapter and by outcome.
    """
    largest_total = max((sum(chapter_counts.values()) for chapter_counts in counts.values()), default=1)
    rows = [
        _draw_bar(name, chapter_counts, row_index, largest_total)
        for row_index, (name, chapter_counts) in enumerate(counts.items())
    ]
    height = _ROW_HEIGHT * len(rows) + 4
    return tag("svg", *rows, font_size=12, viewBox=f"0 0 {_WIDTH} {height}", role="img", aria_label="rules by chapter")


def _draw_bar(name: str, counts: Mapping[PostureOutcome, int], row_index: int, largest_total: int) -> Element:
    """Draw the bar of one chapter. A chapter with `largest_total` rules gets the longest bar."""
    top = row_index * _ROW_HEIGHT
    left = float(_LABEL_WIDTH)
    parts = [tag("text", name, x=0, y=top + 16)]
    for outcome, colour in _COLOURS.items():
        number = counts.get(outcome, 0)
        if not number:
            continue
        width = _LONGEST_BAR * number / largest_total
        parts.append(tag("rect", x=round(left, 1), y=top + 3, width=round(width - 2, 1), height=18, fill=colour))
        middle = round(left + width / 2 - 1, 1)
        label = f"{SYMBOLS[outcome]} {number}" if width > 30 else str(number)
        parts.append(tag("text", label, x=middle, y=top + 16, text_anchor="middle", fill="#fff"))
        left += width
    return tag("g", *parts)


def draw_zones(cluster: Cluster) -> Element:
    """Draw the HSMs of a cluster as boxes, in one or more rows for each zone."""
    parts: list[Element] = []
    top = 0
    for zone, hsms in cluster.hsms_by_zone().items():
        parts.append(tag("text", f"{zone}: {pluralize(len(hsms), 'HSM')}", x=0, y=top + 14, font_weight=600))
        top += 20
        parts += [_draw_hsm(hsm, index, top) for index, hsm in enumerate(hsms)]
        top += (_BOX_HEIGHT + _GAP) * max(1, -(-len(hsms) // _COLUMNS))
    return tag(
        "svg", *parts, font_size=12, viewBox=f"0 0 {_WIDTH} {max(top, 20)}", role="img", aria_label="HSMs by zone"
    )


def _draw_hsm(hsm: Hsm, index: int, top: int) -> Element:
    """Draw the box of the HSM that has this index in its zone; `top` is where the zone's first row begins."""
    left = (index % _COLUMNS) * (_BOX_WIDTH + _GAP)
    top += (index // _COLUMNS) * (_BOX_HEIGHT + _GAP)
    is_active = hsm.state is HsmState.ACTIVE
    outline = (
        {"stroke": "#1b6e3c"} if is_active else {"stroke": "#b3261e", "stroke_dasharray": "5 3", "stroke_width": 2}
    )
    return tag(
        "g",
        tag("rect", x=left + 1, y=top + 1, width=_BOX_WIDTH - 2, height=_BOX_HEIGHT - 2, rx=4, fill="none", **outline),
        tag("text", hsm.hsm_id, x=left + 8, y=top + 16),
        tag("text", f"{'✓' if is_active else '×'} {hsm.state.upper()} {hsm.address or ''}", x=left + 8, y=top + 32),
    )


def outcome_counts(rows: Sequence[tuple[str, PostureOutcome]]) -> Mapping[str, Mapping[PostureOutcome, int]]:
    """Count the outcomes in each chapter, without rules that do not apply; each row is a chapter and an outcome."""
    counts_by_chapter: dict[str, dict[PostureOutcome, int]] = {}
    for chapter, outcome in rows:
        if outcome is not PostureOutcome.NOT_APPLICABLE:
            counts = counts_by_chapter.setdefault(chapter, {})
            counts[outcome] = counts.get(outcome, 0) + 1
    return counts_by_chapter
