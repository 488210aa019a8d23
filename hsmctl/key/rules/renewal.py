"""Decides which stored certificate a renewal replaces, and words the one recipe for a renewal.

Java finds a key's certificate by the key's id, and takes its label as the alias. Of two it takes either. So the new
certificate gets the label and id of the old one, which is then deleted.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from hsmctl.base.command import SAME_CLUSTER, Blank, Command, OptionValue, join_text
from hsmctl.base.errors import Conflict, NotFound
from hsmctl.token.rules.key import Identity, Key, ObjectClass, text
from hsmctl.token.rules.key_record import key_inputs
from hsmctl.token.rules.pkcs11_uri import exact_uris
from hsmctl.token.rules.stored_certificate import certified_fingerprint

RENAME_RECORD = "key-renamed"
_FILE = Blank("FILE")
type _Renames = Sequence[Mapping[str, Any]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Replacement:
    """What a renewal does to a key's certificates."""

    identity: Identity
    """The label and id of the new certificate."""
    old: Key | None = None
    """The certificate to delete; None if an earlier run has done that."""
    strays: tuple[Key, ...] = ()
    """Copies of the new certificate with the same id under other labels, which are deleted too."""


def renewal_command(key: str, file: str = _FILE, options: Mapping[str, OptionValue] | None = None) -> Command:
    """Return the command that renews the certificate of the key with this name."""
    return Command(
        "key cert import", file, cluster=SAME_CLUSTER, options={"--key": key, "--replace": True, **(options or {})}
    )


def name_for_renewal(part: Key) -> str:
    """Return a name for `--key` that is still right after the renewal, given the key or its certificate."""
    _, key_id, label = part.identity
    if key_id:
        return f"id:{key_id.hex()}"
    return text(label) or exact_uris([part])(part)


def choose_replacement(
    key: Key, certificates: Sequence[Key], named: Sequence[Key] | None, der: bytes, renames: _Renames
) -> Replacement:
    """Decide how the certificate `der` takes the place of one of the key's stored `certificates`.

    Raises Conflict if there is none to replace, or if there are several and not exactly one is named.

    Args:
        named: The certificates that the operator has named; None if only the key was named.
        renames: The journal's records of the kind `RENAME_RECORD`.
    """
    copies = [certificate for certificate in certificates if certificate.der == der]
    earlier = [certificate for certificate in certificates if certificate.der != der]
    if copies and not earlier:
        return Replacement(identity=copies[0].identity)
    if not certificates:
        store = Command("key cert import", _FILE, cluster=SAME_CLUSTER, options={"--key": name_for_renewal(key)})
        raise NotFound("there is no certificate to replace", f"none is stored for the key {key.title}", store)
    chosen = certificates if named is None else named
    candidates = [certificate for certificate in earlier if certificate in chosen]
    if len(candidates) > 1 or len({certificate.identity for certificate in chosen}) > 1 or not (candidates or copies):
        labels = ", ".join(sorted(certificate.title for certificate in certificates))
        commands = (_command_for(old, certificates) for old in earlier)
        why = f"the key {key.title} has: {labels}"
        raise Conflict("cannot choose the certificate to replace", why, "name it: " + join_text("; or ", commands))
    if not candidates:
        return Replacement(identity=min(copies, key=lambda copy: copy not in chosen).identity)
    (old,) = candidates
    key_id = old.identity.key_id
    with_id = [copy for copy in copies if key_id and copy.identity.key_id == key_id]
    identity = _kept_identity(old, with_id, renames)
    return Replacement(identity=identity, old=old, strays=tuple(copy for copy in with_id if copy.identity != identity))


def doubled_id_warnings(
    new: Key, with_id: Sequence[Key], renames: _Renames, file: str, options: Mapping[str, OptionValue]
) -> Iterator[str]:
    """Warn of each other certificate that has the id of a key and of its `new` certificate.

    Args:
        with_id: The token's objects that have that id.
        options: What `key cert import` needs to read the file.
    """
    keys = [key for key in with_id if key.identity.object_class in (ObjectClass.PRIVATE, ObjectClass.PUBLIC)]
    certificates = [key for key in with_id if key.is_certificate]
    for old in certificates if keys else ():
        if (old.identity, old.der) == (new.identity, new.der):
            continue
        risk = (
            f"the certificates {old.title} and {new.title} have the same id, so Java can use either, or lose the alias"
        )
        if old.identity == new.identity:
            risk = f"two certificates {new.title} have the same id, so Java can use either, or lose the alias"
        if old.der == new.der or certified_fingerprint(old) != certified_fingerprint(new):
            surplus = new if old.der == new.der else old
            delete = Command("key delete", exact_uris(with_id)(surplus), cluster=SAME_CLUSTER)
            yield f"{risk}; to keep one, run: " + delete
        else:
            name = _kept_identity(old, [new], renames)
            yield f"{risk}; to keep only the new one, as {name}, run: " + _command_for(old, certificates, file, options)
            # Another tool may have moved the old one aside. keytool gives a key no label, and its alias as the id.
            if name != new.identity and new.identity.label in (keys[0].identity.label, keys[0].identity.key_id):
                yield f"if programs know the certificate as {new.title} and not as {old.title}, only delete the old one"


def _kept_identity(old: Key, copies: Sequence[Key], renames: _Renames) -> Identity:
    """Return the old certificate's name, unless it was renamed to make room for one of the new one's `copies`."""
    now = key_inputs(old)
    own_renames = (record for record in renames if all(record.get(f"to_{name}") == now[name] for name in now))
    earlier_labels = {record.get("label") for record in own_renames}
    return next((copy.identity for copy in copies if copy.identity.label.hex() in earlier_labels), old.identity)


def _command_for(
    old: Key, certificates: Sequence[Key], file: str = _FILE, options: Mapping[str, OptionValue] | None = None
) -> Command:
    """Return the renewal that replaces exactly `old` among a key's certificates."""
    label = old.identity.label
    if label and sum(certificate.identity.label == label for certificate in certificates) == 1:
        return renewal_command(name_for_renewal(old), file, {"--label": text(label), **(options or {})})
    return renewal_command(exact_uris(certificates)(old), file, options)
