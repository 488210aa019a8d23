"""Says which parts of a key a plan leaves as they are, and how to include them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from hsmctl.base.text_format import list_names
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.key_pairs import other_halves
from hsmctl.token.rules.key_purpose import HALVES
from hsmctl.token.rules.pkcs11_uri import exact_uris
from hsmctl.token.rules.whole_key import certificates_left, keys_left

_MOST_COMMANDS = 3


def left_behind_warnings(
    selected: Sequence[Key],
    objects: Sequence[Key],
    state: str,
    command: Callable[[str], str],
    matters: Callable[[Key], object] = lambda _: True,
) -> Iterator[str]:
    """Yield warnings about the other halves, certificates and private keys that belong to the selected objects.

    Args:
        state: What is true of them afterwards, such as "not deleted".
        command: Returns the command that makes the same change to the object with this URI.
        matters: Whether the change would make a difference to an object.
    """
    uri_for = exact_uris(objects)
    halves = [*filter(matters, other_halves(selected, objects))]
    if len(halves) > 1:
        yield f"the other halves of {len(halves)} pairs are {state}; --pair includes them"
    elif halves:
        half = halves[0].identity
        warning = f"the {HALVES[half.object_class]} key {half} of this pair is {state}; --pair includes it"
        yield f"{warning}, or run: " + command(uri_for(halves[0]))
    for noun, find in (("certificate", certificates_left), ("private key", keys_left)):
        parts = [part for part in find(selected, objects) if matters(part) and part not in halves]
        if len(parts) > _MOST_COMMANDS:
            yield f"the {noun}s {list_names([part.title for part in parts])} are {state}; name them to include them"
            continue
        for part in parts:
            yield f"the {noun} {part.title} stays, and is {state}; to include it, run: " + command(uri_for(part))
