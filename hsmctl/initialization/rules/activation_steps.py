"""Defines the plan steps that activate a cluster, for `cluster activate` and `cluster up`.

The journal stores a step, so it never contains a password, only the sink.
"""

from __future__ import annotations

from dataclasses import dataclass

from hsmctl.aws.cluster import ClusterState
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import wait_cluster_step

FIRST_ADMIN = "admin"
"""CloudHSM sets the name of the first admin (user guide, activate-cluster)."""


@dataclass(frozen=True, kw_only=True)
class SavedPassword(Inputs):
    """The inputs of a step with an admin's password."""

    sink: str
    """Where the password is saved; `prompt` if it is typed."""
    user: str = ""
    """The admin whose password it is; set only in the step that saves it."""


@dataclass(frozen=True, kw_only=True)
class AdminLogin(SavedPassword):
    """The inputs of the step that tests the login of the admin `name`."""

    name: str


@dataclass(frozen=True, kw_only=True)
class NewAdmin(AdminLogin):
    """The inputs of the step in which the first admin creates the admin `name`."""

    admin_sink: str
    """Where the password of the first admin is saved."""


def activation_steps(sink: str) -> tuple[Step, ...]:
    """Return the steps that set the first admin's password from `sink`, wait for ACTIVE, and test the login."""
    return _activate_step(sink), wait_cluster_step("active"), login_test_step(FIRST_ADMIN, sink)


def _activate_step(sink: str) -> Step:
    return Step(
        action=ClusterAction.ACTIVATE,
        says="set the first admin's password, which activates the cluster",
        effect=Effect.DESTROY,
        inputs=SavedPassword(sink=sink).stored(),
        states=frozenset({ClusterState.INITIALIZED}),
    )


def login_test_step(name: str, sink: str) -> Step:
    """Return the step that logs an admin in once, with the password in `sink`."""
    return Step(
        action=ClusterAction.PROVE_LOGIN,
        says=f"test the login of {name}",
        effect=Effect.WAIT,
        inputs=AdminLogin(name=name, sink=sink).stored(),
    )


def second_admin_step(name: str, admin_sink: str, sink: str) -> Step:
    """Return the step that creates a second admin; `admin_sink` has the first admin's password."""
    return Step(
        action=ClusterAction.CREATE_ADMIN,
        says=f"create a second admin, {name}",
        inputs=NewAdmin(name=name, admin_sink=admin_sink, sink=sink).stored(),
    )
