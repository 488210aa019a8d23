"""Derives the PKCS#11 attributes of a new key from the options `--for PURPOSE` and `--attr NAME=BOOL`.

A *use* is an attribute such as CKA_SIGN, and each purpose permits one kind of use. A key that can both wrap and decrypt
can reveal the keys that it wrapped, so no purpose combines the two (NIST SP 800-57 part 1, 5.2). To combine uses, the
operator names each attribute.

A *half* is `private` or `public` in a key pair, or `secret` for a symmetric key. `named` always holds the attributes
from `--attr`.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import StrEnum

from hsmctl.base.errors import UsageError
from hsmctl.token.rules.key import PAIRED, Key, KeyKind, ObjectClass


class Purpose(StrEnum):
    """The values of `--for`."""

    SIGN = "sign"
    TLS = "tls"
    KEK = "kek"
    DATA = "data"
    JWT = "jwt"
    CA = "ca"
    HMAC = "hmac"
    AGREE = "agree"
    DERIVE = "derive"


USE_WORDS: Mapping[str, Purpose] = {
    **dict.fromkeys(("encrypt", "decrypt"), Purpose.DATA),
    **dict.fromkeys(("wrap", "unwrap"), Purpose.KEK),
    "verify": Purpose.SIGN,
    "derive": Purpose.DERIVE,
}
"""The uses that key listings show, each with the purpose that permits it. `--for` accepts them for pairs, but does not
offer them."""
PURPOSE_WORDS: Mapping[str, Purpose] = {**{purpose.value: purpose for purpose in Purpose}, **USE_WORDS}
"""Every word that `--for` accepts."""
_SIGNS: Mapping[str, tuple[str, ...]] = {"secret": ("sign", "verify"), "private": ("sign",), "public": ("verify",)}
_USES: Mapping[Purpose, Mapping[str, tuple[str, ...]]] = {
    Purpose.SIGN: _SIGNS,
    Purpose.TLS: {"private": ("sign",), "public": ("verify",)},
    Purpose.KEK: {"secret": ("wrap", "unwrap"), "private": ("unwrap",), "public": ("wrap",)},
    Purpose.DATA: {"secret": ("encrypt", "decrypt"), "private": ("decrypt",), "public": ("encrypt",)},
    Purpose.JWT: _SIGNS,
    Purpose.CA: {"private": ("sign",), "public": ("verify",)},
    Purpose.HMAC: {"secret": ("sign", "verify")},
    Purpose.AGREE: {"private": ("derive",), "public": ()},
    Purpose.DERIVE: {"secret": ("derive",), "private": ("derive",)},
}
"""The uses that each purpose permits, by half."""
_KINDS: Mapping[Purpose, frozenset[KeyKind]] = {
    Purpose.SIGN: frozenset(KeyKind) - {KeyKind.X25519},
    Purpose.TLS: frozenset({KeyKind.RSA, KeyKind.EC, KeyKind.ED25519}),
    Purpose.KEK: frozenset({KeyKind.AES, KeyKind.RSA}),
    Purpose.DATA: frozenset({KeyKind.AES, KeyKind.RSA}),
    Purpose.JWT: frozenset({KeyKind.RSA, KeyKind.EC, KeyKind.ED25519, KeyKind.GENERIC}),
    Purpose.CA: PAIRED - {KeyKind.X25519},
    Purpose.HMAC: frozenset({KeyKind.GENERIC}),
    Purpose.AGREE: frozenset({KeyKind.EC, KeyKind.X25519}),
    Purpose.DERIVE: frozenset({KeyKind.AES, KeyKind.GENERIC, KeyKind.EC, KeyKind.X25519}),
}
"""The key types that fit each purpose."""
_DEFAULTS: Mapping[KeyKind, Purpose] = {
    KeyKind.AES: Purpose.DATA,
    KeyKind.GENERIC: Purpose.HMAC,
    KeyKind.X25519: Purpose.AGREE,
}
USES = ("encrypt", "decrypt", "sign", "verify", "wrap", "unwrap", "derive")
"""The attributes that permit a use."""
POSSIBLE_USES = {
    ObjectClass.SECRET: ("encrypt", "decrypt", "sign", "verify", "wrap", "unwrap", "derive"),
    ObjectClass.PRIVATE: ("decrypt", "sign", "unwrap", "derive"),
    ObjectClass.PUBLIC: ("encrypt", "verify", "wrap"),
}
"""The possible uses by object class."""
HALVES = {ObjectClass.SECRET: "secret", ObjectClass.PRIVATE: "private", ObjectClass.PUBLIC: "public"}
"""The name of a key's half, by object class."""
_NOT_FOR_PUBLIC_KEYS = ("sensitive", "extractable", "wrap_with_trusted")
_SETTABLE = (*USES, "private", "sensitive", "extractable", "wrap_with_trusted", "modifiable", "destroyable", "copyable")
"""The attributes for `--attr`. CKA_TRUSTED is missing, because only an admin can set it."""


def possible_uses(key_type: str, object_class: ObjectClass) -> tuple[str, ...]:
    """Return the uses that a key of this type can have: generic secrets and keys on curves neither encrypt nor wrap."""
    can_encrypt = key_type not in ("GENERIC", "EC", "EDWARDS", "ED25519", "ML-DSA")
    return tuple(use for use in POSSIBLE_USES[object_class] if can_encrypt or use in ("sign", "verify", "derive"))


def purposes_of(kind: KeyKind) -> tuple[Purpose, ...]:
    """Return the purposes that fit a key type, the default first.

    `derive` is left out, because it is one of the `USE_WORDS`, which are accepted but not offered.
    """
    default = _DEFAULTS.get(kind, Purpose.SIGN)
    return default, *(
        purpose for purpose in Purpose if kind in _KINDS[purpose] and purpose not in (default, *USE_WORDS)
    )


def attributes_for(
    kind: KeyKind, purpose: Purpose | None = None, named: Mapping[str, bool] | None = None
) -> dict[str, dict[str, bool]]:
    """Return the attributes of a new key, by half.

    The uses are those of the purpose. Without a purpose they are the key type's default, unless `named` has a use: then
    only the named uses are permitted.

    Raises UsageError if the purpose does not fit the key type, or an attribute names a half that the key lacks.

    Args:
        named: The attributes from `--attr`. `public.encrypt` sets one of the public key; a name without a prefix
            applies to the private or secret key.
    """
    if purpose is not None and kind not in _KINDS[purpose]:
        supported = ", ".join(sorted(_KINDS[purpose]))
        raise UsageError(
            f"cannot use an {kind} key for {purpose}", f"{purpose} supports {supported}", "choose another --for"
        )
    halves = ("private", "public") if kind in PAIRED else ("secret",)
    names_a_use = any(name.rpartition(".")[2] in USES for name in named or ())
    uses = {} if purpose is None and names_a_use else _USES[purpose or _DEFAULTS.get(kind, Purpose.SIGN)]
    attributes = {half: dict.fromkeys(uses.get(half, ()), True) for half in halves}
    for name, value in (named or {}).items():
        half, attribute = _half_and_attribute(name, halves)
        attributes[half][attribute] = value
    return attributes


def check_direction_word(kind: KeyKind, word: str | None) -> None:
    """Raise UsageError if the value of `--for` names one direction for a secret key, whose purposes have both."""
    purpose = USE_WORDS.get(word or "")
    if kind in PAIRED or purpose is None or purpose is Purpose.DERIVE:
        return
    both = " and ".join(_USES[purpose]["secret"])
    fix = f"to {both}, give --for {purpose}; to {word} only, give --attr {word}=true instead"
    raise UsageError(f"--for {word}", "for a secret key, it could mean one direction or both", fix)


def attributes_of_half(half: str, named: Mapping[str, bool]) -> dict[str, bool]:
    """Return the attributes of a half that is imported alone, each named as in `public.verify`.

    Names without a prefix apply to this half.

    Raises UsageError if an attribute belongs to the other half, or this half cannot have it.
    """
    attributes = {}
    for name, value in named.items():
        named_half, _, attribute = name.rpartition(".")
        if named_half not in ("", half):
            raise UsageError(
                f"--attr {name}",
                f"the imported key is a {half} key, not a {named_half} one",
                f"--attr {attribute}=BOOL",
            )
        if half == "public" and attribute in _NOT_FOR_PUBLIC_KEYS:
            raise UsageError(f"--attr {name}", "public keys do not have this attribute", "omit it")
        attributes[f"{half}.{attribute}"] = value
    return attributes


def check_extractable(named: Mapping[str, bool], *, extractable: bool) -> None:
    """Reject contradictory options.

    Raises:
        UsageError: Both `--extractable` and `--attr extractable=false` were given.
    """
    if extractable and named.get("extractable") is False:
        raise UsageError("--extractable", "it contradicts --attr extractable=false", "give only one of the two")


def with_secret_defaults(named: Mapping[str, bool], *, extractable: bool) -> dict[str, bool]:
    """Return the named attributes, with the defaults of a secret key for those that are missing."""
    attribute_names = {name.rpartition(".")[2] for name in named}
    defaults = {"sensitive": True, "extractable": extractable}
    return {**{name: value for name, value in defaults.items() if name not in attribute_names}, **named}


def attribute_warnings(named: Mapping[str, bool], keys: Iterable[Key]) -> Iterator[str]:
    """Warn about named attributes: values that the token did not apply, and keys that are not sensitive.

    Args:
        keys: The new objects as the token lists them; `attributes` has the names of those that are true.
    """
    for key in keys:
        object_class = key.identity.object_class
        for name, value in named.items() if object_class in HALVES else ():
            half, _, attribute = name.rpartition(".")
            # Skip what is meant for another half. A name without a prefix is for the private or secret key.
            if half != HALVES[object_class] and (half or object_class is ObjectClass.PUBLIC):
                continue
            if (attribute in key.attributes) is not value:
                setting = f"{attribute}={str(value).lower()}"
                yield f"{key.identity}: the PKCS#11 library did not apply {setting}"
            elif (attribute, value) == ("sensitive", False):
                yield f"{key.identity} is not sensitive: anyone with the user's PIN can read its value"


def parse_attributes(words: Iterable[str], also_settable: Collection[str] = ()) -> dict[str, bool]:
    """Parse `name=true` and `name=false`; a name may begin with its half, as in `public.verify`.

    Raises UsageError if the value is not a boolean, or the attribute cannot be set.

    Args:
        also_settable: Further attributes that this command can set, such as `trusted`.
    """
    attributes = {}
    for word in words:
        name, _, value = word.lower().partition("=")
        if value not in ("true", "false", "1", "0"):
            raise UsageError(f"--attr {word}", "the value must be true or false", f"--attr {name}=true")
        attribute = name.removeprefix("cka_").replace("-", "_").rpartition(".")[2]
        if attribute not in (*_SETTABLE, *also_settable):
            from difflib import get_close_matches

            similar = get_close_matches(attribute, _SETTABLE, 1)
            why = "this attribute cannot be set"
            if attribute == "trusted":
                why = "only an admin can set it, with key set once the key exists"
            raise UsageError(
                f"--attr {word}",
                why,
                f"did you mean {similar[0]}?" if similar else f"choose from: {', '.join(_SETTABLE)}",
            )
        attributes[name.removeprefix("cka_").replace("-", "_")] = value in ("true", "1")
    return attributes


def _half_and_attribute(name: str, halves: tuple[str, ...]) -> tuple[str, str]:
    """Return the half that an attribute belongs to, and its name."""
    half, _, attribute = name.rpartition(".")
    if half and half not in halves:
        raise UsageError(f"--attr {name}", f"the key pair has no {half} key", f"--attr {halves[0]}.{attribute}=true")
    return half or halves[0], attribute
