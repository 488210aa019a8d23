"""Reads the Markdown pages of the manual in `hsmctl/manual`, which `hsmctl help NAME` shows.

NAME is a page, or one of the `SECTIONS` of a page that can be shown on their own.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

MANUAL = Path(__file__).parents[1] / "manual"
DEVELOPER_PAGES = ("maintaining", "architecture", "recipes", "releasing")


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
    _, _, rest = manual_text(section.page).partition(f"\n## {section.heading}\n")
    body, _, _ = rest.partition("\n## ")
    body = re.sub(r"(?m)^##", "#", body).strip()
    return f"# {section.heading}\n\n{body}\n\nThis is a section of `hsmctl help {section.page}`.\n"
