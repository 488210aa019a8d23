"""The inputs that the engine and the readers of the journal take from steps of other areas.

Every field has a default, so these classes can read any step, whatever its action and the version that stored it.
"""

from dataclasses import dataclass

from hsmctl.change.rules.inputs import Inputs


@dataclass(frozen=True, kw_only=True)
class StepAccess(Inputs):
    """The cluster, client host and approval file that a step names."""

    cluster_id: str = ""
    host: str = ""
    bundle: str = ""


@dataclass(frozen=True, kw_only=True)
class StepHsm(Inputs):
    """The HSM that a step creates or deletes."""

    hsm: str = ""
    """The id of the HSM to delete. A restore test names none: it deletes whatever HSMs its temporary cluster has."""
    name: str = ""
    """The name of the result that holds a new HSM's id."""
    zone: str = ""
    address: str = ""
    last: bool = False
    """Whether no HSM remains."""
    reason: str = ""


@dataclass(frozen=True, kw_only=True)
class StepUser(Inputs):
    """The user whom a step changes, and the places of the passwords."""

    name: str = ""
    user: str = ""
    """The user of a step that only saves a password."""
    sink: str = ""
    """The place of the password to set; empty if it is typed."""
    admin_sink: str = ""
    old_source: str = ""
    copy_suffix: str = ""
    current: bool = False
    """Whether the step only gives further HSMs the user, with the password that it has."""
    rotate: bool = False
    """Whether the new password waits beside `sink` until a later step moves it there."""


@dataclass(frozen=True, kw_only=True)
class StepDrill(Inputs):
    """The restore test that a step belongs to."""

    drill: str = ""
    source: str = ""
    """The cluster whose `backup` is tested."""
    backup: str = ""
    temporary_cluster: str = ""
    """Set in a clean-up. The test itself has it among its results."""
    peers: str = ""


@dataclass(frozen=True, kw_only=True)
class ClusterAddresses(Inputs):
    """The addresses that the cluster's HSMs had when a change of HSMs was planned.

    Only the last step of the plan has them, which is how the journal learns of former addresses.
    """

    cluster_addresses: tuple[str, ...] | None = None
