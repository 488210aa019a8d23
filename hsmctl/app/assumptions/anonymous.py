"""Removes names, ids and addresses from a cluster's output, so that a bug report can leave the company.

`report.py` uses it for the file that `doctor --out` writes. It works with an allow list: a text keeps only options,
small numbers, the words in ordinary_words.txt, and codes, IAM actions and JSON paths that consist of those words.
A member is a key of a JSON object.
"""

import re
from collections.abc import Iterable
from pathlib import Path

from hsmctl.host.rules.answer_shapes import DOCUMENTED_MEMBERS

HIDDEN = "…"
_ORDINARY_WORDS = Path(__file__).with_name("ordinary_words.txt")
"""Common English, the terms of the trade, and words that Rust's libraries for options and line editing print."""
_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
_TOKEN = re.compile(r"""[^\s"'`()\[\]{},;]+""")
_HARMLESS = re.compile(r"--?[a-z][a-z-]{0,30}|<[A-Z_-]{1,30}>|\d{1,5}(?:\.\.=?\d{1,5})?|[>*]+|")
_PLAIN = re.compile(r"[A-Za-z][A-Za-z_-]{0,50}")
_MEMBER = re.compile(r"[A-Za-z][A-Za-z_ /()-]{0,50}\d{0,3}")
_ID = re.compile(r"\b(?:hsm|cluster|backup)-[a-z2-7]{11}\b")
_CODE = re.compile(r"CKR_[A-Z_]{1,40}|(?:GLIBC|GLIBCXX|OPENSSL)_\d{1,2}(?:\.\d{1,3}){1,2}|lib[a-z+]{1,8}\.so[.\d]{0,8}")
"""An error of PKCS#11, or a system library or its version, which a program that does not start names."""
_AWS_CODE = re.compile(r"((?:[A-Z][a-z]*){2,8})(?:\.((?:[A-Z][a-z]+){1,4}))?")
"""Such as AccessDeniedException or InvalidGroup.NotFound."""
_IAM_ACTION = re.compile(
    r"(?:cloudhsm|cloudtrail|cloudwatch|directconnect|ec2|iam|kms|logs|s3|secretsmanager|servicequotas|ssm|sts)"
    r":((?:[A-Z][a-z]+){2,8})"
)
_JSON_PATH = re.compile(r"(?:data)?((?:\.[a-z_-]{1,30}){1,6})")
"""A path of members such as data.users[].role, up to or after its brackets."""
_LONGEST_TEXT = 400


class Anonymizer:
    """Redacts messages, and the names of JSON members and log fields."""

    def __init__(self, private_names: Iterable[str]) -> None:
        """`private_names` are hidden even if they are ordinary words: users, labels, hosts and clusters."""
        self._words = set(_ORDINARY_WORDS.read_text().split())
        self._private_names = {name.lower() for name in private_names if name}

    def text(self, text: str) -> str:
        """Return the beginning of a message, on one line, with `HIDDEN` for each word that may be a name."""
        line = " ".join(text.split())[: 2 * _LONGEST_TEXT]
        lower_line = line.lower()
        for name in sorted((name for name in self._private_names if name in lower_line), key=len, reverse=True):
            line = re.sub(rf"(?<![\w-]){re.escape(name)}(?![\w-])", HIDDEN, line, flags=re.IGNORECASE)
        return _TOKEN.sub(self._redact_token, line)[:_LONGEST_TEXT]

    def codes(self, text: str) -> list[str]:
        """Return the error codes and IAM actions anywhere in a message, each once."""
        words = (token.rstrip(".:!?") for token in _TOKEN.findall(text))
        return list(dict.fromkeys(word for word in words if self._is_code(word)))

    def member(self, name: str, *, may_be_name: bool = False) -> str:
        """Return the name of a JSON member or a log field, or `HIDDEN` if it may name a user or a key.

        A member that is new in cloudhsm-cli can have any name, so names are not normally limited to ordinary words.

        Args:
            may_be_name: Whether the member may be named after a user or key, as in an object that holds only objects.
                It must then consist of ordinary words.
        """
        if not _MEMBER.fullmatch(name) or name.lower() in self._private_names or _ID.search(name):
            return HIDDEN
        if may_be_name and not self._is_ordinary(name):
            return HIDDEN
        return name

    def _redact_token(self, match: re.Match[str]) -> str:
        """Return the matched word if it is harmless, and otherwise `HIDDEN` with the word's final punctuation."""
        word = match[0].rstrip(".:!?")
        if (
            _HARMLESS.fullmatch(word)
            or word in DOCUMENTED_MEMBERS
            or self._is_ordinary(word)
            or self._is_code(word)
            or _is_json_path(word)
        ):
            return match[0]
        return HIDDEN + match[0].removeprefix(word)

    def _is_code(self, word: str) -> bool:
        if word.lower() in self._private_names:
            return False
        if match := _IAM_ACTION.fullmatch(word) or _AWS_CODE.fullmatch(word):
            return all(self._is_ordinary(part) for part in match.groups() if part)
        return bool(_CODE.fullmatch(word))

    def _is_ordinary(self, name: str) -> bool:
        """Return whether every part of a name, such as `keyType` or `key-type`, is an ordinary word."""
        return bool(_PLAIN.fullmatch(name)) and all(word.lower() in self._words for word in _WORD.findall(name))


def _is_json_path(word: str) -> bool:
    """Only documented members count, because a host's name can look like a path."""
    match = _JSON_PATH.fullmatch(word)
    return match is not None and DOCUMENTED_MEMBERS.issuperset(match[1].split(".")[1:])
