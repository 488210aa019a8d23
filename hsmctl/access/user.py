"""The users of a cluster: listing them, and plans to change them.

CloudHSM does not repair users. cloudhsm-cli changes only the HSMs that it is connected to, and an HSM that misses a
change stays different. So every plan first checks that all HSMs are connected, and ends with a check of the user's
coverage. Passwords are asked for when a step runs; no plan contains them.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import TYPE_CHECKING

from hsmctl.access.actions import AccessAction
from hsmctl.access.admin_login import Admins
from hsmctl.access.admin_plans import AdminPlans
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Conflict, Denied, Partial, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.base.text_format import shell_word
from hsmctl.change.operations import Playbook, Runner
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Plan, Step
from hsmctl.cluster.change_preconditions import ChangeEffects, ChangePreconditions, admin_uses, host_uses
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess, Approval
from hsmctl.host.rules.key_place import planned_key
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.host.rules.user import (
    FULL,
    INCONSISTENT,
    KMS_USER,
    HsmUser,
    Role,
    Trouble,
    check_name,
    check_password,
    find,
)

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession

AGAIN = timedelta(minutes=15)
"""When the coverage should be checked again: an HSM that is added now gets its users from an earlier snapshot."""


class UserSteps(Service):
    """Runs the steps of user plans."""

    def runners(self) -> Mapping[str, Runner]:
        """The runner of each action."""
        return {
            AccessAction.CREATE_USER: Runner(self._create, self._created, uses=admin_uses),
            AccessAction.DELETE_USER: Runner(self._delete, self._deleted, uses=admin_uses),
            # It cannot be checked whether the new password is set; setting it again is harmless.
            AccessAction.CHANGE_PASSWORD: Runner(self._change_password, lambda _, __: None, uses=admin_uses),
            AccessAction.ENROL_MFA: Runner(self._enrol, self._enrolled, uses=admin_uses),
            AccessAction.REMOVE_MFA: Runner(self._disenrol, self._disenrolled, uses=admin_uses),
            AccessAction.CHECK_USER: Runner(self._check, uses=host_uses),
        }

    def _create(self, step: Step, _: StepResults) -> Wait[StepResults]:
        name, role = step.inputs["name"], Role(step.inputs["role"])
        if step.inputs.get("current") or self._user(step) is not None:
            yield f"{name} exists on some HSMs: enter its current password, so that all HSMs have the same"
            password = self.connection.asked(Prompt(PromptKind.CURRENT_PASSWORD, name))
        else:
            password = self._new_password(name)
        yield from self._approved(step, lambda session, approval: session.create_user(name, role, password, approval))
        return {"user": name}

    def _created(self, step: Step, _: StepResults) -> StepResults | None:
        """The user, if every HSM has it. Otherwise the step runs again and creates it on the others."""
        user = self._user(step)
        return {"user": user.name} if user and user.coverage == FULL else None

    def _delete(self, step: Step, _: StepResults) -> Wait[StepResults]:
        name, role = step.inputs["name"], step.inputs["role"]
        yield from self._approved(step, lambda session, approval: session.delete_user(name, role, approval))
        return {}

    def _deleted(self, step: Step, _: StepResults) -> StepResults | None:
        user = self._user(step)
        return {} if user is None or user.role not in (step.inputs["role"], "inconsistent") else None

    def _change_password(self, step: Step, _: StepResults) -> Wait[StepResults]:
        name, role, password = step.inputs["name"], Role(step.inputs["role"]), self._new_password(step.inputs["name"])
        yield from self._approved(
            step, lambda session, approval: session.change_password(name, role, password, approval)
        )
        return {"user": name}

    def _enrol(self, step: Step, _: StepResults) -> Wait[StepResults]:
        from hsmctl.access.signing_keys import SigningKeyOpener

        name, role = step.inputs["name"], Role(step.inputs["role"])
        factor = self.use(SigningKeyOpener).open(
            step.inputs["key"], lambda: self.connection.asked(Prompt(PromptKind.PASSPHRASE, step.inputs["key"]))
        )
        password = self.connection.asked(Prompt(PromptKind.PASSWORD, name))
        yield from self._approved(
            step, lambda session, approval: session.register_mfa(name, role, password, factor, approval)
        )
        return {"user": name}

    def _enrolled(self, step: Step, _: StepResults) -> StepResults | None:
        user = self._user(step)
        return {"user": user.name} if user and user.mfa == "enabled" else None

    def _disenrol(self, step: Step, _: StepResults) -> Wait[StepResults]:
        name, role, password = step.inputs["name"], Role(step.inputs["role"]), self._new_password(step.inputs["name"])
        yield from self._approved(
            step, lambda session, approval: session.deregister_mfa(name, role, password, approval)
        )
        return {"user": name}

    def _disenrolled(self, step: Step, _: StepResults) -> StepResults | None:
        user = self._user(step)
        return {"user": user.name} if user and not user.mfa else None

    def _check(self, step: Step, _: StepResults) -> Wait[StepResults]:
        """Check that the user is now on every HSM, or deleted from every HSM.

        Raises:
            Partial: an HSM missed the change.
        """
        name = step.inputs["name"]
        yield "checking the coverage"
        user = self._user(step)
        if bool(step.inputs.get("gone")) == (user is not None) or (user and user.coverage != FULL):
            said = f"coverage {user.coverage}" if user else "the user does not exist"
            raise Partial(
                f"user {name}", f"not every HSM has the change: {said}", f"hsmctl user repair {shell_word(name)}"
            )
        again = self.clock.now() + AGAIN
        return {"coverage": user.coverage if user else "gone", "look_again_at": f"{again:%Y-%m-%d %H:%M} UTC"}

    def _approved(self, step: Step, act: Callable[[CliSession, Approval | None], None]) -> Generator[str, None, None]:
        """Log the admin in, collect approvals if needed, and run the change in the same session."""
        yield from self.use(Admins).act(step, QuorumTopic.USER, act)

    def _user(self, step: Step) -> HsmUser | None:
        """The user as it is now; None if it does not exist."""
        with self.connection.console.open(step.inputs["cluster_id"], step.inputs["host"]) as console:
            return next((user for user in console.users() if user.name == step.inputs["name"]), None)

    def _new_password(self, name: str) -> Secret:
        """Ask for a new password twice.

        Raises:
            UsageError: CloudHSM does not accept it, or the two differ.
        """
        password = self.connection.asked(Prompt(PromptKind.NEW_PASSWORD, name))
        check_password(password.reveal())
        if self.connection.asked(Prompt(PromptKind.NEW_PASSWORD, name, again=True)) != password:
            raise UsageError(f"the new password of {name}", "the two entries differ", "try again")
        return password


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


class UserAccounts(AdminPlans):
    """Users of clusters."""

    noun = "user"

    def playbook(self) -> Playbook:
        """How the steps of user plans are run."""
        return Playbook(
            self.use(UserSteps).runners(), self.use(ChangePreconditions).readers, self.use(ChangePreconditions).looking
        )

    def list(self, cluster: Cluster, host: str | None = None) -> Users:
        """List the users, with the number of HSMs that the answer covers.

        Raises:
            Conflict: no client host has cloudhsm-cli.
            Unreachable: no client host, or no HSM, answered.
        """
        with self.connection.console.open(cluster.cluster_id, host) as console:
            return Users(
                cluster_id=cluster.cluster_id,
                host=console.host,
                active=len(cluster.active_hsms),
                connected=len(console.hsms()),
                users=console.users(),
            )

    def plan_create(self, cluster: Cluster, access: AdminAccess, name: str, role: Role) -> Plan:
        """Plan to create a user on every HSM.

        Raises:
            UsageError: CloudHSM does not accept the name.
            Conflict: the user exists.
        """
        name = check_name(name)
        known = {user.name: user for user in self.list(cluster, access.host).users}
        if name in known:
            step = f"hsmctl user repair {shell_word(name)}" if not known[name].sound else "hsmctl user list"
            raise Conflict(f"user {name} exists", f"role {known[name].role}, coverage {known[name].coverage}", step)
        create = access.step(AccessAction.CREATE_USER, f"create {name} as {role}", name=name, role=role)
        return self._user_plan(
            cluster, access, f"create user {name}", (create, self._check(access, name)), ChangeEffects(user=name)
        )

    def plan_delete(self, cluster: Cluster, access: AdminAccess, name: str) -> Plan:
        """Plan to delete a user from every HSM. CloudHSM refuses if the user owns keys.

        Raises:
            Conflict: there is no such user.
        """
        user = self._find(cluster, access, name)
        steps = (*self._delete_all_roles(access, user), self._check(access, user.name, gone=True))
        effects = ChangeEffects(user=user.name, loses=user.name, service=QuorumTopic.USER)
        return self._plan(cluster, access, f"delete user {user.name}", steps, effects)

    def plan_password(self, cluster: Cluster, access: AdminAccess, name: str) -> Plan:
        """Plan to set a password, which also unlocks the user.

        Raises:
            Conflict: there is no such user, or HSMs disagree about its role.
        """
        user = self._find(cluster, access, name)
        return self._user_plan(
            cluster,
            access,
            f"change the password of {user.name}",
            self._set_password(access, user),
            _effects_on_approver(user),
        )

    def plan_unlock(self, cluster: Cluster, access: AdminAccess, name: str) -> Plan:
        """Plan to unlock a user by setting a password. It may be the old one.

        Raises:
            Conflict: there is no such user, or it is not locked.
        """
        user = self._find(cluster, access, name)
        if user.locked == "false":
            raise Conflict(f"user {user.name}", "it is not locked", "hsmctl user list")
        return self._user_plan(
            cluster, access, f"unlock {user.name}", self._set_password(access, user), _effects_on_approver(user)
        )

    def plan_enrol(self, cluster: Cluster, access: AdminAccess, name: str, key: str) -> Plan:
        """Plan to enable MFA for a user with this key.

        Raises:
            Conflict: there is no such user.
            Denied: it is the user of KMS, which can never have had MFA (KMS developer guide, create-keystore).
        """
        user = self._find(cluster, access, name)
        if user.name == KMS_USER:
            raise Denied(f"user {KMS_USER}", "KMS cannot use a user who ever had MFA", "enable MFA for other users")
        key = planned_key(key)
        enrol = access.step(
            *(AccessAction.ENROL_MFA, f"enrol {key} as the MFA key of {user.name}"),
            name=user.name,
            role=_role(user),
            key=key,
        )
        steps = (enrol, self._check(access, user.name))
        return self._user_plan(cluster, access, f"enable MFA for {user.name}", steps, _effects_on_approver(user))

    def plan_disenrol(self, cluster: Cluster, access: AdminAccess, name: str) -> Plan:
        """Plan to disable MFA for a user. This also ends a quorum registration.

        Raises:
            Conflict: there is no such user, or it has no MFA.
        """
        user = self._find(cluster, access, name)
        if not user.mfa:
            raise Conflict(f"user {user.name}", "MFA is not enabled", "hsmctl user list")
        steps = (self._disable_mfa(access, user), self._check(access, user.name))
        return self._user_plan(cluster, access, f"disable MFA for {user.name}", steps, _effects_on_approver(user))

    def plan_repair(self, cluster: Cluster, access: AdminAccess, name: str, role: Role | None = None) -> Plan:
        """Plan to repair a user who differs between HSMs, in AWS's order (user guide, inconsistent values).

        Raises:
            Conflict: there is no such user, it has no problem, or the admin must be repaired first.
            UsageError: HSMs disagree about the role and no role was given.
        """
        users = self.list(cluster, access.host).users
        user = find(users, name)
        _check_order(users, access.admin)
        if Trouble.ROLE in user.troubles and role is None:
            raise UsageError(f"user {user.name}", "HSMs disagree about its role", "give the correct role with --role")
        steps = (*self._repairs(access, user, role), self._check(access, user.name))
        return self._user_plan(cluster, access, f"repair user {user.name}", steps, _effects_on_approver(user))

    def plan_replicate(self, cluster: Cluster, access: AdminAccess, name: str) -> Plan:
        """Plan to create a user on the HSMs that lack it. Nothing changes on the other HSMs.

        Raises:
            Conflict: there is no such user, every HSM has it, HSMs disagree about its role, or the admin must be
                repaired first.
        """
        users = self.list(cluster, access.host).users
        user = find(users, name)
        if Trouble.COVERAGE not in user.troubles:
            raise Conflict(f"user {user.name}", "every connected HSM has it", "hsmctl user list")
        _check_order(users, access.admin)
        steps = (self._create_where_missing(access, user.name, _role(user)), self._check(access, user.name))
        return self._user_plan(cluster, access, f"replicate user {user.name}", steps, ChangeEffects(user=user.name))

    def _repairs(self, access: AdminAccess, user: HsmUser, role: Role | None) -> Sequence[Step]:
        """The steps for the first problem of the user. They repair the others as well."""
        if Trouble.ROLE in user.troubles and role is not None:
            # Delete only the user with the wrong role: the correct one may own keys, and then it cannot be deleted.
            wrong = Role.ADMIN if role is Role.CRYPTO_USER else Role.CRYPTO_USER
            return (self._delete(access, user.name, wrong), self._create_where_missing(access, user.name, role))
        if Trouble.COVERAGE in user.troubles:
            return (self._create_where_missing(access, user.name, _role(user)),)
        if user.mfa == INCONSISTENT:
            return (self._disable_mfa(access, user),)
        if {Trouble.LOCKED, Trouble.LOCKED_SOMEWHERE} & set(user.troubles):
            return self._set_password(access, user)[:-1]
        fix = f"hsmctl {user.troubles[0].repair} {shell_word(user.name)}" if user.troubles else "hsmctl user list"
        raise Conflict(f"user {user.name}", "; ".join(user.troubles) or "it has no problem", fix)

    def _set_password(self, access: AdminAccess, user: HsmUser) -> tuple[Step, ...]:
        """The steps that set a password. For a locked user MFA is disabled first, because it would block the change."""
        change = access.step(
            AccessAction.CHANGE_PASSWORD, f"set the password of {user.name}", name=user.name, role=_role(user)
        )
        locked = bool({Trouble.LOCKED, Trouble.LOCKED_SOMEWHERE} & set(user.troubles))
        first = (self._disable_mfa(access, user),) if user.mfa and locked else ()
        return (*first, change, self._check(access, user.name))

    def _disable_mfa(self, access: AdminAccess, user: HsmUser) -> Step:
        says = f"disable MFA for {user.name}, which also sets the password"
        return access.step(AccessAction.REMOVE_MFA, says, name=user.name, role=_role(user))

    def _create_where_missing(self, access: AdminAccess, name: str, role: str) -> Step:
        """Create the user on the HSMs that lack it. Another password there would differ from the other HSMs."""
        says = f"create {name} on the HSMs that lack it, with its current password"
        return access.step(AccessAction.CREATE_USER, says, name=name, role=role, current="yes")

    def _delete_all_roles(self, access: AdminAccess, user: HsmUser) -> Sequence[Step]:
        """Delete the user with its role, or with both roles if HSMs disagree."""
        roles = tuple(map(str, Role)) if user.role == INCONSISTENT else (user.role,)
        return tuple(self._delete(access, user.name, role) for role in roles)

    def _delete(self, access: AdminAccess, name: str, role: str) -> Step:
        says = f"delete {name} ({role})"
        return access.step(AccessAction.DELETE_USER, says, Effect.DESTROY, name=name, role=role)

    def _check(self, access: AdminAccess, name: str, *, gone: bool = False) -> Step:
        says = f"check that {name} is deleted from every HSM" if gone else f"check that {name} is on every HSM"
        return access.step(AccessAction.CHECK_USER, says, Effect.WAIT, name=name, gone="yes" if gone else "")

    def _find(self, cluster: Cluster, access: AdminAccess, name: str) -> HsmUser:
        return find(self.list(cluster, access.host).users, name)

    def _user_plan(
        self, cluster: Cluster, access: AdminAccess, title: str, steps: tuple[Step, ...], effects: ChangeEffects
    ) -> Plan:
        """A plan for which the quorum of the service `user` may have to approve."""
        guarded = replace(effects, service=QuorumTopic.USER)
        return self._plan(cluster, access, title, steps, guarded, _warnings(effects))


def _effects_on_approver(user: HsmUser) -> ChangeEffects:
    """What a change of password or MFA affects: it ends the user's registration as an approver."""
    return ChangeEffects(user=user.name, loses=user.name if user.quorum else "")


def _warnings(effects: ChangeEffects) -> tuple[str, ...]:
    """What remains to be done afterwards: an approver must register again, and KMS must know its user's password."""
    approver = f"{effects.loses} must register as an approver again afterwards: hsmctl quorum register {effects.loses}"
    kms = "KMS must know this password before it can connect: hsmctl kms store repair --ask-password"
    return (*((approver,) if effects.loses else ()), *((kms,) if effects.user == KMS_USER else ()))


def _role(user: HsmUser) -> str:
    """The role of a user, for commands that need it.

    Raises:
        Conflict: HSMs disagree about it, or the user belongs to the service.
    """
    if user.role not in tuple(Role):
        raise Conflict(
            f"user {user.name}", f"its role is {user.role}", f"hsmctl user repair {shell_word(user.name)} --role ROLE"
        )
    return user.role


def _check_order(users: Sequence[HsmUser], admin: str) -> None:
    """Refuse to repair a user while the admin who logs in needs a repair.

    Raises:
        Conflict: the admin has a problem.
    """
    if not find(users, admin).sound:
        others = [each.name for each in users if each.sound and each.role == Role.ADMIN]
        fix = f"--admin {shell_word(others[0])}" if others else "restore a backup: every admin has a problem"
        raise Conflict(f"admin {admin}", "it needs a repair itself; another admin must repair it first", fix)
