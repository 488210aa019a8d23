"""The service behind the `quorum` commands: reads the quorum, registers approvers and sets values."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from hsmctl.access.actions import AccessAction
from hsmctl.access.admin_plans import AdminPlans
from hsmctl.access.user_inputs import QuorumValueInputs, TokenDeletionInputs
from hsmctl.access.user_signing_keys import UserSigningKeys
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Command, OptionAdvice
from hsmctl.base.errors import Conflict, Denied, DeviceError, Partial, after_change
from hsmctl.base.polling import Wait
from hsmctl.change.operations import Playbook, Runner
from hsmctl.change.rules.impact import Impact, finish_by_repeating
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.cluster.approvals import registered_keys, registration_results
from hsmctl.cluster.change_preconditions import ChangeEffects, admin_uses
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


@dataclass(frozen=True, kw_only=True)
class ApproverInputs(Inputs):
    """The key with which a user approves."""

    key: str
    role: Role = Role.ADMIN
    replaces: str | None = None
    """Set if the user is registered already, and not known to have this key."""


class Quorums(AdminPlans):
    """Reads and changes the quorum settings of clusters."""

    noun = "quorum"

    def playbook(self) -> Playbook:
        """Return the runners for the steps of quorum plans."""
        # A registration does not show its key, so register and delete are simply repeated after an interruption.
        admin_secrets = self.use(Admins).secrets
        runners: dict[str, Runner] = {
            AccessAction.REGISTER_APPROVER: Runner(
                self._register,
                lambda _, __: None,
                uses=admin_uses,
                secrets=self._registration_secrets,
                impact=Impact.THROUGH_CLI,
            ),
            AccessAction.SET_QUORUM: Runner(
                self._set_value,
                self._find_value_set,
                uses=admin_uses,
                secrets=admin_secrets,
                impact=Impact.THROUGH_CLI | Impact.REPLACES,
                to_finish=finish_by_repeating,
                checks=self._check_value_again,
            ),
            AccessAction.DELETE_TOKENS: Runner(
                self._delete_tokens,
                lambda _, __: None,
                uses=admin_uses,
                secrets=admin_secrets,
                impact=Impact.THROUGH_CLI,
                to_finish=finish_by_repeating,
            ),
        }
        return Playbook(runners, check_result=_check_value_set)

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
        inputs = ApproverInputs(key=key, role=role)
        if user.quorum == ENABLED and not user.mfa:  # with MFA, only the same key is accepted
            registered = registered_keys(self.journal, cluster.cluster_id).get(user.name)
            if registered is None or registered != self.use(Admins).key_fingerprint(key):
                inputs = replace(inputs, replaces="yes")
        step = access.step(AccessAction.REGISTER_APPROVER, says, Effect.CHANGE, inputs)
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
        step = access.step(AccessAction.SET_QUORUM, says, Effect.CHANGE, inputs)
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
        step = access.step(
            AccessAction.DELETE_TOKENS, f"delete the open quorum tokens of {whose}", Effect.CHANGE, inputs
        )
        return self._plan(cluster, access, f"delete the quorum tokens of {whose}", (step,), ChangeEffects())

    def _register(self, step: Step, _: StepResults) -> Wait[StepResults]:
        access = AdminAccess.of(step.inputs)
        approver = ApproverInputs.of(step.inputs)
        signing_key = self.use(Admins).signing_key(approver.key)
        yield from self.use(Admins).act(
            step, None, lambda session, _: session.register_approver(signing_key), approver.role
        )
        return registration_results(access.cluster_id, access.admin.lower(), signing_key.public_key)

    def _registration_secrets(self, step: Step, operation: Operation) -> Iterator[StepSecret]:
        approver = ApproverInputs.of(step.inputs)
        yield self.use(Admins).key_secret(approver.key)
        yield from self.use(Admins).secrets(step, operation, approver.role)

    def _check_value_again(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        inputs = QuorumValueInputs.of(steps[0].inputs)
        cluster = self.account.cluster(operation.target)
        return self.plan_set(cluster, AdminAccess.of(steps[0].inputs), inputs.service, inputs.value).checks

    def _set_value(self, step: Step, _: StepResults) -> Wait[StepResults]:
        """Set the value. If the HSMs then differ, the operation still ends, so that it blocks no repetition."""
        inputs = QuorumValueInputs.of(step.inputs)
        if inputs.service is not QuorumTopic.QUORUM or self._read_value(step) is not None:
            refusal = yield from self._send_value(step, inputs.value)
        else:
            refusal = yield from self._equalize(step, max(inputs.value, MIN_VALUE))
            if not refusal and not approvals(inputs.value):
                with after_change(f"the quorum was set to {MIN_VALUE}"):
                    refusal = yield from self._send_value(step, inputs.value)
        return {_REFUSAL: refusal} if refusal else inputs.results

    def _equalize(self, step: Step, value: int) -> Wait[str]:
        """Set the quorum for quorum changes on HSMs that disagree about it; returns as `_send_value` does.

        No listing shows their numbers. An HSM without a quorum issues no token, so the value is first sent without
        approvals. Then the approvers sign, and one more of them each time that an HSM finds them too few.
        """
        access = AdminAccess.of(step.inputs)
        refusal = yield from self._send_value(step, value)
        if not refusal or not access.bundle:
            return refusal
        with self._open_console(step) as console:
            most = min(len(approvers(console.users())), MAX_VALUE)
        likely_number = max((value, *self._recorded_values(access.cluster_id)))
        for count in range(min(likely_number, most), most + 1):
            with after_change("some HSMs may have the new quorum"):
                refusal = yield from self._send_value(step, value, count)
            if TOO_FEW_APPROVALS not in refusal:
                break
        return refusal

    def _recorded_values(self, cluster_id: str) -> list[int]:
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

    def _send_value(self, step: Step, value: int, approvals_if_unknown: int = 0) -> Wait[str]:
        """Set a value and read it back. Return why an HSM has another one; empty if none has.

        Each HSM decides by itself, so a refusal is raised only if it has left the HSMs in agreement.
        """
        was_sent = False

        def send(session: CliSession, approval: Approval | None) -> None:
            nonlocal was_sent
            was_sent = True
            session.set_quorum_value(QuorumValueInputs.of(step.inputs).service, value, approval)

        refusal = None
        try:
            yield from self.use(Admins).act(step, QuorumTopic.QUORUM, send, approvals_if_unknown=approvals_if_unknown)
        except (Denied, DeviceError) as error:
            if not was_sent:
                raise
            refusal = error
        with after_change("the quorum was sent"):
            present_value = self._read_value(step)
        if present_value == approvals(value):
            return ""
        if refusal is None:
            return "an HSM still has another value"
        if present_value is not None:
            raise refusal
        return refusal.why or refusal.what

    def _read_value(self, step: Step) -> int | None:
        """Return the approvals that the step's service needs; None if the HSMs disagree."""
        with self._open_console(step) as console:
            values, _tokens = console.quorum()
        return values.get(QuorumValueInputs.of(step.inputs).service)

    def _find_value_set(self, step: Step, _: StepResults) -> StepResults | None:
        """Return the step's results if the value is already set, and None if the step must run."""
        inputs = QuorumValueInputs.of(step.inputs)
        return inputs.results if self._read_value(step) == approvals(inputs.value) else None

    def _delete_tokens(self, step: Step, _: StepResults) -> Wait[StepResults]:
        everybody = bool(TokenDeletionInputs.of(step.inputs).everybody)
        yield from self.use(Admins).act(step, None, lambda session, _: session.delete_tokens(everybody=everybody))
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
