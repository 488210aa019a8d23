"""Says what a new key can do, and warns if that is more than the word after `--for` suggests."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_purpose import USES
from hsmctl.token.rules.pkcs11_uri import uri_to_type

_OPPOSITES = {"encrypt": "decrypt", "decrypt": "encrypt", "wrap": "unwrap", "unwrap": "wrap", "verify": "sign"}


def abilities(object_class: str, attributes: Collection[str]) -> str:
    """Return the rest of a sentence about a key with these true attributes, such as "can verify"."""
    *first_uses, last_use = [use for use in USES if use in attributes] or [""]
    says = "has no uses"
    if first_uses:
        says = f"can {', '.join(first_uses)} and {last_use}"
    elif last_use:
        says = f"can {last_use}"
    if object_class == ObjectClass.PUBLIC:
        return says
    return f"{says}, and is {'extractable' if 'extractable' in attributes else 'not extractable'}"


def two_way_warnings(word: str | None, key: Key, named: Mapping[str, bool] | None) -> Iterator[str]:
    """Warn if a secret key that was made for one direction works in the other too.

    Args:
        word: The value of `--for`, as it was typed.
        named: The attributes of `--attr`; None if the command has no such option.
    """
    opposite = _OPPOSITES.get(word or "")
    is_named = any(name.rpartition(".")[2] == opposite for name in named or ())
    if key.identity.object_class is not ObjectClass.SECRET or opposite not in key.attributes or is_named:
        return
    warning = f"--for {word} lets {key.title} {opposite} too"
    if named is not None:
        warning += f"; to make a one-way key, give --attr {word}=true instead of --for"
    if "modifiable" in key.attributes:
        restrict = Command("key set", uri_to_type(key.identity), f"{opposite}=false", cluster=SAME_CLUSTER)
        warning += "; to restrict this one, run: " + restrict
    yield warning
