"""Handles the key requests that the emulated cloudhsm-cli sends to one emulated HSM.

`connection.py` finds the handler in `OPERATIONS`, and calls it with the HSM, the connection's login and the request's
JSON arguments. A handler returns the JSON answer or raises Refused with cloudhsm-cli's message. Permissions follow the
user guide (cloudhsm_cli-key and its pages).

The HSM stores its keys in SoftHSM. The handlers edit SoftHSM's object files directly, through `hsm.node.keyring`. So
they hold `hsm.node.lock`, which keeps SoftHSM out, and call `force_rescan` after a change to make it read the files
again. Requests identify a key by its key reference; inside the HSM, its `name` is that of its object file.
"""

import base64
import hashlib
from collections.abc import Iterator, Mapping
from itertools import batched
from typing import Any

from hsmctl.agent.inventory import Refused
from hsmctl.lab.hsm import key_attributes, key_use
from hsmctl.lab.hsm.administration import Administration, ClientLogin
from hsmctl.lab.hsm.hash_strength import checks_hash_strength
from hsmctl.lab.hsm.key_quorum import MANAGEMENT, USAGE, KeyQuorum
from hsmctl.lab.hsm.keyring import HsmKey
from hsmctl.lab.hsm.object_file import StoredObject, parse_complete, serialize
from hsmctl.lab.hsm.quorum import GuardedKey
from hsmctl.lab.hsm.softhsm import write_object
from hsmctl.lab.hsm.user import UserRole
from hsmctl.lab.hsm.user_requests import USERS, Answer, Arguments, Operation

BATCH = 500
"""The number of keys in one message of a listing."""
_INDEXED = ("label", "id", "check-value")
_MAX_SHARED_USERS = 7
_CRYPTO_USERS = frozenset({UserRole.CRYPTO_USER})
_ONE_WAY = {"extractable": "true", "modifiable": "true", "wrap-with-trusted": "false"}
"""For each attribute that can change in one direction only, the value that it cannot be set to."""
_READ_ONLY_ATTRIBUTES = (
    "key-type",
    "class",
    "check-value",
    "token",
    "private",
    "sensitive",
    "always-sensitive",
    "never-extractable",
    "local",
)


def listing(hsm: Administration, client: ClientLogin, args: Arguments) -> Iterator[Mapping[str, object]]:
    """Yield the keys that the logged-in user can see, in batches; an empty batch ends the listing.

    An admin sees all keys. A crypto user sees public keys, and those that the user owns or that are shared with the
    user.

    Args:
        args: `having` holds search criteria (see `_keys_having`). Without it, `references` can list the wanted keys.
            `full` asks for all attributes instead of only the label.
    """
    with hsm.node.lock:
        if args.get("having"):
            matching_keys = [
                key for key in _keys_having(hsm, args["having"]) if key.is_visible_to(_visibility_user(client))
            ]
        else:
            keys = hsm.node.listing.by_reference(_visibility_user(client))
            references = keys if args.get("references") is None else args["references"]
            matching_keys = [keys[reference] for reference in references if reference in keys]
    for batch in batched(matching_keys, BATCH):
        yield {"keys": [_key_document(hsm, key, full=bool(args.get("full"))) for key in batch]}
    yield {"keys": []}


def _keys_having(hsm: Administration, having: Mapping[str, Any]) -> Iterator[HsmKey]:
    """Find the keys of all users that match `having`.

    It has either `references`, or any of `label`, `id` and `check-value` in hex.
    """
    names = hsm.node.names
    label, key_id, check_value = (bytes.fromhex(having[name]) if name in having else None for name in _INDEXED)

    def objects_of(user: str) -> list[tuple[str, StoredObject]]:
        if "references" in having:
            matches = names.with_references(user, having["references"])
        else:
            matches = names.find(user, label=label, key_id=key_id, check_value=check_value)
        return [(named.file_name, named.stored) for named in matches]

    return hsm.node.keyring.keys_among(objects_of)


def _digest(hsm: Administration, _: ClientLogin, args: Arguments) -> Answer:
    """Return a digest of the stored keys, by which a client finds HSMs that list the same ones.

    `args["continued"]` marks a later page of a listing, for which a cached digest may be used without checking every
    file.
    """
    with hsm.node.lock:
        return {"digest": hsm.node.listing.digest(continued=bool(args.get("continued")))}


def _visibility_user(client: ClientLogin) -> str | None:
    """Return the user whose keys are visible; None (all keys) for an admin."""
    return None if client.role is UserRole.ADMIN else client.user


def _key_document(hsm: Administration, key: HsmKey, *, full: bool) -> dict[str, object]:
    """Describe a key for a listing: with `full` all attributes and quorum values, otherwise the label."""
    token_key = hsm.node.keyring.token_key
    if full:
        attributes: Mapping[str, object] = key_attributes.attributes(key.stored, token_key)
    else:
        attributes = {"label": key_attributes.label(key.stored, token_key)}
    document: dict[str, object] = {
        "reference": key.reference,
        "owner": key.owner,
        "shared": () if key.public else key.sharers,
        "attributes": attributes,
    }
    if full:
        return {**document, "quorum": key_attributes.quorum(key.stored, token_key)}
    return document


def _guarded_key(hsm: Administration, key: HsmKey, service: str) -> GuardedKey:
    """Return the key's quorum requirement for a service: how many approvals, and who may give them."""
    needed = key_attributes.quorum(key.stored, hsm.node.keyring.token_key).needed(service)
    return GuardedKey(key.reference, needed, (key.owner, *key.sharers))


def _check_approvals(hsm: Administration, client: ClientLogin, key: HsmKey, service: str, args: Arguments) -> None:
    """Check the approvals that the key's quorum value asks for, and use up the quorum token."""
    hsm.quorum.approve(client.user, service, args.get("approval"), hsm.users, _guarded_key(hsm, key, service))


def _issue_quorum_token(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Issue a quorum token for managing or using a key, and return its random value as `number`.

    The quorum token is tied to this connection, whose serial number is `client.number`.
    """
    service = str(args["service"])
    with hsm.node.lock:
        key = _guarded_key(hsm, hsm.node.keyring.find(str(args["reference"]), client.user), service)
    return {"number": base64.b64encode(hsm.quorum.open(client.user, service, client.number, key)).decode()}


def _generate(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Generate or import a key or key pair, and answer after it was replicated to the other HSMs.

    `args` has the key's `kind`, `size`, `label`, `id` and `extractable`, its other `attributes` by class (such as
    `secret-key`), and optionally `quorum`: the approvals to manage and to use it. The answer has the new key references
    by class.

    An import generates a key and then overwrites its value with `value` (a secret in base64), `public` (the parts of a
    public key in hex) or `private` (PKCS#8 in hex).
    """
    keyring = hsm.node.keyring
    attributes_by_class = args["attributes"]

    def set_attributes(names: tuple[str, ...]) -> None:
        for name in names:
            key = keyring.read_key(client.user, name)
            if args.get("value"):
                keyring.import_secret(key, str(args["kind"]), base64.b64decode(args["value"]))
            if args.get("public") and not key.public:
                keyring.destroy(key)  # an imported public key has no private key
                continue
            if args.get("private") and key.public:
                keyring.destroy(key)  # an unwrapped private key has no public key
                continue
            if args.get("private"):
                keyring.import_private(key, bytes.fromhex(args["private"]))
            if args.get("public"):
                keyring.import_public(key, {part: bytes.fromhex(value) for part, value in args["public"].items()})
            keyring.set_attributes(key, attributes_by_class.get(key.kind) or {})
            if args.get("quorum") and not key.public:
                keyring.set_quorum(key, KeyQuorum(*args["quorum"]))

    names = hsm.node.make(client.user, args, set_attributes)
    new_keys = [keyring.read_key(client.user, name) for name in names]
    return {"references": {key.kind: key.reference for key in new_keys}}


def _delete(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    with hsm.node.lock:
        key = hsm.node.keyring.find_owned(str(args["reference"]), client.user)
        if not key.stored.boolean(key_attributes.FLAGS["destroyable"]):
            raise Refused("", "The key is not destroyable")
        hsm.node.keyring.destroy(key)
        hsm.node.lock.force_rescan()
    for user in (key.owner, *key.sharers):
        # The supervisor logs and replicates the deletion. Number 0 means that no answer waits for that.
        hsm.node.send_event({"event": "destroyed", "user": user, "by": client.user, "names": [key.name], "number": 0})
    hsm.node.report_edit(key.owner, [key])
    return {}


def _set_attribute(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Set the attribute `name` of the key `reference` to `value`, on this HSM only.

    An admin can set `trusted` on any key, and nothing else. The other attributes can be set only by the key's owner.
    """
    name = str(args["name"])
    value = str(args["value"])
    with hsm.node.lock:
        if name == "trusted":
            key = hsm.node.keyring.find(str(args["reference"]), None)
        else:
            key = hsm.node.keyring.find_owned(str(args["reference"]), client.user)
        if (name == "trusted") != (client.role is UserRole.ADMIN):
            raise Refused("", "Only an admin can set trusted, and nothing else")
        if name in _READ_ONLY_ATTRIBUTES or _ONE_WAY.get(name) == value:
            raise Refused("", f"Attribute {name} can not be set to {value}")
        if not key.stored.boolean(key_attributes.FLAGS["modifiable"]):
            raise Refused("", "The key is not modifiable")
        _check_approvals(hsm, client, key, MANAGEMENT, args)
        hsm.node.keyring.set_attributes(key, {name: value})
        hsm.node.lock.force_rescan()
    hsm.log_key_change(client, "modify", key.name)
    hsm.node.report_edit(key.owner, [key])
    return {}


def _share(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Share the owner's key `reference` with the crypto user `username`, together with its public key.

    `args["is_new"]` is set when the key is shared as part of its creation, which needs no quorum approvals.
    """
    user = _require_crypto_user(hsm, args["username"])
    with hsm.node.lock:
        key = hsm.node.keyring.find_owned(str(args["reference"]), client.user)
        _check_can_be_shared(key)
        if len({*key.sharers, user}) > _MAX_SHARED_USERS:
            raise Refused("", "The key is shared with the maximum number of users")  # UNCONFIRMED wording
        if not args.get("is_new"):
            _check_approvals(hsm, client, key, MANAGEMENT, args)
        halves = hsm.node.keyring.with_public_keys(key)
        for half in halves:
            hsm.node.keyring.share(half, user)
        hsm.node.lock.force_rescan()
    hsm.log_key_change(client, "share", key.name)
    hsm.node.report_edit(key.owner, halves)
    return {}


def _unshare(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    with hsm.node.lock:
        key = hsm.node.keyring.find_owned(str(args["reference"]), client.user)
        _check_can_be_shared(key)
        _check_approvals(hsm, client, key, MANAGEMENT, args)
        halves = hsm.node.keyring.with_public_keys(key)
        for half in halves:
            hsm.node.keyring.unshare(half, str(args["username"]).lower())
        hsm.node.lock.force_rescan()
    hsm.log_key_change(client, "share", key.name)
    hsm.node.report_edit(key.owner, halves)
    return {}


def _check_can_be_shared(key: HsmKey) -> None:
    if key.public:
        raise Refused("", "Public keys can not be shared")  # UNCONFIRMED for SDK 5 (cloudhsm_mgmt_util-shareKey)


def _require_crypto_user(hsm: Administration, name: object) -> str:
    user = hsm.users.get(str(name))
    if user is None or user.role is not UserRole.CRYPTO_USER:
        raise Refused("", "Specified user does not exist")
    return user.name


def _use(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Use a key: sign, verify, wrap, unwrap, or export the public key.

    `args` has the `action`, the key's `reference` and, for a wrap, the reference of the `payload` key, which the user
    must own. Signing needs the key's approvals for usage. Wrapping and unwrapping need those for management, for each
    key involved.
    """
    with hsm.node.lock:
        keyring = hsm.node.keyring
        key = keyring.find(str(args["reference"]), client.user)
        payload = keyring.find_owned(str(args["payload"]), client.user) if args.get("payload") else None
    if payload:
        _check_approvals(hsm, client, key, MANAGEMENT, {"approval": args.get("wrapping-approval")})
        _check_approvals(hsm, client, payload, MANAGEMENT, {"approval": args.get("payload-approval")})
    elif args["action"] in ("sign", "unwrap"):
        _check_approvals(hsm, client, key, USAGE if args["action"] == "sign" else MANAGEMENT, args)
    # True in FIPS mode under the fault `client-strict-hash`: ECDSA then refuses a hash weaker than the curve.
    args = {**args, "checks_hash": checks_hash_strength(hsm.node.folder, hsm.node.record)}
    result = key_use.use(key.stored, payload.stored if payload else None, args, keyring.token_key)
    if args["action"] in ("wrap", "unwrap"):
        hsm.log_key_change(client, args["action"], *(used_key.name for used_key in (payload, key) if used_key))
    return {"result": base64.b64encode(result).decode()}


def _read(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Export a key as it is stored, for a clone of this cluster (cloudhsm_cli-key-replicate)."""
    with hsm.node.lock:
        keyring = hsm.node.keyring
        reference = str(args["reference"])
        key = (
            keyring.find(reference, None)
            if client.role is UserRole.ADMIN
            else keyring.find_owned(reference, client.user)
        )
        file = base64.b64encode(serialize(key.stored)).decode()
    return {"name": key.name, "file": file, "owner": key.owner, "shared": key.sharers, "family": _clone_family_id(hsm)}


def _write(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Import a key from a clone of this cluster; only clones share the masking key.

    `args` is the answer of `_read` on the other cluster. The key's owner and shared users must exist here, and the
    client must be that owner or an admin. An existing key with the same reference is overwritten only if its attributes
    are equal.
    """
    if args["family"] != _clone_family_id(hsm):
        raise Refused("", "The clusters are not clones of each other")
    stored = parse_complete(base64.b64decode(args["file"]))
    key = HsmKey(str(args["name"]), str(args["owner"]), tuple(args["shared"]), stored)
    keyring = hsm.node.keyring
    if _visibility_user(client) not in (None, key.owner):
        raise Refused("", "Only the owner of the key can do this")
    for name in (key.owner, *key.sharers):
        if (user := hsm.users.get(name)) is None or user.role is not UserRole.CRYPTO_USER:
            raise Refused("", f"Specified user does not exist: {name}")  # UNCONFIRMED wording
    with hsm.node.lock:
        held = hsm.node.listing.by_reference(None).get(key.reference)
        if (
            held
            and _key_document(hsm, held, full=True)["attributes"] != _key_document(hsm, key, full=True)["attributes"]
        ):
            raise Refused("", "A key with this reference and different attributes exists")  # UNCONFIRMED wording
        write_object(hsm.node.folder.tokens / key.owner, key.name, stored)
        for name in key.sharers:
            keyring.share(key, name)
        hsm.node.lock.force_rescan()
    hsm.node.report_edit(key.owner, [key])
    return {"reference": key.reference}


def _clone_family_id(hsm: Administration) -> str:
    """Return an identifier that clones share, derived from their masking key without revealing it."""
    return hashlib.sha256(b"masking key of" + hsm.node.keyring.token_key).hexdigest()[:16]


OPERATIONS: Mapping[str, Operation] = {
    "key digest": (USERS, _digest),
    "key generate": (_CRYPTO_USERS, _generate),
    "key delete": (_CRYPTO_USERS, _delete),
    "key set": (USERS, _set_attribute),
    "key share": (_CRYPTO_USERS, _share),
    "key unshare": (_CRYPTO_USERS, _unshare),
    "key token": (_CRYPTO_USERS, _issue_quorum_token),
    "key use": (_CRYPTO_USERS, _use),
    "key read": (USERS, _read),
    "key write": (USERS, _write),
}
"""For each request name, the roles that may send it and its handler. `USERS` are admins and crypto users."""
LISTING = "key list"
"""The operation that is answered in batches."""
