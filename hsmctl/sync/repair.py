"""Repairs differences in attributes and sharing of a cluster's key, with cloudhsm-cli and its crypto user.

Key values are never changed: a key that is missing or different on an HSM is not repaired here. The first step puts the
cluster on hold, because the next HSM to be removed may be the one with the right values. The hold is released by hand.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from enum import StrEnum
from typing import TYPE_CHECKING, TypeVar

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Conflict, Denied, Partial, UsageError
from hsmctl.base.polling import Wait
from hsmctl.change.operations import Playbook, Runner
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Plan, Step
from hsmctl.change.storage import Hold
from hsmctl.cluster.change_preconditions import ChangeEffects, ChangePreconditions, crypto_user_uses
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, Role, check_name
from hsmctl.sync.holds import ClusterHolds
from hsmctl.sync.rules.cluster_evidence import REPAIRABLE

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession


class RepairAction(StrEnum):
    """The steps that change the attributes and the sharing of a key that differs; the journal stores these words."""

    HOLD = "hold-cluster"
    SET_ATTRIBUTE = "set-key-attribute"
    SHARE_KEY = "share-key"
    CHECK_KEY = "check-key"


T = TypeVar("T")
_REPORTED = "HSMs disagree about a key"


class KeyRepair(Service):
    """Plans and runs repairs of keys on clusters."""

    def playbook(self) -> Playbook:
        """How to run these plans; each step can be repeated."""
        runners: dict[str, Runner] = {
            RepairAction.HOLD: Runner(self._hold, self._held),
            RepairAction.SET_ATTRIBUTE: Runner(self._set, lambda _, __: None),
            RepairAction.SHARE_KEY: Runner(self._share, lambda _, __: None),
            RepairAction.CHECK_KEY: Runner(self._check),
        }
        runners = {action: replace(each, uses=crypto_user_uses) for action, each in runners.items()}
        return Playbook(runners, self.use(ChangePreconditions).readers, self.use(ChangePreconditions).looking)

    def plan_attribute(self, cluster: Cluster, way: AdminAccess, key: str, name: str, value: str) -> Plan:
        """Plan to set an attribute to the right value on every HSM.

        Raises:
            UsageError: The attribute cannot be repaired, or not to this value.
            Conflict: The key does not exist, is not on every HSM, needs approvals, or the HSMs do not differ.
        """
        if value not in REPAIRABLE.get(name, ()):
            able = "; ".join(f"{each}={'|'.join(values)}" for each, values in REPAIRABLE.items())
            raise UsageError(f"{name}={value}", "that is not mended", f"possible values: {able}")
        found = self._found(cluster, way, key)
        if name not in found.differing:
            has = found.attributes.get(name, "no value")
            raise Conflict(f"{name} of {_named(found)}", f"the HSMs agree: {str(has).lower()}", "hsmctl key set")
        says = f"set {name} of {_named(found)} to {value} on every HSM"
        step = self._step(way, RepairAction.SET_ATTRIBUTE, says, reference=found.reference, name=name, value=value)
        return self._plan(cluster, way, found, step)

    def plan_sharing(self, cluster: Cluster, way: AdminAccess, key: str, user: str, *, shared: bool) -> Plan:
        """Plan to share a key with a user on every HSM, or on none.

        Raises:
            Conflict: As in `plan_attribute`.
        """
        user, found = check_name(user), self._found(cluster, way, key)
        if found.shared.get(user, FULL) == FULL:
            says = "with them" if user in found.shared else "not with them"
            raise Conflict(
                f"sharing {_named(found)} with {user}",
                f"the HSMs agree: it is shared {says}",
                "hsmctl sync check",
            )
        what = "share" if shared else "stop sharing"
        says = f"{what} {_named(found)} with {user} on every HSM"
        kept = "yes" if shared else ""
        step = self._step(way, RepairAction.SHARE_KEY, says, reference=found.reference, user=user, shared=kept)
        return self._plan(cluster, way, found, step)

    def _found(self, cluster: Cluster, way: AdminAccess, key: str) -> ReportedKey:
        """The one key with this label or key reference, if it can be repaired.

        Raises:
            Conflict: There is none, or several, or it is not on every HSM, or changing it needs approvals.
        """
        only = {"key-reference": key} if key.startswith("0x") else {"label": key}
        keys = self._as_user(way.inputs, lambda session: session.keys(only)[0])
        if len(keys) != 1:
            known = ", ".join(each.reference for each in keys) or "none"
            raise Conflict(f"key {key}", f"user {self._user()} sees {known}", "name the key by its reference, 0x…")
        (found,) = keys
        if found.coverage != FULL:
            why = f"its coverage is {found.coverage}: key material is not mended by hsmctl"
            raise Conflict(_named(found), why, f"wait for the service, then hsmctl sync check {cluster.cluster_id}")
        if found.manage_quorum != 0:
            needs = "an unknown number of" if found.manage_quorum is None else str(found.manage_quorum)
            raise Conflict(_named(found), f"changing it needs {needs} approvals", "use cloudhsm-cli on a client host")
        return found

    def _hold(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield "no HSM is removed until the hold is released"
        self.use(ClusterHolds).put(step.inputs["cluster_id"], _REPORTED)
        return {"hold": _REPORTED}

    def _held(self, step: Step, _: StepResults) -> StepResults | None:
        return {"hold": _REPORTED} if self._holding(step.inputs["cluster_id"]) else None

    def _holding(self, cluster_id: str) -> Hold | None:
        return next((each for each in self.use(ClusterHolds).all() if each.cluster_id == cluster_id), None)

    def _set(self, step: Step, _: StepResults) -> Wait[StepResults]:
        inputs = step.inputs
        yield f"logging in as {self._user()}"
        self._as_user(
            inputs, lambda session: session.set_attribute(inputs["reference"], inputs["name"], inputs["value"])
        )
        return {}

    def _share(self, step: Step, _: StepResults) -> Wait[StepResults]:
        inputs = step.inputs
        yield f"logging in as {self._user()}"

        def act(session: CliSession) -> None:
            change = session.share_key if inputs["shared"] else session.unshare_key
            change(inputs["reference"], inputs["user"])

        self._as_user(inputs, act)
        return {}

    def _check(self, step: Step, _: StepResults) -> Wait[StepResults]:
        """Check that all HSMs have the same values for the key.

        Raises:
            Partial: They differ.
        """
        yield "comparing the HSMs"
        only = {"key-reference": step.inputs["reference"]}
        for key in self._as_user(step.inputs, lambda session: session.keys(only)[0]):
            wrong = [*key.differing, *(user for user, coverage in key.shared.items() if coverage != FULL)]
            if wrong:
                raise Partial(_named(key), f"HSMs still disagree: {', '.join(wrong)}", "hsmctl sync check --via login")
        cluster_id = step.inputs["cluster_id"]
        return {"key": step.inputs["reference"], "release": f"hsmctl sync hold release {cluster_id} --reason …"}

    def _as_user(self, inputs: Mapping[str, str], act: Callable[[CliSession], T]) -> T:
        """Run `act` in a session of the crypto user.

        Raises:
            Denied: The context has no crypto user, or the login was refused.
        """
        login = self.connection.checking_login()
        if login is None:
            raise Denied("cannot log in to the cluster", "the context has no crypto user", "set its user and password")
        with (
            self.connection.console.open(inputs["cluster_id"], inputs["host"] or None) as console,
            console.login(login, Role.CRYPTO_USER) as session,
        ):
            return act(session)

    def _user(self) -> str:
        login = self.connection.checking_login()
        return login.user if login else "nobody"

    def _step(self, way: AdminAccess, action: str, says: str, effect: Effect = Effect.CHANGE, **inputs: str) -> Step:
        return Step(
            action=action, says=says, effect=effect, inputs={"cluster_id": way.cluster_id, "host": way.host, **inputs}
        )

    def _plan(self, cluster: Cluster, way: AdminAccess, key: ReportedKey, repair: Step) -> Plan:
        hold = self._step(way, RepairAction.HOLD, f"hold {cluster.cluster_id}: no HSM is removed")
        check = self._step(
            way,
            RepairAction.CHECK_KEY,
            "check that all HSMs have the same values",
            Effect.WAIT,
            reference=key.reference,
        )
        first = () if self._holding(cluster.cluster_id) else (hold,)
        return Plan(
            title=f"repair {_named(key)}",
            region=cluster.region,
            account=self.account.caller().account,
            made_at=self.clock.now(),
            cluster_id=cluster.cluster_id,
            steps=(*first, repair, check),
            preconditions=self.use(ChangePreconditions).preconditions(way, ChangeEffects()),
            noun="sync",
        )


def _named(key: ReportedKey) -> str:
    return f"{key.label or 'a key without a label'} ({key.reference})"
