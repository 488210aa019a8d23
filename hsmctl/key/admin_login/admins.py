"""Logs an HSM admin in with cloudhsm-cli on a client host, for the steps of a plan that only an admin may run.

The code that manages users, quorums and trusted keys passes an `AdminAccess`, which names the cluster, the client host,
the admin and the admin's key. This file supplies the password and the MFA signature, and collects quorum approvals in
the same session.
"""

from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import section_if_needed
from hsmctl.base.errors import Conflict, Denied, MfaRequired, UsageError
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.base.settings.hints import FILE
from hsmctl.change.rules.event import AfterPause
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.plan import Precondition, Step
from hsmctl.change.rules.precondition import CheckMarks
from hsmctl.change.rules.step_secret import PROMPT_SECONDS, StepSecret
from hsmctl.cluster.approvals import ApprovalRequest, Approvals, fingerprint, registered_keys
from hsmctl.cluster.lockout import Lockouts
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess, Approval, SigningKey
from hsmctl.host.rules.quorum import QuorumTopic, approvers, with_repair_options
from hsmctl.host.rules.user import ADMIN_NAME, HsmUser, Role, acting_admin, check_may_log_in, find
from hsmctl.password.passwords import Passwords
from hsmctl.token.login import Login
from hsmctl.token.rules.pkcs11_uri import SCHEME

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole
    from hsmctl.host.io.cli_session import CliSession

type AdminAction = Callable[[CliSession, Approval | None], None]
"""The work to do in an admin's session. It gets the session, and the quorum approval if there is one."""


class Admins(Service):
    """Logs admins in for the steps of plans."""

    def act(
        self,
        step: Step,
        service: QuorumTopic | None,
        act: AdminAction,
        role: Role = Role.ADMIN,
        *,
        password: Secret | None = None,
        approvals_if_unknown: int = 0,
    ) -> Generator[str]:
        """Log in as the admin of `step`, collect approvals and call `act`; yield progress messages.

        Raises Denied if the login is refused, or approvals are needed and no bundle file is given.

        Raises Unreachable if no answer or no approval arrives in time. An interrupted change may have happened.

        Args:
            service: The quorum service that the action belongs to. None means that no approval is needed.
            password: A password to log in with instead of the admin's stored one.
            approvals_if_unknown: How many approvals to collect if the HSMs require different numbers.
        """
        access = AdminAccess.of(step.inputs)
        began = self.clock.monotonic()
        login = Login(access.admin, password or self.password(access))
        if self.clock.monotonic() - began > PROMPT_SECONDS:  # a password manager has asked
            yield AfterPause("repeating the safety checks")
        with self.connection.console.open(access.cluster_id, access.host) as console:
            yield f"logging in as {login.user} on {console.host}"
            with self._open_session(console, access, login, role) as session:
                approval = None
                if service is not None:
                    request = ApprovalRequest(
                        cluster_id=access.cluster_id,
                        service=service,
                        says=step.says,
                        asked_by=access.admin,
                        path=access.bundle,
                    )
                    quorum_values, _ = console.quorum()
                    approvals_needed = quorum_values.get(service, 0)
                    if approvals_needed is None:
                        approvals_needed = approvals_if_unknown
                    approver_names = approvers(console.users()) if approvals_needed else ()
                    approval = yield from self.use(Approvals).collect(
                        session, request, approvals_needed, approver_names
                    )
                act(session, approval)

    @contextmanager
    def logged_in(self, access: AdminAccess, role: Role = Role.ADMIN) -> Iterator[tuple[CliConsole, CliSession]]:
        """Open a session of the admin for reading; raise Denied if the login is refused."""
        login = Login(access.admin, self.password(access))
        with (
            self.connection.console.open(access.cluster_id, access.host) as console,
            self._open_session(console, access, login, role) as session,
        ):
            yield console, session

    def login_secrets(self, access: AdminAccess, role: Role = Role.ADMIN) -> Iterator[StepSecret]:
        """Yield the passphrase of the admin's MFA key, and the password unless it is stored.

        Nothing is read yet. Each `StepSecret` has a function `read` that gets the secret, and may have a function
        `test` that logs in with it. The terminal UI uses them to prompt before the operation starts.
        """

        def log_in() -> None:
            with self.logged_in(access, role):
                pass

        if access.admin_key:
            yield self.mfa_secret(access)
        if not access.admin_sink and not self.connection.logins.is_stored_for_change(access.admin, access.cluster_id):
            yield StepSecret(read=partial(self.password, access), test=log_in, turn=1)

    def key_secret(self, place: str) -> StepSecret:
        """Return the request for the passphrase or PIN that opens a key for MFA or approvals."""
        return StepSecret(read=partial(self.signing_key, place), key=place, is_on_token=place.startswith(SCHEME))

    def mfa_secret(self, access: AdminAccess) -> StepSecret:
        """Return the same for the admin's key, which is opened only if the login needs MFA."""
        return replace(self.key_secret(access.admin_key), read=partial(self._read_mfa_key, access), turn=2)

    def signing_key(self, place: str) -> SigningKey:
        """Open a key for MFA or approvals; its passphrase is asked for if it has one."""
        from hsmctl.key.admin_login.signing_keys import SigningKeyOpener  # loads cryptography

        prompt = Prompt(PromptKind.PASSPHRASE, place)
        return self.use(SigningKeyOpener).open(place, lambda: self.connection.logins.secret_for_change(prompt, None))

    def password(self, access: AdminAccess) -> Secret:
        """Return the password that the admin logs in with.

        `access.admin_sink`, if set, names the store that holds it, such as `file:PATH`. Otherwise the password comes
        from the source that the cluster's settings name, or from a prompt.
        """
        if access.admin_sink:
            return self.use(Passwords).read_saved(access.admin_sink, access.admin, access.cluster_id)
        return self.connection.logins.secret_for_change(Prompt(PromptKind.PASSWORD, access.admin), access.cluster_id)

    def read_credentials(self, access: AdminAccess) -> None:
        """Read or prompt for the admin's password and MFA key.

        Call this before a change saves a new password, so that missing credentials stop the change first.
        """
        self.password(access)
        if access.admin_key:
            self._read_mfa_key(access)

    def login_obstacles(
        self, access: AdminAccess, users: Sequence[HsmUser], role: Role = Role.ADMIN
    ) -> tuple[Precondition, ...]:
        """Return a precondition that says why the admin's login would fail; empty if no reason is known.

        No password is used. An MFA key that differs from the last one in the journal gives an unknown result, with
        which the plan may go on.
        """
        name = access.admin.lower()
        users = self.connection.for_advice(users, access.cluster_id)
        obstacle = Precondition(what=f"{name} can log in", problem=f"{name} cannot log in", holds=False)
        try:
            user = find(users, name)
            check_may_log_in(user, role)
        except (Conflict, Denied) as error:
            fix = error.hint
            if acting_admin(users) is None:
                fix = str(self.use(Lockouts).fix(self.account.cluster(access.cluster_id), users))
            elif isinstance(error, Denied):  # the fix is an unlock or a repair, by somebody else
                with self.connection.console.open(access.cluster_id, access.host) as console:
                    quorum_values, _tokens = console.quorum()
                fix = with_repair_options(fix, users, quorum_values)
            return (replace(obstacle, why=f"{error.what}: {error.why}", fix=fix),)
        if not user.mfa:
            return ()
        if not access.admin_key:
            why = "it uses MFA, and no key is given"
            return (
                replace(
                    obstacle, why=why, fix=self._key_advice(access), inputs=CheckMarks(only_for_hsmctl=True).stored()
                ),
            )
        try:
            key_fingerprint = self.key_fingerprint(access.admin_key)
        except (Denied, UsageError) as error:
            return (replace(obstacle, why=str(error), fix=error.hint),)
        registered = registered_keys(self.journal, access.cluster_id).get(name)
        if key_fingerprint and registered and key_fingerprint != registered:
            why = f"{access.admin_key} is not the key that was last registered from this machine"
            return (replace(obstacle, holds=True, unknown=True, why=why),)  # another machine may have replaced it
        return ()

    def key_fingerprint(self, place: str) -> str:
        """Return the fingerprint of a key without a prompt; empty if reading it needs a passphrase or a PIN.

        Raises:
            UsageError: the file is missing, or its key is not RSA-2048.
            Denied: other users can read the file, or it holds no private key.
        """
        from hsmctl.key.io.signing_key_file import public_key_if_unencrypted  # loads cryptography

        # A `pkcs11:` URI: reading a key on a token needs the PIN.
        if place.startswith(SCHEME):
            return ""
        public_key = public_key_if_unencrypted(place)
        if public_key is None:
            return ""
        return fingerprint(public_key)

    def default_access(self, cluster_id: str, host: str = "", admin: str = ADMIN_NAME) -> AdminAccess:
        """Return the login details for a command without --admin-key, using the context's key if it has one."""
        admin_key = self.connection.context_of(cluster_id).admin_keys.get(admin.lower(), "")
        return AdminAccess(cluster_id=cluster_id, host=host, admin=admin, admin_key=admin_key)

    def key_setting(self, cluster: Cluster, name: str, place: str) -> NewSettings:
        """Return the setting that says where a user's key for MFA and approvals is; nothing is saved.

        Args:
            name: The name of the HSM user.
        """
        section = section_if_needed(self.context, cluster, self.account)
        return NewSettings(about=f"the place of {name}'s key", values={f"admin_keys.{name}": place}, section=section)

    def _key_advice(self, access: AdminAccess) -> str:
        setting = self.key_setting(self.account.cluster(access.cluster_id), access.admin.lower(), FILE)
        return "add --admin-key FILE, or say once where it is: " + setting.command

    def _read_mfa_key(self, access: AdminAccess) -> None:
        with self.connection.console.open(access.cluster_id, access.host) as console:
            self.mfa_key(access, console)

    def mfa_key(self, access: AdminAccess, console: CliConsole) -> SigningKey | None:
        """Open the admin's key if the login needs MFA; otherwise return None.

        An admin without MFA may have a key for approvals, but logs in without it.
        """
        if access.admin_key and find(console.users(), access.admin).mfa:
            return self.signing_key(access.admin_key)
        return None

    @contextmanager
    def _open_session(self, console: CliConsole, access: AdminAccess, login: Login, role: Role) -> Iterator[CliSession]:
        """Log in, and say how to name the key if MFA is required."""
        try:
            with console.login(login, role, self.mfa_key(access, console)) as session:
                yield session
        except MfaRequired as error:
            raise Denied(error.what, error.why, self._key_advice(access)) from error
