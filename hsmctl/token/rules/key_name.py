"""Parses the name of a key as an operator types it, and picks the object that it means.

A name is a label, `id:HEX`, `fingerprint:HEX`, a key-reference of cloudhsm-cli, or a PKCS#11 URI. It must mean one pair
or one single key; if it matches unrelated keys, of whatever class, the command fails and lists them. Only then does the
class that the command needs decide: a private key to sign, a public key to verify. The name of one half of a pair also
stands for the other, if a command needs that. So does an *alias*: the label of a certificate whose private key has
none, as Java's keytool leaves it.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, NotFound, UsageError
from hsmctl.base.text_format import and_more, shell_word
from hsmctl.token.rules.key import CLASS_NUMBERS, LONGEST_LABEL, Key, ObjectClass, text
from hsmctl.token.rules.key_pairs import JoinedBy, KeyGroup, distinct_keys, group_of
from hsmctl.token.rules.key_purpose import HALVES
from hsmctl.token.rules.pkcs11_uri import SCHEME, Uri, exact_uris
from hsmctl.token.rules.whole_key import certificates_left, is_for_other_keys, whole_keys

_MOST_SHOWN = 5
"""Maximum number of matches in an error message."""
_LONGEST_NAME = 65_536


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyName:
    """The name of one object, as given on a command line."""

    text: str
    """The original text."""
    uri: Uri = field(default_factory=Uri)
    """The attributes that the name asks for. Every form of name is converted to a URI."""
    referenced: Key | None = None
    """The key that a key-reference was found to mean."""
    accepts_twin: bool = False
    """Whether `choose` takes the `twin`: PKCS#11 can still use the right key, or the command does not need that."""
    belong_to_others: Callable[[Sequence[Key]], bool] | None = field(default=None, compare=False)
    """Tells whether other crypto users own all of these keys. It is asked only if the name would be ambiguous."""

    @classmethod
    def parse(cls, text: str) -> KeyName:
        """Parse a name.

        Raises:
            UsageError: The name is empty, or its URI or hex value is invalid.
        """
        if not text or len(text) > _LONGEST_NAME:
            raise UsageError(
                "invalid key name", "the name is empty or too long", Command("key list", cluster=SAME_CLUSTER)
            )
        if text.startswith(SCHEME):
            return cls(text=text, uri=Uri.parse(text))
        if text.startswith("id:"):
            return cls(text=text, uri=Uri(key_id=_hex_after_prefix(text, "id:")))
        if text.startswith("fingerprint:"):
            return cls(text=text, uri=Uri(fingerprint=_hex_after_prefix(text, "fingerprint:").hex()))
        return cls(text=text, uri=Uri(label=text.encode(errors="surrogateescape")))

    @property
    def reference(self) -> str:
        """The text as a key-reference of cloudhsm-cli, if it could be one; otherwise empty."""
        match = re.fullmatch(r"(?:key-reference[=:])?0x([0-9a-f]{1,16})", self.text.lower())
        if match:
            return f"0x{match[1]:0>16}"
        return ""

    @property
    def twin(self) -> Key | None:
        """The key of a key-reference, if another key has its class, id, label and fingerprint; otherwise None."""
        return self.referenced if self.uri.is_shared else None

    @property
    def names_one_half(self) -> bool:
        """Whether the name is a URI with a type, which never stands for the other half of a pair."""
        return self.text.startswith(SCHEME) and self.uri.object_class is not None

    @property
    def may_be_alias(self) -> bool:
        """Whether the name asks for nothing but a label."""
        uri = self.uri
        return bool(uri.label) and uri.key_id is None and uri.object_class is None and not uri.fingerprint

    @property
    def template(self) -> Mapping[str, bytes | int]:
        """The attributes to search the token for. Empty values are left out, because tokens differ on them."""
        values = {"label": self.uri.label, "id": self.uri.key_id}
        template: dict[str, bytes | int] = {name: value for name, value in values.items() if value}
        if self.uri.object_class is not None:
            template["class"] = CLASS_NUMBERS[self.uri.object_class]
        return template

    def fits(self, key: Key) -> bool:
        """Return whether the name matches this object.

        Label, id and class must be equal as far as the name has them. If it has a fingerprint, that must be the start
        of the key's own, which is in `key.material`.
        """
        if self.referenced and key.reference:
            return key.reference == self.reference
        identity = key.identity
        pairs = (
            (self.uri.label, identity.label),
            (self.uri.key_id, identity.key_id),
            (self.uri.object_class, identity.object_class),
        )
        is_match = all(expected is None or expected == actual for expected, actual in pairs)
        return is_match and self.uri.fits_fingerprint(key.material)


class KeyPart(Enum):
    """The part of a key that a change needs. Of several parts with the same name, it gets the private key."""

    NAMED = auto()
    """The object that has the name itself; for an alias, the certificate."""
    HALF = auto()
    """The same, but for an alias the private key."""
    PRIVATE = auto()
    """The private key, for the name of its public key too."""


class NoSuchKey(NotFound):
    """The user sees no usable key of this name. On a cluster, another crypto user may have one."""

    def __init__(self, what: str, why: str, hint: str, *, name: KeyName) -> None:
        super().__init__(what, why, hint)
        self.name = name


class AmbiguousName(Conflict):
    """A name matches several objects, `keys`. The error gives a name for each."""

    def __init__(self, name: KeyName, keys: Sequence[Key]) -> None:
        uri_for = exact_uris(keys)
        shown = keys[:_MOST_SHOWN]
        if all(key.reference for key in shown):
            names = [f"{key.reference} ({key.algorithm} {key.identity.object_class})" for key in shown]
            hint = "specify one of them by its key-reference"
        else:
            names = list(map(uri_for, shown))
            hint = "specify one of them by its URI"
        rest = f" {and_more(len(keys) - _MOST_SHOWN)}" if len(keys) > _MOST_SHOWN else ""
        super().__init__(f"{len(keys)} objects match {name.text}", ", ".join(names) + rest, hint)
        self.name = name
        self.keys = keys


def choose(name: KeyName, keys: Sequence[Key], classes: Sequence[ObjectClass] = (), where: str = "") -> Key:
    """Find the pair or single key among `keys` that a name means, and return its object of the best class.

    A URI that `is_shared` stands for one of several indistinguishable objects, and is refused unless the name
    `accepts_twin`.

    Raises NoSuchKey if nothing matches or has a usable class, and AmbiguousName if unrelated objects match.

    Args:
        classes: The usable classes, the best first; empty for any.
        where: The name of the HSM or token, for the message.
    """
    matches = [key for key in keys if name.fits(key)]
    if not matches:
        where = where or "this cluster or token"
        why = f"no such key is visible to this user on {where}"
        if name.reference:
            why = f"no key on {where} has this label, and key-references cannot be looked up here"
        raise NoSuchKey(f"no key {name.text}", why, _not_found_hint(name), name=name)
    if name.accepts_twin and name.twin and name.twin in matches:
        matches = [name.twin]
    elif name.uri.is_shared:
        why = "several objects had this class, id, label and fingerprint when this URI was printed"
        if name.referenced:
            why = "PKCS#11 cannot tell it from another key, so it needs a label of its own"
        raise Conflict(
            f"{name.text} is ambiguous", why, Command("key rename", name.text, Blank("NEW"), cluster=SAME_CLUSTER)
        )
    matches += aliased_keys(name, keys)
    matched_keys = [key for key in matches if key.identity.object_class in HALVES]
    candidates = [key for key in matches if key.identity.object_class not in HALVES]
    if ObjectClass.CERTIFICATE in classes:  # a cluster shows those of all users, and labels are reused
        candidates = [key for key in candidates if not is_for_other_keys(key, matched_keys, keys)]
    # A command that wants a certificate above all, and finds one, does not depend on the keys of that name.
    if matched_keys and not (classes and _of_best_class(candidates, classes[:1])):
        group = _only_group(name, matched_keys, classes)
        if needs_other_half(name, matches, classes):
            group = group_of(group.key, keys)
        candidates += _usable_halves(group, classes)
    usable = _of_best_class(candidates, classes) if classes else candidates
    if not usable:
        actual_classes = ", ".join(sorted({str(key.identity.object_class) for key in candidates}))
        raise NoSuchKey(
            f"cannot use {name.text}", f"it is a {actual_classes}", f"name a {' or a '.join(classes)}", name=name
        )
    if len(usable) > 1 and classes and usable[0].is_certificate:
        usable = [key for key in certificates_left(matched_keys, keys) if key in usable] or usable
    if len(usable) > 1:
        raise AmbiguousName(name, usable)
    if name.referenced and name.fits(usable[0]):
        return replace(usable[0], reference=name.reference)
    return usable[0]


def choose_part(name: KeyName, keys: Sequence[Key], part: KeyPart) -> Key:
    """Return the object that a change acts on. A URI with a type means exactly the object that it names."""
    name = replace(name, accepts_twin=False)  # a step finds its key again by name and fingerprint
    matches = [key for key in keys if name.fits(key)]
    if aliased_keys(name, keys):
        is_literal = part is KeyPart.NAMED
    else:
        is_literal = name.uri.object_class is not None or len(matches) == 1
    if not is_literal:
        return choose(name, keys, (ObjectClass.SECRET, ObjectClass.PRIVATE))
    key = choose(name, matches)
    if part is KeyPart.PRIVATE and not name.names_one_half:
        return group_of(key, keys).key if key.identity.object_class is ObjectClass.PUBLIC else key
    return key


def aliased_keys(name: KeyName, keys: Sequence[Key]) -> list[Key]:
    """Return the private keys that have this name as their alias."""
    if not (name.may_be_alias and any(key.is_certificate and name.fits(key) for key in keys)):
        return []
    return [whole.key for whole in whole_keys(keys) if any(map(name.fits, whole.aliases))]


def _only_group(name: KeyName, keys: Sequence[Key], classes: Sequence[ObjectClass]) -> KeyGroup:
    """Return the one pair or single key that `keys` are, or raise AmbiguousName.

    A crypto user sees the public keys of all others, and cannot rename them. So they do not count if the command takes
    a private or secret key.
    """
    groups = distinct_keys(keys)
    if len(groups) == 1:
        return groups[0]
    lone_public_keys = [group.key for group in groups if group.key.identity.object_class is ObjectClass.PUBLIC]
    remaining = [group for group in groups if group.key not in lone_public_keys]
    takes_remaining = len(remaining) == 1 and _of_best_class(keys, classes) == [remaining[0].key]
    if takes_remaining and name.belong_to_others and name.belong_to_others(lone_public_keys):
        return remaining[0]
    raise AmbiguousName(name, keys)


def _of_best_class(keys: Sequence[Key], classes: Sequence[ObjectClass]) -> list[Key]:
    for object_class in classes:
        if best := [key for key in keys if key.identity.object_class is object_class]:
            return best
    return []


def _usable_halves(group: KeyGroup, classes: Sequence[ObjectClass]) -> tuple[Key, ...]:
    """Return the keys of a group that a command may take.

    Some tokens show no value of a private key on a curve, and a label alone does not prove a pair. A command that can
    take the private key then gets only that, and finds the public key with a test signature.
    """
    can_prove = group.key.curve and "sign" in group.key.attributes
    if group.joined_by is JoinedBy.LABEL and can_prove and ObjectClass.PRIVATE in classes:
        return (group.key,)
    return group.key, *group.public


def unique_label(key: Key, keys: Sequence[Key]) -> str:
    """Return the key's label if it can be typed and names only this key among `keys`; otherwise empty.

    A private key may share it with a public key and a certificate that have its id.
    """
    identity = key.identity
    label = identity.label.decode(errors="surrogateescape")
    is_typable = label.isprintable() and 0 < len(identity.label) <= LONGEST_LABEL
    if not is_typable or label.startswith((SCHEME, "id:", "fingerprint:", "-")) or KeyName(text=label).reference:
        return ""
    namesakes = [other.identity for other in keys if other.identity.label == identity.label]
    allowed = {identity}
    if identity.object_class is ObjectClass.PRIVATE:
        allowed |= {identity._replace(object_class=other) for other in (ObjectClass.PUBLIC, ObjectClass.CERTIFICATE)}
    if len(set(namesakes)) == len(namesakes) and allowed.issuperset(namesakes):
        return label
    return ""


def ambiguous_labels(keys: Iterable[Key]) -> set[bytes]:
    """Return the labels that identify no key: the empty one, and those that unrelated keys share."""
    namesakes: dict[bytes, list[Key]] = {}
    for key in keys:
        namesakes.setdefault(key.identity.label, []).append(key)
    return {b"", *(label for label, group in namesakes.items() if group[1:] and distinct_keys(group)[1:])}


def name_with_reference(label: str, reference: str) -> str:
    """Return `label (reference)`, or whichever of the two there is."""
    return f"{label} ({reference})" if label and reference else label or reference


def name_in_result(name: str) -> str:
    """Return the name to show for a key in a command's result. A URI is shortened to its label."""
    if name.startswith(SCHEME) and (label := Uri.parse(name).label):
        return text(label)
    return name


def needs_other_half(name: KeyName, fitting: Sequence[Key], classes: Sequence[ObjectClass]) -> bool:
    """Return whether the name matches just one half of a pair, and only the other half is usable.

    Args:
        fitting: The objects that the name matches.
    """
    fitting = [key for key in fitting if key.identity.object_class in HALVES]
    if len(fitting) != 1 or name.names_one_half:
        return False
    halves = {ObjectClass.PRIVATE, ObjectClass.PUBLIC}
    matched_class = fitting[0].identity.object_class
    return matched_class in halves and halves.intersection(classes) == halves - {matched_class}


def _not_found_hint(name: KeyName) -> str:
    """Return the hint for a name that matches nothing.

    Other programs write ids in hex digits, which a label or a URI would take as characters.
    """
    if name.text.startswith(SCHEME):
        if key_id := _parse_id((name.uri.key_id or b"").decode("ascii", "replace")):
            return "if the id is hexadecimal, write " + shell_word(replace(name.uri, key_id=key_id))
    elif not name.reference and (key_id := _parse_id(name.text.lower().removeprefix("id="))):
        return f"if this is an id, write id:{key_id.hex()}; to see all keys: " + Command(
            "key list", cluster=SAME_CLUSTER
        )
    return Command("key list", cluster=SAME_CLUSTER)


def _parse_id(text: str) -> bytes:
    """Return the id that is written as `7331`, `0x7331`, `73:31` or `%73%31`; empty for other text."""
    try:
        return _from_hex(text)
    except ValueError:
        return b""


def _from_hex(text: str) -> bytes:
    return bytes.fromhex(re.sub("[:%]", " ", text.lower().removeprefix("0x")))


def _hex_after_prefix(text: str, prefix: str) -> bytes:
    try:
        value = _from_hex(text.removeprefix(prefix))
    except ValueError:
        raise UsageError(f"invalid key name {text}", "it is not hexadecimal", f"such as {prefix}0a01") from None
    if not value:
        listing = Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"})
        raise UsageError(f"invalid key name {text}", f"the {prefix.removesuffix(':')} is empty", listing)
    return value
