"""What the plans of every area need from the other areas: warnings, and the playbook that runs them."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.connection import Connection

if TYPE_CHECKING:
    from hsmctl.app.left_behind import LeftBehind
    from hsmctl.change.operations import Playbook
    from hsmctl.change.rules.operation import Operation
    from hsmctl.change.rules.plan import Plan

_PLAYBOOKS: Mapping[str, tuple[str, str]] = {
    "backup": ("hsmctl.cluster.backups", "Backups"),
    "client": ("hsmctl.access.client_setup", "ClientSetups"),
    "cluster": ("hsmctl.initialization.playbook", "AllClusterSteps"),
    "cluster up": ("hsmctl.initialization.up_playbook", "UpSteps"),
    "integration": ("hsmctl.integration.plans", "IntegrationPlans"),
    "key": ("hsmctl.key.playbook", "KeySteps"),
    "kms": ("hsmctl.kms.playbook", "KmsSteps"),
    "mtls": ("hsmctl.access.mtls", "MutualTls"),
    "quorum": ("hsmctl.access.quorum", "Quorums"),
    "recovery": ("hsmctl.recovery.drills", "Drills"),
    "sync": ("hsmctl.sync.repair", "KeyRepair"),
    "user": ("hsmctl.access.user", "UserAccounts"),
}
"""For the noun that a plan stores, the service whose method `playbook` says how to run it."""


def playbook_of(connection: Connection, noun: str) -> Playbook:
    """What runs the steps of a noun's plans."""
    if noun not in _PLAYBOOKS:
        raise Conflict(f"an operation of {noun}", "this version of hsmctl cannot resume it", "use the newer hsmctl")
    module, name = _PLAYBOOKS[noun]
    found: Playbook = connection.use(getattr(import_module(module), name)).playbook()
    return replace(found, surroundings=connection.surroundings, afterwards=partial(_recheck, connection))


def _recheck(connection: Connection, plan: Plan) -> None:
    from hsmctl.access.recheck import Rechecks

    connection.use(Rechecks).after(plan)


def read_ahead(connection: Connection) -> None:
    """Start to read who created clusters and who changed them lately, for `with_warnings`."""
    from hsmctl.app.drift import Drift
    from hsmctl.status.timeline import Timelines

    connection.use(Timelines).read_ahead()
    connection.use(Drift).read_ahead()


def with_warnings(connection: Connection, plan: Plan) -> Plan:
    """The plan with warnings about drift, recent changes of others, and the services that it can stop."""
    from hsmctl.app.drift import Drift
    from hsmctl.integration.rules.deletion_warnings import with_service_warnings
    from hsmctl.status.timeline import Timelines

    plan = connection.use(Timelines).warned(connection.use(Drift).warned(plan))
    return with_service_warnings(plan, connection.journal.records)


def leaves_behind(connection: Connection, operation: Operation, *, ask_aws: bool) -> tuple[LeftBehind, ...]:
    """What an operation leaves unless it is finished; AWS can be asked for ids that were not recorded."""
    from hsmctl.app.left_behind import left_behind, with_ids
    from hsmctl.cluster.io.backups import AwsBackups

    plan = operation.plan
    with suppress(HsmctlError):  # a context without AWS
        if ask_aws and plan.account and plan.region == connection.account.region:
            playbook = partial(playbook_of, connection, plan.noun)
            operation = with_ids(operation, playbook, connection.use(AwsBackups).copies, connection.clock)
    return left_behind(operation, connection.context.price_per_hour, connection.context.name)
