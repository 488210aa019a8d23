"""The base classes of the services and steps that change users, quorum values and mutual TLS.

An admin makes these changes with cloudhsm-cli on a client host. A subclass builds the steps of its change, and `_plan`
turns them into a `Plan` with the preconditions that all such changes share, such as that the host is connected to every
HSM.
"""

from collections.abc import Iterable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar, override

from hsmctl.access.typed_commands import typed_commands
from hsmctl.aws.cluster import Cluster
from hsmctl.change.action import Action
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.change_preconditions import ChangeEffects, ChangePreconditions, admin_uses, host_uses
from hsmctl.cluster.rules.revocations import older_backup_warnings
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.quorum import spare_warnings
from hsmctl.host.rules.user import HsmUser, Role
from hsmctl.host.session_check import change_obstacles
from hsmctl.key.admin_login.admins import Admins

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole


class AdminPlans(Service):
    """Builds plans with the common preconditions."""

    noun: ClassVar[str]
    """The command group, such as `user`; a stored plan names it so that its playbook can be found."""

    @property
    def _preconditions(self) -> ChangePreconditions:
        return self.use(ChangePreconditions)

    def _plan(
        self,
        cluster: Cluster,
        access: AdminAccess,
        title: str,
        steps: tuple[Step, ...],
        effects: ChangeEffects,
        warnings: tuple[str, ...] = (),
        role: Role = Role.ADMIN,
    ) -> Plan:
        """Return a plan with the preconditions that its effects need.

        They come from three places. `change_obstacles` fails if the host lacks the interactive mode of cloudhsm-cli
        that the change needs, and lists the commands to type by hand. `check_with_console` checks the host's
        connections to the HSMs and, depending on `effects`, the changed user, the remaining approvers and the
        approvals. `login_obstacles` fails if the login is known to fail.

        The plan also warns if it leaves only as many approvers as the quorum needs (`spare_warnings`).

        Args:
            effects: What the change affects: the changed user, the user who may stop being an approver (`loses`), and
                the quorum `service` that must approve it.
            role: The role of the user who logs in.
        """
        with self.connection.console.open(access.cluster_id, access.host) as console:
            users = console.users()
            preconditions = change_obstacles(console, access.admin, role, typed_commands(steps), effects.service)
            preconditions += self._preconditions.check_with_console(console, access, effects)
            if effects.loses:
                quorum_values, _tokens = console.quorum()
                warnings += spare_warnings(users, quorum_values, effects.loses)
        return Plan(
            title=title,
            region=cluster.region,
            account=self.account.caller().account,
            made_at=self.clock.now(),
            cluster_id=cluster.cluster_id,
            steps=steps,
            preconditions=(*preconditions, *self.use(Admins).login_obstacles(access, users, role)),
            noun=self.noun,
            warnings=(*warnings, *older_backup_warnings(steps)),
        )


@dataclass(frozen=True, kw_only=True)
class HostStep[ServiceT: Service](Action[ServiceT]):
    """A step that runs cloudhsm-cli on a client host."""

    access: AdminAccess

    @override
    def uses(self, results: StepResults) -> Uses:
        return host_uses(self.planned, results)

    def _open_console(self) -> AbstractContextManager[CliConsole]:
        return self.service.connection.console.open(self.access.cluster_id, self.access.host)

    def _read_user(self, name: str) -> HsmUser | None:
        """Return the user as it is now; None if it does not exist."""
        with self._open_console() as console:
            return next((user for user in console.users() if user.name == name), None)


class AdminStep[ServiceT: Service](HostStep[ServiceT]):
    """A step for which the admin logs in there."""

    @override
    def uses(self, results: StepResults) -> Uses:
        return admin_uses(self.planned, results)

    @override
    def secrets(self, operation: Operation) -> Iterable[StepSecret]:
        return self.service.use(Admins).login_secrets(self.access)
