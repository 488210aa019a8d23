"""Folds the warnings of a plan that differ only in a name, such as the same warning about three hosts."""

import re
from collections.abc import Iterable, Sequence

from hsmctl.base.command import Advice, join_text, parts_of

_WORD = re.compile(r"([\w/@-]+(?:\.[\w/@-]+)*)")
_NUMBER = re.compile(r"[\d-]+(\.\d+)?")
"""Matches a count, or a part of a date or time."""
_BEFORE_NAME = ("", "admin", "client", "host", "key", "on", "user")
"""The words after which one of plain letters is a name; the empty one stands for the beginning."""


def fold_alike_warnings(warnings: Iterable[str]) -> tuple[str, ...]:
    """Return each warning once. The first of several alike names the others; a command in it stays its own."""
    alike: dict[tuple[str, str], list[str]] = {}
    """The other names, by the first warning and its own name."""
    kept: list[str] = []
    for warning in dict.fromkeys(warnings):
        for first in kept:
            names = _differing_names(first, warning)
            if names and all(own_name == names[0] for text, own_name in alike if text == first):
                alike.setdefault((first, names[0]), []).append(names[1])
                break
        else:
            kept.append(warning)
    folded = {first: _with_other_names(first, name, others) for (first, name), others in alike.items()}
    return tuple(folded.get(warning, warning) for warning in kept)


def _differing_names(first: str, second: str) -> tuple[str, str] | None:
    """Return a name in the opening words of `first`, and the one that `second` has in all its places; else None."""
    first_words = _WORD.split(first)
    second_words = _WORD.split(second)
    if len(first_words) != len(second_words):
        return None
    pairs = set(zip(first_words, second_words, strict=True))
    differences = [pair for pair in pairs if pair[0] != pair[1]]
    if len(differences) != 1:
        return None
    name, other_name = differences[0]
    opening = parts_of(first)[0]
    words = _WORD.findall(opening)
    if isinstance(opening, Advice) or name not in words or (name, name) in pairs:
        return None
    if _NUMBER.fullmatch(name) or _NUMBER.fullmatch(other_name):
        return None
    word_before = ("", *words)[words.index(name)]
    if word_before in _BEFORE_NAME or not (name.isalpha() or other_name.isalpha()):
        return name, other_name
    return None


def _with_other_names(warning: str, name: str, others: Sequence[str]) -> str:
    opening, *rest = parts_of(warning)
    words = _WORD.split(opening)
    names = " and ".join(filter(None, (", ".join(others[:-1]), others[-1])))
    words[words.index(name)] = f"{name} (and likewise {names})"
    return join_text("", ("".join(words), *rest))
