"""Filters and ranks the entries of the actions menu as the user types."""

import re
from collections.abc import Sequence

from hsmctl.screens.state.commands.command import Offer


def matching_offers(offers: Sequence[Offer], typed: str) -> list[Offer]:
    """Return the entries that match the typed text, best first.

    An entry whose key was typed comes first. Any other matches if each typed word begins a word of its title, names or
    help.
    """
    by_key = [offer for offer in offers if typed in offer.keys]
    typed_words = _words(typed)
    by_text = [
        offer for offer in offers if offer not in by_key and _has_word_prefixes(_searchable_text(offer), typed_words)
    ]
    return by_key + sorted(by_text, key=lambda offer: _match_rank(offer, typed_words))


def begins_an_entry(offers: Sequence[Offer], character: str) -> bool:
    """Return whether this character is a small letter with which a word of some entry's name begins."""
    return character.islower() and any(_has_word_prefixes(offer.command.title, [character]) for offer in offers)


def _match_rank(offer: Offer, typed_words: Sequence[str]) -> tuple[bool, bool, bool]:
    """Return a sort key that prefers a match in the title, then usable commands, then the title's start."""
    if not typed_words:
        return False, False, False
    title = offer.command.title
    begins_the_title = " ".join(_words(title)).startswith(" ".join(typed_words))
    return not _has_word_prefixes(title, typed_words), bool(offer.why_not), not begins_the_title


def _searchable_text(offer: Offer) -> str:
    command = offer.command
    return " ".join((command.title, command.name, *command.aliases, command.help))


def _has_word_prefixes(text: str, prefixes: Sequence[str]) -> bool:
    words = _words(text)
    return all(any(word.startswith(prefix) for word in words) for prefix in prefixes)


def _words(text: str) -> list[str]:
    return re.findall(r"[^\W_]+", text.lower())
