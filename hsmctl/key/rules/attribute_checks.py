"""Checks of keys by the attributes in a listing.

An attribute that the token does not report is neither true nor false. A rule that depends on it is unjudged, not kept.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.key.rules.lint_rules import Broken, Doubt
from hsmctl.token.rules.key import Key, ObjectClass, text
from hsmctl.token.rules.key_purpose import possible_uses
from hsmctl.token.rules.transport_name import PREFIX

RuleCheckResult = Broken | Doubt | None
"""The result of checking one key: a violation, a doubt, or None if the key keeps the rule."""

SECRET_CLASSES = frozenset({ObjectClass.PRIVATE, ObjectClass.SECRET})
"""Classes with a secret value."""
_ANY_KEY = SECRET_CLASSES | {ObjectClass.PUBLIC}
_CONFLICTS = (("wrap", "decrypt"), ("unwrap", "encrypt"), ("sign", "decrypt"), ("sign", "unwrap"))
_APPROVED_CURVES = frozenset({"P-256", "P-384", "P-521", "P-224", "Ed25519"})
_DATED = frozenset({"DES", "DES3", "DES2", "DSA", "DH", "SHA1-HMAC"})
_HMACS = frozenset({"GENERIC", "SHA224-HMAC", "SHA256-HMAC", "SHA384-HMAC", "SHA512-HMAC"})
_LEAST_BITS: Mapping[str, int] = {"RSA": 2048, **dict.fromkeys(_HMACS, 112)}
_CURVED = frozenset({"EC", "EDWARDS", "MONTGOMERY"})
_SOUND = frozenset({"AES", "ML-DSA"})


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleCheck:
    """How to check one rule."""

    classes: frozenset[ObjectClass]
    """The object classes that the rule applies to."""
    see: Callable[[Key], RuleCheckResult]


def is_named_like_ca(key: Key) -> bool:
    """Whether the label suggests a CA key."""
    words = text(key.identity.label).lower().replace("_", "-").replace(".", "-").replace(" ", "-").split("-")
    return bool({"ca", "root", "issuing", "authority"} & set(words))


def label_check(keys: Sequence[Key]) -> RuleCheck:
    """Keys without a label, and keys of the same class with the same label."""
    having = Counter((key.identity.object_class, key.identity.label) for key in keys)

    def see(key: Key) -> RuleCheckResult:
        object_class = key.identity.object_class
        label = key.identity.label
        if not label:
            return Broken("has no label")
        same = having[object_class, label]
        if same > 1:
            return Broken(f"has the same label as {same - 1} other {object_class}{'s' if same > 2 else ''}")
        return None

    return RuleCheck(classes=_ANY_KEY, see=see)


def _is_extractable(key: Key) -> RuleCheckResult:
    return _unreported(key, "extractable") or (Broken("is extractable") if "extractable" in key.attributes else None)


def _was_outside_hsm(key: Key) -> RuleCheckResult:
    if not is_named_like_ca(key):
        return None
    lacks = [said for name, said in _ORIGIN.items() if name not in key.attributes | key.unknown]
    if lacks:
        return Broken(", ".join(lacks))
    return _unreported(key, *_ORIGIN)


_ORIGIN = {
    "local": "was not created on the HSM",
    "always_sensitive": "has not always been sensitive",
    "never_extractable": "was once extractable",
}


def _any_key_can_wrap(key: Key) -> RuleCheckResult:
    if "extractable" not in key.attributes or "wrap_with_trusted" in key.attributes:
        return _unreported(key, "extractable")
    return _unreported(key, "wrap_with_trusted") or Broken("can be wrapped by any wrapping key")


def _is_trusted_and_extractable(key: Key) -> RuleCheckResult:
    if {"trusted", "extractable"} <= key.attributes:
        return Broken("is trusted and extractable")
    certain = any(name not in key.attributes | key.unknown for name in ("trusted", "extractable"))
    if certain:
        return None
    return _unreported(key, "trusted", "extractable")


def _is_weak(key: Key) -> RuleCheckResult:
    kind = key.key_type
    if kind in _DATED:
        return Broken(f"is a {kind} key")
    if kind in _CURVED:
        return _on_curve(key)
    least = _LEAST_BITS.get(kind)
    if least is None:
        if kind in _SOUND:
            return None
        return Doubt(f"hsmctl does not know the key type {kind}", "hsmctl key show KEY")
    if key.bits is None:
        return Doubt("the token does not report its length", "hsmctl key show KEY")
    if key.bits < least:
        return Broken(f"has {key.bits} bits; a {kind} key needs {least}")
    return None


def _on_curve(key: Key) -> RuleCheckResult:
    if not key.curve:
        return Doubt("its curve is unknown", "hsmctl key show KEY")
    if key.curve in _APPROVED_CURVES:
        return None
    return Broken(f"uses the curve {key.curve}")


def _combines_uses(key: Key) -> RuleCheckResult:
    if pairs := [pair for pair in _CONFLICTS if {*pair} <= key.attributes]:
        moved = dict.fromkeys(second for _, second in pairs)
        kind = "RSA" if key.key_type == "RSA" else "AES"
        purpose = "kek" if [*moved] == ["unwrap"] else "data"
        second = f"hsmctl key generate {kind} --for {purpose} --label NEW, for a second key"
        ended = " ".join(f"{use}=false" for use in moved)
        return Broken(f"may {pairs[0][0]} and {pairs[0][1]}", f"{second}; hsmctl key set KEY {ended}")
    able = possible_uses(key.key_type, key.identity.object_class)
    maybe = key.attributes | key.unknown & {*able}
    return _unreported(key, *sorted({name for pair in _CONFLICTS if {*pair} <= maybe for name in pair}))


def _is_transport_key(key: Key) -> RuleCheckResult:
    if key.identity.label.startswith(PREFIX):
        return Broken("is a leftover transport key")
    return None


def _unreported(key: Key, *names: str) -> Doubt | None:
    """The doubt if the token does not report one of these attributes."""
    silent = [name.replace("_", "-") for name in names if name in key.unknown]
    if not silent:
        return None
    return Doubt(
        f"the token does not report {', '.join(silent)}",
        "for a cluster, use cloudhsm-cli; for other tokens, their own tools",
    )


RULE_CHECKS: Mapping[str, RuleCheck] = {
    "KY-01": RuleCheck(classes=SECRET_CLASSES, see=_is_extractable),
    "KY-02": RuleCheck(classes=frozenset({ObjectClass.PRIVATE}), see=_was_outside_hsm),
    "KY-03": RuleCheck(classes=SECRET_CLASSES, see=_any_key_can_wrap),
    "KY-04": RuleCheck(classes=frozenset({ObjectClass.SECRET}), see=_is_trusted_and_extractable),
    "KY-05": RuleCheck(classes=_ANY_KEY, see=_is_weak),
    "KY-06": RuleCheck(classes=SECRET_CLASSES, see=_combines_uses),
    "KY-10": RuleCheck(classes=_ANY_KEY, see=_is_transport_key),
}
"""Rules that depend only on one key's attributes."""
