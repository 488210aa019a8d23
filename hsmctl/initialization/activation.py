"""Plans and runs the activation of a cluster: sets the first admin's password and creates a second admin.

Each password is generated, saved and read back before it is set on the HSM. It is kept only in its sink. The
operation's journal stores the sink, and every step reads the password from there, so that another process can resume
the operation. With the sink `prompt` it is typed instead, and kept nowhere (`typed_passwords.py`).
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Secret
from hsmctl.base.settings.hints import FILE
from hsmctl.change.operations import Runner
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.admission import Admissions
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.connection import Connection, Service
from hsmctl.host.rules.cli_session_commands import NoSession
from hsmctl.host.rules.user import Role, check_name
from hsmctl.initialization.io.activation import CliActivation, no_host_error
from hsmctl.initialization.rules.activation_steps import (
    FIRST_ADMIN,
    AdminLogin,
    NewAdmin,
    SavedPassword,
    activation_steps,
    login_test_step,
    second_admin_step,
)
from hsmctl.initialization.rules.up_steps import PlannedUser, UpAction, has_addresses, password_step
from hsmctl.initialization.typed_passwords import TypedPasswords, unsaved_warnings
from hsmctl.initialization.up_hosts import UpHosts
from hsmctl.password.io.storage import PasswordStorage
from hsmctl.password.passwords import Passwords, new_password, place_uses
from hsmctl.password.rules.typed_place import TYPED
from hsmctl.state.rules.initialization import ANCHOR

SECOND_ADMIN = "admin2"
_DIGEST_KEY = b"hsmctl activation"
_PATH_IN_TEXT = re.compile(r" password in(?:to)? file (/.*)", re.DOTALL)


class Activations(Service):
    """Plans the activation of clusters, and runs its steps."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self._unsaved: dict[str, Secret] = {}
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
            steps += (
                *self._saving_steps("second", second_admin, second_sink),
                second_admin_step(second_admin, first_sink, second_sink),
                login_test_step(second_admin, second_sink),
            )
            advice = "keep the two passwords in different places"
        warnings = (f"AWS cannot recover a lost admin password: {advice}", *unsaved_warnings(sinks))
        preconditions = (self._check_hsm_reachable(cluster),)
        return self.connection.plan(
            "cluster", f"activate {cluster.cluster_id}", cluster, steps, preconditions, warnings=warnings
        )

    def runners(self) -> Mapping[str, Runner]:
        """Return the runner of each step of an activation.

        The arguments of a `Runner` are the function that performs the step, the one that finds out whether an
        interrupted step took effect, and one whose results are stored in the journal before the step starts.
        """
        runners: dict[str, Runner] = {
            ClusterAction.WRITE_SECRET: Runner(
                self._save_password, self._find_written_password, self._generate_password, impact=Impact.NONE
            ),
            UpAction.PROVIDE_PASSWORD: Runner(
                self._provide_password, lambda _, __: None, secrets=self._new_secrets, impact=Impact.NONE
            ),
            ClusterAction.ACTIVATE: Runner(
                self._activate, self._find_activation, secrets=self._new_secrets, impact=Impact.FINAL
            ),
            ClusterAction.PROVE_LOGIN: Runner(self._test_login, secrets=self._login_secrets, impact=Impact.NONE),
            ClusterAction.CREATE_ADMIN: Runner(
                self._create_second_admin, self._find_created_admin, secrets=self._creation_secrets, impact=Impact.NONE
            ),
        }
        return {
            action: replace(runner, uses=_step_uses, upgrade=_make_sink_paths_absolute)
            for action, runner in runners.items()
        }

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
            yield Step(
                action=ClusterAction.WRITE_SECRET,
                says=f"save the {ordinal} admin's new password in {self.use(Passwords).describe_place(sink, user)}",
                inputs=SavedPassword(sink=sink, user=user).stored(),
            )

    def _provide_password(self, step: Step, results: StepResults) -> Wait[StepResults]:
        user = PlannedUser.of(step.inputs)
        yield from self.use(Passwords).obtain_password(user.sink, user.name, results.get("cluster_id", user.cluster))
        return {}

    def _new_secrets(self, step: Step, operation: Operation) -> Iterator[StepSecret]:
        return self.use(TypedPasswords).new_secrets(StepUser.of(step.inputs).name or FIRST_ADMIN, operation)

    def _login_secrets(self, step: Step, operation: Operation) -> Iterator[StepSecret]:
        admin = AdminLogin.of(step.inputs)
        return self.use(TypedPasswords).login_secrets(admin.name, admin.sink, operation)

    def _creation_secrets(self, step: Step, operation: Operation) -> Iterator[StepSecret]:
        yield from self.use(TypedPasswords).login_secrets(FIRST_ADMIN, NewAdmin.of(step.inputs).admin_sink, operation)
        yield from self._new_secrets(step, operation)

    def _generate_password(self, step: Step, _: StepResults) -> StepResults:
        """Generate the step's password before the step starts, and return its digest for the journal.

        After a crash, the digest tells this password from somebody else's in the same sink. It reveals nothing, because
        142 random bits cannot be guessed.
        """
        password = new_password()
        self._unsaved[SavedPassword.of(step.inputs).sink] = password
        return {"digest": password.fingerprint(_DIGEST_KEY)}

    def _save_password(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield from self.use(Passwords).save(self._storage(step), self._unsaved.pop(SavedPassword.of(step.inputs).sink))
        return {}

    def _find_written_password(self, step: Step, results: StepResults) -> StepResults | None:
        """Return empty results if the sink holds this step's password, and None if the step is not done.

        Earlier versions stored no digest; then any password counts.
        """
        password = self._storage(step).read()
        if password is None:
            return None
        is_ours = results.get("digest") in (None, password.fingerprint(_DIGEST_KEY))
        return {} if is_ours else None

    def _activate(self, step: Step, results: StepResults) -> Wait[StepResults]:
        sink = SavedPassword.of(step.inputs).sink
        password = self._password_to_set(sink, FIRST_ADMIN, results)
        yield "cluster activate"
        with self._add_password_place_to_hint(sink, FIRST_ADMIN):
            self.use(CliActivation).activate(self.account.cluster(results["cluster_id"]), password)
        return {}

    def _find_activation(self, _: Step, results: StepResults) -> StepResults | None:
        cluster = self.account.cluster(results["cluster_id"])
        if self.use(CliActivation).is_activated(cluster):
            return {}
        return None

    def _test_login(self, step: Step, results: StepResults) -> Wait[StepResults]:
        admin = AdminLogin.of(step.inputs)
        yield f"testing the login of {admin.name}"
        password = self._read_password(admin.sink, admin.name, results)
        self.use(CliActivation).login(self.account.cluster(results["cluster_id"]), admin.name, password)
        return {}

    def _create_second_admin(self, step: Step, results: StepResults) -> Wait[StepResults]:
        new_admin = NewAdmin.of(step.inputs)
        first_password = self._read_password(new_admin.admin_sink, FIRST_ADMIN, results)
        password = self._password_to_set(new_admin.sink, new_admin.name, results)
        yield f"creating {new_admin.name}"
        cluster = self.account.cluster(results["cluster_id"])
        with self._add_password_place_to_hint(new_admin.sink, new_admin.name):
            self.use(CliActivation).create_admin(cluster, FIRST_ADMIN, first_password, new_admin.name, password)
        return {}

    @contextmanager
    def _add_password_place_to_hint(self, sink: str, user: str) -> Iterator[None]:
        """Add to the hint of a NoSession error where the user's password is saved.

        NoSession means that the host cannot give cloudhsm-cli a password, so the operator must type the command. The
        operator must then set the saved password, because the later steps log in with it.
        """
        try:
            yield
        except NoSession as error:
            if sink == TYPED:
                raise
            fix = error.hint + f"; give {user} the password in {self.use(Passwords).describe_place(sink, user)}"
            raise NoSession(error.what, error.why, fix) from error

    def _find_created_admin(self, step: Step, results: StepResults) -> StepResults | None:
        admins = self.use(CliActivation).list_admins(self.account.cluster(results["cluster_id"]))
        if AdminLogin.of(step.inputs).name in admins:
            return {}
        return None

    def _password_to_set(self, sink: str, user: str, results: StepResults) -> Secret:
        if sink == TYPED:
            return self.use(Passwords).prompt_for_new(user, results["cluster_id"])
        return self._read_password(sink, user, results)

    def _read_password(self, sink: str, user: str, results: StepResults) -> Secret:
        return self.use(Passwords).read_saved(sink, user, results["cluster_id"])

    def _storage(self, step: Step) -> PasswordStorage:
        inputs = SavedPassword.of(step.inputs)
        return self.use(Passwords).storage(inputs.sink, inputs.user)


def _step_uses(step: Step, _: StepResults) -> Uses:
    """Return what a step depends on outside the plan: its password sinks, and the first client host."""
    user = StepUser.of(step.inputs)
    return replace(place_uses(user.sink, user.admin_sink), settings=("first client",))


@dataclass(frozen=True, kw_only=True)
class _Sinks(Inputs):
    sink: str | None
    admin_sink: str | None


def _make_sink_paths_absolute(step: Step, plan: Plan) -> Step:
    """Upgrade a step that an earlier version stored, by making its file sinks absolute.

    Those versions stored a path as typed in the inputs, and in full only in the step's description.
    """
    absolute_sinks = {}
    for planned_step in plan.steps:
        path = _PATH_IN_TEXT.search(planned_step.says)
        if path and planned_step.action == ClusterAction.WRITE_SECRET:
            absolute_sinks[SavedPassword.of(planned_step.inputs).sink] = f"file:{path[1]}"
    user = StepUser.of(step.inputs)
    return step.with_inputs(_Sinks(sink=absolute_sinks.get(user.sink), admin_sink=absolute_sinks.get(user.admin_sink)))
