"""The inputs of the plan steps that change HSM users and their quorum. None holds a password, only its place."""

from dataclasses import dataclass

from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import StepResults
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.host.rules.user import Role


@dataclass(frozen=True, kw_only=True)
class UserInputs(Inputs):
    """The user whom a step is about."""

    name: str


@dataclass(frozen=True, kw_only=True)
class RoleInputs(UserInputs):
    """A user whose password or MFA changes."""

    role: Role
    sink: str = ""
    """Where the password to set is kept; empty if it is typed."""
    rotate: str | None = None
    """Set if `sink` still holds the old password. The new one is then saved beside it as pending, until the HSMs have
    it."""


@dataclass(frozen=True, kw_only=True)
class CreationInputs(RoleInputs):
    """A user to create."""

    current: str | None = None
    """Set if other HSMs already have the user. It is then created with its current password, not with a new one."""


@dataclass(frozen=True, kw_only=True)
class MfaInputs(RoleInputs):
    """A user and the key for MFA and approvals."""

    key: str
    """The path of the private key, or its PKCS#11 URI."""
    after_setting: str | None = None
    """Set if an earlier step sets the user's password, so that this step must use the new one. `sink` and `rotate` are
    then those of that step."""
    replaces: str | None = None
    """Set if the user has MFA already, perhaps with another key. That MFA is enabled then does not show that the step
    is done, and an approver is registered again with `key`."""


@dataclass(frozen=True, kw_only=True)
class DeletionInputs(UserInputs):
    """A user to delete, with the role that cloudhsm-cli lists."""

    role: str


@dataclass(frozen=True, kw_only=True)
class CoverageInputs(UserInputs):
    """The inputs of the final check, which tests whether every HSM has the user."""

    gone: str = ""
    """Set if no HSM is to have the user."""
    had_mfa: str | None = None
    """Set if the user is to have MFA afterwards, as before."""
    was_approver: str | None = None
    """Set if the user is to be registered as an approver afterwards, as before."""


@dataclass(frozen=True, kw_only=True)
class QuorumValueInputs(Inputs):
    """The number of approvals that a service is to need."""

    service: QuorumTopic
    value: int
    previous: int | None = None
    """The number when the plan was made; None if the HSMs disagreed, or an earlier version made it."""

    @property
    def results(self) -> StepResults:
        """What the step reports once the value is set."""
        return {f"quorum_{self.service}": str(self.value)}


@dataclass(frozen=True, kw_only=True)
class TokenDeletionInputs(Inputs):
    """Whose open tokens are deleted."""

    everybody: str
    """Not empty to delete the tokens of all users; empty for only those of the admin who logs in."""
