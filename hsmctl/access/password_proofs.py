"""Sets a user's password on the HSMs, and proves it.

cloudhsm-cli sets whatever it is given, also when it enables MFA or copies a user to more HSMs. So a password that is
meant to be the current one is tested first, and the last step of each such plan logs in. Where no login is possible,
the result says so.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace

from hsmctl.access.actions import AccessAction
from hsmctl.access.proof_result import LOGIN_WORKS, PASSWORD_TEST
from hsmctl.access.user_inputs import CreationInputs, MfaInputs, RoleInputs, UserInputs
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Interrupted, LoginBlocked, Partial, PinError, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Prompt, Secret
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Step
from hsmctl.cluster.approvals import registered_keys
from hsmctl.connection import Connection, Service
from hsmctl.host.approval import AdminAccess, SigningKey
from hsmctl.host.rules.cli_session_commands import NoSession
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.host.rules.user import Role, find
from hsmctl.key.admin_login.admins import AdminAction, Admins
from hsmctl.password.passwords import FROM_CONTEXT, Passwords
from hsmctl.token.login import Login
from hsmctl.token.rules.login_advice import reset_command

SETTING_ACTIONS = (
    AccessAction.CREATE_USER,
    AccessAction.CHANGE_PASSWORD,
    AccessAction.ENROL_MFA,
    AccessAction.REMOVE_MFA,
)
"""The steps of user plans that set a password."""
_REFUSAL = "login_refusal"
_UNEXPLAINED = "failed"
_NOT_COMPARED = "a login works; not tested whether the applications have this password"


@dataclass(frozen=True, kw_only=True)
class ProofInputs(UserInputs):
    """How the last step of a plan tests the password that the plan has set."""

    password_in: str | None = None
    """The password's place, for a resumed operation; empty if it is typed, and None if the plan sets none."""
    mfa_key: str = ""
    """The key that the plan has registered for the user."""
    keeps_password: str = ""
    """Set if the password is meant to be the one that the user had before."""
    joins_hsms: str = ""
    """Set if only some HSMs get the password, so that it is right if all of them accept it."""


class PasswordProofs(Service):
    """The one way in which a step of a user plan sets a password."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self._set_passwords: dict[tuple[str, str], Secret] = {}
        self._tested_passwords: dict[tuple[str, str], Secret] = {}
        """The passwords that worked before they were set. Both are kept by cluster and user until `prove`."""

    def current_password(self, prompt: Prompt, access: AdminAccess) -> Secret:
        """Return the password that a user is said to have, in order to set it. A typed one is asked for twice.

        The admin's own is asked for once, because the admin logs in with it before anything is set.
        """
        logins = self.connection.logins
        password = logins.secret_for_change(prompt, access.cluster_id)
        if password.source is None and prompt.owner != access.admin.lower():
            logins.confirm(password, prompt, access.cluster_id)
        return password

    def check_current(self, step: Step, password: Secret) -> None:
        """Raise PinError if a login shows that this is not the present password of the step's user."""
        access = AdminAccess.of(step.inputs)
        name = UserInputs.of(step.inputs).name
        if self._tested_passwords.get((access.cluster_id, name)) == password:
            return
        is_admins_login = name == access.admin.lower() and password == self.use(Admins).password(access)
        try:
            if not is_admins_login:
                self.log_in(access, Login(name, password))
        except PinError as error:
            if error.unknown_message:
                raise
            why = "the step would set a password that the HSMs have refused"
            fix = "type or store the current password; if it is lost: " + _change_command(name)
            raise type(error)(f"user {name} was not changed", why, fix) from error
        except Conflict, Denied:  # no login is possible, which the plan's result will say
            return
        self._tested_passwords[access.cluster_id, name] = password

    def set_password(
        self, step: Step, password: Secret, act: AdminAction, *, log_in_with: Secret | None = None
    ) -> Wait[None]:
        """Run `act`, which gives the step's user this password, as the admin.

        Args:
            log_in_with: The password for the admin's login; None for the usual one.
        """
        cluster_id = AdminAccess.of(step.inputs).cluster_id
        user = RoleInputs.of(step.inputs)
        with self._naming_password(user):
            yield from self.use(Admins).act(step, QuorumTopic.USER, act, password=log_in_with)
        self._set_passwords[cluster_id, user.name] = password
        if not CreationInputs.of(step.inputs).current:  # otherwise the HSMs that had the user may still refuse it
            self.connection.logins.note_password_set(cluster_id, Login(user.name, password))

    def prove(self, step: Step) -> Wait[StepResults]:
        """Log in with the password that the plan has set, and return the outcome for `check_proved`."""
        inputs = ProofInputs.of(step.inputs)
        if inputs.password_in is None:
            return {}
        access = AdminAccess.of(step.inputs)
        name = inputs.name
        tested_password = self._tested_passwords.pop((access.cluster_id, name), None)
        yield f"testing the login of {name}"
        try:
            password = self._set_passwords.pop((access.cluster_id, name), None) or self._read_again(inputs, access)
            is_everywhere = self.log_in(
                access, Login(name, password), inputs.mfa_key, everywhere=bool(inputs.joins_hsms)
            )
        except PinError as error:
            may_be_right = error.unknown_message or isinstance(error, LoginBlocked)
            return {PASSWORD_TEST: _UNEXPLAINED if may_be_right else "refused", _REFUSAL: error.why}
        except Interrupted:
            raise
        except HsmctlError as error:
            return {PASSWORD_TEST: f"not tested: {error}"}
        if inputs.keeps_password and not is_everywhere and password != tested_password:
            return {PASSWORD_TEST: _NOT_COMPARED}
        return {PASSWORD_TEST: LOGIN_WORKS}

    def log_in(self, access: AdminAccess, login: Login, mfa_key: str = "", *, everywhere: bool = False) -> bool:
        """Log a user in and out; raises the errors of `CliConsole.login`.

        Returns whether every HSM is known to accept the password, which is asked only with `everywhere`.
        """
        with self.connection.console.open(access.cluster_id, access.host) as console:
            user = find(console.users(), login.user)
            role = Role.ADMIN if user.role == Role.ADMIN else Role.CRYPTO_USER
            factor = self._mfa_key(access, user.name, mfa_key) if user.mfa else None
            with console.login(login, role, factor) as session:
                return everywhere and len(session.known_hsms()) > 1 and session.check_logged_in(role)

    def _mfa_key(self, access: AdminAccess, name: str, place: str) -> SigningKey | None:
        """Open the user's key if it is known to be the right one: a wrong key would cost a failed login."""
        admins = self.use(Admins)
        if not place and name == access.admin.lower():
            place = access.admin_key
        if place:
            return admins.signing_key(place)
        place = self.connection.context_of(access.cluster_id).admin_keys.get(name, "")
        with suppress(Denied, UsageError):  # it may be lost
            if place and admins.key_fingerprint(place) == registered_keys(self.journal, access.cluster_id).get(name):
                return admins.signing_key(place)
        return None

    def _read_again(self, inputs: ProofInputs, access: AdminAccess) -> Secret:
        """Return the password that an interrupted run has set; raise Conflict if it was typed."""
        place = inputs.password_in
        if not place or (
            place == FROM_CONTEXT and not self.connection.logins.find(access.cluster_id, inputs.name).is_stored
        ):
            raise Conflict("it was typed before the interruption")
        return self.use(Passwords).read_saved(place, inputs.name, access.cluster_id)

    @contextmanager
    def _naming_password(self, user: RoleInputs) -> Iterator[None]:
        """Say which password the operator must set, if the command has to be typed on the host."""
        try:
            yield
        except NoSession as error:
            if not user.sink:
                raise
            passwords = self.use(Passwords)
            where = passwords.describe_place(user.sink, user.name)
            if user.rotate:
                where = f"{passwords.storage(user.sink, user.name).pending().says}, then copy it to {where}"
            raise NoSession(
                error.what, error.why, error.hint + f"; give {user.name} the password in {where}"
            ) from error


def with_proof(steps: Sequence[Step], *, keeps_password: bool) -> tuple[Step, ...]:
    """Return the steps of a plan that sets a password, with a test login in the last of them."""
    *changes, check = steps
    setting_step = [step for step in changes if step.action in SETTING_ACTIONS][-1]
    user = CreationInputs.of(setting_step.inputs)
    mfa = MfaInputs.of(setting_step.inputs) if setting_step.action == AccessAction.ENROL_MFA else None
    sets_current = bool(user.current) or (mfa is not None and not mfa.after_setting)
    inputs = ProofInputs(
        name=user.name,
        password_in=FROM_CONTEXT if sets_current else user.sink,
        mfa_key=mfa.key if mfa else "",
        keeps_password="yes" if keeps_password or sets_current else "",
        joins_hsms=user.current or "",
    )
    proof = replace(check, says=f"{check.says}, and test its login").with_inputs(inputs)
    return (*changes, proof)


def check_proved(name: str, results: StepResults) -> None:
    """Raise Partial if the user of a finished plan could not log in."""
    if _REFUSAL in results:
        fix = "set the right password on every HSM: " + _change_command(name)
        if results[PASSWORD_TEST] == _UNEXPLAINED:
            fix = "if the password is right: " + reset_command(name) + "; otherwise " + fix
        raise Partial(f"the password of {name} was set, but a login with it fails", results[_REFUSAL], fix)


def _change_command(name: str) -> Command:
    return Command("user change-password", name, cluster=SAME_CLUSTER, options={"--sink": Blank("WHERE")})
