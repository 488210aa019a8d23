"""Run a command as an admin: log in, collect approvals if a quorum requires them, and run it in the same session."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from hsmctl.access.approvals import ApprovalRequest, Approvals
from hsmctl.base.secret import Prompt, PromptKind
from hsmctl.change.rules.plan import Step
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess, Approval, SigningKey
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.host.rules.user import Role
from hsmctl.token.login import Login

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole
    from hsmctl.host.io.cli_session import CliSession

Act = Callable[["CliSession", Approval | None], None]


class Admins(Service):
    """Logs admins in for the steps of plans. Passwords are asked for and never stored."""

    def act(self, step: Step, service: QuorumTopic | None, act: Act) -> Generator[str, None, None]:
        """Run `act` as the step's admin; yields progress messages. Without a service no approval is needed.

        Raises:
            Denied: the login is refused, or approvals are needed and no bundle file is given.
            Unreachable: no answer or no approval in time. An interrupted change may have happened.
        """
        inputs = step.inputs
        login, factor = self._login(inputs["admin"]), self._factor(inputs["admin_key"])
        with self.connection.console.open(inputs["cluster_id"], inputs["host"]) as console:
            yield f"logging in as {login.user} on {console.host}"
            with console.login(login, Role.ADMIN, factor) as session:
                approval = None
                if service is not None:
                    approval = yield from self.use(Approvals).collect(console, session, _request(step, service))
                act(session, approval)

    @contextmanager
    def logged_in(self, access: AdminAccess) -> Iterator[tuple[CliConsole, CliSession]]:
        """A session of the admin for reading; raises Denied if the login is refused."""
        login, factor = self._login(access.admin), self._factor(access.admin_key)
        with (
            self.connection.console.open(access.cluster_id, access.host) as console,
            console.login(login, Role.ADMIN, factor) as session,
        ):
            yield console, session

    def _login(self, admin: str) -> Login:
        return Login(admin, self.connection.asked(Prompt(PromptKind.PASSWORD, admin)))

    def _factor(self, key: str) -> SigningKey | None:
        """The admin's MFA key, if one is given."""
        from hsmctl.access.signing_keys import SigningKeyOpener

        return (
            self.use(SigningKeyOpener).open(key, lambda: self.connection.asked(Prompt(PromptKind.PASSPHRASE, key)))
            if key
            else None
        )


def _request(step: Step, service: QuorumTopic) -> ApprovalRequest:
    return ApprovalRequest(
        cluster_id=step.inputs["cluster_id"],
        service=service,
        says=step.says,
        asked_by=step.inputs["admin"],
        path=step.inputs["bundle"],
    )
