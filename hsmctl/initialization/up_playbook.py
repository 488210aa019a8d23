"""Performs the steps of a `cluster up` plan.

The steps that set up a client host or create a user build the plans of the `client` and `user` commands when their turn
comes, and run those plans' steps directly.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from hsmctl.access.client_setup import ClientSetups
from hsmctl.access.client_steps import ClientSteps, install_ca_step
from hsmctl.access.password_proofs import check_proved
from hsmctl.access.proof_result import LOGIN_WORKS, PASSWORD_TEST
from hsmctl.access.recheck import Rechecks
from hsmctl.access.user import UserAccounts
from hsmctl.aws.cluster import Cluster, ClusterState, HsmState
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import Blank, Command, join_text
from hsmctl.base.errors import AlreadyExists, Conflict, Denied, ExitCode, LoginBlocked, Partial, PinRefused, Unreachable
from hsmctl.base.output_files import write_output
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import user_names
from hsmctl.change.operations import Playbook, Runner, check_preconditions
from hsmctl.change.playbook import Run, checked_by_step
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.operation import Operation, OperationFailed, StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.shared_inputs import StepAccess, StepUser
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.guards import Guards
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.output_kinds import CA_FILE, CSR_FILE
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import step_tags
from hsmctl.cluster.rules.initialization import check_same_ca
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.client_check import ClientState
from hsmctl.host.rules.user import ADMIN_NAME, Role
from hsmctl.initialization.absent_users import absent_users, absent_users_warning, further_users
from hsmctl.initialization.cluster_up import ClusterUp
from hsmctl.initialization.host_proofs import ALLOW_UNREACHABLE
from hsmctl.initialization.playbook import AllClusterSteps
from hsmctl.initialization.rules.activation_steps import NewAdmin
from hsmctl.initialization.rules.up_steps import Admission, ClientInputs, Ending, PlannedUser, UpAction, has_addresses
from hsmctl.initialization.typed_passwords import TypedPasswords
from hsmctl.initialization.up_hosts import SWITCH_CLIENT, UpHosts, ca_file_checks, left_out_warning
from hsmctl.initialization.up_resumption import UpResumption, switch_reason
from hsmctl.key.admin_login.admins import Admins
from hsmctl.password.passwords import Passwords, place_uses
from hsmctl.password.rules.typed_place import is_typed
from hsmctl.state.rules.initialization import ANCHOR
from hsmctl.state.rules.observation import Topic
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind, EvidenceLevel
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport

NOT_SET_UP = "not_set_up_"
"""The prefix of the result keys that say why a host was not set up; the host's name follows."""
LOGIN_UNTESTED = "login_untested_"
"""The prefix of the result keys that say why a new user's login was not tested; the user's name follows."""
KEYS_UNCHECKED = "keys_unchecked"
"""The key of the result that says why the sync check listed no keys."""
PASSWORDS_REFUSED = "passwords_refused"
"""The key of the result that says what to do about passwords that a restored cluster refused."""
USERS_ABSENT = "users_absent"
"""The key of the result that says what to do about users in `crypto_users` that the cluster lacks."""
_HSM_SECONDS = 3600.0


class UpSteps(Service):
    """Provides the runners for the steps of `cluster up`, including those shared with other `cluster` commands."""

    def playbook(self) -> Playbook:
        """Return the playbook of `cluster up`. Its own steps do only what is missing, so they can be repeated.

        Before an operation is resumed, its client host and the network are checked again.
        """
        cluster_playbook = self.use(AllClusterSteps).playbook()
        create = cluster_playbook.runners[ClusterAction.CREATE_HSM]
        create_cluster = cluster_playbook.runners[ClusterAction.CREATE_CLUSTER]
        submit = cluster_playbook.runners[ClusterAction.INITIALIZE]
        provide_password = cluster_playbook.runners[UpAction.PROVIDE_PASSWORD]
        with_host_checks = self.use(UpResumption).with_host_checks
        repeatable = partial(Runner, look=lambda _, __: None)
        own_runners: dict[str, Runner] = {
            ClusterAction.CREATE_CLUSTER: replace(
                create_cluster,
                run=partial(self._create_cluster, create_cluster.run),
                look=partial(self._find_created_cluster, create_cluster),
                checks=with_host_checks(create_cluster.checks),
            ),
            ClusterAction.INITIALIZE: replace(submit, upgrade=_upgrade_add_host, checks=with_host_checks(None)),
            ClusterAction.CREATE_HSM: replace(
                create, run=partial(self._create_hsm, create.run), checks=with_host_checks(create.checks)
            ),
            UpAction.PROVIDE_PASSWORD: replace(provide_password, uses=_step_uses, checks=self._check_before_saving),
            UpAction.ADMIT_CLIENT: repeatable(self._admit_clients, impact=Impact.NONE),
            UpAction.EXPORT_CSR: repeatable(
                self._export_csr, uses=_step_uses, impact=Impact.NONE, reasons={ALLOW_UNREACHABLE: "allow_unreachable"}
            ),
            UpAction.SET_UP_CLIENT: repeatable(
                self._set_up_client,
                uses=_step_uses,
                upgrade=_upgrade_add_switch_reason,
                impact=Impact.REPLACES,
                checks=checked_by_step,
                reasons={SWITCH_CLIENT: "switch"},
            ),
            UpAction.SET_UP_OTHER_CLIENT: repeatable(
                self._set_up_other_client, uses=_step_uses, impact=Impact.REPLACES, checks=checked_by_step
            ),
            UpAction.CHECK_RESTORED_CA: Runner(self._check_restored_ca, impact=Impact.NONE),
            UpAction.ADD_USER: repeatable(
                self._add_user, uses=_step_uses, secrets=self._user_secrets, impact=Impact.NONE
            ),
            UpAction.CHECK_SYNC: Runner(
                self._check_sync_with_new_settings,
                uses=_step_uses,
                secrets=self._sync_check_secrets,
                upgrade=_upgrade_add_settings,
                impact=Impact.NONE,
                reasons={ALLOW_UNREACHABLE: "allow_unreachable"},
            ),
        }
        runners = {**cluster_playbook.runners, **own_runners}
        return replace(cluster_playbook, runners=runners)

    def _check_before_saving(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
        """Check the client host before a password is saved. Between two prompts, the operator would wait for that."""
        if is_typed(StepUser.of(steps[0].inputs).sink):
            return ()
        return self.use(UpResumption).with_host_checks(None)(steps, operation)

    def _create_cluster(self, create: Run, step: Step, results: StepResults) -> Wait[StepResults]:
        """Create the cluster unless its name is taken: AWS would accept a second one with the same name."""
        name = step_tags(step)["Name"]
        if namesake := self.use(ClusterUp).find(name):
            why = f"{namesake.cluster_id} was created since this operation was planned"
            raise OperationFailed(f"a cluster named {name} exists", why, "run the same cluster up again to finish it")
        created = yield from create(step, results)
        # Passwords that were typed for the cluster's name now apply to its id.
        self.connection.logins.carry_answers(name, created["cluster_id"])
        return created

    def _find_created_cluster(self, creation: Runner, step: Step, results: StepResults) -> StepResults | None:
        """Look for the cluster of an interrupted creation; the passwords that were typed for its name apply to it."""
        created = creation.look(step, results) if creation.look else None
        if created:
            self.connection.logins.carry_answers(step_tags(step)["Name"], created["cluster_id"])
        return created

    def _check_restored_ca(self, step: Step, results: StepResults) -> Wait[StepResults]:
        yield "comparing the CA with the cluster's certificate"
        cluster = self._cluster(results)
        if not self.use(UpHosts).is_cluster_ca(ClientInputs.of(step.inputs).pem or "", cluster):
            why = "it did not issue the certificate of the restored cluster; no HSM was created"
            fix = "run the same command again with the CA of the original cluster: --trust-anchor FILE"
            raise OperationFailed(f"the CA is not that of {cluster.cluster_id}", why, fix)
        return {}

    def _create_hsm(self, create: Run, step: Step, results: StepResults) -> Wait[StepResults]:
        """Create an HSM. Whether AWS creates several at once is UNCONFIRMED; if it refuses, wait for the others."""
        try:
            return (yield from create(step, results))
        except CloudHsmRefusal:
            yield from self.use(Clusters).wait(results["cluster_id"], _is_settled, _HSM_SECONDS)
        return (yield from create(step, results))

    def _user_secrets(self, step: Step, operation: Operation) -> Iterator[StepSecret]:
        """Yield the secrets that creating a user may prompt for: the admin's login, and the new password.

        The admin's password can be without a sink only for a cluster that was activated before this operation.
        """
        user = PlannedUser.of(step.inputs)
        admin_sink = NewAdmin.of(step.inputs).admin_sink
        typed_passwords = self.use(TypedPasswords)
        if admin_sink:
            logins = typed_passwords.login_secrets(ADMIN_NAME, admin_sink, operation)
        else:
            logins = self.use(Admins).login_secrets(AdminAccess(cluster_id=operation.target, host=user.host))
        for secret in logins:
            yield replace(secret, test=partial(_try_login, secret.test))
        yield from typed_passwords.new_secrets(user.name, operation)

    def _sync_check_secrets(self, _: Step, operation: Operation) -> Iterator[StepSecret]:
        """Yield the prompt for the crypto user's password, unless it is stored or this operation sets it.

        A cluster that is not created yet is known by its name.
        """
        steps = {record.step.action: record.step for record in operation.left}
        cluster = operation.found.get("cluster_id") or step_tags(steps[ClusterAction.CREATE_CLUSTER])["Name"]
        connection = self.connection.with_new_settings(operation.plan.settings)
        context = connection.context_of(cluster)
        new_users = self.use(TypedPasswords).unset_users(operation)
        login = connection.logins.find(cluster)
        if login.is_named and not login.is_stored and context.user.lower() not in new_users:
            yield StepSecret(read=partial(connection.logins.get, cluster))

    def _admit_clients(self, step: Step, results: StepResults) -> Wait[StepResults]:
        yield "calling AuthorizeSecurityGroupIngress"
        self.use(AwsClusterGroups).admit(self._cluster(results), Admission.of(step.inputs).peers)
        return {}

    def _export_csr(self, step: Step, results: StepResults) -> Wait[StepResults]:
        path = Ending.of(step.inputs).csr_out
        yield f"SHA-256 of the CSR: {results['csr_sha256']}"
        write_output(Path(path), CSR_FILE, (self._cluster(results).certificates.csr or "").encode())
        return {"csr_file": path}

    def _set_up_client(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Install the CA's certificate and the HSM addresses on a client host, where they are missing.

        The step has no certificate if the CSR was signed after planning; the state folder has it then. A host whose
        configuration names no path for it gets it last, at the paths in its new configuration.
        """
        inputs = ClientInputs.of(step.inputs)
        cluster = self._cluster(results)
        store = self.connection.initializations
        if cluster.state is ClusterState.UNINITIALIZED:
            check_same_ca(store.load(cluster.cluster_id), inputs.anchor_sha256)
        pem = inputs.pem or store.document(cluster.cluster_id, ANCHOR)
        if pem is None:
            why = "its certificate was deleted from the state folder"
            raise Conflict(f"the CA of {cluster.cluster_id} is unknown", why, "run it again with --trust-anchor FILE")
        state = self.connection.clients.inspect(inputs.host)
        host = self.use(UpHosts).assess_host(state, cluster)
        if host.use and not host.is_configured and not inputs.switch:
            fix = f"if it no longer needs these HSMs, run the same cluster up again with {SWITCH_CLIENT} REASON"
            raise Conflict(f"{inputs.host} is configured for another cluster", str(host.use), fix)
        ca_file = self.connection.context_of(cluster).customer_ca
        if ca_file and not ca_file.exists():
            yield f"writing {ca_file}"
            write_output(ca_file, CA_FILE, pem.encode())
        playbook = self.use(ClientSteps).playbook()
        # The CA comes before the configure tool, as in the user guide (cluster-connect).
        yield from _run_steps(self._ca_steps(state, cluster, pem, inputs), playbook, results)
        may_switch = bool(inputs.switch) or host.is_orphaned
        if may_switch or not has_addresses(state, cluster):
            plan = self.use(ClientSetups).plan_configure(cluster, inputs.host, may_switch=may_switch)
            yield from _run_steps(plan.steps, playbook, results)
        if not state.ca_files:  # the new configuration says where the CA's certificate belongs
            state = self.connection.clients.inspect(inputs.host)
            yield from _run_steps(self._ca_steps(state, cluster, pem, inputs), playbook, results)
        return {"client": inputs.host}

    def _ca_steps(self, state: ClientState, cluster: Cluster, pem: str, inputs: ClientInputs) -> list[Step]:
        """Return the steps that install the CA; raise Conflict if another cluster needs a file that they replace."""
        paths = self.use(UpHosts).outdated_ca_files(state, cluster, pem)
        if not inputs.switch:
            for failure in ca_file_checks(state, cluster, paths):
                failure.check()
        return [install_ca_step(state, path, pem) for path in paths]

    def _set_up_other_client(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Set up a further host. If that fails, the cluster is still finished, and the result names the host."""
        host = ClientInputs.of(step.inputs).host
        try:
            yield from self._set_up_client(step, results)
        except (Conflict, Denied, Partial, Unreachable) as error:
            warning = left_out_warning(host, str(error), self._cluster(results))
            yield warning
            return {f"{NOT_SET_UP}{host}": warning}
        return {}

    def _add_user(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Create a user unless it exists; raise OperationFailed if it has another role or is not on every HSM.

        The steps of `user create` do the work, as the first admin and with the user's sink. The crypto user's typed
        password is kept in memory, so that the sync check does not ask for it again.
        """
        user = PlannedUser.of(step.inputs)
        cluster = self._cluster(results)
        accounts = self.use(UserAccounts)
        existing = next(
            (listed_user for listed_user in accounts.list(cluster, user.host).users if listed_user.name == user.name),
            None,
        )
        if existing:
            try:
                user.check_existing(existing)
            except AlreadyExists as error:  # an open operation would block `user repair`
                raise OperationFailed(error.what, error.why, error.hint + "; then run cluster up again") from error
        else:
            sink = "" if is_typed(user.sink) else user.sink
            access = AdminAccess(
                cluster_id=cluster.cluster_id,
                host=user.host,
                admin_sink=NewAdmin.of(step.inputs).admin_sink or None,
                admin_key=self.connection.context_of(cluster).admin_keys.get(ADMIN_NAME, ""),
            )
            plan = accounts.plan_create(cluster, access, user.name, user.role)
            self.use(Guards).check_connected(cluster.cluster_id, user.host).check()
            check_preconditions(plan)
            # Missing credentials of the admin must stop the step before a new password is saved.
            if sink:
                self.use(Admins).read_credentials(access)
            steps = [replace(planned_step, inputs={**planned_step.inputs, "sink": sink}) for planned_step in plan.steps]
            user_results = yield from _run_steps(steps, accounts.playbook(), results)
            check_proved(user.name, user_results)
            if not sink and user.role is Role.CRYPTO_USER:
                password = self.use(Passwords).prompt_for_new(user.name, cluster)
                self.connection.logins.keep_password(
                    self.connection.context_of(cluster).user, cluster.cluster_id, password
                )
            proof = user_results.get(PASSWORD_TEST, LOGIN_WORKS)
            if proof != LOGIN_WORKS:
                return {LOGIN_UNTESTED + user.name: f"the password of {user.name} is set; {proof}"}
        return {}

    def _check_sync_with_new_settings(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Run the sync check with the plan's new settings, even if they have not been saved.

        A restored cluster needs them for the passwords of the cluster that was backed up.
        """
        connection = self.connection.with_new_settings(NewSettings.of(step.inputs))
        return connection.use(UpSteps).check_sync(step, results)

    def check_sync(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Run a sync check through the client host alone, because CloudWatch has no counts of new HSMs yet.

        Keys are not listed if the cluster has only one HSM and the host's key availability check would refuse them.

        If a restored cluster's only problem is that it refuses passwords, that is a warning and no error.

        Raises Partial if the HSMs differ, or not all of them were read.
        """
        cluster = self._cluster(results)
        host = Ending.of(step.inputs).host
        yield f"reading users and keys on {host}"
        self.use(Rechecks).check(cluster.cluster_id, (Topic.CLIENT, Topic.ADDRESSES))  # found before it was set up
        levels = frozenset({EvidenceLevel.HOST, EvidenceLevel.LOGIN})
        lists_keys = len(cluster.active_hsms) > 1 or not _checks_availability(
            self.connection.clients.inspect(host), cluster
        )
        if not lists_keys:
            levels = frozenset({EvidenceLevel.HOST})
        absent = self._absent_users(cluster, host)
        with asking(Asking.CHECK):
            report = self.use(SyncChecks).check_cluster(cluster, levels, host, absent_users=absent)
        check_results: dict[str, str] = {"sync_check": report.verdict}
        if absent:
            check_results[USERS_ABSENT] = absent_users_warning(self.connection.context_of(cluster), cluster, absent)
        if cluster.source_backup_id and (users := _only_refused_users(report)):
            return {**check_results, PASSWORDS_REFUSED: _old_passwords_warning(users, cluster)}
        if report.exit_code is not ExitCode.OK:
            why = "; ".join(finding.sentence for finding in report.findings[:3])
            what = f"the sync check of {cluster.cluster_id} did not pass"
            raise Partial(what, why, Command("sync check", cluster=cluster.cluster_id))
        if not lists_keys:
            return {**check_results, KEYS_UNCHECKED: _one_hsm_warning(host, cluster)}
        scope = report.evidence.key_scope
        if owners := scope.open_users if scope else report.evidence.unlisted_owners:
            return {**check_results, KEYS_UNCHECKED: f"the sync check did not list the keys of {user_names(owners)}"}
        return check_results

    def _absent_users(self, cluster: Cluster, host: str) -> list[str]:
        """Return the users in `crypto_users` that the cluster lacks; they own no key that the check could miss."""
        context = self.connection.context_of(cluster)
        if not further_users(context):
            return []
        return absent_users(context, [user.name for user in self.use(UserAccounts).list(cluster, host).users])

    def _cluster(self, results: StepResults) -> Cluster:
        return self.account.cluster(results["cluster_id"])


def _run_steps(steps: Sequence[Step], playbook: Playbook, results: StepResults) -> Wait[StepResults]:
    own_results: dict[str, str] = {}
    for step in steps:
        own_results |= yield from playbook.runners[step.action].run(step, results)
    return own_results


def _try_login(log_in: Callable[[], object]) -> None:
    """Test a login, ignoring the errors of a host that can reach the cluster only after earlier steps."""
    with suppress(Conflict, Unreachable):
        log_in()


def _only_refused_users(report: CoverageReport) -> list[str]:
    """Return the users whose passwords were refused, if the check has found no other problem.

    A failed login appears in the report as a problem of the kind CONNECTION, whose `listed_by` is the user.
    """
    failed_logins = report.evidence.failed_logins
    users = [user for user, error in failed_logins.items() if isinstance(error, PinRefused | LoginBlocked)]
    for problem in report.problems:
        if problem.kind is not EvidenceKind.CONNECTION or problem.listed_by not in users:
            return []
    return users


def _old_passwords_warning(users: Sequence[str], cluster: Cluster) -> str:
    cluster_id = cluster.cluster_id
    commands = [
        Command("user change-password", user, cluster=cluster_id, options={"--sink": Blank("secretsmanager:NAME")})
        for user in users
    ]
    return (
        f"the keys of {', '.join(users)} were not checked, because the cluster has the passwords of "
        "the time of its backup. Store the old password in a new secret, or set a "
        "new one: "
        + join_text("; ", commands)
        + ". Name that secret in the cluster's section (see hsmctl help recovery), then run: "
        + Command("sync check", cluster=cluster_id)
    )


def _checks_availability(state: ClientState, cluster: Cluster) -> bool:
    """Return whether cloudhsm-cli on a host refuses keys that are not on two HSMs."""
    configurations = [component.configuration for component in state.components if component.name == "cli"]
    entries = [configuration.entry_for(cluster.cluster_id) for configuration in configurations if configuration]
    return any(entry.availability_check for entry in entries if entry)


def _one_hsm_warning(host: str, cluster: Cluster) -> str:
    return (
        f"keys were not checked: with one HSM, the key availability check on {host} "
        "refuses them; add an HSM with "
        + Command("hsm add", cluster=cluster.cluster_id)
        + ", or run each configure tool there with --disable-key-availability-check"
    )


def _upgrade_add_host(step: Step, plan: Plan) -> Step:
    """Add the host that must reach the HSM, which earlier versions did not store in the step."""
    return replace(step, inputs={"host": Ending.of(plan.steps[-1].inputs).host, **step.inputs})


def _upgrade_add_settings(step: Step, plan: Plan) -> Step:
    """Copy the plan's new settings into the step's inputs."""
    if plan.settings is None:
        return step
    return replace(step, inputs={**step.inputs, **plan.settings.stored()})


def _upgrade_add_switch_reason(step: Step, plan: Plan) -> Step:
    """Add the reason for taking a host, which earlier versions stored only in the plan."""
    return replace(step, inputs={"switch": switch_reason(plan), **step.inputs})


def _is_settled(cluster: Cluster) -> bool:
    creating = any(hsm.state is HsmState.CREATE_IN_PROGRESS for hsm in cluster.hsms)
    return not creating and cluster.state is not ClusterState.UPDATE_IN_PROGRESS


def _step_uses(step: Step, _: StepResults) -> Uses:
    """Return the files, password sinks and client host that a step depends on."""
    host = StepAccess.of(step.inputs).host
    csr_out = Ending.of(step.inputs).csr_out
    user = StepUser.of(step.inputs)
    sink_uses = place_uses(user.sink, user.admin_sink)
    return replace(sink_uses, files=(*sink_uses.files, csr_out), clients=(host,))
