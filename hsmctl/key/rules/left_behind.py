"""Says which parts of a key a plan leaves as they are, and how to include them."""

from collections.abc import Callable, Iterator, Sequence

from hsmctl.base.text_format import list_names
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_pairs import other_halves
from hsmctl.token.rules.key_purpose import HALVES
from hsmctl.token.rules.pkcs11_uri import exact_uris

_MOST_COMMANDS = 3


def left_behind_warnings(
    selected: Sequence[Key],
    objects: Sequence[Key],
    state: str,
    command: Callable[[str], str],
    matters: Callable[[Key], object] = lambda _: True,
    parts: Sequence[Key] = (),
) -> Iterator[str]:
    """Yield warnings about the other halves of the selected objects, and about further `parts`.

    Args:
        state: What is true of them afterwards, such as "not deleted".
        command: Returns the command that makes the same change to the object with this URI.
        matters: Whether the change would make a difference to an object.
        parts: The certificates and private keys that the operator may have meant too.
    """
    uri_for = exact_uris(objects)
    halves = [*filter(matters, other_halves(selected, objects))]
    if len(halves) > 1:
        yield f"the other halves of {len(halves)} pairs are {state}; --pair includes them"
    elif halves:
        half = halves[0].identity
        warning = f"the {HALVES[half.object_class]} key {half} of this pair is {state}; --pair includes it"
        yield f"{warning}, or run: " + command(uri_for(halves[0]))
    for noun, object_class in (("certificate", ObjectClass.CERTIFICATE), ("private key", ObjectClass.PRIVATE)):
        left = [part for part in parts if part.identity.object_class is object_class and part not in halves]
        left = [*filter(matters, left)]
        if len(left) > _MOST_COMMANDS:
            yield f"the {noun}s {list_names([part.title for part in left])} are {state}; name them to include them"
            continue
        for part in left:
            yield f"the {noun} {part.title} stays, and is {state}; to include it, run: " + command(uri_for(part))
