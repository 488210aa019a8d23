"""Plans and runs `sync repair`, which makes a key's attributes or sharing equal on every HSM of a cluster.

It runs cloudhsm-cli as the key's owner. Key values are never changed: a key that is missing or has a different value on
an HSM is not repaired here.

The plan first sets a hold, because the next HSM to be removed may be the one with the right values. The operator
releases it by hand.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from getpass import getuser
from typing import TYPE_CHECKING, override

from hsmctl.aws.cluster import Cluster
from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import AlreadyExists, Conflict, Denied, Partial, UsageError
from hsmctl.base.polling import Wait
from hsmctl.change.action import Action, served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.impact import Impact, finish_by_sync_check
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.change_preconditions import ChangeEffects, ChangePreconditions, crypto_user_uses
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.cli_word import cli_label
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, UNKNOWN, Role, check_name, is_uneven, not_reported
from hsmctl.password.places import PasswordPlaces
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.removing.holds import ClusterHolds
from hsmctl.sync.rules.evidence.cluster_evidence import REPAIRABLE, NextStep
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.login import Login
from hsmctl.token.rules.key_name import name_with_reference
from hsmctl.token.rules.key_pairs import may_share_label

if TYPE_CHECKING:  # it loads paramiko
    from hsmctl.host.io.cli_session import CliSession

_STILL_DIFFERENT = "still_different"
_HOLD_REASON = "HSMs disagree about a key"
"""A stored hold is recognized by this text, so it is part of the format."""


class RepairAction(StrEnum):
    """The steps that change the attributes and the sharing of a key that differs; the journal stores these words."""

    HOLD = "hold-cluster"
    SET_ATTRIBUTE = "set-key-attribute"
    SHARE_KEY = "share-key"
    CHECK_KEY = "check-key"


class KeyNotEverywhere(Conflict):
    """The key is missing on an HSM, which no repair changes; `steps` are what can be done instead."""

    def __init__(self, what: str, why: str, hint: str, steps: tuple[NextStep, ...]) -> None:
        super().__init__(what, why, hint)
        self.steps = steps


@dataclass(frozen=True, kw_only=True)
class OwnerAccess(Inputs):
    """The inputs that every step stores in the journal: where to log in, and as whom."""

    cluster_id: str
    host: str
    """The client host; empty for the first that answers."""
    crypto_user: str | None = None
    """The owner of the key, if it is not the context's user."""


class KeyRepair(Service):
    """Plans and runs repairs of keys on clusters."""

    def playbook(self) -> Playbook:
        """Return the kinds of step. Each can safely be repeated after a crash."""
        actions = served_by(self, HoldCluster, SetAttribute, SetSharing, CheckKey)
        return Playbook(actions=actions, check_result=_report_differences)

    def plan_attribute(
        self, cluster: Cluster, access: AdminAccess, key: str, name: str, value: str, *, owner: str | None = None
    ) -> Plan:
        """Plan to set the attribute `name` to `value` on every HSM.

        The attribute must be one that cloudhsm-cli reports as `differing` between the HSMs, and `REPAIRABLE` must list
        the value for it. A label or id can be any that no unrelated key has.

        Raises UsageError if the attribute cannot be repaired, or not to this value. Raises Conflict if the key does not
        exist, is not on every HSM or needs approvals, or if the HSMs do not differ.

        Args:
            access: Names the cluster, and the client host on which cloudhsm-cli runs.
            key: The key's label, or its key reference if it begins with `0x`.
            owner: The crypto user who owns the key; None for the one in hsmctl's settings (the context).
        """
        if name == "label":
            cli_label(value.encode(errors="surrogateescape"))
        elif name == "id":
            value = _cli_id(value)
        elif value not in REPAIRABLE.get(name, ()):
            choices = "; ".join(f"{attribute}={'|'.join(values)}" for attribute, values in REPAIRABLE.items())
            raise UsageError(
                f"{name}={value}",
                "this attribute cannot be repaired",
                f"possible values: label=LABEL; id=HEX; {choices}",
            )
        reported_key = self.repairable_key(cluster, access, key, owner)
        if name not in reported_key.differing:
            current_value = reported_key.attributes.get(name, "no value")
            raise Conflict(
                f"{name} of {_key_title(reported_key)}",
                f"the HSMs agree: {str(current_value).lower()}",
                Command("key set", Blank("KEY"), Blank("NAME=VALUE"), cluster=SAME_CLUSTER),
            )
        says = f"set {name} of {_key_title(reported_key)} to {value} on every HSM"
        owner_access = OwnerAccess(cluster_id=access.cluster_id, host=access.host, crypto_user=owner)
        setting = SetAttribute(access=owner_access, reference=reported_key.reference, name=name, value=value)
        if name in _NAME_CHECKS:
            with self.session(owner_access) as session:
                _NAME_CHECKS[name](session, setting)
        step = setting.step(says)
        return self._build_plan(cluster, access, reported_key, step, owner)

    def plan_sharing(
        self, cluster: Cluster, access: AdminAccess, key: str, user: str, *, shared: bool, owner: str | None = None
    ) -> Plan:
        """Plan to share a key with `user` on every HSM or, if `shared` is false, on none.

        The key must now be shared with that user on only some HSMs. The other arguments, and the reasons for raising
        Conflict, are those of `plan_attribute`.
        """
        user = check_name(user)
        reported_key = self.repairable_key(cluster, access, key, owner)
        # `shared` has each user's coverage: `full` if the key is shared with the user on every HSM.
        if reported_key.shared.get(user) == UNKNOWN:
            raise not_reported(f"sharing {_key_title(reported_key)} with {user}", "whether the HSMs agree")
        if reported_key.shared.get(user, FULL) == FULL:
            sharing = "with them" if user in reported_key.shared else "not with them"
            raise Conflict(
                f"sharing {_key_title(reported_key)} with {user}",
                f"the HSMs agree: it is shared {sharing}",
                Command("sync check", cluster=SAME_CLUSTER),
            )
        verb = "share" if shared else "stop sharing"
        says = f"{verb} {_key_title(reported_key)} with {user} on every HSM"
        owner_access = OwnerAccess(cluster_id=access.cluster_id, host=access.host, crypto_user=owner)
        sharing_change = SetSharing(
            access=owner_access, reference=reported_key.reference, user=user, shared="yes" if shared else ""
        )
        step = sharing_change.step(says)
        return self._build_plan(cluster, access, reported_key, step, owner)

    def repairable_key(self, cluster: Cluster, access: AdminAccess, key: str, owner: str | None) -> ReportedKey:
        """Return cloudhsm-cli's report of the one key with this label or key reference, if it can be repaired.

        Raises Conflict if there is none or several, if it is another user's, or if changing it needs quorum approvals.
        Raises KeyNotEverywhere if it is not on every connected HSM.
        """
        filter_name = "key-reference" if key.startswith("0x") else "label"
        inputs = OwnerAccess(cluster_id=access.cluster_id, host=access.host, crypto_user=owner)
        with self.session(inputs) as session:
            keys, _ = session.keys({filter_name: key})
        if len(keys) != 1:
            references = ", ".join(match.reference for match in keys) or "none"
            raise Conflict(
                f"key {key}",
                f"user {self.login(inputs).user} sees {references}",
                "name the key by its reference, 0x…, and its owner with --crypto-user",
            )
        (reported_key,) = keys
        if reported_key.coverage == UNKNOWN:
            raise not_reported(_key_title(reported_key))
        if reported_key.coverage != FULL:
            why = f"its coverage is {reported_key.coverage}: hsmctl does not repair key material"
            hint = "wait for AWS to copy the key, then run " + Command("sync check", cluster=cluster.cluster_id)
            raise KeyNotEverywhere(
                _key_title(reported_key), why, hint, self._steps_for_missing(cluster, access, reported_key)
            )
        if reported_key.owners and self.login(inputs).user.lower() not in reported_key.owners:
            why = "only its owner can repair it"
            raise Conflict(_key_title(reported_key), why, f"add --crypto-user {reported_key.owner}")
        # The approvals needed to change the key; None if the HSMs disagree or give no number.
        if reported_key.manage_quorum != 0:
            approvals = (
                "an unknown number of" if reported_key.manage_quorum is None else str(reported_key.manage_quorum)
            )
            raise Conflict(
                _key_title(reported_key),
                f"changing it needs {approvals} approvals",
                "use cloudhsm-cli on a client host",
            )
        return reported_key

    @asking(Asking.KEYS)
    def _steps_for_missing(self, cluster: Cluster, access: AdminAccess, key: ReportedKey) -> tuple[NextStep, ...]:
        """Return what a sync check advises for a key that is not on every HSM."""
        report = self.use(EvidenceChecks).check(cluster, frozenset(EvidenceLevel), access.host or None)
        return next((finding.steps for finding in report.findings if key.reference in finding.references), ())

    def is_on_hold(self, cluster_id: str) -> bool:
        """Return whether the cluster has a hold already."""
        return not self.use(ClusterHolds).needs_hold(cluster_id)

    @contextmanager
    def session(self, inputs: OwnerAccess) -> Iterator[CliSession]:
        """Open a session of the key's owner on a client host."""
        login = self.login(inputs)
        with (
            self.connection.console.open(inputs.cluster_id, inputs.host or None) as console,
            console.login(login, Role.CRYPTO_USER) as session,
        ):
            yield session

    def login(self, inputs: OwnerAccess) -> Login:
        """Return the login of the key's owner: the user in the inputs, or else the context's crypto user."""
        logins = self.connection.logins
        user = inputs.crypto_user or logins.find(inputs.cluster_id).user
        if not user:
            hint = self.use(PasswordPlaces).missing_login_hint(inputs.cluster_id)
            raise Denied("cannot log in to the cluster", "the context has no crypto user", hint)
        return logins.get(inputs.cluster_id, user)

    def _build_plan(
        self, cluster: Cluster, access: AdminAccess, key: ReportedKey, repair: Step, owner: str | None
    ) -> Plan:
        """Build the plan around the repair step: a hold before it unless there is one, and a check after it."""
        owner_access = OwnerAccess(cluster_id=access.cluster_id, host=access.host, crypto_user=owner)
        hold = HoldCluster(access=owner_access).step(f"put {cluster.cluster_id} on hold to block deletions")
        check = CheckKey(access=owner_access, reference=key.reference).step("check that all HSMs have the same values")
        steps = [repair, check]
        if not self.is_on_hold(cluster.cluster_id):
            steps.insert(0, hold)
        return Plan(
            title=f"repair {_key_title(key)}",
            region=cluster.region,
            account=self.account.caller().account,
            made_at=self.clock.now(),
            cluster_id=cluster.cluster_id,
            steps=tuple(steps),
            preconditions=self.use(ChangePreconditions).preconditions(access, ChangeEffects()),
            noun="sync",
        )


@dataclass(frozen=True, kw_only=True)
class _RepairStep(Action[KeyRepair]):
    """A step of a repair."""

    access: OwnerAccess

    @override
    def uses(self, results: StepResults) -> Uses:
        return crypto_user_uses(self.planned, results)

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        """Yield the owner's password as a secret that the step needs: how to read it, and how to test it."""

        def log_in() -> None:
            with self.service.session(self.access):
                pass

        yield StepSecret(read=partial(self.service.login, self.access), test=log_in)

    @override
    def to_finish(self, plan: Plan) -> str:
        return finish_by_sync_check(plan)


class _RepairChange(_RepairStep):
    """A step that changes something, and so first reads the key again."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        reference = CheckKey.of(operation.plan.steps[-1].inputs).reference
        access = AdminAccess(cluster_id=self.access.cluster_id, host=self.access.host)
        cluster = self.service.account.cluster(self.access.cluster_id)
        key = self.service.repairable_key(cluster, access, reference, self.access.crypto_user)
        if _is_settled_otherwise(key, operation.plan.steps[-2]):
            why = "the HSMs agree now, and this repair would change all of them"
            raise Conflict(_key_title(key), why, Command("sync check", cluster=self.access.cluster_id))
        return ()


class HoldCluster(_RepairChange):
    """Puts the cluster on hold."""

    action = RepairAction.HOLD
    impact = Impact.NONE

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "no HSM can be removed until you release the hold"
        with suppress(AlreadyExists):
            self.service.use(ClusterHolds).put(self.access.cluster_id, _HOLD_REASON)
        return {"hold": _HOLD_REASON}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        if self.service.is_on_hold(self.access.cluster_id):
            return {"hold": _HOLD_REASON}
        return None


@dataclass(frozen=True, kw_only=True)
class SetAttribute(_RepairChange):
    """Sets one attribute of a key on every HSM."""

    action = RepairAction.SET_ATTRIBUTE
    is_repeatable = True

    reference: str
    """The key reference of cloudhsm-cli, such as `0x00000000001a2b3c`."""
    name: str
    value: str

    @property
    @override
    def impact(self) -> Impact:
        """An attribute with only one possible value can never get the other back."""
        if len(REPAIRABLE.get(self.name, ())) == 1:
            return Impact.THROUGH_CLI | Impact.FINAL
        return Impact.THROUGH_CLI

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield f"logging in as {self.service.login(self.access).user}"
        with self.service.session(self.access) as session:
            if self.name in _NAME_CHECKS:
                _NAME_CHECKS[self.name](session, self)
            session.set_attribute(self.reference, self.name, self.value)
        return {}


@dataclass(frozen=True, kw_only=True)
class SetSharing(_RepairChange):
    """Shares a key with a user on every HSM, or on none."""

    action = RepairAction.SHARE_KEY
    impact = Impact.THROUGH_CLI
    is_repeatable = True

    reference: str
    user: str
    shared: str
    """`yes`, or empty to stop sharing."""

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield f"logging in as {self.service.login(self.access).user}"
        with self.service.session(self.access) as session:
            if self.shared:
                session.share_key(self.reference, self.user)
            else:
                session.unshare_key(self.reference, self.user)
        return {}


@dataclass(frozen=True, kw_only=True)
class CheckKey(_RepairStep):
    """Checks the result of a repair."""

    action = RepairAction.CHECK_KEY
    effect = Effect.WAIT
    impact = Impact.NONE

    reference: str

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Compare the key on all HSMs. The result names the attributes and users about which they still disagree."""
        yield "comparing the HSMs"
        with self.service.session(self.access) as session:
            keys, _total = session.keys({"key-reference": self.reference})
        outcome = {"key": self.reference}
        if not keys or keys[0].coverage != FULL:
            return {**outcome, _STILL_DIFFERENT: "the key was not found on every HSM"}
        key = keys[0]
        users = [user for user, coverage in {**key.owners, **key.shared}.items() if is_uneven(coverage)]
        if disagreements := [*key.differing, *users]:
            return {**outcome, _STILL_DIFFERENT: ", ".join(disagreements)}
        hold = self.service.connection.holds.of(self.access.cluster_id)
        if hold and (hold.reason == _HOLD_REASON or hold.set_by == getuser()):
            options = {"--reason": Blank("TEXT")}
            outcome["release"] = Command("sync hold release", cluster=self.access.cluster_id, options=options)
        return outcome


def _is_settled_otherwise(key: ReportedKey, repair: Step) -> bool:
    """Return whether all HSMs have the same value by now, and it is not the one that the repair sets."""
    if repair.action == RepairAction.SHARE_KEY:
        sharing = SetSharing.of(repair.inputs)
        if sharing.shared:
            return sharing.user not in key.shared
        return key.shared.get(sharing.user) == FULL
    setting = SetAttribute.of(repair.inputs)
    value = key.label if setting.name == "label" else str(key.attributes.get(setting.name)).lower()
    return setting.name not in key.differing and value != setting.value


def _report_differences(plan: Plan, results: StepResults) -> None:
    """Raise Partial if the key still differs. The operation has ended by then, so that the next repair can start."""
    if _STILL_DIFFERENT in results:
        raise Partial(
            plan.title,
            f"HSMs still disagree: {results[_STILL_DIFFERENT]}",
            Command("sync check", cluster=SAME_CLUSTER, options={"--via": "login"}),
        )


def _check_label(session: CliSession, inputs: SetAttribute) -> None:
    """Raise Conflict if an unrelated key has the label that a repair gives."""
    holders = [key for key in session.keys({"label": inputs.value})[0] if key.token]
    for key in session.keys({"key-reference": inputs.reference})[0]:
        for holder in holders:
            if holder.reference != key.reference and not may_share_label(as_key(key), as_key(holder)):
                why = f"the {holder.object_class} {holder.reference} has it"
                raise AlreadyExists(f"label {inputs.value} is already in use", why, "choose another label")


def _check_id(session: CliSession, inputs: SetAttribute) -> None:
    """Raise Conflict if another key of the same class has the id that a repair gives."""
    for key in session.keys({"key-reference": inputs.reference})[0]:
        for holder in session.keys({"class": key.object_class, "id": inputs.value})[0]:
            if holder.reference != key.reference:
                why = f"{_key_title(holder)} has it"
                raise AlreadyExists(f"id {inputs.value} is already in use", why, "choose another id")


_NAME_CHECKS = {"label": _check_label, "id": _check_id}


def _cli_id(typed: str) -> str:
    """Return a key's id as cloudhsm-cli writes it."""
    try:
        return "0x" + bytes.fromhex(typed.removeprefix("0x")).hex()
    except ValueError as error:
        raise UsageError(f"id={typed}", "it is not hexadecimal", "--set id=0a1b") from error


def _key_title(key: ReportedKey) -> str:
    return name_with_reference(key.label, key.reference)
