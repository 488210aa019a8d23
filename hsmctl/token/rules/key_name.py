"""Key names on a command line: a label, `id:HEX`, `fingerprint:HEX`, a key-reference, or a PKCS#11 URI.

A name must match exactly one object. If several match, the class that the command needs decides (a private key to sign,
a public key to verify); otherwise the command fails and lists them. The name of one half of a pair also stands for the
other, if a command needs that.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.text_format import shell_word
from hsmctl.token.rules.key import CLASS_NUMBERS, LONGEST_LABEL, Key, ObjectClass, text
from hsmctl.token.rules.key_pairs import group_of
from hsmctl.token.rules.pkcs11_uri import SCHEME, Uri, exact_uris

_SHOWN = 5
"""Maximum number of matches in an error message."""
_LONGEST = 65_536


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyName:
    """The name of one object, as given on a command line."""

    text: str
    """The original text."""
    uri: Uri = field(default_factory=Uri)

    @classmethod
    def parse(cls, text: str) -> KeyName:
        """Parse a name.

        Raises:
            UsageError: The name is empty, or its URI or hex value is invalid.
        """
        if not text or len(text) > _LONGEST:
            raise UsageError(
                "invalid key name", "the name is empty or too long", Command("key list", cluster=SAME_CLUSTER)
            )
        if text.startswith(SCHEME):
            return cls(text=text, uri=Uri.parse(text))
        if text.startswith("id:"):
            return cls(text=text, uri=Uri(key_id=_hex(text, "id:")))
        if text.startswith("fingerprint:"):
            if not (digest := _hex(text, "fingerprint:")):
                raise UsageError(
                    f"invalid key name {text}",
                    "the fingerprint is empty",
                    Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"}),
                )
            return cls(text=text, uri=Uri(fingerprint=digest.hex()))
        return cls(text=text, uri=Uri(label=text.encode(errors="surrogateescape")))

    @property
    def reference(self) -> str:
        """The key-reference that the text may be, as cloudhsm-cli prints it; else empty."""
        found = re.fullmatch(r"(?:key-reference[=:])?0x([0-9a-f]{1,16})", self.text.lower())
        if found:
            return f"0x{found[1]:0>16}"
        return ""

    @property
    def names_one_half(self) -> bool:
        """Whether it is a URI with a type, which never stands for the other half of a pair."""
        return self.text.startswith(SCHEME) and self.uri.object_class is not None

    @property
    def template(self) -> Mapping[str, bytes | int]:
        """The attributes that the token can search for; tokens differ in whether an object has an empty one."""
        wanted = {"label": self.uri.label, "id": self.uri.key_id}
        found: dict[str, bytes | int] = {name: value for name, value in wanted.items() if value}
        if self.uri.object_class is not None:
            found["class"] = CLASS_NUMBERS[self.uri.object_class]
        return found

    def fits(self, key: Key) -> bool:
        """Whether the name matches this object."""
        identity = key.identity
        wanted = (
            (self.uri.label, identity.label),
            (self.uri.key_id, identity.key_id),
            (self.uri.object_class, identity.object_class),
        )
        same = all(want is None or want == has for want, has in wanted)
        return same and self.uri.fits_fingerprint(key.material)


class NoSuchKey(Conflict):
    """The user sees no usable key of this name. On a cluster, another crypto user may have one."""

    def __init__(self, what: str, why: str, hint: str, *, name: KeyName) -> None:
        super().__init__(what, why, hint)
        self.name = name


def choose(name: KeyName, keys: Sequence[Key], classes: Sequence[ObjectClass] = (), where: str = "") -> Key:
    """The one object that a name matches; of several, the one with the best class.

    Args:
        name: the name.
        keys: the objects to choose from.
        classes: the usable classes, the best first; empty for any.
        where: the replica's name, for the message.

    Raises:
        NoSuchKey: No object matches, or none has a usable class.
        Conflict: Several match.
    """
    fitting = [key for key in keys if name.fits(key)]
    if not fitting:
        where = where or "this cluster or token"
        why = f"no such key is visible to this user on {where}"
        if name.reference:
            why = f"no key on {where} has this label, and key-references cannot be looked up here"
        raise NoSuchKey(f"no key {name.text}", why, _how_to_find(name), name=name)
    if needs_other_half(name, fitting, classes):
        key, public, _ = group_of(fitting[0], keys)
        fitting = [key, *public]
    if name.uri.is_shared:
        why = "several objects had this class, id, label and fingerprint when this URI was printed"
        raise Conflict(
            f"{name.text} is ambiguous", why, Command("key rename", name.text, Blank("NEW"), cluster=SAME_CLUSTER)
        )
    serving = [key for key in fitting if key.identity.object_class in classes] if classes else fitting
    for wanted in classes:
        best = [key for key in serving if key.identity.object_class is wanted]
        if best:
            serving = best
            break
    if not serving:
        has = ", ".join(sorted({str(key.identity.object_class) for key in fitting}))
        raise NoSuchKey(f"cannot use {name.text}", f"it is a {has}", f"name a {' or a '.join(classes)}", name=name)
    if len(serving) > 1:
        raise Conflict(
            f"{len(serving)} objects match {name.text}", _candidates(serving), "specify one of them by its URI"
        )
    return serving[0]


def label_naming(key: Key, keys: Sequence[Key]) -> str:
    """The key's label, if every command would take it for this one of the keys; else empty.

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


def name_in_result(name: str) -> str:
    """How the text of a result calls the key that a command has used: a URI by its label, if it has one."""
    if name.startswith(SCHEME) and (label := Uri.parse(name).label):
        return text(label)
    return name


def needs_other_half(name: KeyName, fitting: Sequence[Key], classes: Sequence[ObjectClass]) -> bool:
    """Whether a name matches only one half of a pair, and only the other is usable."""
    if len(fitting) != 1 or name.names_one_half:
        return False
    halves = {ObjectClass.PRIVATE, ObjectClass.PUBLIC}
    has = fitting[0].identity.object_class
    return has in halves and halves.intersection(classes) == halves - {has}


def _how_to_find(name: KeyName) -> str:
    """The next step if nothing matches. Other programs write ids in hex digits, which a URI reads as characters."""
    if name.text.startswith(SCHEME):
        if key_id := _written_id((name.uri.key_id or b"").decode("ascii", "replace")):
            return f"if the id is hexadecimal, write {shell_word(replace(name.uri, key_id=key_id))}"
    elif not name.reference and (key_id := _written_id(name.text.lower().removeprefix("id="))):
        return f"if this is an id, write id:{key_id.hex()}; to see all keys: " + Command(
            "key list", cluster=SAME_CLUSTER
        )
    return Command("key list", cluster=SAME_CLUSTER)


def _written_id(text: str) -> bytes:
    """The id in `7331`, `0x7331`, `73:31` or `%73%31`; empty for other text."""
    try:
        return _from_hex(text)
    except ValueError:
        return b""


def _from_hex(text: str) -> bytes:
    return bytes.fromhex(re.sub("[:%]", " ", text.lower().removeprefix("0x")))


def _candidates(keys: Sequence[Key]) -> str:
    """The matching objects, each by a URI that matches only this one, if its fingerprint is known."""
    uris = list(map(exact_uris(keys), keys))
    rest = f" and {len(uris) - _SHOWN} more" if len(uris) > _SHOWN else ""
    return ", ".join(uris[:_SHOWN]) + rest


def _hex(text: str, prefix: str) -> bytes:
    try:
        return _from_hex(text.removeprefix(prefix))
    except ValueError:
        raise UsageError(f"invalid key name {text}", "it is not hexadecimal", f"such as {prefix}0a01") from None
