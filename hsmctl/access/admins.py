"""Changes that an admin makes through a client host: their plans, the login, and the approvals in its session."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Denied, MfaRequired
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.cluster.approvals import ApprovalRequest, Approvals
from hsmctl.cluster.change_preconditions import ChangeEffects, ChangePreconditions
from hsmctl.connection import Service, is_stored
from hsmctl.host.approval import AdminAccess, Approval, SigningKey
from hsmctl.host.rules.quorum import QuorumTopic, approvers
from hsmctl.host.rules.user import Role
from hsmctl.password.passwords import Passwords
from hsmctl.token.login import Login

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole
    from hsmctl.host.io.cli_session import CliSession

Act = Callable[["CliSession", Approval | None], None]


class Admins(Service):
    """Logs admins in for the steps of plans."""

    def act(
        self,
        step: Step,
        service: QuorumTopic | None,
        act: Act,
        role: Role = Role.ADMIN,
        *,
        password: Secret | None = None,
    ) -> Generator[str, None, None]:
        """Run `act` as the step's admin; yields progress messages. Without a service no approval is needed.

        With `password` the admin logs in with that instead of its stored one.

        Raises:
            Denied: the login is refused, or approvals are needed and no bundle file is given.
            Unreachable: no answer or no approval in time. An interrupted change may have happened.
        """
        access = AdminAccess.of(step.inputs)
        login, factor = self._credentials(access, password)
        with self.connection.console.open(access.cluster_id, access.host) as console:
            yield f"logging in as {login.user} on {console.host}"
            with _session(console, login, role, factor) as session:
                approval = None
                if service is not None:
                    request = ApprovalRequest(
                        cluster_id=access.cluster_id,
                        service=service,
                        says=step.says,
                        asked_by=access.admin,
                        path=access.bundle,
                    )
                    # If HSMs disagree about the number, those that need an approval refuse.
                    quorum_values, _ = console.quorum()
                    approvals_needed = quorum_values.get(service) or 0
                    approver_names = approvers(console.users()) if approvals_needed else ()
                    approval = yield from self.use(Approvals).collect(
                        session, request, approvals_needed, approver_names
                    )
                act(session, approval)

    @contextmanager
    def logged_in(self, access: AdminAccess, role: Role = Role.ADMIN) -> Iterator[tuple[CliConsole, CliSession]]:
        """Open a session of the admin for reading; raise Denied if the login is refused."""
        login, factor = self._credentials(access)
        with (
            self.connection.console.open(access.cluster_id, access.host) as console,
            _session(console, login, role, factor) as session,
        ):
            yield console, session

    def secrets(self, step: Step, _: Operation, role: Role = Role.ADMIN) -> Iterator[StepSecret]:
        """Return what the step's admin may have to type to log in."""
        return self.login_secrets(AdminAccess.of(step.inputs), role)

    def login_secrets(self, access: AdminAccess, role: Role = Role.ADMIN) -> Iterator[StepSecret]:
        """Yield the passphrase of the admin's MFA key, and the password unless it is stored."""

        def log_in() -> None:
            with self.logged_in(access, role):
                pass

        if access.admin_key:
            yield self.key_secret(access.admin_key)
        source = self.connection.context_of(access.cluster_id).password_source(access.admin)
        if not access.admin_sink and not is_stored(source):
            yield StepSecret(read=partial(self.password, access), test=log_in)

    def key_secret(self, place: str) -> StepSecret:
        """Return the passphrase or PIN of a key for MFA or approvals."""
        return StepSecret(read=partial(self.signing_key, place))

    def signing_key(self, place: str) -> SigningKey:
        """Open a key for MFA or approvals; its passphrase is asked for if it has one."""
        from hsmctl.access.signing_keys import SigningKeyOpener  # loads cryptography

        prompt = Prompt(PromptKind.PASSPHRASE, place)
        return self.use(SigningKeyOpener).open(place, lambda: self.connection.asked(prompt, None))

    def password(self, access: AdminAccess) -> Secret:
        """Return the password that the admin logs in with."""
        if access.admin_sink:
            return self.use(Passwords).saved(access.admin_sink, access.admin, access.cluster_id)
        return self.connection.asked(Prompt(PromptKind.PASSWORD, access.admin), access.cluster_id)

    def read_credentials(self, access: AdminAccess) -> None:
        """Read or ask for what the admin logs in with; a change that lacks it must not save a new password first."""
        self._credentials(access)

    def _credentials(self, access: AdminAccess, password: Secret | None = None) -> tuple[Login, SigningKey | None]:
        login = Login(access.admin, password or self.password(access))
        if not access.admin_key:
            return login, None
        return login, self.signing_key(access.admin_key)


class AdminPlans(Service):
    """Makes plans, and opens the client host of their steps."""

    noun: ClassVar[str]
    """The command noun whose playbook runs the plans."""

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
    ) -> Plan:
        """Return a plan with the preconditions that its effects need."""
        return Plan(
            title=title,
            region=cluster.region,
            account=self.account.caller().account,
            made_at=self.clock.now(),
            cluster_id=cluster.cluster_id,
            steps=steps,
            preconditions=self._preconditions.preconditions(access, effects),
            noun=self.noun,
            warnings=warnings,
        )

    def _open_console(self, step: Step) -> AbstractContextManager[CliConsole]:
        """Open cloudhsm-cli on the client host of a step."""
        access = AdminAccess.of(step.inputs)
        return self.connection.console.open(access.cluster_id, access.host)


@contextmanager
def _session(console: CliConsole, login: Login, role: Role, factor: SigningKey | None) -> Iterator[CliSession]:
    """Log in for a command that has an option for the MFA key, and point to it if MFA is required."""
    try:
        with console.login(login, role, factor) as session:
            yield session
    except MfaRequired as error:
        raise Denied(error.what, error.why, "give its private key: --admin-key FILE") from error
