"""Who must be able to use the key that replaces a cluster's key, and when it cannot be protected as the old one is."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import dataclass, replace

from hsmctl.base.text_format import printable, shell_word
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Precondition
from hsmctl.host.rules.quorum import approvals
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL

SAME_USERS = "rotated-key-users"
"""The key of the precondition before the old key is disabled."""


@dataclass(frozen=True, kw_only=True)
class SameUsersInputs(Inputs):
    """The two keys of a rotation, beside their token."""

    old_reference: str
    new_id: str
    """In hex."""


def other_users(old: ReportedKey, new_owner: str) -> list[str]:
    """The users of a key beside the one who rotates it; that can be a user it is only shared with."""
    return sorted({*old.owners, *old.shared} - {new_owner})


def unmet_for_rotation(old: ReportedKey) -> Iterator[Precondition]:
    """What keeps a new key from getting the quorum and the users of this one."""
    name = printable(old.label) or old.reference
    if old.manage_quorum is None:
        yield Precondition(
            what=f"{name} has no quorum",
            holds=False,
            unknown=True,
            why="the HSMs disagree about its quorum values",
            fix="hsmctl sync check --via login",
        )
    elif approvals(old.manage_quorum) or approvals(old.use_quorum or 0):
        yield _quorum_lost(old, name)
    if partly_shared := sorted(user for user, coverage in old.shared.items() if coverage != FULL):
        yield Precondition(
            what=f"every HSM shares {name} with the same users",
            problem=f"it is unclear who should get the key that replaces {name}",
            holds=False,
            why=f"only some HSMs share it with {', '.join(partly_shared)}",
            fix="hsmctl sync check --via login",
        )


def still_same_users(planned: Precondition, old: ReportedKey, new: ReportedKey) -> Precondition:
    """Every user of the old key has the new one: the old key can have been shared since the plan was made."""
    with_new_key = {*new.owners, *(user for user, coverage in new.shared.items() if coverage == FULL)}
    left_out = sorted({*old.owners, *old.shared} - with_new_key)
    options = " ".join(f"--with {shell_word(user)}" for user in left_out)
    return replace(
        planned,
        holds=not left_out,
        why=f"it is not shared with {', '.join(left_out)}" if left_out else "",
        fix=f"abandon the operation, run hsmctl key share {new.reference} {options}, then disable the old key",
    )


def _quorum_lost(old: ReportedKey, name: str) -> Precondition:
    """Quorum values are set when a key is generated, and only by cloudhsm-cli (key-quorum-auth-chsm-cli)."""
    if old.object_class == "secret-key":
        command = "generate-symmetric"
        kind = "key"
    else:
        command = "generate-asymmetric-pair"
        kind = "private-key"
    options = f"--manage-{kind}-quorum-value {old.manage_quorum} --use-{kind}-quorum-value {old.use_quorum or 0}"
    if old.shared:
        options += f" --share-crypto-users {shlex.join(sorted(old.shared))}"
    return Precondition(
        what=f"{name} has no quorum",
        problem=f"{name} has a quorum, which the new key would lack",
        holds=False,
        why=f"use {old.use_quorum or 0}, manage {old.manage_quorum}; PKCS#11 cannot create a key with a quorum",
        fix=f"create the new key on a client host with cloudhsm-cli key {command}, and add {options}",
    )
