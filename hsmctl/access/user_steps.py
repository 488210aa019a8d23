"""Runs the steps of user plans, and checks whether an interrupted step has happened."""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass
from datetime import timedelta

from hsmctl.access.admin_login import Admins
from hsmctl.base.errors import Partial, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.ports import Clock
from hsmctl.base.secret import Secret
from hsmctl.base.text_format import shell_word
from hsmctl.change.operations import Runner
from hsmctl.change.rules.operation import Found
from hsmctl.change.rules.plan import Action, Step
from hsmctl.host.change_preconditions import admin_uses, host_uses
from hsmctl.host.cli_ports import Approval, ConsoleSession, SigningKeys
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.host.rules.user import FULL, HsmUser, Role, check_password

AGAIN = timedelta(minutes=15)
"""When the coverage should be checked again: an HSM that is added now gets its users from an earlier snapshot."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UserSteps:
    """Runs the steps of user plans."""

    clock: Clock
    admins: Admins
    keys: SigningKeys
    ask: Callable[[str], Secret]
    """Asks for a secret, once in a run."""

    def runners(self) -> Mapping[Action, Runner]:
        """The runner of each action."""
        return {
            Action.CREATE_USER: Runner(self._create, self._created, uses=admin_uses),
            Action.DELETE_USER: Runner(self._delete, self._deleted, uses=admin_uses),
            # It cannot be checked whether the new password is set; setting it again is harmless.
            Action.CHANGE_PASSWORD: Runner(self._change_password, lambda _, __: None, uses=admin_uses),
            Action.ENROL_MFA: Runner(self._enrol, self._enrolled, uses=admin_uses),
            Action.REMOVE_MFA: Runner(self._disenrol, self._disenrolled, uses=admin_uses),
            Action.CHECK_USER: Runner(self._check, uses=host_uses),
        }

    def _create(self, step: Step, _: Found) -> Wait[Found]:
        name, role = step.inputs["name"], Role(step.inputs["role"])
        if step.inputs.get("current") or self._user(step) is not None:
            yield f"{name} exists on some HSMs: enter its current password, so that all HSMs have the same"
            password = self.ask(f"current password of {name}")
        else:
            password = self._new_password(name)
        yield from self._approved(step, lambda session, approval: session.create_user(name, role, password, approval))
        return {"user": name}

    def _created(self, step: Step, _: Found) -> Found | None:
        """The user, if every HSM has it. Otherwise the step runs again and creates it on the others."""
        user = self._user(step)
        return {"user": user.name} if user and user.coverage == FULL else None

    def _delete(self, step: Step, _: Found) -> Wait[Found]:
        name, role = step.inputs["name"], step.inputs["role"]
        yield from self._approved(step, lambda session, approval: session.delete_user(name, role, approval))
        return {}

    def _deleted(self, step: Step, _: Found) -> Found | None:
        user = self._user(step)
        return {} if user is None or user.role not in (step.inputs["role"], "inconsistent") else None

    def _change_password(self, step: Step, _: Found) -> Wait[Found]:
        name, role, password = step.inputs["name"], Role(step.inputs["role"]), self._new_password(step.inputs["name"])
        yield from self._approved(
            step, lambda session, approval: session.change_password(name, role, password, approval)
        )
        return {"user": name}

    def _enrol(self, step: Step, _: Found) -> Wait[Found]:
        name, role = step.inputs["name"], Role(step.inputs["role"])
        factor = self.keys.open(step.inputs["key"], lambda: self.ask(f"passphrase of {step.inputs['key']}"))
        password = self.ask(f"password of {name}")
        yield from self._approved(
            step, lambda session, approval: session.register_mfa(name, role, password, factor, approval)
        )
        return {"user": name}

    def _enrolled(self, step: Step, _: Found) -> Found | None:
        user = self._user(step)
        return {"user": user.name} if user and user.mfa == "enabled" else None

    def _disenrol(self, step: Step, _: Found) -> Wait[Found]:
        name, role, password = step.inputs["name"], Role(step.inputs["role"]), self._new_password(step.inputs["name"])
        yield from self._approved(
            step, lambda session, approval: session.deregister_mfa(name, role, password, approval)
        )
        return {"user": name}

    def _disenrolled(self, step: Step, _: Found) -> Found | None:
        user = self._user(step)
        return {"user": user.name} if user and not user.mfa else None

    def _check(self, step: Step, _: Found) -> Wait[Found]:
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

    def _approved(
        self, step: Step, act: Callable[[ConsoleSession, Approval | None], None]
    ) -> Generator[str, None, None]:
        """Log the admin in, collect approvals if needed, and run the change in the same session."""
        yield from self.admins.act(step, QuorumTopic.USER, act)

    def _user(self, step: Step) -> HsmUser | None:
        """The user as it is now; None if it does not exist."""
        with self.admins.console.open(step.inputs["cluster_id"], step.inputs["host"]) as console:
            return next((user for user in console.users() if user.name == step.inputs["name"]), None)

    def _new_password(self, name: str) -> Secret:
        """Ask for a new password twice.

        Raises:
            UsageError: CloudHSM does not accept it, or the two differ.
        """
        password = self.ask(f"new password of {name}")
        check_password(password.reveal())
        if self.ask(f"new password of {name}, again") != password:
            raise UsageError(f"the new password of {name}", "the two entries differ", "try again")
        return password
