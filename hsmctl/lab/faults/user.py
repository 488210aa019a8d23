"""Faults of users: a user differs on one HSM, or is missing there.

An operator can repair the user with the usual commands. Clearing the fault restores the previous user, unless it was
changed in the meantime.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.lab.faults.fault import ActiveFaults, Family, Fault
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.user import MAX_FAILURES, HsmUsers, User, UserRole, user_from, verifier

Put = Callable[[str, str, User | None, int], None]
"""Sets the user with this name on an HSM, at this position of its list; None removes it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UserFaults:
    """Handler of the family USERS."""

    lab: LabFolder
    active: ActiveFaults
    put: Put
    default: str
    """The user that is affected if none is named."""

    def prepare(self, fault: Fault) -> Fault:
        """Determine the change, and the user without any faults.

        Raises:
            Conflict: the HSM has no such user, or it was changed since a fault that is still active.
        """
        fault = replace(fault, user=(fault.user or self.default).lower())
        earlier = self._faults(fault)
        if earlier:
            if not _equal(self._users(fault).get(str(fault.user)), _with_faults(earlier[0], earlier)):
                fault_id = earlier[0].fault_id
                raise Conflict(
                    f"user {fault.user} on {fault.hsm}",
                    f"it was repaired or changed while fault {fault_id} is active",
                    "first run " + Command("lab fault clear", fault_id, cluster=None),
                )
            before = {name: earlier[0].detail[name] for name in ("before", "place")}
        else:
            users = self._users(fault)
            user = users.get(str(fault.user))
            if user is None:
                raise Conflict(f"no user {fault.user} on {fault.hsm}", "the HSM does not have it", "name another user")
            before = {"before": asdict(user), "place": users.place(user.name)}
        return replace(fault, detail={**before, "edit": _EDITS[fault.name](user_from(before["before"]))})

    def apply(self, fault: Fault) -> None:
        """Apply the active faults to the user, unless it was changed by others in the meantime.

        Raises:
            Unreachable: the HSM does not answer.
        """
        after = self._faults(fault)
        others = [each for each in after if each.fault_id != fault.fault_id]
        before = others if fault in after else sorted([*others, fault], key=lambda each: each.number)
        if _equal(self._users(fault).get(str(fault.user)), _with_faults(fault, before)):
            self.put(str(fault.hsm), str(fault.user), _with_faults(fault, after), fault.detail["place"])

    def _faults(self, fault: Fault) -> list[Fault]:
        """The active faults of the same user on the same HSM, oldest first."""
        same = (fault.hsm, fault.user)
        return [each for each in self.active.family(Family.USERS) if (each.hsm, each.user) == same]

    def _users(self, fault: Fault) -> HsmUsers:
        return HsmUsers(self.lab.node(str(fault.hsm)).users)


_NOBODYS_KEY = "a key nobody has"
_EDITS: Mapping[str, Callable[[User], dict[str, Any] | None]] = {
    "user-missing": lambda _: None,
    "user-locked": lambda _: {"failures": MAX_FAILURES},
    "user-role": lambda user: {"role": UserRole.CRYPTO_USER if user.role is UserRole.ADMIN else UserRole.ADMIN},
    "user-password": lambda _: {"verifier": verifier(secrets.token_urlsafe(24))},
    "user-mfa": lambda _: {"mfa": True, "public_key": _NOBODYS_KEY},
    "user-quorum": lambda user: {"quorum": not user.quorum, "public_key": user.public_key or _NOBODYS_KEY},
}
"""The changed fields of the user, or None if it is removed."""


def _with_faults(fault: Fault, faults: list[Fault]) -> User | None:
    """The user with these faults applied."""
    entry: dict[str, Any] = dict(fault.detail["before"])
    for each in faults:
        if each.detail["edit"] is None:
            return None
        entry |= each.detail["edit"]
    return user_from(entry)


def _equal(one: User | None, other: User | None) -> bool:
    """Whether two users are equal apart from their failed logins."""
    if one is None or other is None:
        return one is other
    return replace(one, failures=0) == replace(other, failures=0)
