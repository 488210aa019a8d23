"""Says what a CA key is, for every rule about such keys."""

import re
from collections.abc import Sequence

from hsmctl.token.rules.key import Key, ObjectClass, text
from hsmctl.token.rules.stored_certificate import is_ca_certificate
from hsmctl.token.rules.whole_key import whole_keys

_CA_WORDS = frozenset({"ca", "root", "rootca", "subca", "issuing", "issuingca", "authority"})
_WORD_BREAK = re.compile(r"[-_.:/ ]|(?<=[a-z]{3})(?=CA(?![A-Z]{2}))")


def find_ca_keys(objects: Sequence[Key]) -> frozenset[Key]:
    """Return the private keys that have a stored CA certificate, or a word such as `ca` or `root` in their name."""
    return frozenset(
        whole.key
        for whole in whole_keys(objects)
        if whole.key.identity.object_class is ObjectClass.PRIVATE
        and (any(map(has_ca_word, (whole.key, *whole.aliases))) or any(map(is_ca_certificate, whole.certificates)))
    )


def has_ca_word(part: Key) -> bool:
    """Return whether the label has a word such as `ca` or `root`."""
    return sounds_like_ca(text(part.identity.label))


def sounds_like_ca(name: str) -> bool:
    """Return whether a label or a common name has a word such as `ca` or `root`."""
    return any(word.lower() in _CA_WORDS for word in _WORD_BREAK.split(name))
