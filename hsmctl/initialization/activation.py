"""Plans and runs activation: each admin password is saved and read back before it is set on the HSM.

Passwords are kept only where the operator wants them saved. The journal stores that place, and every step reads the
password there, so that another process can resume the operation.
"""

from __future__ import annotations

import re
import secrets
import string
from collections.abc import Mapping
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Secret
from hsmctl.change.operations import Runner
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import wait_cluster_step
from hsmctl.connection import Connection, Service
from hsmctl.initialization.io.activation import CliActivation
from hsmctl.initialization.io.password_storage import password_storage

FIRST_ADMIN = "admin"
"""CloudHSM sets the name of the first admin (user guide, activate-cluster)."""

PASSWORD_LENGTH = 24
"""CloudHSM allows 8 to 32 characters; a colon is not possible, because PKCS#11 logins use it as separator."""

_NAME_LENGTH = 31
_DIGEST_KEY = b"hsmctl activation"
_SAID_PATH = re.compile(r" password in(?:to)? file (/.*)", re.DOTALL)
_SINKS = ("sink", "admin_sink")


@dataclass(frozen=True, kw_only=True)
class _Password(Inputs):
    """The inputs of a step with an admin's password."""

    sink: str
    """Where the password is saved."""


@dataclass(frozen=True, kw_only=True)
class _Admin(_Password):
    name: str


@dataclass(frozen=True, kw_only=True)
class _NewAdmin(_Admin):
    admin_sink: str
    """Where the password of the first admin is saved."""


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
        first, second = (word and password_storage(word).word for word in (first, second))
        self._check(cluster, first, second, name)
        steps = (
            self._writing("first", first),
            _activating(first),
            wait_cluster_step("active"),
            _proving(FIRST_ADMIN, first),
            self._writing("second", second),
            _creating(name, first, second),
            _proving(name, second),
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
            why = "two admins need two different places" if first else "--sink is missing"
            hint = "--sink file:/media/a/admin --second-sink file:/media/b/admin2"
            raise UsageError("where to save the passwords", why, hint)
        if not name or len(name) > _NAME_LENGTH or name == FIRST_ADMIN or ":" in name:
            why = "the name has 1 to 31 characters, no colon, and is not admin"
            raise UsageError(f"second admin {name}", why, "--second-admin anna")
        for word in (first, second):
            password_storage(word).check_free()

    def _answering(self, cluster: Cluster) -> Precondition:
        """Check that cloudhsm-cli reaches the HSM before any password is saved."""
        what = "cloudhsm-cli on the client host reaches the HSM"
        try:
            self.use(CliActivation).activated(cluster)
        except HsmctlError as error:
            return Precondition(what=what, holds=False, unknown=True, why=str(error), fix=error.hint)
        return Precondition(what=what, holds=True)

    def _writing(self, which: str, word: str) -> Step:
        return Step(
            action=ClusterAction.WRITE_SECRET,
            says=f"save the {which} admin's new password in {password_storage(word).says}",
            inputs=_Password(sink=word).stored(),
        )

    def _choose(self, step: Step, _: StepResults) -> StepResults:
        """Make the password. Its digest tells it from a file of somebody else; 142 random bits cannot be guessed."""
        password = self._unsaved[_Password.of(step.inputs).sink] = new_password()
        return {"digest": password.fingerprint(_DIGEST_KEY)}

    def _write(self, step: Step, _: StepResults) -> Wait[StepResults]:
        word = _Password.of(step.inputs).sink
        sink = password_storage(word)
        yield f"writing {sink.says}"
        sink.put(self._unsaved.pop(word))
        self._read(word)
        return {}

    def _written(self, step: Step, found: StepResults) -> StepResults | None:
        """Done if the place holds this step's password; earlier versions stored no digest of it."""
        if (password := password_storage(_Password.of(step.inputs).sink).read()) is None:
            return None
        return {} if found.get("digest") in (None, password.fingerprint(_DIGEST_KEY)) else None

    def _activate(self, step: Step, found: StepResults) -> Wait[StepResults]:
        password = self._read(_Password.of(step.inputs).sink)
        yield "cluster activate"
        self.use(CliActivation).activate(self.account.cluster(found["cluster_id"]), password)
        return {}

    def _activated(self, _: Step, found: StepResults) -> StepResults | None:
        return {} if self.use(CliActivation).activated(self.account.cluster(found["cluster_id"])) else None

    def _prove(self, step: Step, found: StepResults) -> Wait[StepResults]:
        admin = _Admin.of(step.inputs)
        yield f"logging {admin.name} in once"
        password = self._read(admin.sink)
        self.use(CliActivation).login(self.account.cluster(found["cluster_id"]), admin.name, password)
        return {}

    def _create(self, step: Step, found: StepResults) -> Wait[StepResults]:
        new = _NewAdmin.of(step.inputs)
        first_password, password = self._read(new.admin_sink), self._read(new.sink)
        yield f"creating {new.name}"
        cluster = self.account.cluster(found["cluster_id"])
        self.use(CliActivation).create_admin(cluster, FIRST_ADMIN, first_password, new.name, password)
        return {}

    def _created(self, step: Step, found: StepResults) -> StepResults | None:
        admins = self.use(CliActivation).admins(self.account.cluster(found["cluster_id"]))
        return {} if _Admin.of(step.inputs).name in admins else None

    def _read(self, word: str) -> Secret:
        """The password, read back from its storage place.

        Raises:
            Conflict: the place is empty.
        """
        sink = password_storage(word)
        if (password := sink.read()) is None:
            raise Conflict(sink.says, "the saved password is missing", "find out who moved or deleted it")
        return password


def new_password() -> Secret:
    """A random password of letters and digits."""
    alphabet = string.ascii_letters + string.digits
    return Secret("".join(secrets.choice(alphabet) for _ in range(PASSWORD_LENGTH)))


def _uses(step: Step, _: StepResults) -> Uses:
    places = [step.inputs[name].partition(":") for name in _SINKS if name in step.inputs]
    return Uses(
        files=tuple(where for kind, _, where in places if kind == "file"),
        keyring=tuple(where for kind, _, where in places if kind == "keyring"),
        settings=("first client",),
    )


def _upgraded(step: Step, plan: Plan) -> Step:
    """The step with absolute paths. Earlier versions stored them as typed, and in full in the texts of the plan."""
    said = {
        _Password.of(each.inputs).sink: f"file:{path[1]}"
        for each in plan.steps
        if each.action == ClusterAction.WRITE_SECRET and (path := _SAID_PATH.search(each.says))
    }
    known = {name: said[word] for name, word in step.inputs.items() if name in _SINKS and word in said}
    return replace(step, inputs={**step.inputs, **known})


def _activating(sink: str) -> Step:
    return Step(
        action=ClusterAction.ACTIVATE,
        says="set the first admin's password, which activates the cluster",
        effect=Effect.DESTROY,
        inputs=_Password(sink=sink).stored(),
        states=frozenset({ClusterState.INITIALIZED}),
    )


def _proving(name: str, sink: str) -> Step:
    return Step(
        action=ClusterAction.PROVE_LOGIN,
        says=f"test the login of {name}",
        effect=Effect.WAIT,
        inputs=_Admin(name=name, sink=sink).stored(),
    )


def _creating(name: str, admin_sink: str, sink: str) -> Step:
    return Step(
        action=ClusterAction.CREATE_ADMIN,
        says=f"create a second admin, {name}",
        inputs=_NewAdmin(name=name, admin_sink=admin_sink, sink=sink).stored(),
    )
