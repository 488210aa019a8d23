"""The lab's injectable faults of HSM users: a user differs on one HSM, or is missing there.

A fault's `detail` has the user without any faults (`before`), the user's position in the HSM's list (`place`) and the
changed fields (`edit`), so several faults of one user can be combined.

An operator can repair the user with the usual commands. Clearing the fault restores the previous user, unless the user
was changed in the meantime.
"""

import secrets
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.lab.faults.fault import ActiveFaults, Family, Fault
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.user import MAX_FAILURES, HsmUsers, User, UserRole, user_from, verifier

type Put = Callable[[str, str, User | None, int], None]
"""Takes an HSM's id, a user's name, the user and a position, and stores the user there; None removes the user."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UserFaults:
    """Injects and clears the faults of the family USERS."""

    lab: LabFolder
    active: ActiveFaults
    put: Put
    default: str
    """The name of the user that is affected if the fault names none."""

    def prepare(self, fault: Fault) -> Fault:
        """Store the change, and the user as it is without any faults, in the fault's `detail`.

        Raises Conflict if the HSM has no such user, or the user was changed since a fault that is still active.
        """
        fault = replace(fault, user=(fault.user or self.default).lower())
        earlier_faults = self._faults_of_same_user(fault)
        if earlier_faults:
            if not _is_same_user(
                self._users_of_hsm(fault).get(str(fault.user)), _user_with_faults(earlier_faults[0], earlier_faults)
            ):
                fault_id = earlier_faults[0].fault_id
                raise Conflict(
                    f"user {fault.user} on {fault.hsm}",
                    f"it was repaired or changed while fault {fault_id} is active",
                    "first run " + Command("lab fault clear", fault_id, cluster=None),
                )
            original = {name: earlier_faults[0].detail[name] for name in ("before", "place")}
        else:
            users = self._users_of_hsm(fault)
            user = users.get(str(fault.user))
            if user is None:
                raise Conflict(f"no user {fault.user} on {fault.hsm}", "the HSM does not have it", "name another user")
            original = {"before": asdict(user), "place": users.place(user.name)}
        return replace(fault, detail={**original, "edit": _EDITS[fault.name](user_from(original["before"]))})

    def apply(self, fault: Fault) -> None:
        """Update the user after this fault was injected or cleared, unless someone else changed the user.

        The list of active faults already shows the new state, so the previous list is worked out: without this fault if
        it is now active, and with it if it was just cleared. The user is rewritten only if the HSM still has exactly
        what that previous list produces.

        Raises Unreachable if the HSM does not answer.
        """
        faults_after = self._faults_of_same_user(fault)
        other_faults = [active_fault for active_fault in faults_after if active_fault.fault_id != fault.fault_id]
        faults_before = (
            other_faults
            if fault in faults_after
            else sorted([*other_faults, fault], key=lambda user_fault: user_fault.number)
        )
        if _is_same_user(self._users_of_hsm(fault).get(str(fault.user)), _user_with_faults(fault, faults_before)):
            self.put(str(fault.hsm), str(fault.user), _user_with_faults(fault, faults_after), fault.detail["place"])

    def _faults_of_same_user(self, fault: Fault) -> list[Fault]:
        """Return the active faults of the same user on the same HSM, oldest first."""
        hsm_and_user = (fault.hsm, fault.user)
        return [other for other in self.active.family(Family.USERS) if (other.hsm, other.user) == hsm_and_user]

    def _users_of_hsm(self, fault: Fault) -> HsmUsers:
        return HsmUsers(self.lab.node(str(fault.hsm)).users)


_NOBODYS_KEY = "a key nobody has"
"""A placeholder for a public key whose private key nobody has."""
_EDITS: Mapping[str, Callable[[User], dict[str, Any] | None]] = {
    "user-missing": lambda _: None,
    "user-locked": lambda _: {"failures": MAX_FAILURES},
    "user-role": lambda user: {"role": UserRole.CRYPTO_USER if user.role is UserRole.ADMIN else UserRole.ADMIN},
    "user-password": lambda _: {"verifier": verifier(secrets.token_urlsafe(24))},
    "user-mfa": lambda _: {"mfa": True, "public_key": _NOBODYS_KEY},
    "user-quorum": lambda user: {"quorum": not user.quorum, "public_key": user.public_key or _NOBODYS_KEY},
}
"""For each fault, a function that returns the user's changed fields, or None to remove the user."""


def _user_with_faults(fault: Fault, faults: list[Fault]) -> User | None:
    """Return the original user stored in `fault` with all `faults` applied; None if one removes the user."""
    user_fields: dict[str, Any] = dict(fault.detail["before"])
    for applied_fault in faults:
        if applied_fault.detail["edit"] is None:
            return None
        user_fields |= applied_fault.detail["edit"]
    return user_from(user_fields)


def _is_same_user(first: User | None, second: User | None) -> bool:
    """Return whether two users are equal apart from their counts of failed logins."""
    if first is None or second is None:
        return first is second
    return replace(first, failures=0) == replace(second, failures=0)
