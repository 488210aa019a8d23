"""Makes sure that a new key has no more rights than requested.

*Rights* are the boolean attributes that allow something, such as sign or extractable. Tokens ignore parts of a
template: NSS permits all uses of an unwrapped RSA key, and openCryptoki makes every unwrapped key extractable and not
sensitive.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, DeviceError
from hsmctl.key.rules.rights import as_words, excess_rights, rights_of_spec
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import Constraints, Key, KeySpec
from hsmctl.token.rules.key_purpose import HALVES

_DO_NOT_USE_HINT = "do not use it; " + Command("key list", cluster=SAME_CLUSTER) + " shows it"


def remove_excess_rights(
    token: Token, key: Key, wanted: Mapping[str, object], *, delete: bool = True, optional: Collection[str] = ()
) -> Key:
    """Remove every right that the template `wanted` denies from a new key, and return the updated key.

    Raises Conflict if the token keeps such a right. The key is then deleted, unless `delete` is false. The
    attributes in `optional` are set if possible, and left for the caller to check.
    """
    # Templates of public keys do not name CKA_DERIVE. NSS sets it; it is harmless where it cannot be cleared.
    for name, value in excess_rights(key, {"derive": False, **wanted}).items():
        with suppress(DeviceError):
            key = token.objects.change(key, {name: value})
    if excess := excess_rights(key, {name: value for name, value in wanted.items() if name not in optional}):
        what = f"{key.identity.object_class} {key.identity} has more permissions than requested"
        raise reject_new_key(token, key, what, f"the PKCS#11 library does not apply {as_words(excess)}", delete=delete)
    return key


def missing_constraints(token: Token, key: Key, wanted: Constraints) -> list[str]:
    """Return the names of the `wanted` constraints that a key does not have exactly."""
    present = token.objects.constraints(key) if wanted else {}
    return [name for name, value in wanted.items() if present.get(name) != value]


def restrict_to_spec(token: Token, keys: Sequence[Key], spec: KeySpec, *, delete: bool = True) -> tuple[Key, ...]:
    """Remove the rights that `spec` denies from a generated key or pair, and return the updated keys.

    If one half of a pair keeps such a right, Conflict is raised, and with `delete` both halves are deleted.
    """
    narrowed_keys = list(keys)
    for index, key in enumerate(keys):
        try:
            if missing := missing_constraints(token, key, spec.constraints.get(HALVES[key.identity.object_class], {})):
                what = f"{key.identity.object_class} {key.identity} has more permissions than requested"
                why = f"the PKCS#11 library does not apply {', '.join(missing)}"
                raise reject_new_key(token, key, what, why, delete=delete)
            narrowed_keys[index] = remove_excess_rights(
                token, key, rights_of_spec(spec, key.identity.object_class), delete=delete
            )
        except Conflict as error:
            if not delete:
                raise
            undeleted = [other for other in narrowed_keys if other is not key and not try_delete(token, other)]
            if undeleted:
                why = f"{error.why}; the {undeleted[0].identity.object_class} of the pair still exists"
                raise Conflict(error.what, why, _DO_NOT_USE_HINT) from error
            raise
    return tuple(narrowed_keys)


def reject_new_key(token: Token, key: Key, what: str, why: str, hint: str = "", *, delete: bool = True) -> Conflict:
    """Delete a faulty new object if `delete` is set, and return an error that says whether it still exists."""
    if delete and try_delete(token, key):
        return Conflict(what, f"{why}; the new object was deleted", hint or "use another cluster or token")
    return Conflict(what, f"{why}; the object still exists", _DO_NOT_USE_HINT)


def try_delete(token: Token, key: Key) -> bool:
    """Delete an object that this command has just created, and return whether the token did so."""
    try:
        token.objects.destroy(key)
    except DeviceError:
        return False
    return True
