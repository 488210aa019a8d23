"""The connection states and errors of KMS key stores, and the command to suggest for each.

The `kms store` commands and their plans use this module to choose a key store, to require a state of it, and to
validate names and passwords.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.aws.key_store import KEY_STORE_ERRORS, KeyStore
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, join_text
from hsmctl.base.errors import Conflict, NotFound, UsageError
from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Precondition

CONNECTED = "connected"
CONNECTING = "connecting"
FAILED = "failed"
DISCONNECTED = "disconnected"
DISCONNECTING = "disconnecting"
STATE_CHECK = "key-store-state"
"""The id of the precondition from `has_state`, by which it is checked again before its step."""
NEEDS_PASSWORD = ("INVALID_CREDENTIALS", "USER_LOCKED_OUT", "USER_NOT_FOUND")
"""The ConnectionErrorCodes that only a new password can repair."""
NEEDS_CLUSTER = ("CLUSTER_NOT_FOUND", "SUBNET_NOT_FOUND")
"""The ConnectionErrorCodes that only a move to another cluster can repair."""
BY_HAND = {
    "INTERNAL_ERROR": "ask AWS Support if this happens again; to try again in a few minutes",
    "NETWORK_ERRORS": "ask the network's owner to check the cluster's security group and network ACLs, then",
    "USER_LOGGED_IN": "ask the cluster's administrators to end that session, then",
}
"""The advice for the errors whose cause hsmctl can neither see nor remove. The repair command follows it."""


class KmsPassword(StrEnum):
    """How KMS gets the password of kmsuser."""

    NEW = "new"
    """An admin sets a random password, which only KMS gets."""
    ASK = "ask"
    """The operator types the current password."""


@dataclass(frozen=True, kw_only=True)
class StoreInputs(Inputs):
    """The stored input that names the key store of a step or a precondition."""

    store_id: str


@dataclass(frozen=True, kw_only=True)
class StateInputs(StoreInputs):
    """The stored inputs of the precondition that a key store has one of these states."""

    states: tuple[str, ...]


def cause(code: str) -> str:
    """Return a ConnectionErrorCode followed by its meaning, if that is known."""
    if code in KEY_STORE_ERRORS:
        return f"{code}: {KEY_STORE_ERRORS[code].means}"
    return code


def store_command(verb: str, store: KeyStore) -> Command:
    """Return the command `hsmctl kms store VERB` for this key store, to suggest as a fix."""
    return Command(f"kms store {verb}", store.name, cluster=None)


def next_command(store: KeyStore) -> str:
    """Return the command that makes the key store usable; empty if there is nothing to do."""
    verb = {FAILED: "repair", DISCONNECTED: "connect"}.get(store.state)
    if verb:
        return store_command(verb, store)
    return ""


def connection_failure_hint(store: KeyStore) -> str:
    """Return the advice for the operator after an attempt to connect has failed."""
    return join_text(": ", (BY_HAND.get(store.error, ""), store_command("repair", store)))


def has_state(store: KeyStore, *states: str, fix: str = "") -> Precondition:
    """Return the precondition that the key store has one of these states; it is checked again before its step."""
    return Precondition(
        key=STATE_CHECK,
        what=f"key store {store.name} is {' or '.join(states)}",
        problem=f"key store {store.name} is {store.state}",
        holds=store.state in states,
        why=cause(store.error),
        fix=fix or next_command(store) or store_command("show", store),
        inputs=StateInputs(store_id=store.store_id, states=states).stored(),
    )


def choose_store(stores: Sequence[KeyStore], name: str | None) -> KeyStore:
    """Return the key store with this id, name or cluster id or, if `name` is None, the only one.

    Raises Conflict if none or several match.
    """
    matches = [store for store in stores if name == store.store_id] or [
        store for store in stores if name in (None, store.name, store.cluster_id)
    ]
    if len(matches) == 1:
        return matches[0]
    if matches:
        raise Conflict(
            pluralize(len(matches), "key store"), ", ".join(match.name for match in matches), "give the name of one"
        )
    why = f"this region has {', '.join(store.name for store in stores) or 'none'}"
    fix = Command("kms store list", cluster=None)
    if not stores:
        fix = Command("kms store create", Blank("NAME"), cluster=SAME_CLUSTER)
    raise NotFound(f"no key store {name or ''}".strip(), why, fix)


def check_store_name(name: str) -> None:
    """Raise UsageError unless this can be the name of a key store."""
    if not (name.strip() and name.isprintable() and len(name) <= 256):
        raise UsageError("invalid key store name", "it must have 1 to 256 printable characters", "choose another name")


def check_kms_password(password: str) -> None:
    """Raise UsageError unless both KMS and CloudHSM accept this password."""
    if not re.fullmatch(r"[A-Za-z0-9]{8,32}", password):
        why = "KMS needs 8 to 32 letters and digits"
        raise UsageError("password of kmsuser", why, "try again, or omit --ask-password to let hsmctl set one")
