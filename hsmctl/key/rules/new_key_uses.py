"""Says what a new key can do."""

from collections.abc import Collection

from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.key_purpose import USES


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
