"""Which entries of a menu fit what was typed, and in which order."""

from __future__ import annotations

import re
from collections.abc import Sequence

from hsmctl.screens.state.command import Offer


def matching(offers: Sequence[Offer], typed: str) -> list[Offer]:
    """Return the entries in which every typed word begins a word; that of a typed key first, then the best names."""
    by_key = [offer for offer in offers if typed in offer.keys]
    wanted = _words(typed)
    found = [offer for offer in offers if offer not in by_key and _has_all(_text(offer), wanted)]
    return by_key + sorted(found, key=lambda offer: _distance(offer, wanted))


def begins_an_entry(offers: Sequence[Offer], character: str) -> bool:
    """Return whether this character is a small letter with which a word of some entry's name begins."""
    return character.islower() and any(_has_all(offer.command.title, [character]) for offer in offers)


def _distance(offer: Offer, wanted: Sequence[str]) -> tuple[bool, bool, bool]:
    if not wanted:
        return False, False, False
    title = offer.command.title
    begins_the_title = " ".join(_words(title)).startswith(" ".join(wanted))
    return not _has_all(title, wanted), bool(offer.why_not), not begins_the_title


def _text(offer: Offer) -> str:
    command = offer.command
    return " ".join((command.title, command.name, *command.aliases, command.help))


def _has_all(text: str, beginnings: Sequence[str]) -> bool:
    words = _words(text)
    return all(any(word.startswith(beginning) for word in words) for beginning in beginnings)


def _words(text: str) -> list[str]:
    return re.findall(r"[^\W_]+", text.lower())
