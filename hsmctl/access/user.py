"""The service behind the `user` commands: lists a cluster's HSM users, and plans and runs changes.

Passwords are read or asked for when a step runs; no plan contains them.

CloudHSM does not repair users. cloudhsm-cli changes only the HSMs that it is connected to, and an HSM that misses a
change stays different. So every plan first checks that all HSMs are connected, and ends with a check of the user's
coverage.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import override

from hsmctl.access.actions import AccessAction
from hsmctl.access.admin_plans import AdminPlans, AdminStep, HostStep
from hsmctl.access.partial_passwords import PartialPasswords
from hsmctl.access.password_change import ChangePassword, PasswordChanges, PasswordSetting, PasswordStep, log_out_advice
from hsmctl.access.password_proofs import SETTING_ACTIONS, PasswordProofs, check_proved, with_proof
from hsmctl.access.user_inputs import CoverageInputs, CreationInputs, DeletionInputs, RoleInputs, UserInputs
from hsmctl.access.user_keys import add_key_checks
from hsmctl.access.user_outage import finish_deletion, finish_setting
from hsmctl.access.user_settings import UserSettings
from hsmctl.access.user_signing_keys import (
    EnrolMfa,
    RenewRegistration,
    UserSigningKeys,
    enrolment_command,
    lost_access_results,
)
from hsmctl.aws.cluster import Cluster
from hsmctl.base.asking import Asking, is_asking
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import AlreadyExists, Conflict, Denied, DeviceError, Partial, Unreachable, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.base.shell_lines import shell_line
from hsmctl.change.action import served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.cluster.change_preconditions import ChangeEffects
from hsmctl.cluster.lockout import Lockouts
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.key_place import normalize_key_place
from hsmctl.host.rules.quorum import QuorumTopic, QuorumValues, registration_command, with_repair_options
from hsmctl.host.rules.user import (
    ENABLED,
    FULL,
    INCONSISTENT,
    KMS_USER,
    NO_ADMIN,
    UNKNOWN,
    HsmUser,
    Role,
    UserDefect,
    acting_admin,
    as_admin,
    check_name,
    find,
    not_reported,
    with_known,
    with_retired,
)
from hsmctl.key.admin_login.admins import Admins
from hsmctl.password.passwords import Passwords
from hsmctl.password.places import PasswordPlaces
from hsmctl.state.remember import remember_deletion
from hsmctl.state.rules.observation import StoredFinding
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport, judge
from hsmctl.sync.rules.evidence.user_findings import advice_without_admin, with_admin_steps
from hsmctl.sync.rules.listing.key_listing import count_still_connected

RECHECK_COVERAGE_AFTER = timedelta(minutes=15)
"""How long after a change the operator should check the coverage again. An HSM that is added in the meantime gets its
users from an earlier snapshot."""
_GONE = "gone"
"""The value of the step result `coverage` for a user whom no connected HSM has."""
_REFUSAL = "refusal"
"""The name of the step result with cloudhsm-cli's error if only some HSMs made a deletion."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Users:
    """The users of a cluster, as one client host reports them."""

    cluster_id: str
    host: str
    active: int
    """The number of ACTIVE HSMs."""
    connected: int
    """The number of HSMs that the host is connected to; the answer covers only those."""
    users: tuple[HsmUser, ...]
    degraded: int = 0
    """The number of DEGRADED HSMs with users, which can be among the connected ones."""
    fixes: Mapping[str, str] = field(default_factory=dict)
    """By user, the step for its first known defect, with the admin and bundle that it needs. Only a check sets it."""

    @property
    def mark(self) -> Mark:
        """The status symbol of the worst user; if all are healthy, it shows whether every HSM was read."""
        unhealthy_marks = [user.mark for user in self.users if not user.healthy]
        if unhealthy_marks:
            return min(unhealthy_marks, key=list(Mark).index)
        if self.connected < self.active + self.degraded:
            return Mark.PARTIAL
        return Mark.REPORTED


class UserAccounts(AdminPlans):
    """Reads and changes the users of clusters through cloudhsm-cli on a client host."""

    noun = "user"

    def playbook(self) -> Playbook:
        """Return how the steps of user plans are run."""
        password_changes = self.use(PasswordChanges)
        actions = {
            **password_changes.actions(),
            **served_by(password_changes, CreateUser, RemoveMfa, EnrolMfa, RenewRegistration),
            **served_by(self, DeleteUser, CheckUser),
        }
        return Playbook(
            actions=actions,
            starting=self._read_admin_password_first,
            risk=_deletion_risk,
            check_result=self._check_result,
        )

    def _check_result(self, plan: Plan, results: StepResults) -> None:
        _check_deleted(plan, results)
        self.use(PartialPasswords).note(plan, results)
        check_proved(UserInputs.of(plan.steps[-1].inputs).name, results)

    def _read_admin_password_first(self, plan: Plan) -> Plan:
        """Read the admin's password before a plan starts that can save a password, and return the plan.

        If the admin's password is not available, the plan thus fails before anything is saved.
        """
        saving_steps = [step for step in plan.steps if StepUser.of(step.inputs).sink]
        if saving_steps:
            self.use(Admins).read_credentials(AdminAccess.of(saving_steps[0].inputs))
        return plan

    def list(self, cluster: Cluster, host: str | None = None) -> Users:
        """List the users, with the number of HSMs that the answer covers.

        Raises:
            Conflict: no client host has cloudhsm-cli.
            Unreachable: no client host, or no HSM, answered.
        """
        with self.connection.console.open(cluster.cluster_id, host) as console:
            hsms_before = console.hsms()
            users = console.users()
            return Users(
                cluster_id=cluster.cluster_id,
                host=console.host,
                active=len(cluster.active_hsms),
                connected=count_still_connected(hsms_before, console.hsms()),
                users=users,
                degraded=sum(hsm.is_degraded_member for hsm in cluster.hsms),
            )

    def check(self, cluster: Cluster, host: str | None = None) -> tuple[Users, CoverageReport]:
        """List the users, check them for defects, and store the findings for `status`.

        Returns the listing and the report of the check.
        """
        checks = self.use(EvidenceChecks)
        memory = checks.recall(cluster)
        listing = self.list(cluster, host)
        context = self.connection.context_of(cluster)
        users = with_known(with_retired(listing.users, context.retired_users), context.known_users)
        listing = replace(listing, users=users)
        evidence = ClusterEvidence(
            cluster_id=cluster.cluster_id,
            active=tuple(hsm.hsm_id for hsm in cluster.active_hsms),
            hsms=cluster.hsms,
            connected=listing.connected,
            users=listing.users,
        )
        users = listing.users
        repairs = {user.name: user.troubles[0].repair(user.name) for user in users if user.mark is Mark.BAD}
        values = self._quorum_values(listing) if repairs else None
        report = judge(evidence)
        findings = tuple(with_admin_steps(finding, users, values) for finding in report.findings)
        report = checks.observe(cluster, replace(report, findings=findings), memory, self.clock.now())
        fixes = {name: with_repair_options(repair, users, values) for name, repair in repairs.items()}
        for name, advice in advice_without_admin(report.findings).items():
            fixes[name] = NO_ADMIN if advice == fixes.get(name) else advice  # the usual advice is this very listing
        return replace(listing, fixes=fixes), report

    def _quorum_values(self, listing: Users) -> QuorumValues | None:
        """Return the quorum values; None if they cannot be read. A repair then asks for the bundle itself."""
        with (
            suppress(DeviceError, Unreachable),
            self.connection.console.open(listing.cluster_id, listing.host) as console,
        ):
            return console.quorum()[0]
        return None

    def plan_create(self, cluster: Cluster, access: AdminAccess, name: str, role: Role, sink: str = "") -> Plan:
        """Plan to create a user on every HSM; `sink` is the place of its password, if not the context's.

        Raises:
            UsageError: CloudHSM does not accept the name.
            Conflict: the user exists.
        """
        name = check_name(name)
        users = {user.name: user for user in self.list(cluster, access.host).users}
        if name in users:
            user = users[name]
            why = f"role {user.role}, {user.problems or 'coverage full'}"
            fix = Command("user list", cluster=SAME_CLUSTER) if user.healthy else user.troubles[0].repair(name)
            admin = acting_admin(self.connection.for_advice(tuple(users.values()), cluster, access.admin))
            raise AlreadyExists(f"user {name} exists", why, as_admin(fix, admin))
        self.use(PasswordPlaces).check_sink(cluster, name, sink)
        create = CreateUser(access=access, user=CreationInputs(name=name, role=role)).step(f"create {name} as {role}")
        steps = (self._with_password_place(create, sink, cluster), _check_step(access, name))
        plan = self._user_plan(cluster, access, f"create user {name}", steps, ChangeEffects(user=name))
        place = self.use(Passwords).place(name, sink, cluster)
        reuse_warnings = self.use(PasswordPlaces).reuse_warnings(cluster, name, place)
        if place or role is Role.CRYPTO_USER:
            plan = replace(plan, settings=self.use(UserSettings).settings_after_creation(cluster, name, place))
        return replace(plan, warnings=(*plan.warnings, *reuse_warnings))

    def plan_delete(self, cluster: Cluster, access: AdminAccess, name: str) -> Plan:
        """Plan to delete a user from every HSM. CloudHSM refuses if the user owns keys.

        Raises:
            Conflict: there is no such user.
        """
        users = self.list(cluster, access.host).users
        user = find(users, name)
        steps = (*_delete_steps(access, user), _check_step(access, user.name, gone=True))
        effects = ChangeEffects(user=user.name, loses=user.name, service=QuorumTopic.USER)
        plan = self._plan(cluster, access, f"delete user {user.name}", steps, effects)
        plan = replace(plan, settings=self.use(UserSettings).settings_after_deletion(cluster, user.name))
        if user.may_own_keys:
            if user.quorum == ENABLED and user.takes_password and user.healthy and is_asking(Asking.MISSED_KEY):
                self.connection.logins.hold_for_deletion(cluster.cluster_id, user.name)
            plan = add_key_checks(plan, user.name, self.use(KeyListings).list(cluster, access.host), users)
        warnings = (*plan.warnings, *_single_admin_warnings(user, users))
        return replace(plan, warnings=warnings, checked_actions=(AccessAction.DELETE_USER,))

    def plan_password(self, cluster: Cluster, access: AdminAccess, name: str, sink: str = "") -> Plan:
        """Plan to set a user's password, which also unlocks the user.

        The password is that of `sink` if one is given. Otherwise a new one is saved in the context's place, or typed if
        there is no such place.

        Raises Conflict if there is no such user, or HSMs disagree about its role.
        """
        user = self._require_user(cluster, access, name)
        self.use(PasswordPlaces).check_sink(cluster, user.name, sink)
        change = self.use(PasswordChanges).plan(cluster, access, user, _password_steps(access, user), sink)
        title = f"change the password of {user.name}"
        steps = self._with_access_restored(cluster, access, user, change.steps, sink)
        plan = self._user_plan(cluster, access, title, steps, _effects_on_approver(user))
        return replace(
            plan,
            preconditions=(*plan.preconditions, *change.preconditions),
            warnings=(*plan.warnings, *change.warnings),
        )

    def plan_unlock(self, cluster: Cluster, access: AdminAccess, name: str) -> Plan:
        """Plan to unlock a user by setting a password. It may be the current one.

        Raises:
            Conflict: there is no such user, or it is not locked.
        """
        user = self._require_user(cluster, access, name)
        if user.locked == "false":
            raise Conflict(f"user {user.name}", "it is not locked", Command("user list", cluster=SAME_CLUSTER))
        steps = self._with_access_restored(cluster, access, user, _password_steps(access, user))
        return self._repair_plan(cluster, access, f"unlock {user.name}", steps, _effects_on_approver(user))

    def plan_enrol(self, cluster: Cluster, access: AdminAccess, name: str, key: str) -> Plan:
        """Plan to enable MFA for a user with this key.

        Raises:
            Conflict: there is no such user, or it is an approver with another key.
            Denied: it is the user of KMS, which can never have had MFA (KMS developer guide, create-keystore).
        """
        users = self.list(cluster, access.host).users
        user = find(users, name)
        if user.name == KMS_USER:
            raise Denied(f"user {KMS_USER}", "KMS cannot use a user who ever had MFA", "enable MFA for other users")
        key = normalize_key_place(key)
        signing_keys = self.use(UserSigningKeys)
        steps = (*signing_keys.enrolment_steps(access, user, _require_role(user), key), _check_step(access, user.name))
        plan = self._user_plan(cluster, access, f"enable MFA for {user.name}", steps, _effects_on_approver(user))
        plan = self.use(PasswordChanges).add_stored_password_check(plan, cluster, user.name)
        warnings = (*_mfa_warnings(user, users), *plan.warnings)
        return replace(plan, warnings=warnings, settings=signing_keys.new_setting(cluster, user, key))

    def plan_disenrol(self, cluster: Cluster, access: AdminAccess, name: str) -> Plan:
        """Plan to disable MFA for a user. This also ends a quorum registration.

        Raises:
            Conflict: there is no such user, or it has no MFA.
        """
        user = self._require_user(cluster, access, name)
        if not user.mfa:
            raise Conflict(f"user {user.name}", "MFA is not enabled", Command("user list", cluster=SAME_CLUSTER))
        remove = self._with_password_place(_remove_mfa_step(access, user), "", cluster)
        steps = (remove, _access_check_step(access, replace(user, mfa="")))
        title = f"disable MFA for {user.name}"
        return self._same_password_plan(cluster, access, title, steps, _effects_on_approver(user))

    def plan_repair(self, cluster: Cluster, access: AdminAccess, name: str, role: Role | None = None) -> Plan:
        """Plan to repair a user who differs between HSMs, in AWS's order (user guide, inconsistent values).

        Raises:
            Conflict: there is no such user, it has no problem, or the admin must be repaired first.
            UsageError: HSMs disagree about the role and no role was given.
        """
        users = self.list(cluster, access.host).users
        user = find(users, name)
        self._check_admin_is_healthy(cluster, users, access.admin)
        steps = self._with_access_restored(cluster, access, user, _repair_steps(access, user, role))
        return self._repair_plan(cluster, access, f"repair user {user.name}", steps, _effects_on_approver(user))

    def plan_replicate(self, cluster: Cluster, access: AdminAccess, name: str) -> Plan:
        """Plan to create a user on the HSMs that lack it. Nothing changes on the other HSMs.

        Raises:
            Conflict: there is no such user, every HSM has it, HSMs disagree about its role, or the admin must be
                repaired first.
        """
        users = self.list(cluster, access.host).users
        user = find(users, name)
        if user.coverage == UNKNOWN:
            raise not_reported(f"user {user.name}")
        if UserDefect.COVERAGE not in user.troubles:
            raise Conflict(
                f"user {user.name}", "every connected HSM has it", Command("user list", cluster=SAME_CLUSTER)
            )
        self._check_admin_is_healthy(cluster, users, access.admin)
        steps = (_replicate_step(access, user.name, _require_role(user)), _access_check_step(access, user))
        return self._repair_plan(cluster, access, f"replicate user {user.name}", steps, ChangeEffects(user=user.name))

    def _check_admin_is_healthy(self, cluster: Cluster, users: Sequence[HsmUser], name: str) -> None:
        """Raise Conflict if the admin who is to repair a user needs a repair itself."""
        admin = find(users, name)
        if admin.healthy:
            return
        if not admin.has_defect:
            raise not_reported(f"admin {name} cannot repair a user", "its role, lock or coverage")
        other = acting_admin(self.connection.for_advice(users, cluster))
        fix = "restore a backup: every admin has a problem"
        if other is None:
            fix = str(self.use(Lockouts).fix(cluster, users))
        elif any(user.name == other and not user.has_defect for user in users):
            fix = shell_line(t"--admin {other}")
        raise Conflict(f"admin {name} cannot repair a user", admin.problems, fix)

    def _require_user(self, cluster: Cluster, access: AdminAccess, name: str) -> HsmUser:
        return find(self.list(cluster, access.host).users, name)

    def _repair_plan(
        self, cluster: Cluster, access: AdminAccess, title: str, steps: tuple[Step, ...], effects: ChangeEffects
    ) -> Plan:
        """Return the plan of a repair, which also runs if the host does not reach a DEGRADED HSM."""
        return self._same_password_plan(cluster, access, title, steps, replace(effects, repair="yes"))

    def _same_password_plan(
        self, cluster: Cluster, access: AdminAccess, title: str, steps: tuple[Step, ...], effects: ChangeEffects
    ) -> Plan:
        """Return a plan that sets the user's stored password again, which must not undo a change of it."""
        plan = self._user_plan(cluster, access, title, steps, effects, keeps_password=True)
        plan = self.use(PasswordChanges).add_stored_password_check(plan, cluster, effects.user)
        return replace(plan, checked_actions=(AccessAction.CHANGE_PASSWORD,))

    def _user_plan(
        self,
        cluster: Cluster,
        access: AdminAccess,
        title: str,
        steps: tuple[Step, ...],
        effects: ChangeEffects,
        *,
        keeps_password: bool = False,
    ) -> Plan:
        """Return a plan that sets a password, which the quorum of the service `user` may have to approve."""
        steps = with_proof(steps, keeps_password=keeps_password)
        with_quorum = replace(effects, service=QuorumTopic.USER)
        warnings = (*_login_warnings(steps), *_loss_warnings(steps), *_kms_warnings(effects))
        return self._plan(cluster, access, title, steps, with_quorum, warnings)

    def _with_access_restored(
        self, cluster: Cluster, access: AdminAccess, user: HsmUser, steps: Sequence[Step], sink: str = ""
    ) -> tuple[Step, ...]:
        """Return the steps that set a password, followed by those that restore access, and a final check.

        Setting a password can end the user's MFA and registration as an approver. Both are restored if the user's key
        is available.
        """
        steps = [self._with_password_place(step, sink, cluster) for step in steps]
        restoring_steps = self.use(UserSigningKeys).restoring_steps(access, user, steps)
        return (*steps, *restoring_steps, _access_check_step(access, user))

    def _with_password_place(self, step: Step, sink: str, cluster: Cluster) -> Step:
        """Return the step with the place of the password that it sets, if it sets one and that is not typed.

        A step that copies a user needs the existing password, and one of a rotation has its place already.
        """
        user = StepUser.of(step.inputs)
        if step.action not in SETTING_ACTIONS or user.current or user.rotate:
            return step
        passwords = self.use(Passwords)
        place = passwords.place(user.name, sink, cluster)
        if not place and step.action == AccessAction.CREATE_USER:
            return step.with_details(", with a password that you type")
        if not place:
            return step
        how = "the password in" if passwords.has(place, user.name, cluster) else "a new password, saved first in"
        step = step.with_details(f", with {how} {passwords.describe_place(place, user.name)}")
        return replace(step, inputs={**step.inputs, "sink": place})


@dataclass(frozen=True, kw_only=True)
class CreateUser(PasswordStep):
    """Creates a user on the HSMs that lack it."""

    action = AccessAction.CREATE_USER
    impact = Impact.THROUGH_CLI

    user: CreationInputs

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        """Refuse a new user whom somebody else has created meanwhile."""
        if not self.user.current and not operation.changed and self._read_user(self.user.name):
            why = "it was created after the plan was made"
            raise AlreadyExists(f"user {self.user.name} exists", why, Command("user list", cluster=SAME_CLUSTER))
        return ()

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        """Yield the secrets that `run` may prompt for, so that the terminal UI can ask before it starts.

        The cases here must match those of `run`.
        """
        cluster_id = self.access.cluster_id
        yield from super().secrets(operation)
        if self.user.sink:
            return
        if self.user.current or (operation.changed and self._read_user(self.user.name) is not None):
            yield StepSecret(read=self._current_password, is_new=True)
        else:
            yield from self.service.use(Passwords).new_secrets("", self.user.name, cluster_id)

    @override
    def to_finish(self, plan: Plan) -> str:
        return finish_setting(self.planned, plan)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Create the user. If some HSMs already have it, use its current password instead of a new one.

        That is so if the plan says it (`current`), or if an interrupted attempt has created the user on some HSMs. The
        password is then read from the step's `sink`, or else asked for.
        """
        name = self.user.name
        role = self.user.role
        cluster_id = self.access.cluster_id
        if not self.user.current and self._read_user(self.user.name) is None:
            password = yield from self._new_password(results)
        elif self.user.sink:
            password = self.service.use(Passwords).read_saved(self.user.sink, name, cluster_id)
        else:
            yield f"{name} already exists on some HSMs: using its current password, so that it is the same on all"
            password = self._current_password()
        yield from self.service.use(PasswordProofs).set_password(
            self.planned, password, lambda session, approval: session.create_user(name, role, password, approval)
        )
        return {"user": name}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Return the step's results if every HSM has the user; with None the step creates it on the others."""
        user = self._read_user(self.user.name)
        if user and user.coverage == FULL:
            return {"user": user.name}
        return None

    def _current_password(self) -> Secret:
        prompt = Prompt(PromptKind.CURRENT_PASSWORD, self.user.name)
        return self.service.use(PasswordProofs).current_password(prompt, self.access)


@dataclass(frozen=True, kw_only=True)
class DeleteUser(AdminStep[UserAccounts]):
    """Deletes a user in one role."""

    action = AccessAction.DELETE_USER
    effect = Effect.DESTROY
    impact = Impact.THROUGH_CLI | Impact.FINAL | Impact.REMOVES_ACCESS

    user: DeletionInputs

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        """Check again that the user owns no keys. A repair deletes only the wrong role, so it may own some."""
        if operation.changed or not CoverageInputs.of(operation.plan.steps[-1].inputs).gone:
            return ()
        name = self.user.name
        return self.service.plan_delete(self.service.account.cluster(operation.target), self.access, name).checks

    @override
    def to_finish(self, plan: Plan) -> str:
        return finish_deletion(self.planned, plan)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Delete the user with the step's role, and close the stored problems of its keys.

        If the HSMs report an error and the user is unaffected, the error is raised. If only some HSMs refused, or the
        user is gone all the same, the step ends with the error as its result `_REFUSAL`, which `_check_deleted` reports
        at the end.
        """
        try:
            yield from self.service.use(Admins).act(
                self.planned,
                QuorumTopic.USER,
                lambda session, approval: session.delete_user(self.user.name, self.user.role, approval),
            )
        except DeviceError as error:
            # Each HSM decides by itself, so the others may have deleted the user.
            remaining = self._read_user(self.user.name)
            if remaining is not None and (remaining.coverage == FULL or remaining.role != self.user.role):
                raise
            return {_REFUSAL: error.why}

        def is_deleted(finding: StoredFinding) -> bool:
            return finding.owner == self.user.name.lower()

        remember_deletion(self.service.connection.history, results["cluster_id"], self.service.clock.now(), is_deleted)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Return empty results if no HSM has the user with the step's role any more; None if the step must run.

        A step deletes the name in one role only. If HSMs disagree about the role (`INCONSISTENT`), some still have the
        role to delete. If all that have the user report the other role, this step is done.
        """
        user = self._read_user(self.user.name)
        if user is None:
            return {}
        if user.role in (self.user.role, INCONSISTENT):
            return None
        return {}  # only the user with the other role remains


class RemoveMfa(PasswordSetting):
    """Disables a user's MFA, which also sets the password."""

    action = AccessAction.REMOVE_MFA
    impact = Impact.THROUGH_CLI

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        cluster_id = self.access.cluster_id
        sets_stored_password = (
            self.user.sink
            and not self.user.rotate
            and self.service.use(Passwords).has(self.user.sink, self.user.name, cluster_id)
        )
        password = yield from self._new_password(results)
        if sets_stored_password:
            self.service.use(PasswordProofs).check_current(self.planned, password)
        yield from self.service.use(PasswordProofs).set_password(
            self.planned,
            password,
            lambda session, approval: session.deregister_mfa(self.user.name, self.user.role, password, approval),
        )
        return {"user": self.user.name}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        user = self._read_user(self.user.name)
        if user and not user.mfa:
            return {"user": user.name}
        return None


@dataclass(frozen=True, kw_only=True)
class CheckUser(HostStep[UserAccounts]):
    """Checks the result of a change, as the last step of every plan."""

    action = AccessAction.CHECK_USER
    effect = Effect.WAIT
    impact = Impact.NONE

    user: CoverageInputs

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Check that the user is now on every HSM. What a deletion has left is judged by `_check_deleted`.

        Raises:
            Partial: an HSM missed the change.
        """
        yield "checking the coverage"
        user = self._read_user(self.user.name)
        lost_access: StepResults = {}
        if user is None:
            if not self.user.gone:
                raise _missed_change_error(self.user.name, "the user does not exist")
            coverage = _GONE
        else:
            if user.coverage == UNKNOWN:
                unreported = not_reported(f"cannot check user {self.user.name}")
                raise Partial(unreported.what, unreported.why, unreported.hint)
            if not self.user.gone and user.coverage != FULL:
                raise _missed_change_error(self.user.name, f"coverage {user.coverage}")
            coverage = user.coverage
            lost_access = lost_access_results(
                user, had_mfa=bool(self.user.had_mfa), was_approver=bool(self.user.was_approver)
            )
        proof = yield from self.service.use(PasswordProofs).prove(self.planned)
        recheck_at = self.service.clock.now() + RECHECK_COVERAGE_AFTER
        return {"coverage": coverage, "look_again_at": f"{recheck_at:%Y-%m-%d %H:%M} UTC", **lost_access, **proof}


def _missed_change_error(name: str, state: str) -> Partial:
    return Partial(
        f"user {name}", f"the change is not on every HSM: {state}", Command("user repair", name, cluster=SAME_CLUSTER)
    )


def _check_deleted(plan: Plan, results: StepResults) -> None:
    """Raise Partial if an HSM still has, or may have, a user that the finished plan was to delete.

    This runs after the operation is closed, so that the operation blocks neither a repair nor another deletion.
    """
    last_step = plan.steps[-1]
    if last_step.action != AccessAction.CHECK_USER:
        return
    inputs = CoverageInputs.of(last_step.inputs)
    refusal = results.get(_REFUSAL, "")
    if not inputs.gone or (results["coverage"] == _GONE and not refusal):
        return
    name = inputs.name
    delete_again = Command("user delete", name, cluster=SAME_CLUSTER)
    if results["coverage"] == FULL:
        raise Partial(f"user {name} was not deleted", "every HSM still has it", delete_again)
    if results["coverage"] == _GONE:
        raise Partial(
            f"user {name} was deleted from the connected HSMs, and may remain on others",
            refusal,
            Command("user list", cluster=SAME_CLUSTER),
        )
    raise Partial(
        f"user {name} was deleted from some HSMs and remains on others, so its logins can fail",
        refusal,
        "to keep it: "
        + Command("user repair", name, cluster=SAME_CLUSTER)
        + "; to finish, once it is logged out and owns no keys: "
        + delete_again,
    )


def _deletion_risk(operation: Operation) -> str:
    """Return a warning if an interrupted operation may have deleted a user from only some HSMs."""
    for record in operation.left:
        if record.step.action == AccessAction.DELETE_USER and record.changed:
            return f"user {DeletionInputs.of(record.step.inputs).name} may be deleted from some HSMs only"
    return ""


def _is_locked(user: HsmUser) -> bool:
    """Return whether the user is locked on at least one HSM."""
    return UserDefect.LOCKED in user.troubles or UserDefect.LOCKED_SOMEWHERE in user.troubles


def _repair_steps(access: AdminAccess, user: HsmUser, role: Role | None) -> Sequence[Step]:
    """Return the steps for the first problem of the user. They repair the others as well.

    Raises Conflict, with the command to run, if these steps cannot repair the problem.
    """
    if UserDefect.ROLE in user.troubles:
        if role is None:
            raise UsageError(f"user {user.name}", "its role differs between HSMs", "give the correct role with --role")
        # Delete only the user with the wrong role: the correct one may own keys, and then it cannot be deleted.
        wrong_role = Role.ADMIN if role is Role.CRYPTO_USER else Role.CRYPTO_USER
        return (_delete_step(access, user.name, wrong_role), _replicate_step(access, user.name, role))
    if UserDefect.COVERAGE in user.troubles:
        return (_replicate_step(access, user.name, _require_role(user)),)
    if user.mfa == INCONSISTENT:
        return (_remove_mfa_step(access, user),)
    if _is_locked(user):
        return _password_steps(access, user)
    if not user.troubles:
        raise Conflict(f"user {user.name}", "it does not need a repair", Command("user list", cluster=SAME_CLUSTER))
    raise Conflict(f"user {user.name}", user.problems, user.troubles[0].repair(user.name))


def _password_steps(access: AdminAccess, user: HsmUser) -> tuple[Step, ...]:
    """Return the steps that set a password. A locked user's MFA is disabled first: it would block the change."""
    inputs = RoleInputs(name=user.name, role=_require_role(user))
    change = ChangePassword(access=access, user=inputs).step(f"set the password of {user.name}")
    if user.mfa and _is_locked(user):
        return (_remove_mfa_step(access, user), change)
    return (change,)


def _remove_mfa_step(access: AdminAccess, user: HsmUser) -> Step:
    says = f"disable MFA for {user.name}, which also sets the password"
    return RemoveMfa(access=access, user=RoleInputs(name=user.name, role=_require_role(user))).step(says)


def _replicate_step(access: AdminAccess, name: str, role: Role) -> Step:
    """Return the step that creates the user on the HSMs that lack it.

    It uses the current password, because another one would differ from that on the other HSMs.
    """
    creation = CreateUser(access=access, user=CreationInputs(name=name, role=role, current="yes"))
    says = f"create {name} on the HSMs that lack it, and set its current password there"
    return creation.step(says, short=f"add {name} where it is missing, with its current password")


def _delete_steps(access: AdminAccess, user: HsmUser) -> Sequence[Step]:
    """Return the step that deletes the user, or one for each role if HSMs disagree about the role."""
    roles = tuple(map(str, Role)) if user.role == INCONSISTENT else (user.role,)
    return tuple(_delete_step(access, user.name, role) for role in roles)


def _delete_step(access: AdminAccess, name: str, role: str) -> Step:
    return DeleteUser(access=access, user=DeletionInputs(name=name, role=role)).step(f"delete {name} ({role})")


def _check_step(access: AdminAccess, name: str, *, gone: bool = False) -> Step:
    """Return the step that checks that every HSM has the user, or with `gone` that none has."""
    if gone:
        says = f"check that {name} is deleted from every HSM"
        inputs = CoverageInputs(name=name, gone="yes")
    else:
        says = f"check that {name} is on every HSM"
        inputs = CoverageInputs(name=name)
    return CheckUser(access=access, user=inputs).step(says)


def _access_check_step(access: AdminAccess, user: HsmUser) -> Step:
    """Return the last step of a change of a user. It also reports if the user has lost MFA or the registration."""
    inputs = CoverageInputs(name=user.name, had_mfa=user.mfa or None, was_approver=user.quorum or None)
    return _check_step(access, user.name).with_inputs(inputs)


def _effects_on_approver(user: HsmUser) -> ChangeEffects:
    """Return what a change of password or MFA affects: it can end the user's registration as an approver.

    Naming the user in `loses` makes the plan check that enough approvers remain without that user.
    """
    if user.quorum:
        return ChangeEffects(user=user.name, loses=user.name)
    return ChangeEffects(user=user.name)


def _single_admin_warnings(deleted: HsmUser, users: Sequence[HsmUser]) -> tuple[str, ...]:
    remaining = [user.name for user in users if user.role == Role.ADMIN and not user.has_defect and user != deleted]
    if deleted.role != Role.ADMIN or len(remaining) != 1:
        return ()
    return (
        f"user {remaining[0]} will be the only working admin: if it gets locked or its password is lost, nobody can "
        "manage this cluster's users again. Create another admin",
    )


def _mfa_warnings(user: HsmUser, users: Sequence[HsmUser]) -> tuple[str, ...]:
    """Warn that only another admin can disable the MFA of an admin who has lost the key."""
    other_admins = [other for other in users if other.role == Role.ADMIN and other.name != user.name]
    if user.role != Role.ADMIN or not all(admin.has_defect for admin in other_admins):
        return ()
    only_admin = "the only working admin" if other_admins else "the only admin"
    return (
        f"user {user.name} is {only_admin}: if the MFA key is lost, nobody can manage this cluster's users again, "
        "and AWS cannot reset it. Back up the key, or create a second admin first",
    )


def _login_warnings(steps: Sequence[Step]) -> list[str]:
    """Warn of open logins: the crypto user of a running application is always logged in."""
    users = [RoleInputs.of(step.inputs) for step in steps if step.action == AccessAction.CHANGE_PASSWORD]
    return [
        f"CloudHSM does not change the password while {user.name} is logged in: {log_out_advice(user.name, user.role)}"
        for user in users
        if user.role is Role.CRYPTO_USER
    ]


def _loss_warnings(steps: Sequence[Step]) -> list[str]:
    """Say what the user must set up again, because no step can do it without the user's key."""
    actions = {step.action for step in steps}
    user = CoverageInputs.of(steps[-1].inputs)
    warnings = []
    if user.had_mfa and AccessAction.REMOVE_MFA in actions and AccessAction.ENROL_MFA not in actions:
        warnings.append(f"{user.name} must enable MFA again afterwards: " + enrolment_command(user.name))
    if user.was_approver and AccessAction.RENEW_REGISTRATION not in actions:
        warnings.append(
            f"{user.name} must register as an approver again afterwards: " + registration_command(user.name)
        )
    return warnings


def _kms_warnings(effects: ChangeEffects) -> tuple[str, ...]:
    """Say that KMS must know its user's password."""
    if effects.user != KMS_USER:
        return ()
    repair = Command("kms store repair", cluster=None, options={"--ask-password": True})
    return ("KMS needs this password before it can connect: " + repair,)


def _require_role(user: HsmUser) -> Role:
    """Return the role of a user, for commands that need it.

    Raises:
        Conflict: HSMs disagree about it, or the user belongs to the service.
    """
    if user.role == UNKNOWN:
        raise not_reported(f"user {user.name}", "its role")
    if user.role not in tuple(Role):
        raise Conflict(
            f"user {user.name}",
            f"its role is {user.role}",
            Command("user repair", user.name, cluster=SAME_CLUSTER, options={"--role": Blank("ROLE")}),
        )
    return Role(user.role)
