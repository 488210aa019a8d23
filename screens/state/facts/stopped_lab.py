"""Detects that the lab is stopped, and starts it again.

A stopped lab makes every read fail. The UI shows the single error `LAB_STOPPED` instead of all those failures.
"""

from typing import TYPE_CHECKING

from hsmctl.base.command import Command
from hsmctl.base.errors import Unreachable
from hsmctl.screens.state.facts.fleet_state import FleetState

if TYPE_CHECKING:
    from hsmctl.connection import Connection

LAB_STOPPED = Unreachable("the lab is stopped", "its keys and faults are kept", Command("lab up", cluster=None))


def is_lab_stopped(connection: Connection) -> bool:
    """Return whether the lab of this machine is stopped; no request is made."""
    from hsmctl.lab_client.io.lab_program import LabProgram

    return connection.use(LabProgram).is_stopped()


def with_lab_stopped(fleet: FleetState) -> FleetState:
    """Return the snapshot for a stopped lab: the last known clusters, without their problems and checks."""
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
    """Start the lab with its previous options. This blocks, so call it on a thread.

    The steps that set up a cluster are skipped (`empty`), unless the lab runs applications that change keys. `lab.up`
    is a generator of progress lines, and does its work as it is consumed.

    Raises HsmctlError if the lab did not start.
    """
    from hsmctl.lab_client.lab import LabRunner
    from hsmctl.lab_client.values import LabOptions

    lab = connection.use(LabRunner)
    options = lab.status().options or LabOptions()
    for _ in lab.up(options, empty=not options.key_changes):
        pass
