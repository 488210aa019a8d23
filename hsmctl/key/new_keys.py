"""Checks around the creation of a key: its name must be free, and it must get no more rights than requested.

*Rights* are the boolean attributes that allow something, such as sign or extractable. Tokens ignore parts of a
template: NSS permits all uses of an unwrapped RSA key, and openCryptoki makes every unwrapped key extractable and not
sensitive. The services that generate, import, unwrap or copy keys therefore pass each new key to
`remove_excess_rights`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, DeviceError
from hsmctl.connection import Connection
from hsmctl.key.labels import LabelChecks
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.key.rules.rights import as_words, excess_rights, rights_of_spec
from hsmctl.token.io.agent_tokens import Token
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
    connection: Connection, token: Token, replica: Replica, wanted: ImportOptions, object_class: ObjectClass
) -> None:
    """Reject a label or id that another object of the same class has: the two could not be told apart.

    Raises Conflict if the label or id is in use, or if a key that is missing on some HSMs has the label.
    """
    if wanted.allow_duplicate:
        return
    # A renewed certificate has the id of its key, as the old one does.
    unique_id = b"" if object_class is ObjectClass.CERTIFICATE else wanted.key_id
    for attribute, value in (("label", wanted.label), ("id", unique_id)):
        if not value:
            continue
        for key in token.objects.find({attribute: value}):
            if key.identity.object_class is object_class:
                name = value.hex() if attribute == "id" else str(key.identity)
                fix = "choose another"
                if wanted.offers_duplicate:
                    fix += ", or use --allow-duplicate"
                if object_class is ObjectClass.CERTIFICATE:
                    rename = Command("key rename", uri_of(key.identity), Blank("OLD"), cluster=SAME_CLUSTER)
                    fix += "; to renew that certificate, first rename it: " + rename
                why = f"{replica.name} has {key.algorithm} {key.identity}"
                raise Conflict(f"{attribute} {name} is already in use", why, fix)
    connection.use(LabelChecks).check(replica, [Identity(object_class, wanted.key_id, wanted.label)])
