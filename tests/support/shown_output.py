"""The examples of the manual and the README, and the comparison of their output with what a command prints.

In a `console` block, a line that begins with `$ ` is typed, and the lines below it are its output. That output may
differ from the real one in spacing, ids, addresses and times, and `…` stands for any text. A last line such as
`(exit 1)` gives the exit code.

`tests/recorded/test_manual.py` runs and compares the blocks about `--lab`. The output of any other block is compared by
the test that names its procedure with `compares_output`.
"""

import ast
import re
from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import wraps
from pathlib import Path
from typing import NamedTuple

from hsmctl.base.manual_pages import manual_text

_TESTS = Path(__file__).parents[1]
_HEADING_OR_BLOCK = re.compile(
    r"^(?P<level>#+) (?P<title>[^\n]*)|^```(?P<language>\w*)\n(?P<block>.*?)^```", re.M | re.S
)
_EXAMPLE = re.compile(r"^\$ (.*)\n((?:(?!\$ |\(exit \d+\)\n).*\n)*)(?:\(exit (\d+)\)\n)?", re.M)
_VARIES = re.compile(
    r"\b(?:cluster|hsm|backup|sg|sgr|eni|subnet|vpc|acl|rtb|i|cks)-(?=[a-z]*\d|[a-z]{11}\b)[a-z0-9]{8,}"  # AWS's ids
    r"|\b[0-9A-Z]{26}\b"  # ids of operations
    r"|\b[0-9a-f]{16,}\b|\b0x[0-9a-f]{6,}\b"  # ids, digests and references of keys
    r"|\b\d+\.\d+\.\d+\.\d+"  # addresses
    r"|\b(?:\d{4}-)?\d\d-\d\d\b|\b\d\d:\d\d(?::\d\d)?|\b[\d.]+ (?:ms|s|min)\b"  # dates, times and durations
)
_PROGRESS_LINE = re.compile(r"\r\x1b\[K(?:[^\r\n]*\r(?=\r\x1b\[K))?")
"""The line that a terminal shows while a command is silent, and its erasure."""
_NEEDS_ONLY_LAB = re.compile(r"--lab\b|hsmctl (lab|explain|integration guide|posture verify) ")


class Example(NamedTuple):
    """A command line, and the output that the page shows below it, if any."""

    line: str
    shown: str = ""
    exit_code: int = 0


_pending: list[Example] = []
"""The examples of the running test's procedures that it has not run yet."""


def block_examples(block: str) -> list[Example]:
    """Return the examples in the text of one `console` block."""
    assert block.startswith("$ "), f"output without a command: {block}"
    return [Example(line, shown, int(code or 0)) for line, shown, code in _EXAMPLE.findall(block)]


def blocks_by_procedure(page_text: str) -> dict[str, list[list[Example]]]:
    """Return the `console` blocks of a page by their heading. A numbered step counts for the heading above it."""
    blocks = defaultdict(list)
    titles_by_level: dict[int, str] = {}
    for match in _HEADING_OR_BLOCK.finditer(page_text):
        if match["level"]:
            level = len(match["level"])
            titles_by_level = {outer: title for outer, title in titles_by_level.items() if outer < level}
            if not re.match(r"\d+\. ", match["title"]):
                titles_by_level[level] = match["title"]
        elif match["language"] == "console":
            procedure = titles_by_level[max(titles_by_level)]
            blocks[procedure].append(block_examples(match["block"]))
    return dict(blocks)


def is_about_lab(block: list[Example]) -> bool:
    """Whether a block has commands of hsmctl, all of which need only a running lab and leave it running."""
    lines = [example.line for example in block if re.search("hsmctl(?!-lab/)", example.line)]
    if not lines or any(re.search("lab (down|reset)", line) for line in lines):
        return False
    return all(map(_NEEDS_ONLY_LAB.search, lines))


def first_mismatch(shown: str, printed: str) -> str | None:
    """Return the first piece of the shown output that is not in its place in the printed output, or None."""
    rest = _comparable(_PROGRESS_LINE.sub("", printed))
    pieces = shown.split("…")
    for position, piece in enumerate(pieces):
        before = "" if position == 0 else ".*?"
        after = "$" if position == len(pieces) - 1 else ""
        match = re.match(before + re.escape(_comparable(piece)) + after, rest)
        if not match:
            return piece.strip()
        rest = rest[match.end() :]
    return None


def assert_printed(example: Example, printed: str) -> None:
    """Fail unless the example shows no output, or the output that was printed."""
    mismatch = first_mismatch(example.shown, printed) if example.shown else None
    assert mismatch is None, f"$ {example.line}\nThe page shows:\n{mismatch}\nThe command printed:\n{printed}"


def compares_output(page: str, *procedures: str) -> Callable:
    """Decorate the test that compares the output which a page shows under these headings.

    The test fails if it leaves any of that output out. Give the arguments as literals, for `compared_procedures`.
    A test that follows two pages has the decorator twice.
    """

    def decorate(test: Callable) -> Callable:
        @wraps(test)
        def run_test(*arguments, **fixtures) -> None:
            blocks = blocks_by_procedure(manual_text(page))
            own_blocks = [block for procedure in procedures for block in blocks[procedure] if not is_about_lab(block)]
            _pending.extend(example for block in own_blocks for example in block)
            try:
                test(*arguments, **fixtures)
                assert not [example.line for example in _pending if example.shown], "the output was not compared"
            finally:
                _pending.clear()

        return run_test

    return decorate


def pending_examples() -> list[Example]:
    """Return the examples of the running test's procedures that it has not run yet, in the page's order."""
    return list(_pending)


def compare_output(example: Example, printed: str, replacements: Mapping[str, str]) -> None:
    """Compare an example's output, if the running test has named its procedure.

    Other tests follow the same pages on clusters that are unlike the page's, where the output rightly differs.

    Args:
        replacements: the test's words by those of the page, such as the region.
    """
    if example in _pending:
        _pending.remove(example)
        assert_printed(example._replace(shown=replace_words(example.shown, replacements)), printed)


def replace_words(text: str, replacements: Mapping[str, str]) -> str:
    """Return a page's text with the words of a test in the place of the page's."""
    for page_word, test_word in replacements.items():
        text = text.replace(page_word, test_word)
    return text


def compared_procedures() -> set[tuple[str, str]]:
    """Return the page and heading of every procedure that a test names with `compares_output`."""
    compared = set()
    for file in _TESTS.rglob("test_*.py"):
        for arguments in re.findall(r"(?ms)^@compares_output\((.*?)\)$", file.read_text()):
            page, *procedures = ast.literal_eval(f"[{arguments}]")
            compared.update((page, procedure) for procedure in procedures)
    return compared


def _comparable(text: str) -> str:
    """Return the text without spacing, and with `*` for what varies."""
    return "".join(_VARIES.sub("*", " ".join(text.split())).split())
