"""The drawings of a report as SVG: how many rules pass in each chapter, and the HSMs by zone."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from xml.etree.ElementTree import Element

from hsmctl.aws.cluster import Cluster, Hsm, HsmState
from hsmctl.base.text_format import counted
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
_BAR = 440
_LABEL = 250
_ROW = 24
_WIDTH = 760
_BOX_WIDTH = 184
_BOX_HEIGHT = 40
_GAP = 8
_COLUMNS = 4


def chapter_bars(counts: Mapping[str, Mapping[PostureOutcome, int]]) -> Element:
    """A bar for each chapter, as long as it has rules, with the number of each outcome in it."""
    most = max((sum(found.values()) for found in counts.values()), default=1)
    rows = [_bar(name, found, place, most) for place, (name, found) in enumerate(counts.items())]
    height = _ROW * len(rows) + 4
    return tag("svg", *rows, font_size=12, viewBox=f"0 0 {_WIDTH} {height}", role="img", aria_label="rules by chapter")


def _bar(name: str, found: Mapping[PostureOutcome, int], place: int, most: int) -> Element:
    top = place * _ROW
    left = float(_LABEL)
    parts = [tag("text", name, x=0, y=top + 16)]
    for outcome, colour in _COLOURS.items():
        number = found.get(outcome, 0)
        if not number:
            continue
        width = _BAR * number / most
        parts.append(tag("rect", x=round(left, 1), y=top + 3, width=round(width - 2, 1), height=18, fill=colour))
        middle = round(left + width / 2 - 1, 1)
        label = f"{SYMBOLS[outcome]} {number}" if width > 30 else str(number)
        parts.append(tag("text", label, x=middle, y=top + 16, text_anchor="middle", fill="#fff"))
        left += width
    return tag("g", *parts)


def zones(cluster: Cluster) -> Element:
    """The HSMs of a cluster as boxes, a row or more for each zone."""
    parts: list[Element] = []
    top = 0
    for zone, hsms in cluster.hsms_by_zone().items():
        parts.append(tag("text", f"{zone}: {counted(len(hsms), 'HSM')}", x=0, y=top + 14, font_weight=600))
        top += 20
        parts += [_box(hsm, place, top) for place, hsm in enumerate(hsms)]
        top += (_BOX_HEIGHT + _GAP) * max(1, -(-len(hsms) // _COLUMNS))
    return tag(
        "svg", *parts, font_size=12, viewBox=f"0 0 {_WIDTH} {max(top, 20)}", role="img", aria_label="HSMs by zone"
    )


def _box(hsm: Hsm, place: int, top: int) -> Element:
    left = (place % _COLUMNS) * (_BOX_WIDTH + _GAP)
    top += (place // _COLUMNS) * (_BOX_HEIGHT + _GAP)
    works = hsm.state is HsmState.ACTIVE
    line = {"stroke": "#1b6e3c"} if works else {"stroke": "#b3261e", "stroke_dasharray": "5 3", "stroke_width": 2}
    return tag(
        "g",
        tag("rect", x=left + 1, y=top + 1, width=_BOX_WIDTH - 2, height=_BOX_HEIGHT - 2, rx=4, fill="none", **line),
        tag("text", hsm.hsm_id, x=left + 8, y=top + 16),
        tag("text", f"{'✓' if works else '×'} {hsm.state.upper()} {hsm.address or ''}", x=left + 8, y=top + 32),
    )


def outcome_counts(rows: Sequence[tuple[str, PostureOutcome]]) -> Mapping[str, Mapping[PostureOutcome, int]]:
    """How often each outcome stands in each chapter, without rules that do not apply."""
    found: dict[str, dict[PostureOutcome, int]] = {}
    for chapter, outcome in rows:
        if outcome is not PostureOutcome.NOT_APPLICABLE:
            counts = found.setdefault(chapter, {})
            counts[outcome] = counts.get(outcome, 0) + 1
    return found
