"""Searches the manual for the sections that are about some words.

`hsmctl help WORDS` calls `search_manual` if the words name neither a page nor a command. The search ignores case, word
endings, filler words and code blocks.

A word counts most in a section's heading, and least as a passing mention in its text. The words by which other pages
link to the section count too. A symptom in `troubleshooting.md` is a second heading of the section that it links to, so
a new row there makes a task findable.
"""

import math
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.base.manual_pages import DEVELOPER_PAGES, anchor, manual_text, page_names

_MOST_MATCHES = 8
_NOT_SEARCHED = ("commands", "index", *DEVELOPER_PAGES)
"""Pages to skip: `commands` and `index` have only names, and the others are not for operators."""
_BACKGROUND = ("figures", "lab", "upgrading", "ui")
"""Pages that repeat the subjects of the tasks, and so come after them."""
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
    ("alarm", "alert", "pager"),
    ("silence", "mute", "suppress", "snooze", "acknowledge", "dismiss", "stop an alarm"),
    ("failed", "dead", "died", "down", "broken", "unhealthy", "degraded", "outage"),
    ("missing", "lost", "gone", "disappeared", "vanished"),
    ("delete", "remove", "destroy", "decommission", "retire", "wipe"),
    ("cannot", "can't", "cant", "won't", "unable"),
    ("accident", "accidentally", "mistake"),
    ("leaked", "compromised", "stolen", "exposed"),
    ("restore", "recover", "undelete", "undo"),
    ("interrupted", "stuck", "aborted", "killed", "unfinished"),
    ("refused", "rejected", "denied", "wrong"),
    ("connect", "reach", "unreachable"),
    ("forgot", "forgotten"),
    ("another", "other", "second", "cross"),
    ("change", "rotate", "reset"),
    ("cost", "price", "bill", "expensive", "invoice", "spend", "charge"),
    ("debug", "verbose", "traceback"),
    ("timeout", "timed out", "time-out", "hang"),
    ("az", "zone"),
    ("now and then", "sometimes", "intermittent", "intermittently", "randomly", "sporadic", "occasionally", "flaky"),
    ("colleague", "employee", "engineer", "coworker", "teammate", "contractor", "staff"),
    ("leaves", "left", "quit", "fired", "resigned", "offboard", "departed"),
)
_FILLER = re.compile(
    r"a|an|the|i|we|my|our|it|is|are|was|has|have|got|do|does|did|can|how|what|why|where|to|of|in|on|for|from|by|and"
    r"|not|no|doesn't|isn't|just|someone|somebody|that|this|but|with|been|were|us|me|at|or|please"
)
_REGION_NAME = re.compile(r"\b[a-z]{2}(?:-[a-z]+)+-\d\b")
_ENDING = r"(?:ions?|ing|i?e[sd]|ures?|als?|[esy])"
_ABBREVIATION = 2
"""A word of up to this length has no ending but its plural."""
_SHORT_WORD = 3
"""A word of up to this length matches no longer word: CI is not the beginning of CIDR, nor out of output."""
_HEADING = re.compile(r"^(#{1,3}) (.+)\n", re.MULTILINE)
_CODE_BLOCK = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)
_LINK = re.compile(r"\[([^\]]+)\]\(([^)]+)\)")
_END_OF_STATEMENT = re.compile(r"(?<=\.)\s+|\n\n|\n(?=\||- |\d+\. )")

# What a word is worth in each place of a section.
_IN_HEADING = 6.0
_IN_OUTER_HEADING = 2.5
_IN_LINK = 1.5
_IN_TEXT = 2.0
"""The most that mentions add up to; a single one gets a third of it."""
_OTHER_ENDING_SHARE = 0.8
_RELATED_SHARE = 0.7
_BACKGROUND_SHARE = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class ManualMatch:
    """A section of the manual that has the words."""

    page: str
    heading: str
    says: str
    """The section's first sentence that has the most of the words."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _ManualSection:
    """The text below one heading, without examples and markup."""

    page: str
    heading: str
    outer_headings: str
    symptoms: str
    link_texts: str
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class _ManualLink:
    """A link within the manual."""

    text: str
    symptom: str
    """The first cell of its row in `troubleshooting.md`; empty for any other link."""


class _SearchWord:
    """A typed word with any ending. Its synonyms, its opposite with un- and longer words are *related* to it."""

    def __init__(self, word: str) -> None:
        stem = _stem(word)
        own_form = _with_any_ending(stem)
        synonyms = [synonym for group in _SYNONYMS if stem in map(_stem, group) for synonym in group]
        related_forms = [own_form, *(_with_any_ending(_stem(synonym)) for synonym in synonyms)]
        if len(word) > _SHORT_WORD:
            related_forms += [re.escape(word), f"un{own_form}"]
        self._typed = re.compile(rf"(?<![^\W_]){re.escape(word)}s?(?![^\W_])", re.IGNORECASE)
        self._any_ending = re.compile(rf"(?<![^\W_]){own_form}", re.IGNORECASE)
        self.related = re.compile(rf"(?<![^\W_])(?:{'|'.join(related_forms)})", re.IGNORECASE)

    def worth_in(self, section: _ManualSection) -> float:
        """Return how much the section is about this word; 0 if it lacks the word."""
        mentions = len(self.related.findall(section.text))
        as_name = max(
            _IN_HEADING * self._share_in(section.heading),
            _IN_HEADING * self._share_in(section.symptoms),
            _IN_OUTER_HEADING * self._share_in(section.outer_headings),
        )
        as_mention = _IN_TEXT * self._share_in(section.text) * mentions / (mentions + 2)
        return as_name + _IN_LINK * self._share_in(section.link_texts) + as_mention

    def _share_in(self, text: str) -> float:
        if self._typed.search(text):
            return 1.0
        if self._any_ending.search(text):
            return _OTHER_ENDING_SHARE
        return _RELATED_SHARE if self.related.search(text) else 0.0


def search_manual(typed: Sequence[str]) -> tuple[ManualMatch, ...]:
    """Return the best sections. A word that few sections have weighs more than a common one.

    The manual must know more than half of the words: one word too many spoils no question, but a misspelt command
    finds nothing.
    """
    words = [_SearchWord(word) for word in _meaningful_words(typed)]
    sections = list(_sections())
    scores: dict[_ManualSection, list[float]] = defaultdict(list)
    known_count = 0
    for word in words:
        worths = {section: worth for section in sections if (worth := word.worth_in(section))}
        known_count += bool(worths)
        for section, worth in worths.items():
            scores[section].append(worth * math.log(1 + len(sections) / len(worths)))
    majority = len(words) // 2 + 1
    if known_count < majority:
        return ()
    fewest_words = min(majority, max(map(len, scores.values())))
    found = [section for section in scores if len(scores[section]) >= fewest_words]
    found.sort(key=lambda section: _rank(section, scores[section]), reverse=True)
    return tuple(
        ManualMatch(page=section.page, heading=section.heading, says=_best_sentence(words, section.text))
        for section in found[:_MOST_MATCHES]
    )


def is_in_a_heading(word: str) -> bool:
    """Return whether the manual has a section about this word."""
    pattern = _SearchWord(word.lower()).related
    return any(pattern.search(match.heading) for match in search_manual([word]))


def _rank(section: _ManualSection, word_scores: Sequence[float]) -> float:
    share = _BACKGROUND_SHARE if section.page in _BACKGROUND else 1.0
    return share * sum(word_scores) * len(word_scores)


def _meaningful_words(typed: Sequence[str]) -> list[str]:
    question = _REGION_NAME.sub("region", " ".join(typed).lower())
    words = (word.strip("?!.,:;\"'") for word in question.split())
    return [word for word in words if word and not _FILLER.fullmatch(word)]


def _stem(word: str) -> str:
    """Return the word without its ending: `expir` for expired and expiry, `stop` for stopped, `key` for keys."""
    stem = re.sub(rf"(?<=\w{{4}}){_ENDING}$|(?<=\w{{3}})s$", "", word)
    if word.endswith("ss"):
        return word
    return re.sub(r"([gnpt])\1$", r"\1", stem)


def _with_any_ending(stem: str) -> str:
    """Return a pattern for the words that have this stem. An abbreviation has only a plural."""
    ending = "s" if len(stem) <= _ABBREVIATION else rf"[gnpt]?{_ENDING}"
    return rf"{re.escape(stem)}(?:{ending})?(?![^\W_])"


def _sections() -> Iterator[_ManualSection]:
    """Yield the sections of all pages that are searched."""
    pages = {page: _CODE_BLOCK.sub("", manual_text(page)) for page in page_names() if page not in _NOT_SEARCHED}
    links = _links(pages)
    for page, markdown in pages.items():
        prose = _LINK.sub(r"\1", markdown).replace("`", "").replace("**", "")
        _, *parts = _HEADING.split(prose)
        outer_headings: list[str] = []
        for hashes, heading, text in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
            outer_headings = outer_headings[: len(hashes) - 1]
            own_links = links[page, anchor(heading) if outer_headings else ""]
            yield _ManualSection(
                page=page,
                heading=heading,
                outer_headings="\n".join(outer_headings),
                symptoms="\n".join(link.symptom for link in own_links),
                link_texts="\n".join(link.text for link in own_links),
                text=text,
            )
            outer_headings.append(heading)


def _links(pages: Mapping[str, str]) -> defaultdict[tuple[str, str], list[_ManualLink]]:
    """Return the links by the page and the anchor that they lead to."""
    links = defaultdict(list)
    for page, markdown in pages.items():
        for line in markdown.splitlines():
            symptom = line.split("|")[1] if page == "troubleshooting" and line.startswith("|") else ""
            for text, target in _LINK.findall(line):
                file, _, fragment = target.partition("#")
                links[file.removesuffix(".md") or page, fragment].append(_ManualLink(text=text, symptom=symptom))
    return links


def _best_sentence(words: Sequence[_SearchWord], text: str) -> str:
    """Return the first sentence, list item or table row that has the most of the words."""
    statements = [" ".join(statement.split()).strip("|- ") for statement in _END_OF_STATEMENT.split(text.strip())]
    best = max(statements, key=lambda statement: sum(bool(word.related.search(statement)) for word in words))
    return best.replace(" | ", ": ")
