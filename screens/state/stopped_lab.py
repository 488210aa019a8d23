"""A stopped lab is one problem, however many readings have failed because of it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hsmctl.screens.state.fleet_state import FleetState

from hsmctl.base.command import Command
from hsmctl.base.errors import Unreachable

if TYPE_CHECKING:
    from hsmctl.connection import Connection

LAB_STOPPED = Unreachable("the lab is stopped", "its keys and faults are kept", Command("lab up", cluster=None))


def is_lab_stopped(connection: Connection) -> bool:
    """Return whether the lab of this machine is stopped; no request is made."""
    from hsmctl.lab_client.io.lab_program import LabProgram

    return connection.use(LabProgram).is_stopped()


def of_stopped_lab(fleet: FleetState) -> FleetState:
    """Keep the clusters as they were last seen, and nothing that was judged about them."""
    return fleet._replace(
        error=LAB_STOPPED,
        status_error=LAB_STOPPED,
        problems={},
        statuses={},
        checks={},
        unfinished=(),
        slow_seconds=0.0,
    )


def start_lab(connection: Connection) -> None:
    """Start the lab as it was left, on a thread. Only its applications need the steps for a cluster.

    Raises:
        HsmctlError: it did not start.
    """
    from hsmctl.lab_client.lab import LabRunner
    from hsmctl.lab_client.values import LabOptions

    lab = connection.use(LabRunner)
    options = lab.status().options or LabOptions()
    for _ in lab.up(options, empty=not options.key_changes):
        pass
