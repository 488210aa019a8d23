"""Plans and runs activation: each admin password is saved and read back before it is set on the HSM.

Passwords are kept only where the operator wants them saved. The journal stores that place, and every step reads the
password there, so that another process can resume the operation.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Secret
from hsmctl.base.settings.hints import FILE
from hsmctl.change.operations import Runner
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.admission import Admissions
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.connection import Connection, Service
from hsmctl.host.rules.cli_session_commands import NoSession
from hsmctl.host.rules.user import check_name
from hsmctl.initialization.io.activation import CliActivation
from hsmctl.initialization.rules.activation_steps import (
    FIRST_ADMIN,
    AdminLogin,
    NewAdmin,
    SavedPassword,
    activation_steps,
    proving_step,
    second_admin_step,
)
from hsmctl.initialization.rules.up_steps import has_addresses
from hsmctl.initialization.up_hosts import UpHosts
from hsmctl.password.io.storage import PasswordStorage
from hsmctl.password.passwords import Passwords, new_password, place_uses
from hsmctl.state.rules.initialization import ANCHOR

_DIGEST_KEY = b"hsmctl activation"
_PATH_IN_TEXT = re.compile(r" password in(?:to)? file (/.*)", re.DOTALL)
_SINKS = ("sink", "admin_sink")


class Activations(Service):
    """Plans the activation of clusters, and runs its steps."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self._unsaved: dict[str, Secret] = {}
        """New passwords by destination, between the start of their step and their saving."""

    def plan(self, cluster: Cluster, first_sink: str, second_sink: str, second_admin: str) -> Plan:
        """Activate a cluster and create a second admin; each admin's password is saved in its own sink.

        Raises:
            Conflict: the cluster is not INITIALIZED, or a storage place is not empty.
            UsageError: a storage place is missing, both are the same, or the second admin's name is invalid.
        """
        second_admin = check_name(second_admin)
        first_sink = self.use(Passwords).place(FIRST_ADMIN, first_sink, cluster)
        second_sink = self.use(Passwords).place(second_admin, second_sink, cluster)
        self._check(cluster, first_sink, second_sink, second_admin)
        steps = (
            self._saving_step("first", FIRST_ADMIN, first_sink),
            *activation_steps(first_sink),
            self._saving_step("second", second_admin, second_sink),
            second_admin_step(second_admin, first_sink, second_sink),
            proving_step(second_admin, second_sink),
        )
        warnings = ("AWS cannot recover a lost admin password: keep the two passwords in different places",)
        preconditions: tuple[Precondition, ...] = (self._reaches_hsm(cluster),)
        if preconditions[0].holds:
            preconditions += self.use(CliActivation).obstacles(cluster, FIRST_ADMIN, second_admin)
        return self.connection.plan(
            "cluster", f"activate {cluster.cluster_id}", cluster, steps, preconditions, warnings=warnings
        )

    def runners(self) -> Mapping[str, Runner]:
        """Return the runner of each step of an activation."""
        runners: dict[str, Runner] = {
            ClusterAction.WRITE_SECRET: Runner(self._write, self._find_written_password, self._choose),
            ClusterAction.ACTIVATE: Runner(self._activate, self._find_activation),
            ClusterAction.PROVE_LOGIN: Runner(self._prove),
            ClusterAction.CREATE_ADMIN: Runner(self._create, self._find_created_admin),
        }
        return {action: replace(runner, uses=_uses, upgrade=_with_absolute_paths) for action, runner in runners.items()}

    def _check(self, cluster: Cluster, first_sink: str, second_sink: str, second_admin: str) -> None:
        if cluster.state is not ClusterState.INITIALIZED:
            fix = Command("cluster init status", cluster=cluster.cluster_id)
            raise Conflict(
                f"{cluster.cluster_id} is {cluster.state}", "only INITIALIZED clusters can be activated", fix
            )
        if not first_sink or not second_sink or first_sink == second_sink:
            why = "--sink is missing"
            if first_sink:
                why = "the two admin passwords must be saved in different places"
            hint = "--sink file:/media/a/admin --second-sink file:/media/b/admin2"
            raise UsageError("where to save the passwords", why, hint)
        if second_admin == FIRST_ADMIN:
            raise UsageError(f"second admin {second_admin}", "the name must differ from admin", "--second-admin anna")
        for sink, user in ((first_sink, FIRST_ADMIN), (second_sink, second_admin)):
            self.use(Passwords).storage(sink, user).check_free()

    def _reaches_hsm(self, cluster: Cluster) -> Precondition:
        """Check that cloudhsm-cli reaches the HSM before any password is saved."""
        what = "cloudhsm-cli on the client host reaches the HSM"
        try:
            self.use(CliActivation).activated(cluster)
        except HsmctlError as error:
            return Precondition(what=what, holds=False, unknown=True, why=str(error), fix=self._fix(cluster, error))
        return Precondition(what=what, holds=True)

    def _fix(self, cluster: Cluster, error: HsmctlError) -> str:
        """Return what a free client host needs, or how to get one; else the error's own advice."""
        hosts = self.use(UpHosts)
        name = hosts.activating_name(cluster)
        if name is None:
            return error.hint
        check = hosts.activation_check(name, cluster)
        if not check.holds:
            return check.fix
        with suppress(HsmctlError):
            if not self.context.conveniences.joins_groups and self.use(Admissions).peers_of(cluster, name):
                return Command("client add", name, cluster=cluster.cluster_id)
            state = self.connection.clients.look(name)
            trusts_cluster = all(pem and hosts.is_cluster_ca(pem, cluster) for pem in state.ca_files.values())
            if not has_addresses(state, cluster) or not trusts_cluster:
                knows_ca = self.connection.initializations.document(cluster.cluster_id, ANCHOR)
                if knows_ca or self.connection.context_of(cluster).customer_ca:
                    return Command("client fix", name, cluster=cluster.cluster_id)
                return Command("client fix", name, cluster=cluster.cluster_id, options={"--ca": FILE})
        return error.hint

    def _saving_step(self, ordinal: str, user: str, sink: str) -> Step:
        return Step(
            action=ClusterAction.WRITE_SECRET,
            says=f"save the {ordinal} admin's new password in {self.use(Passwords).says(sink, user)}",
            inputs=SavedPassword(sink=sink, user=user).stored(),
        )

    def _choose(self, step: Step, _: StepResults) -> StepResults:
        """Make the password. Its digest tells it from a file of somebody else; 142 random bits cannot be guessed."""
        password = new_password()
        self._unsaved[SavedPassword.of(step.inputs).sink] = password
        return {"digest": password.fingerprint(_DIGEST_KEY)}

    def _write(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield from self.use(Passwords).save(self._storage(step), self._unsaved.pop(SavedPassword.of(step.inputs).sink))
        return {}

    def _find_written_password(self, step: Step, results: StepResults) -> StepResults | None:
        """Report the step as done if the place holds its password; earlier versions stored no digest of it."""
        password = self._storage(step).read()
        if password is None:
            return None
        is_ours = results.get("digest") in (None, password.fingerprint(_DIGEST_KEY))
        return {} if is_ours else None

    def _activate(self, step: Step, results: StepResults) -> Wait[StepResults]:
        sink = SavedPassword.of(step.inputs).sink
        password = self._read(sink, FIRST_ADMIN, results)
        yield "cluster activate"
        with self._naming_password(sink, FIRST_ADMIN):
            self.use(CliActivation).activate(self.account.cluster(results["cluster_id"]), password)
        return {}

    def _find_activation(self, _: Step, results: StepResults) -> StepResults | None:
        cluster = self.account.cluster(results["cluster_id"])
        if self.use(CliActivation).activated(cluster):
            return {}
        return None

    def _prove(self, step: Step, results: StepResults) -> Wait[StepResults]:
        admin = AdminLogin.of(step.inputs)
        yield f"testing the login of {admin.name}"
        password = self._read(admin.sink, admin.name, results)
        self.use(CliActivation).login(self.account.cluster(results["cluster_id"]), admin.name, password)
        return {}

    def _create(self, step: Step, results: StepResults) -> Wait[StepResults]:
        new_admin = NewAdmin.of(step.inputs)
        first_password = self._read(new_admin.admin_sink, FIRST_ADMIN, results)
        password = self._read(new_admin.sink, new_admin.name, results)
        yield f"creating {new_admin.name}"
        cluster = self.account.cluster(results["cluster_id"])
        with self._naming_password(new_admin.sink, new_admin.name):
            self.use(CliActivation).create_admin(cluster, FIRST_ADMIN, first_password, new_admin.name, password)
        return {}

    @contextmanager
    def _naming_password(self, sink: str, user: str) -> Iterator[None]:
        """If the operator must type the command, say where the password is that the later steps log in with."""
        try:
            yield
        except NoSession as error:
            fix = error.hint + f"; give {user} the password in {self.use(Passwords).says(sink, user)}"
            raise NoSession(error.what, error.why, fix) from error

    def _find_created_admin(self, step: Step, results: StepResults) -> StepResults | None:
        admins = self.use(CliActivation).admins(self.account.cluster(results["cluster_id"]))
        if AdminLogin.of(step.inputs).name in admins:
            return {}
        return None

    def _read(self, sink: str, user: str, results: StepResults) -> Secret:
        return self.use(Passwords).saved(sink, user, results["cluster_id"])

    def _storage(self, step: Step) -> PasswordStorage:
        inputs = SavedPassword.of(step.inputs)
        return self.use(Passwords).storage(inputs.sink, inputs.user)


def _uses(step: Step, _: StepResults) -> Uses:
    return replace(place_uses(*(step.inputs.get(name, "") for name in _SINKS)), settings=("first client",))


def _with_absolute_paths(step: Step, plan: Plan) -> Step:
    """Make a step's paths absolute. Earlier versions stored them as typed, and in full in the plan's texts."""
    absolute_sinks = {}
    for planned_step in plan.steps:
        path = _PATH_IN_TEXT.search(planned_step.says)
        if path and planned_step.action == ClusterAction.WRITE_SECRET:
            absolute_sinks[SavedPassword.of(planned_step.inputs).sink] = f"file:{path[1]}"
    inputs = dict(step.inputs)
    for name in _SINKS:
        if name in inputs and inputs[name] in absolute_sinks:
            inputs[name] = absolute_sinks[inputs[name]]
    return replace(step, inputs=inputs)
