"""Helpers to plan and run changes of a cluster in memory."""

from pathlib import Path

from support.world import CLUSTER, HSMS, FakePlane, World

from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import Cluster
from hsmctl.aws.key_store import KeyStore
from hsmctl.change.rules.event import StepDone, StepStarted
from hsmctl.change.rules.plan import Plan
from hsmctl.connection import Connection

STORE = KeyStore(store_id="cks-1", name="orders", cluster_id=CLUSTER, state="connected")


def opened(cluster: Cluster, folder: Path) -> tuple[World, Connection]:
    """A world with this cluster, and hsmctl connected to it."""
    outside = World(plane=FakePlane(cluster))
    outside.clients.versions = dict.fromkeys(outside.clients.hosts, "5.18.1")
    outside.consoles.cluster.further_hsms = lambda: [
        hsm.hsm_id for hsm in outside.plane.held[cluster.cluster_id].active_hsms[len(HSMS) :]
    ]
    return outside, outside.hsmctl(folder=folder)


def guarded(connection: Connection, plan: Plan) -> Plan:
    """The plan as the operator sees it, with the guards that the engine adds."""
    return connection.operations.with_preconditions(plan, playbook_of(connection, plan.noun))


def run(connection: Connection, plan: Plan) -> list[str]:
    """Run a plan; returns the finished actions in order."""
    started: dict[int, str] = {}
    done = []
    for event in connection.operations.apply(plan, playbook_of(connection, plan.noun)):
        if isinstance(event, StepStarted):
            started[event.number] = event.step.action
        if isinstance(event, StepDone):
            done.append(started[event.number])
    return done
