"""Searches the manual for the sections that contain all of some words.

`hsmctl help WORDS` calls `search_manual` if the words name neither a page nor a command. The search ignores case and
code blocks.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hsmctl.base.manual_pages import DEVELOPER_PAGES, manual_text, page_names

_MOST_MATCHES = 8
_NOT_SEARCHED = ("commands", *DEVELOPER_PAGES)
"""Pages to skip: `commands` has only names, and the others are not for operators."""
_SYNONYMS = (
    ("laptop", "workstation", "desktop", "your own machine"),
    ("ci", "ci/cd", "pipeline", "unattended", "non-interactive", "automation"),
    ("mfa", "2fa", "two-factor"),
    ("kubernetes", "k8s"),
    ("pkcs#11", "pkcs11"),
    ("direct connect", "directconnect", "dx"),
    ("transit gateway", "tgw"),
    ("quorum", "m-of-n", "mofn"),
    ("mutual tls", "mtls"),
)
_ABBREVIATION = 2
"""A word of up to this length matches no longer word: CI is not the beginning of CIDR."""
_HEADING = re.compile(r"^#{1,3} (.+)\n", re.MULTILINE)
_CODE_BLOCK = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)
_LINK = re.compile(r"\[([^\]]+)\]\([^)]+\)")
_END_OF_STATEMENT = re.compile(r"(?<=\.)\s+|\n\n|\n(?=\||- |\d+\. )")


@dataclass(frozen=True, slots=True, kw_only=True)
class ManualMatch:
    """A section of the manual that has all of the words."""

    page: str
    heading: str
    says: str
    """The section's first sentence that has the first word, or else its very first sentence."""


def search_manual(words: Sequence[str]) -> tuple[ManualMatch, ...]:
    """Return the best sections: first those with the words in their heading, then those that use them most."""
    patterns = [_word_pattern(word) for word in " ".join(words).split()]
    ranks: dict[ManualMatch, tuple[int, int]] = {}
    for page, heading, text in _sections():
        counts = [len(pattern.findall(f"{heading}\n{text}")) for pattern in patterns]
        if counts and all(counts):
            words_in_heading = sum(bool(pattern.search(heading)) for pattern in patterns)
            match = ManualMatch(page=page, heading=heading, says=_sentence_with(patterns[0], text))
            ranks[match] = words_in_heading, min(counts)
    return tuple(sorted(ranks, key=ranks.__getitem__, reverse=True)[:_MOST_MATCHES])


def is_in_a_heading(word: str) -> bool:
    """Return whether the manual has a section about this word."""
    pattern = _word_pattern(word)
    return any(pattern.search(match.heading) for match in search_manual([word]))


def _word_pattern(word: str) -> re.Pattern[str]:
    """Return a pattern for the word, its singular, its synonyms, and longer words that begin with one of them."""
    singular = re.sub(r"(?<=\w\w[^\Ws])s$", "", word.lower())
    forms = next((synonyms for synonyms in _SYNONYMS if {word.lower(), singular} & {*synonyms}), (singular,))
    alternatives = [re.escape(form) + (r"s?(?![^\W_])" if len(form) <= _ABBREVIATION else "") for form in forms]
    return re.compile(rf"(?<![^\W_])(?:{'|'.join(alternatives)})", re.IGNORECASE)


def _sections() -> Iterator[tuple[str, str, str]]:
    """Yield the page, the heading and the text of each section, without examples and markup."""
    for page in page_names():
        if page not in _NOT_SEARCHED:
            prose = _LINK.sub(r"\1", _CODE_BLOCK.sub("", manual_text(page)))
            _, *parts = _HEADING.split(prose.replace("`", "").replace("**", ""))
            yield from ((page, heading, text) for heading, text in zip(parts[::2], parts[1::2], strict=True))


def _sentence_with(pattern: re.Pattern[str], text: str) -> str:
    """Return the first sentence, list item or table row that matches the pattern, or else the very first."""
    statements = [" ".join(statement.split()).strip("|- ") for statement in _END_OF_STATEMENT.split(text.strip())]
    return next(filter(pattern.search, statements), statements[0]).replace(" | ", ": ")
