"""Plans and runs activation: each admin password is saved and read back before it is set on the HSM.

Passwords are kept only where the operator wants them saved. The journal stores that place, and every step reads the
password there, so that another process can resume the operation.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from hsmctl.access.io.password_storage import PasswordStorage
from hsmctl.access.passwords import Passwords, new_password, place_uses
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Secret
from hsmctl.base.text_format import shell_word
from hsmctl.change.operations import Runner
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.connection import Connection, Service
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

_DIGEST_KEY = b"hsmctl activation"
_SAID_PATH = re.compile(r" password in(?:to)? file (/.*)", re.DOTALL)
_SINKS = ("sink", "admin_sink")


class Activations(Service):
    """Plans the activation of clusters, and runs its steps."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self._unsaved: dict[str, Secret] = {}
        """New passwords by destination, between the start of their step and their saving."""

    def plan(self, cluster: Cluster, first: str, second: str, name: str) -> Plan:
        """Activate a cluster; save the first admin's password in `first`, and that of a second, `name`, in `second`.

        Raises:
            Conflict: the cluster is not INITIALIZED, or a storage place is not empty.
            UsageError: a storage place is missing, both are the same, or the second admin's name is invalid.
        """
        name = check_name(name)
        first = self.use(Passwords).place(FIRST_ADMIN, first, cluster)
        second = self.use(Passwords).place(name, second, cluster)
        self._check(cluster, first, second, name)
        steps = (
            self._writing("first", FIRST_ADMIN, first),
            *activation_steps(first),
            self._writing("second", name, second),
            second_admin_step(name, first, second),
            proving_step(name, second),
        )
        warnings = ("AWS cannot recover a lost admin password: keep the two passwords in different places",)
        seen = (self._answering(cluster),)
        return self.connection.plan(
            "cluster", f"activate {cluster.cluster_id}", cluster, steps, seen, warnings=warnings
        )

    def runners(self) -> Mapping[str, Runner]:
        """The runner of each step of an activation."""
        runners: dict[str, Runner] = {
            ClusterAction.WRITE_SECRET: Runner(self._write, self._written, self._choose),
            ClusterAction.ACTIVATE: Runner(self._activate, self._activated),
            ClusterAction.PROVE_LOGIN: Runner(self._prove),
            ClusterAction.CREATE_ADMIN: Runner(self._create, self._created),
        }
        return {action: replace(runner, uses=_uses, upgrade=_upgraded) for action, runner in runners.items()}

    def _check(self, cluster: Cluster, first: str, second: str, name: str) -> None:
        if cluster.state is not ClusterState.INITIALIZED:
            fix = f"hsmctl cluster init status {cluster.cluster_id}"
            raise Conflict(
                f"{cluster.cluster_id} is {cluster.state}", "only INITIALIZED clusters can be activated", fix
            )
        if not first or not second or first == second:
            why = "the two admin passwords must be saved in different places" if first else "--sink is missing"
            hint = "--sink file:/media/a/admin --second-sink file:/media/b/admin2"
            raise UsageError("where to save the passwords", why, hint)
        if name == FIRST_ADMIN:
            raise UsageError(f"second admin {name}", "the name must differ from admin", "--second-admin anna")
        for word, user in ((first, FIRST_ADMIN), (second, name)):
            self.use(Passwords).storage(word, user).check_free()

    def _answering(self, cluster: Cluster) -> Precondition:
        """Check that cloudhsm-cli reaches the HSM before any password is saved."""
        what = "cloudhsm-cli on the client host reaches the HSM"
        try:
            self.use(CliActivation).activated(cluster)
        except HsmctlError as error:
            return Precondition(what=what, holds=False, unknown=True, why=str(error), fix=self._fix(cluster, error))
        return Precondition(what=what, holds=True)

    def _fix(self, cluster: Cluster, error: HsmctlError) -> str:
        """The command that a new client host needs, else the error's own advice."""
        with suppress(HsmctlError):
            state = self.connection.clients.look(self.use(CliActivation).host(cluster))
            if not has_addresses(state, cluster) or not all(state.ca_files.values()):
                ca = "" if self.connection.context_of(cluster).customer_ca else " --ca FILE"
                return f"hsmctl client fix {shell_word(state.host)} --cluster {cluster.cluster_id}{ca}"
        return error.hint

    def _writing(self, which: str, user: str, word: str) -> Step:
        return Step(
            action=ClusterAction.WRITE_SECRET,
            says=f"save the {which} admin's new password in {self.use(Passwords).says(word, user)}",
            inputs=SavedPassword(sink=word, user=user).stored(),
        )

    def _choose(self, step: Step, _: StepResults) -> StepResults:
        """Make the password. Its digest tells it from a file of somebody else; 142 random bits cannot be guessed."""
        password = self._unsaved[SavedPassword.of(step.inputs).sink] = new_password()
        return {"digest": password.fingerprint(_DIGEST_KEY)}

    def _write(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield from self.use(Passwords).save(self._storage(step), self._unsaved.pop(SavedPassword.of(step.inputs).sink))
        return {}

    def _written(self, step: Step, found: StepResults) -> StepResults | None:
        """Done if the place holds this step's password; earlier versions stored no digest of it."""
        if (password := self._storage(step).read()) is None:
            return None
        return {} if found.get("digest") in (None, password.fingerprint(_DIGEST_KEY)) else None

    def _activate(self, step: Step, found: StepResults) -> Wait[StepResults]:
        password = self._read(SavedPassword.of(step.inputs).sink, FIRST_ADMIN, found)
        yield "cluster activate"
        self.use(CliActivation).activate(self.account.cluster(found["cluster_id"]), password)
        return {}

    def _activated(self, _: Step, found: StepResults) -> StepResults | None:
        return {} if self.use(CliActivation).activated(self.account.cluster(found["cluster_id"])) else None

    def _prove(self, step: Step, found: StepResults) -> Wait[StepResults]:
        admin = AdminLogin.of(step.inputs)
        yield f"testing the login of {admin.name}"
        password = self._read(admin.sink, admin.name, found)
        self.use(CliActivation).login(self.account.cluster(found["cluster_id"]), admin.name, password)
        return {}

    def _create(self, step: Step, found: StepResults) -> Wait[StepResults]:
        new = NewAdmin.of(step.inputs)
        first_password = self._read(new.admin_sink, FIRST_ADMIN, found)
        password = self._read(new.sink, new.name, found)
        yield f"creating {new.name}"
        cluster = self.account.cluster(found["cluster_id"])
        self.use(CliActivation).create_admin(cluster, FIRST_ADMIN, first_password, new.name, password)
        return {}

    def _created(self, step: Step, found: StepResults) -> StepResults | None:
        admins = self.use(CliActivation).admins(self.account.cluster(found["cluster_id"]))
        return {} if AdminLogin.of(step.inputs).name in admins else None

    def _read(self, sink: str, user: str, results: StepResults) -> Secret:
        return self.use(Passwords).saved(sink, user, results["cluster_id"])

    def _storage(self, step: Step) -> PasswordStorage:
        saved = SavedPassword.of(step.inputs)
        return self.use(Passwords).storage(saved.sink, saved.user)


def _uses(step: Step, _: StepResults) -> Uses:
    return replace(place_uses(*(step.inputs.get(name, "") for name in _SINKS)), settings=("first client",))


def _upgraded(step: Step, plan: Plan) -> Step:
    """The step with absolute paths. Earlier versions stored them as typed, and in full in the texts of the plan."""
    said = {
        SavedPassword.of(each.inputs).sink: f"file:{path[1]}"
        for each in plan.steps
        if each.action == ClusterAction.WRITE_SECRET and (path := _SAID_PATH.search(each.says))
    }
    known = {name: said[word] for name, word in step.inputs.items() if name in _SINKS and word in said}
    return replace(step, inputs={**step.inputs, **known})
