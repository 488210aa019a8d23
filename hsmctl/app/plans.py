"""Connects plans with the packages that the code which makes a plan may not import.

The functions here add warnings, guards and updates of client hosts to a plan. Others find its playbook and the command
to suggest afterwards. Most imports are inside the functions, so that commands start quickly.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING

from hsmctl.access.actions import AccessAction
from hsmctl.base.command import SAME_CLUSTER, Command, for_cluster
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.change.rules.shared_actions import SharedAction
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.connection import Connection
from hsmctl.kms.rules.actions import KMS_KEY_ACTIONS

if TYPE_CHECKING:
    from hsmctl.access.client_updates import PlanChoice
    from hsmctl.app.left_behind import LeftBehind
    from hsmctl.aws.cluster import Cluster
    from hsmctl.change.operations import Playbook
    from hsmctl.change.rules.client_options import ClientOptions
    from hsmctl.change.rules.new_settings import NewSettings
    from hsmctl.change.rules.operation import Operation
    from hsmctl.change.rules.plan import Plan
    from hsmctl.cluster.safety_checks import Waivers

_PLAYBOOKS: Mapping[str, tuple[str, str]] = {
    "backup": ("hsmctl.cluster.backups", "Backups"),
    "client": ("hsmctl.access.client_admission", "ClientAdmissions"),
    "cluster": ("hsmctl.initialization.playbook", "AllClusterSteps"),
    "cluster up": ("hsmctl.initialization.up_playbook", "UpSteps"),
    "integration": ("hsmctl.integration.plans", "IntegrationPlans"),
    "key": ("hsmctl.key.playbook", "KeyPlaybook"),
    "kms": ("hsmctl.kms.playbook", "KmsSteps"),
    "mtls": ("hsmctl.access.mtls", "MutualTls"),
    "quorum": ("hsmctl.access.quorum", "Quorums"),
    "recovery": ("hsmctl.recovery.drills", "Drills"),
    "sync": ("hsmctl.sync.repairing.key_repair", "KeyRepair"),
    "user": ("hsmctl.access.user", "UserAccounts"),
}
"""By the noun that a plan stores, the module and class of the service whose `playbook()` runs the plan."""
_NEXT_BY_ACTION: Mapping[str, Command] = {
    ClusterAction.DELETE_CLUSTER: Command("backup list", cluster=None),
    AccessAction.CONNECT_HOST: Command("status", cluster=SAME_CLUSTER),
    AccessAction.REVOKE_HOST: Command("net exposure", cluster=SAME_CLUSTER),
    ClusterAction.ACTIVATE: Command("user list", cluster=SAME_CLUSTER),
    ClusterAction.INITIALIZE: Command("cluster activate", cluster=SAME_CLUSTER),
    ClusterAction.CREATE_HSM: Command("status", cluster=SAME_CLUSTER),
    ClusterAction.DELETE_HSM: Command("status", cluster=SAME_CLUSTER),
    ClusterAction.CREATE_CLUSTER: Command("hsm add", cluster=SAME_CLUSTER),
}
"""The command to suggest after a plan with one of these actions; the first match counts."""
_NEXT_BY_NOUN: Mapping[str, Command] = {
    "backup": Command("backup list", cluster=None),
    "client": Command("client check", cluster=SAME_CLUSTER),
    "cluster": Command("cluster show", cluster=SAME_CLUSTER),
    "cluster up": Command("status", cluster=SAME_CLUSTER),
    "integration": Command("integration check", cluster=None),
    "key": Command("key list", cluster=SAME_CLUSTER),
    "kms": Command("kms store list", cluster=None),
    "mtls": Command("mtls status", cluster=SAME_CLUSTER),
    "quorum": Command("quorum status", cluster=SAME_CLUSTER),
    "recovery": Command("recovery report", cluster=SAME_CLUSTER),
    "sync": Command("sync check", cluster=SAME_CLUSTER),
    "user": Command("user list", cluster=SAME_CLUSTER),
}
"""The command to suggest after a plan that has none of the actions in `_NEXT_BY_ACTION`."""


def next_command(connection: Connection, plan: Plan, step_results: Mapping[str, str]) -> str:
    """Return the command that shows or continues the work of a finished plan.

    A `client` plan without an AWS `account` has only installed packages for key operations.

    Args:
        step_results: The results of the plan's steps, such as the id of a new cluster.
    """
    actions = {step.action: step for step in plan.steps}
    cluster = step_results.get("cluster_id", plan.cluster_id or "")
    command = next(
        (command for action, command in _NEXT_BY_ACTION.items() if action in actions), _NEXT_BY_NOUN[plan.noun]
    )
    context = connection.context
    if plan.noun == "key" and not cluster:
        command = Command("token list", cluster=None)
        if any(token.name == plan.subject for token in context.tokens):
            command = Command("key list", cluster=None, options={"--on": plan.subject})
    elif plan.noun == "key" and not (context.tokens or context.conveniences.hsms_are_tokens):
        command = Command("sync check", cluster=cluster)
    elif plan.noun == "kms" and not KMS_KEY_ACTIONS.isdisjoint(actions):
        command = Command("kms key list", cluster=None)
    elif plan.noun == "user":
        from hsmctl.access.user_signing_keys import restoring_command

        command = restoring_command(step_results) or command
    elif plan.noun == "client" and not plan.account:
        command = Command("token list", cluster=None)
    elif plan.subject == "clients" and plan.noun == "client":
        command = Command("client check", cluster=_cluster_of_clients(plan))
    elif command is _NEXT_BY_NOUN["client"]:
        command = command.with_changes(plan.subject.removeprefix("client-"), cluster=_cluster_of_clients(plan))
    if copy_step := actions.get(SharedAction.COPY_BACKUP):
        from hsmctl.cluster.rules.backup import BackupCopyInputs

        command = command.with_changes(options={"--region": BackupCopyInputs.of(copy_step.inputs).region})
    return for_cluster(command, cluster)


def _cluster_of_clients(plan: Plan) -> str | None:
    from hsmctl.access.client_steps import ClientCluster

    return ClientCluster.of(plan.steps[-1].inputs).cluster


def playbook_of(connection: Connection, noun: str) -> Playbook:
    """Return the playbook that runs the steps of a noun's plans; raise Conflict for an unknown noun.

    Every playbook gains the step that saves settings, the readers of the guards, a new check of stored problems
    afterwards, and the `surroundings`, by which a resumed operation notices that a name now means something else.
    """
    if noun not in _PLAYBOOKS:
        raise Conflict(f"an operation of {noun}", "this version of hsmctl cannot resume it", "use the newer hsmctl")
    module, name = _PLAYBOOKS[noun]
    from hsmctl.change.saving import saving_playbook
    from hsmctl.cluster.guards import Guards

    playbook = saving_playbook(
        connection.use(getattr(import_module(module), name)).playbook(), partial(_use_saved_settings, connection)
    )
    return replace(
        playbook,
        shared_readers=connection.use(Guards).open_readers,
        surroundings=connection.surroundings,
        afterwards=partial(_recheck, connection),
    )


def _use_saved_settings(connection: Connection, new: NewSettings) -> None:
    """Apply the settings that a step has saved. The next step may still have to test a typed password."""
    from hsmctl.access.password_proofs import PasswordProofs

    connection.use_new_settings(new, keep=[PasswordProofs])


def _recheck(connection: Connection, plan: Plan) -> None:
    """After a plan has run, check again the stored problems that it may have fixed."""
    from hsmctl.access.recheck import Rechecks

    connection.use(Rechecks).after(plan)


def read_ahead(connection: Connection) -> None:
    """Start the background reads that `with_warnings` and `with_guards` will need.

    They find out who created and changed the clusters, and which clients the network has.
    """
    from hsmctl.app.drift import Drift
    from hsmctl.net.collect import NetCollector
    from hsmctl.status.timeline import Timelines

    connection.use(Timelines).read_ahead()
    connection.use(Drift).read_ahead()
    connection.use(NetCollector).read_ahead()


def with_warnings(connection: Connection, plan: Plan) -> Plan:
    """Return the plan with warnings added.

    They concern drift, recent changes by others, a deleted namesake, services that the plan can stop, and hosts that a
    restored cluster would reject. A plan that takes a service's key or user away gets a failed check instead.
    """
    from hsmctl.app.drift import Drift
    from hsmctl.cluster.rules.cluster_steps import RestoredBackup
    from hsmctl.integration.rules.deletion_warnings import guard_services
    from hsmctl.status.deleted_backups import DeletedBackups
    from hsmctl.status.timeline import Timelines

    plan = connection.use(Timelines).add_activity_warnings(connection.use(Drift).add_drift_warnings(plan))
    plan = connection.use(DeletedBackups).add_namesake_warning(plan)
    if plan.noun == "cluster" and plan.steps and (backup_id := RestoredBackup.of(plan.steps[0].inputs).source_backup):
        from hsmctl.access.mtls_guard import MtlsGuard

        plan = connection.use(MtlsGuard).add_restore_warnings(plan, backup_id)
    if plan.noun == "cluster" and any(step.action == ClusterAction.DELETE_HSM for step in plan.steps):
        from hsmctl.sync.repairing.added_elsewhere import AddedElsewhere

        plan = connection.use(AddedElsewhere).add_warning(plan)
    return guard_services(plan, connection.journal.summary)


def with_guards(connection: Connection, plan: Plan, waivers: Waivers) -> Plan:
    """Add the preconditions that no HSM to be deleted holds the last copy of a key or is needed by a client.

    Args:
        waivers: The operator's reasons for overriding such checks.
    """
    from hsmctl.access.reach_check import ReachCheck
    from hsmctl.sync.removing.removal_check import RemovalCheck

    plan = connection.use(ReachCheck).add_reach_check(plan, waivers)
    plan = connection.use(RemovalCheck).add_last_copy_check(plan, waivers)
    return replace(plan, made_at=connection.clock.now())  # a long listing must not use up the time to confirm it


def ask_to_resume(connection: Connection, operation: Operation) -> None:
    """Ask again for the passwords that the remaining deletions of an open operation need."""
    if any(record.step.action == ClusterAction.DELETE_HSM for record in operation.left):
        from hsmctl.sync.removing.removal_check import RemovalCheck

        connection.use(RemovalCheck).ask_to_resume(operation)


def plan_repair(connection: Connection, cluster: Cluster, hsm: str, waivers: Waivers, wait: timedelta | None) -> Plan:
    """Plan the replacement of a faulty HSM, with the check that no client needs it."""
    from hsmctl.access.reach_check import ReachCheck
    from hsmctl.sync.repairing.hsm_repair import HsmRepairs

    plan = connection.use(HsmRepairs).plan(cluster, hsm, waivers, wait, connection.use(ReachCheck).blocked_zones)
    return connection.use(ReachCheck).add_reach_check(plan, waivers)


def client_choice(connection: Connection, plan: Plan) -> PlanChoice | None:
    """Return the variants of a plan, with and without updates of the client hosts.

    Return None if the plan neither adds nor deletes HSMs.
    """
    if not any(
        step.action in (ClusterAction.WAIT_HSM, ClusterAction.DELETE_HSM, ClusterAction.FINISH_REPAIR)
        for step in plan.steps
    ):
        return None
    from hsmctl.access.client_updates import ClientUpdates

    return connection.use(ClientUpdates).choice(plan)


def with_clients(connection: Connection, plan: Plan, options: ClientOptions) -> Plan:
    """Add the updates of client hosts that the options or the context ask for, else those that keep a host working."""
    from hsmctl.change.rules.client_options import ALLOW_STALE

    choice = client_choice(connection, plan)
    if choice is None:
        return plan
    update = connection.context.update_clients if options.update is None else options.update
    if update:
        return choice.updating_plan(options.allow_stale)
    # The override accepts stranded hosts. If it answers a refusal, it covers only those that cannot be updated.
    is_refused = any(check.waiver == ALLOW_STALE for check in choice.default.unmet)
    if update is None and (is_refused or not options.allow_stale):
        return choice.default_plan(options.allow_stale)
    return choice.leaving_alone


def leaves_behind(connection: Connection, operation: Operation, *, ask_aws: bool) -> tuple[LeftBehind, ...]:
    """Return the resources that remain if an operation is not finished.

    Args:
        ask_aws: Whether to ask AWS for the ids that the journal did not record.
    """
    from hsmctl.app.left_behind import add_ids_from_aws, left_behind
    from hsmctl.cluster.io.backups import AwsBackups

    plan = operation.plan
    with suppress(HsmctlError):  # a context without AWS
        if ask_aws and plan.account and plan.region == connection.account.region:
            playbook = partial(playbook_of, connection, plan.noun)
            operation = add_ids_from_aws(operation, playbook, connection.use(AwsBackups).copies, connection.clock)
    return left_behind(operation, connection.context.price_per_hour, connection.context.name)
