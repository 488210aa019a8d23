"""Checks around the creation of a key: its name must be free, and it must get no more rights than requested.

*Rights* are the boolean attributes that allow something, such as sign or extractable. Tokens ignore parts of a
template: NSS permits all uses of an unwrapped RSA key, and openCryptoki makes every unwrapped key extractable and not
sensitive. The services that generate, import, unwrap or copy keys therefore pass each new key to
`remove_excess_rights`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import AlreadyExists, Conflict, DeviceError
from hsmctl.connection import Connection
from hsmctl.key.creating.labels import LabelChecks
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.key.rules.labels import ANOTHER_LABEL, future_keys
from hsmctl.key.rules.rights import as_words, excess_rights, rights_of_spec
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.key import Identity, Key, KeySpec, ObjectClass
from hsmctl.token.rules.pkcs11_uri import uri_of
from hsmctl.token.rules.replica import Replica

_DO_NOT_USE_HINT = "do not use it; " + Command("key list", cluster=SAME_CLUSTER) + " shows it"


def remove_excess_rights(token: Token, key: Key, wanted: Mapping[str, object], *, delete: bool = True) -> Key:
    """Remove every right that the template `wanted` denies from a new key, and return the updated key.

    Raises Conflict if the token keeps such a right. The key is then deleted, unless `delete` is false.
    """
    # Templates of public keys do not name CKA_DERIVE. NSS sets it; it is harmless where it cannot be cleared.
    for name, value in excess_rights(key, {"derive": False, **wanted}).items():
        with suppress(DeviceError):
            key = token.objects.change(key, {name: value})
    if excess := excess_rights(key, wanted):
        what = f"{key.identity.object_class} {key.identity} has more permissions than requested"
        raise reject_new_key(token, key, what, f"the PKCS#11 library does not apply {as_words(excess)}", delete=delete)
    return key


def restrict_to_spec(token: Token, keys: Sequence[Key], spec: KeySpec, *, delete: bool = True) -> tuple[Key, ...]:
    """Remove the rights that `spec` denies from a generated key or pair, and return the updated keys.

    If one half of a pair keeps such a right, Conflict is raised, and with `delete` both halves are deleted.
    """
    narrowed_keys = list(keys)
    for index, key in enumerate(keys):
        try:
            narrowed_keys[index] = remove_excess_rights(
                token, key, rights_of_spec(spec, key.identity.object_class), delete=delete
            )
        except Conflict as error:
            if not delete:
                raise
            undeleted = [other for other in narrowed_keys if other is not key and not _try_delete(token, other)]
            if undeleted:
                why = f"{error.why}; the {undeleted[0].identity.object_class} of the pair still exists"
                raise Conflict(error.what, why, _DO_NOT_USE_HINT) from error
            raise
    return tuple(narrowed_keys)


def reject_new_key(token: Token, key: Key, what: str, why: str, hint: str = "", *, delete: bool = True) -> Conflict:
    """Delete a faulty new object if `delete` is set, and return an error that says whether it still exists."""
    if delete and _try_delete(token, key):
        return Conflict(what, f"{why}; the new object was deleted", hint or "use another cluster or token")
    return Conflict(what, f"{why}; the object still exists", _DO_NOT_USE_HINT)


def _try_delete(token: Token, key: Key) -> bool:
    try:
        token.objects.destroy(key)
    except DeviceError:
        return False
    return True


def check_name_is_free(
    connection: Connection,
    token: Token,
    replica: Replica,
    wanted: ImportOptions,
    object_class: ObjectClass,
    is_related: Callable[[Key], bool] = lambda _: False,
) -> None:
    """Raise Conflict if an unrelated object has the new object's label, or a key that is no other half has its id.

    Args:
        is_related: Tells whether a half or certificate of another class has the new object's public key.
    """
    if wanted.allow_duplicate:
        return
    search = KeySearch.for_token(token)

    def may_be_related(other: Key) -> bool:
        classes = {object_class, other.identity.object_class}
        return len(classes) == 2 and ObjectClass.SECRET not in classes

    holders = search.find_labels([wanted.label])
    fix: str = ANOTHER_LABEL
    if object_class is ObjectClass.CERTIFICATE:  # a renewed one has the id of its key, as the old one does
        for certificate in [key for key in holders if key.identity.object_class is object_class][:1]:
            rename = Command("key rename", uri_of(certificate.identity), Blank("OLD"), cluster=SAME_CLUSTER)
            fix += "; to renew that certificate, first rename it: " + rename
    else:
        holders = [key for key in holders if not (may_be_related(key) and is_related(key))]
        same_id = search.find_each([{"id": wanted.key_id}] if wanted.key_id else [])
        check_id_is_free(wanted.key_id, [key for key in same_id if not may_be_related(key)], replica)
    new = future_keys([Identity(object_class, wanted.key_id, wanted.label)])
    connection.use(LabelChecks).check(replica, new, holders, fix=fix)


def check_id_is_free(key_id: bytes, keys: Iterable[Key], replica: Replica) -> None:
    """Raise Conflict if one of `keys` has this id."""
    for key in keys:
        if key.identity.key_id == key_id:
            why = f"{replica.name} has {key.algorithm} {key.identity}"
            raise AlreadyExists(f"id {key_id.hex()} is already in use", why, "choose another, or use --allow-duplicate")
