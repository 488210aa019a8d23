"""Plans and runs activation: each admin password is saved and read back before it is set on the HSM.

Passwords are kept only where the operator wants them saved. The journal stores that place, and every step reads the
password there, so that another process can resume the operation.
"""

from __future__ import annotations

import secrets
import string
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Secret
from hsmctl.change.operations import Runner
from hsmctl.change.plan_builder import PlanBuilder
from hsmctl.change.rules.operation import Found
from hsmctl.change.rules.plan import Action, Effect, Plan, Precondition, Step
from hsmctl.cluster.initialization_ports import Activation, PasswordStorage
from hsmctl.cluster.rules.cluster_steps import wait_cluster_step

FIRST_ADMIN = "admin"
"""CloudHSM sets the name of the first admin (user guide, activate-cluster)."""

PASSWORD_LENGTH = 24
"""CloudHSM allows 8 to 32 characters; a colon is not possible, because PKCS#11 logins use it as separator."""

_NAME_LENGTH = 31


@dataclass(frozen=True, slots=True, kw_only=True)
class ActivationService:
    """Activates clusters; the clusters' playbook runs its plans."""

    drafts: PlanBuilder
    cluster: Callable[[str], Cluster]
    """Reads the current state of a cluster."""
    activation: Activation
    sinks: Callable[[str], PasswordStorage]
    """Opens the password storage that a text such as `file:/media/a/admin` names."""

    def plan(self, cluster: Cluster, first: str, second: str, name: str) -> Plan:
        """Activate a cluster; save the first admin's password in `first`, and that of a second, `name`, in `second`.

        Raises:
            Conflict: the cluster is not INITIALIZED, or a storage place is not empty.
            UsageError: a storage place is missing, both are the same, or the second admin's name is invalid.
        """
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
        return self.drafts.plan(f"activate {cluster.cluster_id}", cluster, steps, seen, warnings=warnings)

    def runners(self) -> Mapping[Action, Runner]:
        """The runner of each step of an activation."""
        return {
            Action.WRITE_SECRET: Runner(self._write, self._written),
            Action.ACTIVATE: Runner(self._activate, self._activated),
            Action.PROVE_LOGIN: Runner(self._prove),
            Action.CREATE_ADMIN: Runner(self._create, self._created),
        }

    def _check(self, cluster: Cluster, first: str, second: str, name: str) -> None:
        if cluster.state is not ClusterState.INITIALIZED:
            way_out = f"hsmctl cluster init status {cluster.cluster_id}"
            raise Conflict(
                f"{cluster.cluster_id} is {cluster.state}", "only INITIALIZED clusters can be activated", way_out
            )
        if not first or not second or first == second:
            why = "two admins need two different places" if first else "--sink is missing"
            hint = "--sink file:/media/a/admin --second-sink file:/media/b/admin2"
            raise UsageError("where to save the passwords", why, hint)
        if not name or len(name) > _NAME_LENGTH or name == FIRST_ADMIN or ":" in name:
            why = "the name has 1 to 31 characters, no colon, and is not admin"
            raise UsageError(f"second admin {name}", why, "--second-admin anna")
        for word in (first, second):
            sink = self.sinks(word)
            if sink.read() is not None:
                raise Conflict(sink.says, "it exists and is not overwritten", "choose another place for the password")

    def _answering(self, cluster: Cluster) -> Precondition:
        """Check that cloudhsm-cli reaches the HSM before any password is saved."""
        what = "cloudhsm-cli on the client host reaches the HSM"
        try:
            self.activation.activated(cluster)
        except HsmctlError as error:
            return Precondition(what=what, holds=False, unknown=True, why=str(error), way_out=error.hint)
        return Precondition(what=what, holds=True)

    def _writing(self, which: str, word: str) -> Step:
        return Step(
            action=Action.WRITE_SECRET,
            says=f"save the {which} admin's new password in {self.sinks(word).says}",
            inputs={"sink": word},
        )

    def _write(self, step: Step, _: Found) -> Wait[Found]:
        sink = self.sinks(step.inputs["sink"])
        yield f"writing {sink.says}"
        sink.put(new_password())
        self._read(step.inputs["sink"])
        return {}

    def _written(self, step: Step, _: Found) -> Found | None:
        """Done if a password is stored: the place was empty before, so this step wrote it."""
        return None if self.sinks(step.inputs["sink"]).read() is None else {}

    def _activate(self, step: Step, found: Found) -> Wait[Found]:
        password = self._read(step.inputs["sink"])
        yield "cluster activate"
        self.activation.activate(self.cluster(found["cluster_id"]), password)
        return {}

    def _activated(self, _: Step, found: Found) -> Found | None:
        return {} if self.activation.activated(self.cluster(found["cluster_id"])) else None

    def _prove(self, step: Step, found: Found) -> Wait[Found]:
        yield f"logging {step.inputs['name']} in once"
        password = self._read(step.inputs["sink"])
        self.activation.login(self.cluster(found["cluster_id"]), step.inputs["name"], password)
        return {}

    def _create(self, step: Step, found: Found) -> Wait[Found]:
        admin, new = self._read(step.inputs["admin_sink"]), self._read(step.inputs["sink"])
        yield f"creating {step.inputs['name']}"
        self.activation.create_admin(self.cluster(found["cluster_id"]), FIRST_ADMIN, admin, step.inputs["name"], new)
        return {}

    def _created(self, step: Step, found: Found) -> Found | None:
        admins = self.activation.admins(self.cluster(found["cluster_id"]))
        return {} if step.inputs["name"] in admins else None

    def _read(self, word: str) -> Secret:
        """The password, read back from its storage place.

        Raises:
            Conflict: the place is empty.
        """
        sink = self.sinks(word)
        if (password := sink.read()) is None:
            raise Conflict(sink.says, "the saved password is missing", "find out who moved or deleted it")
        return password


def new_password() -> Secret:
    """A random password of letters and digits."""
    alphabet = string.ascii_letters + string.digits
    return Secret("".join(secrets.choice(alphabet) for _ in range(PASSWORD_LENGTH)))


def _activating(sink: str) -> Step:
    return Step(
        action=Action.ACTIVATE,
        says="set the first admin's password, which activates the cluster",
        effect=Effect.DESTROY,
        inputs={"sink": sink},
        states=frozenset({ClusterState.INITIALIZED}),
    )


def _proving(name: str, sink: str) -> Step:
    return Step(
        action=Action.PROVE_LOGIN,
        says=f"test the login of {name}",
        effect=Effect.WAIT,
        inputs={"name": name, "sink": sink},
    )


def _creating(name: str, admin_sink: str, sink: str) -> Step:
    return Step(
        action=Action.CREATE_ADMIN,
        says=f"create a second admin, {name}",
        inputs={"name": name, "admin_sink": admin_sink, "sink": sink},
    )
