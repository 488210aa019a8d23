"""The states of key stores, and what to do in each."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.aws.key_store import KEY_STORE_ERRORS, KeyStore
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, joined
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.text_format import counted
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Precondition

CONNECTED = "connected"
CONNECTING = "connecting"
FAILED = "failed"
DISCONNECTED = "disconnected"
DISCONNECTING = "disconnecting"
STATE_CHECK = "key-store-state"
NEEDS_PASSWORD = ("INVALID_CREDENTIALS", "USER_LOCKED_OUT", "USER_NOT_FOUND")
NEEDS_CLUSTER = ("CLUSTER_NOT_FOUND", "SUBNET_NOT_FOUND")
"""The ConnectionErrorCodes that only a new password, and only another cluster, can repair."""
BY_HAND = {
    "INTERNAL_ERROR": "ask AWS Support if this happens again; to try again in a few minutes",
    "NETWORK_ERRORS": "ask the network's owner to check the cluster's security group and network ACLs, then",
    "USER_LOGGED_IN": "ask the cluster's administrators to end that session, then",
}
"""Who must act on the causes that hsmctl can neither see nor remove."""


class KmsPassword(StrEnum):
    """How KMS gets the password of kmsuser."""

    NEW = "new"
    """An admin sets a random one, which only KMS gets."""
    ASK = "ask"
    """The operator types the current one."""


@dataclass(frozen=True, kw_only=True)
class StoreInputs(Inputs):
    """The key store that a step or a precondition is about."""

    store_id: str


@dataclass(frozen=True, kw_only=True)
class StateInputs(StoreInputs):
    """The states that a key store may have."""

    states: tuple[str, ...]


def cause(code: str) -> str:
    """A ConnectionErrorCode with its meaning."""
    if code in KEY_STORE_ERRORS:
        return f"{code}: {KEY_STORE_ERRORS[code].means}"
    return code


def store_command(verb: str, store: KeyStore) -> Command:
    """A command for this key store."""
    return Command(f"kms store {verb}", store.name, cluster=None)


def next_command(store: KeyStore) -> str:
    """The command that brings the key store into use; empty if there is nothing to do."""
    verb = {FAILED: "repair", DISCONNECTED: "connect"}.get(store.state)
    if verb:
        return store_command(verb, store)
    return ""


def after_failure(store: KeyStore) -> str:
    """The next step after an attempt to connect has failed."""
    return joined(": ", (BY_HAND.get(store.error, ""), store_command("repair", store)))


def has_state(store: KeyStore, *states: str, fix: str = "") -> Precondition:
    """Whether the key store has one of these states; it is checked again before its step."""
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
    """The key store with this id or name, or of the cluster with this id; without a name the only one.

    Raises:
        Conflict: there is none, or there are several.
    """
    found = [store for store in stores if name == store.store_id] or [
        store for store in stores if name in (None, store.name, store.cluster_id)
    ]
    if len(found) == 1:
        return found[0]
    if found:
        raise Conflict(counted(len(found), "key store"), ", ".join(each.name for each in found), "give the name of one")
    why = f"this region has {', '.join(store.name for store in stores) or 'none'}"
    fix = Command("kms store list", cluster=None)
    if not stores:
        fix = Command("kms store create", Blank("NAME"), cluster=SAME_CLUSTER)
    raise Conflict(f"no key store {name or ''}".strip(), why, fix)


def check_store_name(name: str) -> None:
    """Raise UsageError unless this can be the name of a key store."""
    if not (name.strip() and name.isprintable() and len(name) <= 256):
        raise UsageError("invalid key store name", "it must have 1 to 256 printable characters", "choose another name")


def check_kms_password(password: str) -> None:
    """Raise UsageError unless both KMS and CloudHSM accept this password."""
    if not re.fullmatch(r"[A-Za-z0-9]{8,32}", password):
        why = "KMS needs 8 to 32 letters and digits"
        raise UsageError("password of kmsuser", why, "try again, or omit --ask-password to let hsmctl set one")
