"""The parts of two listings that prove a copy to be the same key as its original."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.base.evidence import Ok
from hsmctl.key.rules.copy_rules import public_keys_of
from hsmctl.token.rules.key import Key, Proof, ProofKind
from hsmctl.token.rules.replica import Inventory, Reading


def only_related(inventory: Inventory, listed: Key) -> Inventory:
    """The key, and the public keys that can verify its signature."""
    same = [key for key in inventory.keys if key.identity == listed.identity]
    return replace(inventory, keys=(*same, *public_keys_of(same, inventory.keys)), total=None)


def proof_in(reading: Reading, listed: Key) -> Proof:
    """The proof of the key on one token."""
    keys = reading.outcome.value.keys if isinstance(reading.outcome, Ok) else ()
    found = (key.proof for key in keys if key.identity == listed.identity)
    return next(found, None) or Proof(ProofKind.NONE, reason="the key was not listed")


def same_fingerprint(one: Key, other: Key) -> bool | None:
    """Whether two objects have the same fingerprint; None if their fingerprints cannot be compared."""
    mine, theirs = one.material, other.material
    if mine is None or theirs is None or (mine.kind, mine.by) != (theirs.kind, theirs.by):
        return None
    return mine.digest == theirs.digest
