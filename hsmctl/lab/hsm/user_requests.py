"""Handles the user management requests that the emulated cloudhsm-cli sends to one emulated HSM.

`connection.py` finds a request in `OPERATIONS` and passes it to `run_operation`. A handler gets the HSM, the
connection's login and the JSON arguments, and returns the JSON answer. Changes apply to this HSM only: the client
repeats them on the others.

To log in with MFA or to register a key, a user first requests a challenge and signs it. The argument `tokens` then has
the entries of cloudhsm-cli's signed token file, each a challenge with its signature; they are not PKCS#11 tokens.

Permissions follow the user guide (HSM user permissions table). `Refused(code, message)` has the message of
cloudhsm-cli; where AWS documents none, the wording is UNCONFIRMED. The code is a CKR_* name, empty, or `exists` or
`missing`, which tell the client that this HSM does not need a creation or deletion.
"""

import base64
import hashlib
import secrets
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from hsmctl.agent.inventory import Refused
from hsmctl.base.errors import HsmctlError
from hsmctl.lab.hsm.administration import LOGIN_FAILED, Administration, ClientLogin
from hsmctl.lab.hsm.policy import ProtectedService
from hsmctl.lab.hsm.quorum import NUMBER_BYTES, check_challenge
from hsmctl.lab.hsm.user import User, UserRole, user_from

type Arguments = Mapping[str, Any]
type Answer = Mapping[str, object]
_SAME_KEY_REQUIRED = "Quorum and MFA have to use the same key"


type Handler = Callable[[Administration, ClientLogin, Arguments], Answer]
type Operation = tuple[frozenset[UserRole], Handler]
"""The roles that may run it (empty: no login needed), and its handler."""


def run_operation(operation: Operation, hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Check the client's role, run the handler, and convert its errors to Refused."""
    allowed_roles, handler = operation
    if allowed_roles and (client.role is None or client.role not in allowed_roles):
        raise Refused("CKR_USER_NOT_LOGGED_IN", _LOGIN_REQUIRED_MESSAGES[allowed_roles])
    try:
        return handler(hsm, client, args)
    except HsmctlError as error:
        raise Refused("", _error_message(error)) from error
    except (KeyError, TypeError, ValueError) as error:
        raise Refused("CKR_ARGUMENTS_BAD", f"missing or wrong argument: {error}") from error


def _error_message(error: HsmctlError) -> str:
    return f"{error.what[:1].upper()}{error.what[1:]}: {error.why}"


def _info(hsm: Administration, _: ClientLogin, __: Arguments) -> Answer:
    return {"info": hsm.node.record.info()}


def _members(hsm: Administration, _: ClientLogin, __: Arguments) -> Answer:
    """List the addresses of the cluster's HSMs, from which a client discovers the others."""
    return {"addresses": list(hsm.node.record.members(hsm.node.folder))}


def _users(hsm: Administration, _: ClientLogin, __: Arguments) -> Answer:
    return {
        "users": [
            {
                "username": user.name,
                "role": user.role,
                "locked": user.locked,
                "logged_in": hsm.is_logged_in(user.name),
                "mfa": user.mfa,
                "quorum": user.quorum,
            }
            for user in hsm.users.all()
        ]
    }


def _activate(hsm: Administration, _: ClientLogin, args: Arguments) -> Answer:
    hsm.activate(str(args["password"]))
    return {}


def _challenge(_: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Create a challenge for a user to sign; it replaces the previous one.

    The answer has random `data`, and as `number` its SHA-256, which is the challenge. Both are in base64.
    """
    data = secrets.token_bytes(NUMBER_BYTES)
    digest = client.challenges[str(args["username"]).lower()] = hashlib.sha256(data).digest()
    return {"number": base64.b64encode(digest).decode(), "data": base64.b64encode(data).decode()}


def _sign_in(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Log in an admin; crypto users log in with the operation `login`."""
    user = hsm.authenticate_client(client, str(args["username"]), str(args["password"]), args.get("tokens"))
    if user.role is not UserRole.ADMIN:
        raise Refused("CKR_PIN_INCORRECT", LOGIN_FAILED)
    client.user = user.name
    client.role = user.role
    return {}


def _create(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Create an admin or crypto user.

    As in the other changes of users, `hsm.approve` raises Refused unless `args` has the quorum approvals that user
    management needs. The refusal code `exists` tells the client that this HSM does not need the change.
    """
    hsm.approve(client, ProtectedService.USER, args)
    role = UserRole(args["role"])
    if role not in (UserRole.ADMIN, UserRole.CRYPTO_USER):
        raise Refused("", f"No user of role {role} can be created")
    if hsm.users.get(args["username"]):
        raise Refused("exists", f"User {args['username']} already exists")
    hsm.add_user(args["username"], role, str(args["password"]))
    return {}


def _delete(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    user = _find_user(hsm, args)
    hsm.approve(client, ProtectedService.USER, args)
    if hsm.is_logged_in(user.name):
        raise Refused("", "User is logged in and can not be deleted")
    if user.role is UserRole.CRYPTO_USER and hsm.node.count_owned(user.name):  # admins own no keys
        raise Refused("", "User owns keys and can not be deleted")
    hsm.node.end_sharing(user.name)
    hsm.users.remove(user.name)
    hsm.log_user_change("delete user", user)
    return {}


def _change_password(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    user = _find_changeable_user(hsm, client, args)
    hsm.approve(client, ProtectedService.USER, args)
    changed = hsm.users.set_password(
        user.name,
        str(args["password"]),
        keep_mfa=not args.get("deregister_mfa"),
        keep_quorum=not args.get("deregister_quorum"),
    )
    hsm.log_user_change("change password", changed)
    return {}


def _change_mfa(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Register or remove the key for MFA; both also set the password.

    Without `public_key` in `args`, MFA is removed. With it, `tokens` must have this HSM's challenge signed by that key.
    A user who is registered for quorum approval with another key is refused, unless `change_quorum` is set.
    """
    user = _find_changeable_user(hsm, client, args)
    hsm.approve(client, ProtectedService.USER, args)
    key = args.get("public_key")
    if key is not None:
        check_challenge(key, client.challenges.pop(user.name, None), args.get("tokens"))
        if user.quorum and user.public_key != key and not args.get("change_quorum"):
            raise Refused("", _SAME_KEY_REQUIRED)
    hsm.users.set_password(user.name, str(args["password"]), keep_mfa=False, keep_quorum=False)
    # MFA also registers the user as an approver, and its removal ends that (user guide 2023, quorum and MFA).
    changed = replace(hsm.users.require(user.name), mfa=key is not None, quorum=key is not None, public_key=key)
    hsm.users.store(changed)
    hsm.log_user_change("change password", changed)
    return {}


def _register_quorum(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Register `public_key` as the key with which the logged-in user signs approvals.

    `args["tokens"]`, the entries of a signed token file, must have this HSM's challenge signed by that key.
    """
    user = hsm.users.require(client.user)
    key = str(args["public_key"])
    if user.mfa and user.public_key != key:
        raise Refused("", _SAME_KEY_REQUIRED)
    check_challenge(key, client.challenges.pop(user.name, None), args.get("tokens"))
    hsm.users.store(replace(user, quorum=True, public_key=key))
    return {}


def _read_user(hsm: Administration, _: ClientLogin, args: Arguments) -> Answer:
    """Export a user with its credentials, for a clone of this cluster (cloudhsm_cli-user-replicate)."""
    return {"user": hsm.users.export_user(_find_user(hsm, args).name)}


def _write_user(hsm: Administration, client: ClientLogin, args: Arguments) -> Answer:
    """Store a user that `_read_user` has exported from a clone of this cluster, with its credentials."""
    user = user_from(args["user"])
    hsm.approve(client, ProtectedService.USER, args)
    hsm.put_user(user)
    return {}


def _find_user(hsm: Administration, args: Arguments) -> User:
    """Return the user with the request's name and role, who must be an admin or crypto user."""
    user = hsm.users.get(str(args["username"]))
    if user is None or user.role != args["role"]:
        raise Refused("missing", "Specified user does not exist")
    if user.role not in (UserRole.ADMIN, UserRole.CRYPTO_USER):
        raise Refused("", f"User {user.name} can not be changed")
    return user


def _find_changeable_user(hsm: Administration, client: ClientLogin, args: Arguments) -> User:
    """Return the request's user, if the client is that user, or an admin while the user is logged out."""
    user = _find_user(hsm, args)
    if user.name == client.user:
        return user
    if client.role is not UserRole.ADMIN:
        raise Refused("", "An Admin must be logged in to change another user")
    if hsm.is_logged_in(user.name):
        raise Refused("", "User is logged in and can not be changed")
    return user


ANYBODY: frozenset[UserRole] = frozenset()
"""No login needed."""
USERS = frozenset({UserRole.ADMIN, UserRole.CRYPTO_USER})
"""Any logged-in user."""
ADMINS = frozenset({UserRole.ADMIN})
NOT_LOGGED_IN = "You must be logged in to run this command"
_LOGIN_REQUIRED_MESSAGES: Mapping[frozenset[UserRole], str] = {
    USERS: NOT_LOGGED_IN,
    frozenset({UserRole.CRYPTO_USER}): "A crypto user must be logged in to run this command",
    ADMINS: "An Admin must be logged in to run this command",
}

OPERATIONS: Mapping[str, Operation] = {
    "hsm info": (ANYBODY, _info),
    "members": (ANYBODY, _members),
    "users": (ANYBODY, _users),
    "activate": (ANYBODY, _activate),
    "challenge": (ANYBODY, _challenge),
    "sign in": (ANYBODY, _sign_in),
    "user create": (ADMINS, _create),
    "user delete": (ADMINS, _delete),
    "user password": (USERS, _change_password),
    "user mfa": (USERS, _change_mfa),
    "user quorum": (USERS, _register_quorum),
    "user read": (ADMINS, _read_user),
    "user write": (ADMINS, _write_user),
}
"""For each request name, the roles that may send it and its handler."""
