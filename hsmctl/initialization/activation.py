"""Plans and runs the activation of a cluster: sets the first admin's password and creates a second admin.

Each password is generated, saved and read back before it is set on the HSM. It is kept only in its sink. The
operation's journal stores the sink, and every step reads the password from there, so that another process can resume
the operation. With the sink `prompt` it is typed instead, and kept nowhere (`typed_passwords.py`).
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from typing import override

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Secret
from hsmctl.base.settings.hints import FILE
from hsmctl.change.action import Action, ServedAction, served_by
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.admission import Admissions
from hsmctl.cluster.clusters import wait_cluster_step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.connection import Connection, Service
from hsmctl.host.rules.cli_session_commands import NoSession
from hsmctl.host.rules.user import Role, check_name
from hsmctl.initialization.io.activation import CliActivation, no_host_error
from hsmctl.initialization.rules.options import SECOND_ADMIN
from hsmctl.initialization.rules.up_steps import FIRST_ADMIN, PlannedUser, UpAction, has_addresses
from hsmctl.initialization.typed_passwords import TypedPasswords, unsaved_warnings
from hsmctl.initialization.up_hosts import UpHosts
from hsmctl.password.io.storage import PasswordStorage
from hsmctl.password.passwords import Passwords, new_password, place_uses
from hsmctl.password.rules.typed_place import TYPED, is_typed
from hsmctl.state.rules.initialization import ANCHOR

_DIGEST_KEY = b"hsmctl activation"
_PATH_IN_TEXT = re.compile(r" password in(?:to)? file (/.*)", re.DOTALL)


class Activations(Service):
    """Plans the activation of clusters."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self.unsaved: dict[str, Secret] = {}
        """New passwords by destination, between the start of their step and their saving."""

    def plan(self, cluster: Cluster, first_sink: str, second_sink: str, second_admin: str) -> Plan:
        """Return the plan that activates a cluster and creates a second admin, each with its own sink.

        If no option is given and the settings have a place only for the first admin, there is no second one, as with
        `cluster up`.

        Raises Conflict if the cluster is not INITIALIZED, or a sink is not empty.

        Raises UsageError if a sink is missing, both are the same, or the second admin's name is invalid.

        Args:
            first_sink: Where to save the first admin's password; empty for the place in the cluster's settings.
            second_sink: The same for the second admin.
        """
        second_admin = check_name(second_admin)
        follows_settings = not first_sink and second_admin == SECOND_ADMIN
        first_sink = self.use(Passwords).admin_place(FIRST_ADMIN, first_sink, cluster)
        second_sink = self.use(Passwords).admin_place(second_admin, second_sink, cluster)
        sinks = [(FIRST_ADMIN, first_sink)]
        if second_sink or not follows_settings:
            sinks.append((second_admin, second_sink))
        self._validate_request(cluster, sinks)
        typed_admins = [
            PlannedUser(name=user, role=Role.ADMIN, sink=sink, cluster=cluster.cluster_id)
            for user, sink in sinks
            if sink == TYPED
        ]
        steps = (
            *map(password_step, typed_admins),
            *self._saving_steps("first", FIRST_ADMIN, first_sink),
            *activation_steps(first_sink),
        )
        advice = "the cluster gets only one admin, unless you add --second-sink WHERE"
        if second_sink:
            creation = CreateAdmin(name=second_admin, admin_sink=first_sink, sink=second_sink)
            steps += (
                *self._saving_steps("second", second_admin, second_sink),
                creation.step(f"create a second admin, {second_admin}"),
                login_test_step(second_admin, second_sink),
            )
            advice = "keep the two passwords in different places"
        warnings = (f"AWS cannot recover a lost admin password: {advice}", *unsaved_warnings(sinks))
        preconditions = (self._check_hsm_reachable(cluster),)
        return self.connection.plan(
            "cluster", f"activate {cluster.cluster_id}", cluster, steps, preconditions, warnings=warnings
        )

    def actions(self) -> Mapping[str, ServedAction]:
        """Return the kinds of step of an activation."""
        return served_by(self, SavePassword, ProvidePassword, Activate, ProveLogin, CreateAdmin)

    def _validate_request(self, cluster: Cluster, sinks: Sequence[tuple[str, str]]) -> None:
        """Refuse what cannot be activated; `sinks` has each new admin's name and sink."""
        if cluster.state is not ClusterState.INITIALIZED:
            fix = Command("cluster init status", cluster=cluster.cluster_id)
            raise Conflict(
                f"{cluster.cluster_id} is {cluster.state}", "only INITIALIZED clusters can be activated", fix
            )
        users, places = zip(*sinks, strict=True)
        if not all(places) or (places[0] != TYPED and places[0] in places[1:]):
            why = "the two admin passwords must be saved in different places"
            if not places[0]:
                why = "--sink is missing"
            elif places[0] == TYPED:
                why = "--second-sink is missing"
            hint = "--sink file:/media/a/admin --second-sink file:/media/b/admin2; the place prompt saves nothing"
            raise UsageError("where to save the passwords", why, hint)
        if FIRST_ADMIN in users[1:]:
            raise UsageError(f"second admin {FIRST_ADMIN}", "the name must differ from admin", "--second-admin anna")
        for user, sink in sinks:
            if sink != TYPED:
                self.use(Passwords).storage(sink, user).check_free()

    def _check_hsm_reachable(self, cluster: Cluster) -> Precondition:
        """Check that cloudhsm-cli reaches the HSM before any password is saved."""
        what = "cloudhsm-cli on the client host reaches the HSM"
        try:
            self.use(CliActivation).is_activated(cluster)
        except HsmctlError as error:
            return Precondition(
                what=what, holds=False, unknown=True, why=str(error), fix=self._fix_for_unreachable_hsm(cluster, error)
            )
        return Precondition(what=what, holds=True)

    def _fix_for_unreachable_hsm(self, cluster: Cluster, error: HsmctlError) -> str:
        """Return the next step for an operator whose client host cannot reach the HSM.

        With `joins_groups`, the lab's default, a new cluster's security group allows the client hosts from the start.
        """
        hosts = self.use(UpHosts)
        name = hosts.activation_host_name(cluster)
        if name is None:
            return no_host_error(cluster).hint
        check = hosts.activation_check(name, cluster)
        if not check.holds:
            return check.fix
        with suppress(HsmctlError):
            if not self.context.conveniences.joins_groups and self.use(Admissions).missing_peers(cluster, name):
                return Command("client add", name, cluster=cluster.cluster_id)
            state = self.connection.clients.inspect(name)
            trusts_cluster = all(pem and hosts.is_cluster_ca(pem, cluster) for pem in state.ca_files.values())
            if not has_addresses(state, cluster) or not trusts_cluster:
                knows_ca = self.connection.initializations.document(cluster.cluster_id, ANCHOR)
                if knows_ca or self.connection.context_of(cluster).customer_ca:
                    return Command("client fix", name, cluster=cluster.cluster_id)
                return Command("client fix", name, cluster=cluster.cluster_id, options={"--ca": FILE})
        return error.hint

    def _saving_steps(self, ordinal: str, user: str, sink: str) -> Iterator[Step]:
        if sink != TYPED:
            place = self.use(Passwords).describe_place(sink, user)
            yield SavePassword(sink=sink, user=user).step(f"save the {ordinal} admin's new password in {place}")


@dataclass(frozen=True, kw_only=True)
class _Sinks(Inputs):
    sink: str | None
    admin_sink: str | None


class _PasswordAction(Action[Activations]):
    """A step with an admin's password. The journal stores only its sink."""

    @classmethod
    @override
    def upgrade(cls, step: Step, plan: Plan, activations: Activations) -> Step:
        """Make the file sinks absolute.

        Earlier versions stored a path as typed in the inputs, and in full only in the step's description.
        """
        absolute_sinks = {}
        for planned_step in plan.steps:
            path = _PATH_IN_TEXT.search(planned_step.says)
            if path and planned_step.action == ClusterAction.WRITE_SECRET:
                absolute_sinks[SavePassword.of(planned_step.inputs).sink] = f"file:{path[1]}"
        user = StepUser.of(step.inputs)
        return step.with_inputs(
            _Sinks(sink=absolute_sinks.get(user.sink), admin_sink=absolute_sinks.get(user.admin_sink))
        )

    @override
    def uses(self, results: StepResults) -> Uses:
        user = StepUser.of(self.planned.inputs)
        return replace(place_uses(user.sink, user.admin_sink), settings=("first client",))


@dataclass(frozen=True, kw_only=True)
class ProvidePassword(_PasswordAction):
    """Saves a new password for a user unless its sink has one, or asks for it."""

    action = UpAction.PROVIDE_PASSWORD
    impact = Impact.NONE
    is_repeatable = True

    user: PlannedUser

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        return self.service.use(TypedPasswords).new_secrets(self.user.name, operation)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        user = self.user
        yield from self.service.use(Passwords).obtain_password(
            user.sink, user.name, results.get("cluster_id", user.cluster)
        )
        return {}


@dataclass(frozen=True, kw_only=True)
class _AdminAction(_PasswordAction):
    """A step that saves, sets or tests the password of one admin."""

    sink: str
    """Where the password is saved; `prompt` if it is typed."""
    user: str = ""
    """The admin whose password it is; set only in the step that saves it."""

    @contextmanager
    def _add_password_place_to_hint(self, user: str) -> Iterator[None]:
        """Add to the hint of a NoSession error where the user's password is saved.

        NoSession means that the host cannot give cloudhsm-cli a password, so the operator must type the command. The
        operator must then set the saved password, because the later steps log in with it.
        """
        try:
            yield
        except NoSession as error:
            if self.sink == TYPED:
                raise
            fix = (
                error.hint
                + f"; give {user} the password in {self.service.use(Passwords).describe_place(self.sink, user)}"
            )
            raise NoSession(error.what, error.why, fix) from error

    def _password_to_set(self, user: str, results: StepResults) -> Secret:
        if self.sink == TYPED:
            return self.service.use(Passwords).prompt_for_new(user, results["cluster_id"])
        return self._read_password(self.sink, user, results)

    def _read_password(self, sink: str, user: str, results: StepResults) -> Secret:
        return self.service.use(Passwords).read_saved(sink, user, results["cluster_id"])


class SavePassword(_AdminAction):
    """Generates an admin's password, and saves it."""

    action = ClusterAction.WRITE_SECRET
    impact = Impact.NONE

    @override
    def before(self, results: StepResults) -> StepResults:
        """Generate the step's password before the step starts, and return its digest for the journal.

        After a crash, the digest tells this password from somebody else's in the same sink. It reveals nothing, because
        142 random bits cannot be guessed.
        """
        password = new_password()
        self.service.unsaved[self.sink] = password
        return {"digest": password.fingerprint(_DIGEST_KEY)}

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from self.service.use(Passwords).save(self._storage(), self.service.unsaved.pop(self.sink))
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Return empty results if the sink holds this step's password, and None if the step is not done.

        Earlier versions stored no digest; then any password counts.
        """
        password = self._storage().read()
        if password is None:
            return None
        is_ours = results.get("digest") in (None, password.fingerprint(_DIGEST_KEY))
        return {} if is_ours else None

    def _storage(self) -> PasswordStorage:
        return self.service.use(Passwords).storage(self.sink, self.user)


class Activate(_AdminAction):
    """Sets the first admin's password, which activates the cluster."""

    action = ClusterAction.ACTIVATE
    effect = Effect.DESTROY
    cluster_states = frozenset({ClusterState.INITIALIZED})
    impact = Impact.FINAL

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        return self.service.use(TypedPasswords).new_secrets(FIRST_ADMIN, operation)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        password = self._password_to_set(FIRST_ADMIN, results)
        yield "cluster activate"
        with self._add_password_place_to_hint(FIRST_ADMIN):
            self.service.use(CliActivation).activate(self.service.account.cluster(results["cluster_id"]), password)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        cluster = self.service.account.cluster(results["cluster_id"])
        if self.service.use(CliActivation).is_activated(cluster):
            return {}
        return None


@dataclass(frozen=True, kw_only=True)
class ProveLogin(_AdminAction):
    """Logs the admin `name` in once, to test its password."""

    action = ClusterAction.PROVE_LOGIN
    effect = Effect.WAIT
    impact = Impact.NONE

    name: str

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        return self.service.use(TypedPasswords).login_secrets(self.name, self.sink, operation)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield f"testing the login of {self.name}"
        password = self._read_password(self.sink, self.name, results)
        self.service.use(CliActivation).login(self.service.account.cluster(results["cluster_id"]), self.name, password)
        return {}


@dataclass(frozen=True, kw_only=True)
class CreateAdmin(_AdminAction):
    """Lets the first admin create the admin `name`."""

    action = ClusterAction.CREATE_ADMIN
    impact = Impact.NONE

    name: str
    admin_sink: str
    """Where the password of the first admin is saved."""

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        yield from self.service.use(TypedPasswords).login_secrets(FIRST_ADMIN, self.admin_sink, operation)
        yield from self.service.use(TypedPasswords).new_secrets(self.name, operation)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        first_password = self._read_password(self.admin_sink, FIRST_ADMIN, results)
        password = self._password_to_set(self.name, results)
        yield f"creating {self.name}"
        cluster = self.service.account.cluster(results["cluster_id"])
        with self._add_password_place_to_hint(self.name):
            self.service.use(CliActivation).create_admin(cluster, FIRST_ADMIN, first_password, self.name, password)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        admins = self.service.use(CliActivation).list_admins(self.service.account.cluster(results["cluster_id"]))
        if self.name in admins:
            return {}
        return None


def password_step(user: PlannedUser) -> Step:
    """Return the step that saves a user's new password, or asks for it. Asking changes nothing."""
    provision = ProvidePassword(user=user)
    if is_typed(user.sink):
        return replace(provision.step(f"ask for the new password of {user.name}"), effect=Effect.WAIT)
    return provision.step(user.kept)


def activation_steps(sink: str) -> tuple[Step, ...]:
    """Return the steps that set the first admin's password from `sink`, wait for ACTIVE, and test the login."""
    activate = Activate(sink=sink).step("set the first admin's password, which activates the cluster")
    return activate, wait_cluster_step("active"), login_test_step(FIRST_ADMIN, sink)


def login_test_step(name: str, sink: str) -> Step:
    """Return the step that logs an admin in once, with the password in `sink`."""
    return ProveLogin(name=name, sink=sink).step(f"test the login of {name}")
