"""Reads the Markdown pages of the manual in `hsmctl/manual`, which `hsmctl help NAME` shows.

NAME is a page, one of the `SECTIONS` that have a name of their own, or the heading of any section.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

MANUAL = Path(__file__).parents[1] / "manual"
DEVELOPER_PAGES = ("maintaining", "architecture", "recipes", "special-cases", "releasing")
_HEADING_OR_CODE = re.compile(r"^```.*?^```|^(#{1,3}) ([^\n]+)", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True, slots=True)
class Section:
    """The part of a page under one `##` heading."""

    page: str
    heading: str

    @property
    def link(self) -> str:
        """The target of a Markdown link to the section."""
        return f"{self.page}.md#{anchor(self.heading)}"


SECTIONS: Mapping[str, Section] = {
    "environment": Section("configuration", "Environment variables"),
    "first-look": Section("connect", "Set up a context"),
    "fleets": Section("prometheus", "Many clusters"),
    "initialization": Section("first-cluster", "Initialize step by step"),
    "kms-choose": Section("kms", "KMS or CloudHSM"),
    "tokens": Section("keys", "Tokens"),
    "tour": Section("lab", "Tour"),
    "unattended": Section("passwords", "Store passwords for unattended use"),
    "verdicts": Section("output", "Results and symbols"),
}
"""The sections that have a help topic of their own. Earlier releases had pages of these names, and their messages and
alert rules still refer to them."""


def anchor(heading: str) -> str:
    """Return what follows `#` in a link to this heading, by GitHub's rule."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def page_names() -> list[str]:
    """Return the sorted names of all pages."""
    return [path.stem for path in sorted(MANUAL.glob("*.md"))]


def manual_text(name: str) -> str:
    """Return the Markdown of a page, or of a named section formatted as a page of its own."""
    if name not in SECTIONS:
        return (MANUAL / f"{name}.md").read_text(encoding="utf-8")
    section = SECTIONS[name]
    return _section_texts(section.page)[anchor(section.heading)]


def section_named(words: str) -> str | None:
    """Return the Markdown of the section that these words name: a page and a heading, or a heading that no other has.

    A single word names no section, since it is more likely a subject to search for.
    """
    name = anchor(words)
    sections = [
        text
        for page in page_names()
        for heading, text in _section_texts(page).items()
        if name in (heading, f"{page}-{heading}")
    ]
    return sections[0] if len(sections) == 1 and "-" in name else None


def _section_texts(page: str) -> dict[str, str]:
    """Return each section of a page as a page of its own, by its anchor. Of equal headings, the first counts."""
    texts: dict[str, str] = {}
    for level, heading, body in _split_into_sections(manual_text(page)):
        raised_body = re.sub(rf"(?m)^#{{{level}}}#", "##", body).strip()
        ending = f"\nThis is a section of `hsmctl help {page}`.\n" if level > 1 else ""
        texts.setdefault(anchor(heading), f"# {heading}\n\n{raised_body}\n{ending}")
    return texts


def _split_into_sections(markdown: str) -> Iterator[tuple[int, str, str]]:
    """Yield the level, the heading and the text of each section, with its subsections."""
    headings = [match for match in _HEADING_OR_CODE.finditer(markdown) if match[1]]
    for number, heading in enumerate(headings):
        level = len(heading[1])
        ends = (later.start() for later in headings[number + 1 :] if len(later[1]) <= level)
        yield level, heading[2], markdown[heading.end() : next(ends, len(markdown))]
