"""The checks of `key lint` that need only the attributes in a key listing: KY-01 to KY-06, KY-08 and KY-10.

`lint.py` runs each `RuleCheck` on every key; the rules' texts are in `lint_rules.py`.
"""

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass

from hsmctl.agent.curves import CURVES
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.key.rules.lint_rules import Broken, Doubt
from hsmctl.key.rules.lost_uses import what_stops
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_pairs import may_share_label
from hsmctl.token.rules.key_purpose import PURPOSE_WORDS, Purpose, possible_uses
from hsmctl.token.rules.transport_name import PREFIX

type RuleCheckResult = Broken | Doubt | None
"""The result of checking one key: a violation, a doubt, or None if the key passes."""

SECRET_CLASSES = frozenset({ObjectClass.PRIVATE, ObjectClass.SECRET})
"""Classes with a secret value."""
_ANY_KEY = SECRET_CLASSES | {ObjectClass.PUBLIC}
_CONFLICTING_USES = (("wrap", "decrypt"), ("unwrap", "encrypt"), ("sign", "decrypt"), ("sign", "unwrap"))
"""The uses that one key must not combine, because one can expose what the other protects. For example, a key that may
wrap and decrypt can wrap another key and then decrypt the result."""
_OBSOLETE = frozenset({"DES", "DES3", "DES2", "DSA", "DH", "SHA1-HMAC"})
_HMACS = frozenset({"GENERIC", "SHA224-HMAC", "SHA256-HMAC", "SHA384-HMAC", "SHA512-HMAC"})
_MIN_BITS: Mapping[str, int] = {"RSA": 2048, **dict.fromkeys(_HMACS, 112)}
_CURVED = frozenset({"EC", "EDWARDS", "MONTGOMERY"})
_ALWAYS_APPROVED = frozenset({"AES", "ML-DSA"})


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleCheck:
    """How to check one rule."""

    classes: frozenset[ObjectClass]
    """The object classes that the rule applies to."""
    result_of: Callable[[Key], RuleCheckResult]


def ca_origin_check(ca_keys: Collection[Key]) -> RuleCheck:
    """Return the check for KY-02."""
    return RuleCheck(
        classes=frozenset({ObjectClass.PRIVATE}),
        result_of=lambda key: _check_ca_key_origin(key) if key in ca_keys else None,
    )


def label_check(keys: Sequence[Key], users_of: Callable[[Key], Collection[str]]) -> RuleCheck:
    """Return the check for KY-08: a key needs a label, and no unrelated key of the same user may have its label or id.

    Args:
        users_of: Returns the crypto users who see a key.
    """
    label_counts = Counter(
        (key.identity.object_class, key.identity.label, user) for key in keys for user in users_of(key)
    )
    id_counts = Counter(
        (key.identity.object_class, key.identity.key_id, user)
        for key in keys
        if key.identity.key_id and key.identity.object_class in SECRET_CLASSES
        for user in users_of(key)
    )
    namesakes: dict[bytes, list[Key]] = {}
    for key in keys:
        if key.identity.object_class in _ANY_KEY:
            namesakes.setdefault(key.identity.label, []).append(key)

    def result_of(key: Key) -> RuleCheckResult:
        object_class = key.identity.object_class
        label = key.identity.label
        with_label = max(label_counts[object_class, label, user] for user in users_of(key))
        if label and with_label > 1:
            return Broken(f"has the same label as {_others(with_label - 1, object_class)}")
        with_id = max(id_counts[object_class, key.identity.key_id, user] for user in users_of(key))
        if with_id > 1:  # Java and Oracle Key Vault can then use none of them
            public_half = key.identity._replace(object_class=ObjectClass.PUBLIC)
            is_pair = object_class is ObjectClass.PRIVATE and any(
                other.identity == public_half for other in namesakes.get(label, ())
            )
            return Broken(
                f"has the same id as {_others(with_id - 1, object_class)}",
                Command("key set", Blank("KEY"), Blank("id=HEX"), cluster=SAME_CLUSTER, options={"--pair": is_pair}),
                shares_id=True,
                stops="applications no longer find the key by its old id",
            )
        if not label:
            return Broken("has no label")
        for other in namesakes[label]:
            other_class = other.identity.object_class
            is_seen = other_class is ObjectClass.PUBLIC or not set(users_of(key)).isdisjoint(users_of(other))
            if other_class is not object_class and is_seen and not may_share_label(key, other):
                return Broken(f"has the same label as a {other_class} that is not known to belong to it")
        return None

    return RuleCheck(classes=_ANY_KEY, result_of=result_of)


def _others(count: int, object_class: ObjectClass) -> str:
    plural = "s" if count > 1 else ""
    return f"{count} other {object_class}{plural}"


def _check_not_extractable(key: Key) -> RuleCheckResult:
    if doubt := _doubt_if_unreported(key, "extractable"):
        return doubt
    if "extractable" in key.attributes:
        return Broken("is extractable")
    return None


def _check_ca_key_origin(key: Key) -> RuleCheckResult:
    violations = [
        violation for name, violation in _ORIGIN_VIOLATIONS.items() if name not in key.attributes | key.unknown
    ]
    if violations:
        return Broken(", ".join(violations))
    return _doubt_if_unreported(key, *_ORIGIN_VIOLATIONS)


_ORIGIN_VIOLATIONS = {
    "local": "was not created on the HSM",
    "always_sensitive": "has not always been sensitive",
    "never_extractable": "was once extractable",
}
"""The attributes that prove that a key never left the HSM, each with the violation if it is false."""


def _check_wrap_with_trusted(key: Key) -> RuleCheckResult:
    """Check KY-03: an extractable key must have `wrap_with_trusted`."""
    if "extractable" not in key.attributes or "wrap_with_trusted" in key.attributes:
        return _doubt_if_unreported(key, "extractable")
    return _doubt_if_unreported(key, "wrap_with_trusted") or Broken("can be wrapped by any wrapping key")


def _check_trusted_not_extractable(key: Key) -> RuleCheckResult:
    """Check KY-04: a trusted key must not be extractable. It passes if either attribute is known to be false."""
    if {"trusted", "extractable"} <= key.attributes:
        return Broken("is trusted and extractable")
    lacks_either = any(name not in key.attributes | key.unknown for name in ("trusted", "extractable"))
    if lacks_either:
        return None
    return _doubt_if_unreported(key, "trusted", "extractable")


def _check_strength(key: Key) -> RuleCheckResult:
    kind = key.key_type
    if kind in _OBSOLETE:
        return Broken(f"is a {kind} key")
    if kind in _CURVED:
        return _check_curve(key)
    least_bits = _MIN_BITS.get(kind)
    if least_bits is None:
        if kind in _ALWAYS_APPROVED:
            return None
        return Doubt(
            f"hsmctl does not know the key type {kind}", Command("key show", Blank("KEY"), cluster=SAME_CLUSTER)
        )
    if key.bits is None:
        return Doubt(
            "the PKCS#11 library does not report its length", Command("key show", Blank("KEY"), cluster=SAME_CLUSTER)
        )
    if key.bits < least_bits:
        return Broken(f"has {key.bits} bits; a {kind} key needs {least_bits}")
    return None


def _check_curve(key: Key) -> RuleCheckResult:
    if not key.curve:
        return Doubt("its curve is unknown", Command("key show", Blank("KEY"), cluster=SAME_CLUSTER))
    if key.curve in CURVES and CURVES[key.curve].is_nist_approved:
        return None
    return Broken(f"uses the curve {key.curve}")


def _check_single_purpose(key: Key) -> RuleCheckResult:
    """Check KY-06: a key must not have both uses of a pair in `_CONFLICTING_USES`.

    The result is a doubt if a pair could be completed by uses that the token does not report and that the key's type
    can have.
    """
    if pairs := [pair for pair in _CONFLICTING_USES if {*pair} <= key.attributes]:
        return _conflicting_uses_violation(key, pairs)
    possible = possible_uses(key.key_type, key.identity.object_class)
    suspected_uses = key.attributes | key.unknown & {*possible}
    return _doubt_if_unreported(
        key, *sorted({name for pair in _CONFLICTING_USES if {*pair} <= suspected_uses for name in pair})
    )


def _conflicting_uses_violation(key: Key, pairs: Sequence[tuple[str, str]]) -> Broken:
    """Return the violation for conflicting uses, with advice on moving one use of each pair to a new key.

    A secret key keeps decrypt and unwrap, to read what it has protected. A private key keeps sign, because certificates
    refer to it. The other uses are surplus.
    """
    kept_uses = {"sign"} if key.identity.object_class is ObjectClass.PRIVATE else {"decrypt", "unwrap"}
    surplus_uses = list(dict.fromkeys(use for pair in pairs for use in pair if use not in kept_uses))
    purposes = {PURPOSE_WORDS[use] for use in surplus_uses}
    purpose = Purpose.DATA if Purpose.DATA in purposes else PURPOSE_WORDS[surplus_uses[0]]
    kind = "RSA" if key.key_type == "RSA" else "AES"
    generate = Command("key generate", kind, cluster=SAME_CLUSTER, options={"--for": purpose, "--label": Blank("NEW")})
    turn_off = Command("key set", Blank("KEY"), *(f"{use}=false" for use in surplus_uses), cluster=SAME_CLUSTER)
    move = f"move the applications that {' or '.join(surplus_uses)}, and their data, to it"
    return Broken(
        f"may {' and '.join(pairs[0])}",
        generate + f"; {move}; " + turn_off,
        surplus_uses[0],
        stops=what_stops(dict.fromkeys(surplus_uses, False)),
    )


def _check_no_transport_key(key: Key) -> RuleCheckResult:
    """Check KY-10: no transport key may remain, because it can still wrap other keys."""
    if key.identity.label.startswith(PREFIX):
        return Broken("is a leftover transport key")
    return None


def _doubt_if_unreported(key: Key, *names: str) -> Doubt | None:
    """Return a doubt if the token does not report one of these attributes; otherwise None."""
    unreported = [name.replace("_", "-") for name in names if name in key.unknown]
    if not unreported:
        return None
    return Doubt(
        f"the PKCS#11 library does not report {', '.join(unreported)}",
        "for a cluster, use cloudhsm-cli; for a token, its own tool",
    )


RULE_CHECKS: Mapping[str, RuleCheck] = {
    "KY-01": RuleCheck(classes=SECRET_CLASSES, result_of=_check_not_extractable),
    "KY-03": RuleCheck(classes=SECRET_CLASSES, result_of=_check_wrap_with_trusted),
    "KY-04": RuleCheck(classes=frozenset({ObjectClass.SECRET}), result_of=_check_trusted_not_extractable),
    "KY-05": RuleCheck(classes=_ANY_KEY, result_of=_check_strength),
    "KY-06": RuleCheck(classes=SECRET_CLASSES, result_of=_check_single_purpose),
    "KY-10": RuleCheck(classes=_ANY_KEY, result_of=_check_no_transport_key),
}
"""Rules that depend only on one key's attributes."""
