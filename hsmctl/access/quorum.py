"""The service behind the `quorum` commands: reads the quorum, registers approvers and sets values."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, override

from hsmctl.access.actions import AccessAction
from hsmctl.access.admin_plans import AdminPlans, AdminStep
from hsmctl.access.user_inputs import QuorumValueInputs, TokenDeletionInputs
from hsmctl.access.user_signing_keys import UserSigningKeys
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Command, OptionAdvice
from hsmctl.base.errors import Conflict, Denied, DeviceError, Partial, after_change
from hsmctl.base.polling import Wait
from hsmctl.change.action import served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.impact import REPEAT, Impact
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.cluster.approvals import registered_keys, registration_results
from hsmctl.cluster.change_preconditions import ChangeEffects
from hsmctl.host.approval import AdminAccess, Approval
from hsmctl.host.rules.cli_messages import TOO_FEW_APPROVALS
from hsmctl.host.rules.key_place import normalize_key_place
from hsmctl.host.rules.quorum import (
    MAX_VALUE,
    MIN_VALUE,
    QuorumToken,
    QuorumTopic,
    QuorumValues,
    approvals,
    approvers,
    check_value,
)
from hsmctl.host.rules.user import ENABLED, HsmUser, Role, find
from hsmctl.key.admin_login.admins import Admins

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession

_REFUSAL = "refusal"
"""The name of the step result that says why an HSM lacks the new value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class QuorumState:
    """The quorum of a cluster, as one client host reports it."""

    cluster_id: str
    host: str
    active: int
    """The number of ACTIVE HSMs."""
    connected: int
    """The number of HSMs that the host is connected to."""
    values: QuorumValues
    tokens: Sequence[QuorumToken] | None
    """The open quorum tokens; None if the cluster lists them only to a logged-in user."""
    admins: tuple[HsmUser, ...]


class Quorums(AdminPlans):
    """Reads and changes the quorum settings of clusters."""

    noun = "quorum"

    def playbook(self) -> Playbook:
        """Return the kinds of step of quorum plans."""
        actions = served_by(self, RegisterApprover, SetQuorum, DeleteTokens)
        return Playbook(actions=actions, check_result=_check_value_set)

    def state(self, cluster: Cluster, host: str | None = None) -> QuorumState:
        """Read quorum values, approvers and open tokens, without a login.

        Raises:
            Conflict: no client host has cloudhsm-cli.
            Unreachable: no client host, or no HSM, answered.
        """
        with self.connection.console.open(cluster.cluster_id, host) as console:
            values, tokens = console.quorum()
            return QuorumState(
                cluster_id=cluster.cluster_id,
                host=console.host,
                active=len(cluster.active_hsms),
                connected=len(console.hsms()),
                values=values,
                tokens=tokens,
                admins=tuple(user for user in console.users() if user.role == Role.ADMIN),
            )

    def plan_register(self, cluster: Cluster, access: AdminAccess, key: str) -> Plan:
        """Plan to register the user who logs in as an approver with this key. It replaces an earlier key.

        CloudHSM uses one key for a user's approvals and MFA. So if an admin has MFA, or hsmctl's setting `admin_keys`
        already names a key for that admin, the plan also points that setting to this key.

        Raises Conflict if there is no such user, or the user has another key for MFA.

        Args:
            key: The path or `pkcs11:` URI of the signing key.
        """
        with self.connection.console.open(cluster.cluster_id, access.host) as console:
            user = find(console.users(), access.admin)
        role = Role.CRYPTO_USER if user.role == Role.CRYPTO_USER else Role.ADMIN
        key = normalize_key_place(key)
        signing_keys = self.use(UserSigningKeys)
        access = signing_keys.registration_access(access, user, key)
        says = f"register {key} as the approval key of {access.admin}"
        registration = RegisterApprover(access=access, key=key, role=role)
        if user.quorum == ENABLED and not user.mfa:  # with MFA, only the same key is accepted
            registered = registered_keys(self.journal, cluster.cluster_id).get(user.name)
            if registered is None or registered != self.use(Admins).key_fingerprint(key):
                registration = replace(registration, replaces="yes")
        step = registration.step(says)
        title = f"register {access.admin} as an approver"
        plan = self._plan(cluster, access, title, (step,), ChangeEffects(user=access.admin), role=role)
        if user.name not in self.connection.context_of(cluster).admin_keys and not user.mfa:
            return plan  # no login needs the key
        return replace(plan, settings=signing_keys.new_setting(cluster, user, key))

    def plan_set(self, cluster: Cluster, access: AdminAccess, service: QuorumTopic, value: int) -> Plan:
        """Plan to set the number of approvals that a service needs.

        Raises:
            UsageError: CloudHSM does not accept the value.
            Conflict: fewer than M + 1 approvers are registered, or the cluster does not know the service.
        """
        state = self.state(cluster, access.host)
        check_value(self.connection.for_advice(state.admins, cluster, access.admin), state.values, service, value)
        new_text = _approvals_text(approvals(value))
        title = f"set the quorum of the service '{service}' to {new_text}"
        says = f"{title} (currently {_approvals_text(state.values[service])})"
        inputs = QuorumValueInputs(service=service, value=value, previous=state.values[service])
        if service is QuorumTopic.QUORUM and inputs.previous is None and not approvals(value):
            says += f", after setting it to {MIN_VALUE} on every HSM"
            if not access.bundle:
                fix = OptionAdvice("add --bundle FILE", in_window="name an approval file in the form")
                raise Conflict("the change needs quorum approval", "an HSM still has this quorum", fix)
        step = SetQuorum(access=access, quorum=inputs).step(says, short=title)
        effects = ChangeEffects(service=QuorumTopic.QUORUM)
        warnings = _single_admin_warnings(state.values, service, value)
        return replace(self._plan(cluster, access, title, (step,), effects, warnings), checked_actions=(step.action,))

    def plan_delete_tokens(self, cluster: Cluster, access: AdminAccess, *, everybody: bool) -> Plan:
        """Plan to delete the admin's open tokens, or those of all users."""
        if everybody:
            whose = "all users"
            inputs = TokenDeletionInputs(everybody="yes")
        else:
            whose = access.admin
            inputs = TokenDeletionInputs(everybody="")
        step = DeleteTokens(access=access, whose=inputs).step(f"delete the open quorum tokens of {whose}")
        return self._plan(cluster, access, f"delete the quorum tokens of {whose}", (step,), ChangeEffects())

    def recorded_values(self, cluster_id: str) -> list[int]:
        """Return the quorums for quorum changes that an HSM may have, according to the journal."""
        values: list[int] = []
        for operation in self.connection.operations.all():
            for record in operation.steps:
                if (operation.target, record.step.action) != (cluster_id, AccessAction.SET_QUORUM):
                    continue
                inputs = QuorumValueInputs.of(record.step.inputs)
                if record.changed and inputs.service is QuorumTopic.QUORUM:
                    values = [*values, inputs.value] if inputs.previous is None else [inputs.previous, inputs.value]
        return values


@dataclass(frozen=True, kw_only=True)
class RegisterApprover(AdminStep[Quorums]):
    """Registers the key with which the user who logs in approves."""

    action = AccessAction.REGISTER_APPROVER
    impact = Impact.THROUGH_CLI
    is_repeatable = True  # a registration does not show its key

    key: str
    role: Role = Role.ADMIN
    replaces: str | None = None
    """Set if the user is registered already, and not known to have this key."""

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        yield self.service.use(Admins).key_secret(self.key)
        yield from self.service.use(Admins).login_secrets(self.access, self.role)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        signing_key = self.service.use(Admins).signing_key(self.key)
        yield from self.service.use(Admins).act(
            self.planned, None, lambda session, _: session.register_approver(signing_key), self.role
        )
        return registration_results(self.access.cluster_id, self.access.admin.lower(), signing_key.public_key)


@dataclass(frozen=True, kw_only=True)
class SetQuorum(AdminStep[Quorums]):
    """Sets the number of approvals that a service needs."""

    action = AccessAction.SET_QUORUM
    impact = Impact.THROUGH_CLI | Impact.REPLACES

    quorum: QuorumValueInputs

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        cluster = self.service.account.cluster(operation.target)
        return self.service.plan_set(cluster, self.access, self.quorum.service, self.quorum.value).checks

    @override
    def to_finish(self, plan: Plan) -> str:
        return REPEAT

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Set the value. If the HSMs then differ, the operation still ends, so that it blocks no repetition."""
        if self.quorum.service is not QuorumTopic.QUORUM or self._read_value() is not None:
            refusal = yield from self._send_value(self.quorum.value)
        else:
            refusal = yield from self._equalize(max(self.quorum.value, MIN_VALUE))
            if not refusal and not approvals(self.quorum.value):
                with after_change(f"the quorum was set to {MIN_VALUE}"):
                    refusal = yield from self._send_value(self.quorum.value)
        return {_REFUSAL: refusal} if refusal else self.quorum.results

    @override
    def look(self, results: StepResults) -> StepResults | None:
        return self.quorum.results if self._read_value() == approvals(self.quorum.value) else None

    def _equalize(self, value: int) -> Wait[str]:
        """Set the quorum for quorum changes on HSMs that disagree about it; returns as `_send_value` does.

        No listing shows their numbers. An HSM without a quorum issues no token, so the value is first sent without
        approvals. Then the approvers sign, and one more of them each time that an HSM finds them too few.
        """
        refusal = yield from self._send_value(value)
        if not refusal or not self.access.bundle:
            return refusal
        with self._open_console() as console:
            most = min(len(approvers(console.users())), MAX_VALUE)
        likely_number = max((value, *self.service.recorded_values(self.access.cluster_id)))
        for count in range(min(likely_number, most), most + 1):
            with after_change("some HSMs may have the new quorum"):
                refusal = yield from self._send_value(value, count)
            if TOO_FEW_APPROVALS not in refusal:
                break
        return refusal

    def _send_value(self, value: int, approvals_if_unknown: int = 0) -> Wait[str]:
        """Set a value and read it back. Return why an HSM has another one; empty if none has.

        Each HSM decides by itself, so a refusal is raised only if it has left the HSMs in agreement.
        """
        was_sent = False

        def send(session: CliSession, approval: Approval | None) -> None:
            nonlocal was_sent
            was_sent = True
            session.set_quorum_value(self.quorum.service, value, approval)

        refusal = None
        try:
            yield from self.service.use(Admins).act(
                self.planned, QuorumTopic.QUORUM, send, approvals_if_unknown=approvals_if_unknown
            )
        except (Denied, DeviceError) as error:
            if not was_sent:
                raise
            refusal = error
        with after_change("the quorum was sent"):
            present_value = self._read_value()
        if present_value == approvals(value):
            return ""
        if refusal is None:
            return "an HSM still has another value"
        if present_value is not None:
            raise refusal
        return refusal.why or refusal.what

    def _read_value(self) -> int | None:
        """Return the approvals that the step's service needs; None if the HSMs disagree."""
        with self._open_console() as console:
            values, _tokens = console.quorum()
        return values.get(self.quorum.service)


@dataclass(frozen=True, kw_only=True)
class DeleteTokens(AdminStep[Quorums]):
    """Deletes open quorum tokens."""

    action = AccessAction.DELETE_TOKENS
    impact = Impact.THROUGH_CLI
    is_repeatable = True

    whose: TokenDeletionInputs

    @override
    def to_finish(self, plan: Plan) -> str:
        return REPEAT

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        everybody = bool(self.whose.everybody)
        yield from self.service.use(Admins).act(
            self.planned, None, lambda session, _: session.delete_tokens(everybody=everybody)
        )
        return {}


def _check_value_set(plan: Plan, results: StepResults) -> None:
    """Raise Partial if an HSM lacks the value that a finished plan has set."""
    if _REFUSAL not in results:
        return
    inputs = QuorumValueInputs.of(plan.steps[0].inputs)
    access = AdminAccess.of(plan.steps[0].inputs)
    options = {"--admin": access.admin, "--bundle": access.bundle or "approve-quorum.json"}
    repeat = Command("quorum set", inputs.service, str(inputs.value), cluster=SAME_CLUSTER, options=options)
    raise Partial(f"not every HSM has the new quorum of the service '{inputs.service}'", results[_REFUSAL], repeat)


def _approvals_text(value: int | None) -> str:
    """Describe a quorum value: 0 is "off", and None means that the HSMs disagree."""
    if value is None:
        return "different on each HSM"
    if value:
        return str(value)
    return "off"


def _single_admin_warnings(values: QuorumValues, service: QuorumTopic, value: int) -> tuple[str, ...]:
    """Warn if fewer admins could switch the new quorum off again than it asks for.

    Quorum values are themselves guarded by the service `quorum`. If `user` is set to 3 while `quorum` needs 2
    approvals, two admins can undo the change.
    """
    guarding_value = values.get(QuorumTopic.QUORUM)
    if service is QuorumTopic.QUORUM or guarding_value is None or guarding_value >= approvals(value):
        return ()
    raise_it = Command("quorum set", "quorum", str(value), cluster=SAME_CLUSTER)
    if guarding_value:
        return (f"{guarding_value} admins can undo this, and CloudHSM may refuse it; first run: " + raise_it,)
    return ("a single admin can undo this until quorum changes also need approval: " + raise_it,)
