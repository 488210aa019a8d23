"""The steps that only `cluster up` has. They do only what is missing, so they can be repeated.

The steps that set up a client host or create a user build the plans of the `client` and `user` commands when their turn
comes, and run those plans' steps directly.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import ClassVar, override

from hsmctl.access.client_setup import ClientSetups
from hsmctl.access.client_steps import ClientSteps, install_ca_step
from hsmctl.access.password_proofs import check_proved
from hsmctl.access.proof_result import LOGIN_WORKS, PASSWORD_TEST
from hsmctl.access.recheck import Rechecks
from hsmctl.access.user import UserAccounts
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import Blank, Command, join_text
from hsmctl.base.errors import AlreadyExists, Conflict, Denied, ExitCode, LoginBlocked, Partial, PinRefused, Unreachable
from hsmctl.base.output_files import write_output
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import user_names
from hsmctl.change.action import Action
from hsmctl.change.operations import Playbook, check_preconditions
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.operation import Operation, OperationFailed, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Step
from hsmctl.change.rules.shared_inputs import StepAccess, StepUser
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.guards import Guards
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.output_kinds import CA_FILE, CSR_FILE
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import step_tags
from hsmctl.cluster.rules.initialization import check_same_ca
from hsmctl.cluster.rules.offline_ca import LaterOptions
from hsmctl.connection import Connection, Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.client_check import ClientState
from hsmctl.host.rules.user import ADMIN_NAME, Role
from hsmctl.initialization.absent_users import absent_users, absent_users_warning, further_users
from hsmctl.initialization.rules.options import ALLOW_UNREACHABLE, SWITCH_CLIENT
from hsmctl.initialization.rules.up_steps import ClientInputs, Ending, PlannedUser, UpAction, has_addresses
from hsmctl.initialization.typed_passwords import TypedPasswords
from hsmctl.initialization.up_hosts import UpHosts, ca_file_checks, left_out_warning, switch_reason
from hsmctl.key.admin_login.admins import Admins
from hsmctl.password.passwords import Passwords, place_uses
from hsmctl.password.rules.typed_place import is_typed
from hsmctl.state.rules.initialization import ANCHOR
from hsmctl.state.rules.observation import Topic
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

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


@dataclass(frozen=True, kw_only=True)
class CheckRestoredCa(Action[Service]):
    """Checks that the CA which the operator gave is that of the restored cluster."""

    action = UpAction.CHECK_RESTORED_CA
    effect = Effect.WAIT
    impact = Impact.NONE

    client: ClientInputs

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "comparing the CA with the cluster's certificate"
        cluster = self.service.account.cluster(results["cluster_id"])
        if not self.service.use(UpHosts).is_cluster_ca(self.client.pem or "", cluster):
            why = "it did not issue the certificate of the restored cluster; no HSM was created"
            fix = "run the same command again with the CA of the original cluster: --trust-anchor FILE"
            raise OperationFailed(f"the CA is not that of {cluster.cluster_id}", why, fix)
        return {}


@dataclass(frozen=True, kw_only=True)
class AdmitClients(Action[Service]):
    """Opens the cluster's security group."""

    action = UpAction.ADMIT_CLIENT
    permissions = ("ec2:AuthorizeSecurityGroupIngress",)
    impact = Impact.NONE
    is_repeatable = True

    peers: tuple[str, ...]

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "calling AuthorizeSecurityGroupIngress"
        self.service.use(AwsClusterGroups).admit(self.service.account.cluster(results["cluster_id"]), self.peers)
        return {}


class _HostAction(Action[Service]):
    """A step that names a client host."""

    is_repeatable = True

    @override
    def uses(self, results: StepResults) -> Uses:
        return up_step_uses(self.planned)

    def _cluster(self, results: StepResults) -> Cluster:
        return self.service.account.cluster(results["cluster_id"])


@dataclass(frozen=True, kw_only=True)
class ExportCsr(_HostAction):
    """Writes the CSR to a file, for an offline CA."""

    action = UpAction.EXPORT_CSR
    impact = Impact.NONE
    reasons: ClassVar[Mapping[str, str]] = {ALLOW_UNREACHABLE: "allow_unreachable"}

    ending: Ending
    later: LaterOptions

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        path = self.ending.csr_out
        yield f"SHA-256 of the CSR: {results['csr_sha256']}"
        write_output(Path(path), CSR_FILE, (self._cluster(results).certificates.csr or "").encode())
        return {"csr_file": path}


@dataclass(frozen=True, kw_only=True)
class _ClientSetup(_HostAction):
    """A step that sets up a client host."""

    impact = Impact.REPLACES
    is_checked_in_run = True

    client: ClientInputs

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Install the CA's certificate and the HSM addresses on a client host, where they are missing.

        The step has no certificate if the CSR was signed after planning; the state folder has it then. A host whose
        configuration names no path for it gets it last, at the paths in its new configuration.
        """
        cluster = self._cluster(results)
        store = self.service.connection.initializations
        if cluster.state is ClusterState.UNINITIALIZED:
            check_same_ca(store.load(cluster.cluster_id), self.client.anchor_sha256)
        pem = self.client.pem or store.document(cluster.cluster_id, ANCHOR)
        if pem is None:
            why = "its certificate was deleted from the state folder"
            raise Conflict(f"the CA of {cluster.cluster_id} is unknown", why, "run it again with --trust-anchor FILE")
        state = self.service.connection.clients.inspect(self.client.host)
        host = self.service.use(UpHosts).assess_host(state, cluster)
        if host.use and not host.is_configured and not self.client.switch:
            fix = f"if it no longer needs these HSMs, run the same cluster up again with {SWITCH_CLIENT} REASON"
            raise Conflict(f"{self.client.host} is configured for another cluster", str(host.use), fix)
        ca_file = self.service.connection.context_of(cluster).customer_ca
        if ca_file and not ca_file.exists():
            yield f"writing {ca_file}"
            write_output(ca_file, CA_FILE, pem.encode())
        playbook = self.service.use(ClientSteps).playbook()
        # The CA comes before the configure tool, as in the user guide (cluster-connect).
        yield from _run_steps(self._ca_steps(state, cluster, pem), playbook, results)
        may_switch = bool(self.client.switch) or host.is_orphaned
        if may_switch or not has_addresses(state, cluster):
            plan = self.service.use(ClientSetups).plan_configure(cluster, self.client.host, may_switch=may_switch)
            yield from _run_steps(plan.steps, playbook, results)
        if not state.ca_files:  # the new configuration says where the CA's certificate belongs
            state = self.service.connection.clients.inspect(self.client.host)
            yield from _run_steps(self._ca_steps(state, cluster, pem), playbook, results)
        return {"client": self.client.host}

    def _ca_steps(self, state: ClientState, cluster: Cluster, pem: str) -> list[Step]:
        """Return the steps that install the CA; raise Conflict if another cluster needs a file that they replace."""
        paths = self.service.use(UpHosts).outdated_ca_files(state, cluster, pem)
        if not self.client.switch:
            for failure in ca_file_checks(state, cluster, paths):
                failure.check()
        return [install_ca_step(state, path, pem) for path in paths]


class SetUpClient(_ClientSetup):
    """Sets up the main client host."""

    action = UpAction.SET_UP_CLIENT
    reasons: ClassVar[Mapping[str, str]] = {SWITCH_CLIENT: "switch"}

    @classmethod
    @override
    def upgrade(cls, step: Step, plan: Plan, service: Service) -> Step:
        """Add the reason for taking a host, which earlier versions stored only in the plan."""
        return replace(step, inputs={"switch": switch_reason(plan), **step.inputs})


class SetUpOtherClient(_ClientSetup):
    """Sets up a further host. If that fails, the cluster is still finished, and the result names the host."""

    action = UpAction.SET_UP_OTHER_CLIENT

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        host = self.client.host
        try:
            yield from super().run(results)
        except (Conflict, Denied, Partial, Unreachable) as error:
            warning = left_out_warning(host, str(error), self._cluster(results))
            yield warning
            return {f"{NOT_SET_UP}{host}": warning}
        return {}


@dataclass(frozen=True, kw_only=True)
class AddUser(_HostAction):
    """Creates a user unless it exists."""

    action = UpAction.ADD_USER
    impact = Impact.NONE

    user: PlannedUser
    admin_sink: str
    """Where the password of the first admin is saved."""

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        """Yield the secrets that creating a user may prompt for: the admin's login, and the new password.

        The admin's password can be without a sink only for a cluster that was activated before this operation.
        """
        typed_passwords = self.service.use(TypedPasswords)
        if self.admin_sink:
            logins = typed_passwords.login_secrets(ADMIN_NAME, self.admin_sink, operation)
        else:
            logins = self.service.use(Admins).login_secrets(
                AdminAccess(cluster_id=operation.target, host=self.user.host)
            )
        for secret in logins:
            yield replace(secret, test=partial(_try_login, secret.test))
        yield from typed_passwords.new_secrets(self.user.name, operation)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Create a user unless it exists; raise OperationFailed if it has another role or is not on every HSM.

        The steps of `user create` do the work, as the first admin and with the user's sink. The crypto user's typed
        password is kept in memory, so that the sync check does not ask for it again.
        """
        user = self.user
        cluster = self._cluster(results)
        accounts = self.service.use(UserAccounts)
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
                admin_sink=self.admin_sink or None,
                admin_key=self.service.connection.context_of(cluster).admin_keys.get(ADMIN_NAME, ""),
            )
            plan = accounts.plan_create(cluster, access, user.name, user.role)
            self.service.use(Guards).check_connected(cluster.cluster_id, user.host).check()
            check_preconditions(plan)
            # Missing credentials of the admin must stop the step before a new password is saved.
            if sink:
                self.service.use(Admins).read_credentials(access)
            steps = [replace(planned_step, inputs={**planned_step.inputs, "sink": sink}) for planned_step in plan.steps]
            user_results = yield from _run_steps(steps, accounts.playbook(), results)
            check_proved(user.name, user_results)
            if not sink and user.role is Role.CRYPTO_USER:
                password = self.service.use(Passwords).prompt_for_new(user.name, cluster)
                self.service.connection.logins.keep_password(
                    self.service.connection.context_of(cluster).user, cluster.cluster_id, password
                )
            proof = user_results.get(PASSWORD_TEST, LOGIN_WORKS)
            if proof != LOGIN_WORKS:
                return {LOGIN_UNTESTED + user.name: f"the password of {user.name} is set; {proof}"}
        return {}


@dataclass(frozen=True, kw_only=True)
class CheckSync(_HostAction):
    """Checks that the HSMs are in sync, with the plan's new settings even if they have not been saved.

    A restored cluster needs them for the passwords of the cluster that was backed up.
    """

    action = UpAction.CHECK_SYNC
    effect = Effect.WAIT
    impact = Impact.NONE
    reasons: ClassVar[Mapping[str, str]] = {ALLOW_UNREACHABLE: "allow_unreachable"}

    ending: Ending

    @classmethod
    @override
    def upgrade(cls, step: Step, plan: Plan, service: Service) -> Step:
        """Copy the plan's new settings into the step's inputs."""
        if plan.settings is None:
            return step
        return replace(step, inputs={**step.inputs, **plan.settings.stored()})

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        """Yield the prompt for the crypto user's password, unless it is stored or this operation sets it.

        A cluster that is not created yet is known by its name.
        """
        steps = {record.step.action: record.step for record in operation.left}
        cluster = operation.found.get("cluster_id") or step_tags(steps[ClusterAction.CREATE_CLUSTER])["Name"]
        connection = self.service.connection.with_new_settings(operation.plan.settings)
        context = connection.context_of(cluster)
        new_users = self.service.use(TypedPasswords).unset_users(operation)
        login = connection.logins.find(cluster)
        if login.is_named and not login.is_stored and context.user.lower() not in new_users:
            yield StepSecret(read=partial(connection.logins.get, cluster))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Run a sync check through the client host alone, because CloudWatch has no counts of new HSMs yet.

        Keys are not listed if the cluster has only one HSM and the host's key availability check would refuse them.

        If a restored cluster's only problem is that it refuses passwords, that is a warning and no error.

        Raises Partial if the HSMs differ, or not all of them were read.
        """
        connection = self.service.connection.with_new_settings(NewSettings.of(self.planned.inputs))
        cluster = connection.account.cluster(results["cluster_id"])
        host = self.ending.host
        yield f"reading users and keys on {host}"
        # The stored problems of the host were found before it was set up.
        connection.use(Rechecks).check(cluster.cluster_id, (Topic.CLIENT, Topic.ADDRESSES))
        levels = frozenset({EvidenceLevel.HOST, EvidenceLevel.LOGIN})
        lists_keys = len(cluster.active_hsms) > 1 or not _checks_availability(connection.clients.inspect(host), cluster)
        if not lists_keys:
            levels = frozenset({EvidenceLevel.HOST})
        absent = _absent_users(connection, cluster, host)
        with asking(Asking.CHECK):
            report = connection.use(SyncChecks).check_cluster(cluster, levels, host, absent_users=absent)
        check_results: dict[str, str] = {"sync_check": report.verdict}
        if absent:
            check_results[USERS_ABSENT] = absent_users_warning(connection.context_of(cluster), cluster, absent)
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


UP_ACTIONS = (CheckRestoredCa, AdmitClients, ExportCsr, SetUpClient, SetUpOtherClient, AddUser, CheckSync)


def up_step_uses(step: Step) -> Uses:
    """Return the files, password sinks and client host that a step depends on."""
    host = StepAccess.of(step.inputs).host
    csr_out = Ending.of(step.inputs).csr_out
    user = StepUser.of(step.inputs)
    sink_uses = place_uses(user.sink, user.admin_sink)
    return replace(sink_uses, files=(*sink_uses.files, csr_out), clients=(host,))


def _absent_users(connection: Connection, cluster: Cluster, host: str) -> list[str]:
    """Return the users in `crypto_users` that the cluster lacks; they own no key that the check could miss."""
    context = connection.context_of(cluster)
    if not further_users(context):
        return []
    return absent_users(context, [user.name for user in connection.use(UserAccounts).list(cluster, host).users])


def _run_steps(steps: Sequence[Step], playbook: Playbook, results: StepResults) -> Wait[StepResults]:
    own_results: dict[str, str] = {}
    for step in steps:
        own_results |= yield from playbook.action(step).run(results)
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
