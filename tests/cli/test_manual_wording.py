"""The operators' pages explain each exit code, and use none of the words that only the code knows."""

import re
from pathlib import Path

import pytest

from hsmctl.base.errors import ExitCode
from hsmctl.base.manual_pages import DEVELOPER_PAGES, manual_text, page_names

TEXTS = {name: manual_text(name) for name in page_names() if name not in DEVELOPER_PAGES}
TEXTS["README"] = (Path(__file__).parents[2] / "README.md").read_text()
MEANINGS = {
    ExitCode.OK: "OK",
    ExitCode.NO: "problem found",
    ExitCode.USAGE: "usage error",
    ExitCode.UNKNOWN: "unknown",
    ExitCode.DENIED: "access denied",
    ExitCode.CONFLICT: "refused",
    ExitCode.PARTIAL: "incomplete",
    ExitCode.DEVICE: "HSM error",
    ExitCode.BUG: "a bug",
    ExitCode.INTERRUPTED: "interrupted",
}
EXIT_CODES = re.compile(
    r"\b(?:exit(?:s|ing)? with|exit codes?(?: is)?) (\d+(?:(?: \([\w ]+\))?(?:,| or| and) \d+)*)", re.IGNORECASE
)
PRIVATE_WORDS = re.compile(
    r"\b(?:in doubt|forgiv\w+|kept HSMs?|buys?|bought|silent|surplus|ways? on|beside a (?:KMS )?key store)\b",
    re.IGNORECASE,
)


def prose(markdown: str) -> str:
    """Return a page on one line, without headings and without what it quotes of the program."""
    return " ".join(re.sub(r"(?ms)^ *```.*?^ *```|^#.*?$|`[^`]*`|\]\([^)]*\)", "", markdown).split())


def unexplained_codes(markdown: str) -> set[ExitCode]:
    text = prose(markdown)
    codes = {ExitCode(int(number)) for found in EXIT_CODES.findall(text) for number in re.findall(r"\d+", found)}
    return {code for code in codes if f" {code.value} ({MEANINGS[code]})" not in text}


@pytest.mark.parametrize("name", TEXTS)
def test_a_page_gives_the_meaning_of_each_exit_code_that_it_names(name: str) -> None:
    assert unexplained_codes(TEXTS[name]) == set()


@pytest.mark.parametrize(
    ("markdown", "codes"),
    [
        ("It exits\nwith 6.", {6}),
        ("It exits with 6 (incomplete). Later it exits with 6.", set()),
        ("Exit code 6 (incomplete) or 3.", {3}),
        ("The exit code is 5 (unknown).", {5}),
    ],
)
def test_a_missing_or_wrong_meaning_is_found(markdown: str, codes: set[int]) -> None:
    assert unexplained_codes(markdown) == codes


@pytest.mark.parametrize("name", TEXTS)
def test_a_page_has_no_private_word(name: str) -> None:
    assert PRIVATE_WORDS.findall(prose(TEXTS[name])) == []
