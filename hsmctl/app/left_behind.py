"""Lists what an unfinished operation leaves behind, what that costs, and the commands that remove it.

`operation abandon` and `operation show` get this list through `leaves_behind` in `app/plans.py`.
"""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.access.actions import AccessAction
from hsmctl.access.user_inputs import RoleInputs, UserInputs
from hsmctl.aws.cluster import Backup, ClusterState
from hsmctl.base.clock import Clock
from hsmctl.base.command import Blank, Command, OptionValue
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.change.playbook import Playbook
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import StepRecord, StepResults, StepState
from hsmctl.change.rules.shared_inputs import StepAccess, StepDrill, StepHsm, StepUser
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.backup import BackupAction, BackupCopyInputs
from hsmctl.cluster.rules.hsm_steps import HsmCreation, HsmDeletion
from hsmctl.cluster.rules.initialization import CaChoice, CaKind
from hsmctl.integration.key_steps import MakeServiceKey, RequestCertificate
from hsmctl.integration.rules.steps import IntegrationAction, IntegrationInputs
from hsmctl.key.rules.change_steps import KeyAction, NewKeyInputs, TokenInputs
from hsmctl.kms.rules.actions import KmsAction
from hsmctl.kms.stores import CreateStore
from hsmctl.recovery.rules.drill_steps import DrillAction
from hsmctl.status.rules.drill_leftovers import drill_of
from hsmctl.status.rules.unfinished import hsm_cost
from hsmctl.sync.repairing.key_repair import RepairAction
from hsmctl.token.rules.key import PAIRED, Identity, ObjectClass
from hsmctl.token.rules.key_record import key_of_inputs
from hsmctl.token.rules.pkcs11_uri import uri_of

if TYPE_CHECKING:
    from hsmctl.change.rules.operation import Operation

_NO_PRICE = "no known charge"
_ONLY_HSMS = "only its HSMs are billed"
_PAIR = (ObjectClass.PRIVATE, ObjectClass.PUBLIC)
_DELETIONS = (
    ClusterAction.DELETE_HSM,
    ClusterAction.DELETE_CLUSTER,
    KeyAction.DELETE_KEY,
    AccessAction.DELETE_USER,
    IntegrationAction.DISCARD_SAVED,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class LeftBehind:
    """One thing that an operation made or changed."""

    kind: str
    """cluster, hsm, backup, security-group-rule, key-store, kms-key, key, user, hold, file, or change for all else."""
    says: str
    """A description of the thing, such as "HSM hsm-… of cluster-…"."""
    certain: bool = True
    """Whether the thing is known to exist."""
    cost: str = _NO_PRICE
    remove: str | None = None
    """The command that removes it; null if its id is unknown, or no command does."""
    check: str | None = None
    """The command that shows it, if there is none to remove it."""

    @property
    def is_billed(self) -> bool:
        """Whether it costs money by itself."""
        return self.cost not in (_NO_PRICE, _ONLY_HSMS)


def left_behind(operation: Operation, price: Decimal | None, context: str) -> tuple[LeftBehind, ...]:
    """Return what the steps that were or may have been done leave behind, in the order of removal.

    Args:
        price: The price of one HSM for one hour; None if it is not configured.
        context: The name of the context, for the suggested commands.
    """
    rules = _Leftovers(operation, price, context)
    return tuple(dict.fromkeys(rules.list_for_drill() if drill_of(operation) else rules.list_for_steps()))


def left_behind_lines(things: Sequence[LeftBehind]) -> Iterator[str]:
    """Yield each thing with its cost. A command that removes several is printed once, below the last."""
    if not things:
        yield "Nothing is left behind."
        return
    yield "Left behind:"
    for thing, following in zip(things, (*things[1:], None), strict=True):
        yield f"  {'' if thing.certain else 'possibly '}{thing.says} ({thing.cost})"
        if thing.remove and not (following and following.remove == thing.remove):
            yield f"    remove: {thing.remove}"
        if thing.check:
            yield f"    check: {thing.check}"


@dataclass(frozen=True, slots=True)
class _Leftovers:
    """Works out what one operation leaves behind, with a method for each kind of step."""

    operation: Operation
    price: Decimal | None
    context: str

    def list_for_steps(self) -> Iterator[LeftBehind]:
        """Yield what each step leaves behind, last step first. Deletions leave nothing.

        A rule returns None if nothing is left. The thing is certain to exist only if the step is done.
        """
        rules: Mapping[str, Callable[[StepRecord], LeftBehind | None]] = {
            ClusterAction.CREATE_CLUSTER: self._cluster,
            ClusterAction.CREATE_HSM: self._hsm,
            BackupAction.COPY_BACKUP: self._backup_copy,
            KmsAction.CREATE_STORE: self._key_store,
            KmsAction.CREATE_KMS_KEY: self._kms_key,
            KeyAction.MAKE_KEY: self._new_key,
            KeyAction.MAKE_QUORUM_KEY: self._new_key,
            KeyAction.COPY_KEY: self._copied_key,
            AccessAction.CREATE_USER: self._user,
            ClusterAction.CREATE_ADMIN: self._user,
            AccessAction.CHANGE_PASSWORD: self._password,
            RepairAction.HOLD: self._hold,
            IntegrationAction.REQUEST_CERTIFICATE: self._signing_request,
            IntegrationAction.SAVE_FILES: self._saved_files,
            IntegrationAction.WRITE_FILES: self._written_files,
            ClusterAction.SIGN_CSR: self._new_ca,
        }
        for record in reversed(self.operation.steps):
            action = record.step.action
            done = record.state is StepState.DONE
            if action in _DELETIONS or not (record.changed or (done and action in rules)):
                continue
            try:
                thing = rules.get(action, _generic_change)(record)
            except Conflict, KeyError, TypeError, ValueError:  # a step of another version, with other inputs
                thing = _generic_change(record)
            if thing:
                yield replace(thing, certain=done)

    def list_for_drill(self) -> Iterator[LeftBehind]:
        """Yield the parts of a drill that have not been deleted yet.

        One `recovery clean` removes all parts. It is not suggested once the backups are deleted, because it could not
        find the drill any more.
        """
        first = self.operation.steps[0]
        cluster_id = StepDrill.of({**first.step.inputs, **self.operation.found}).temporary_cluster
        if not cluster_id:
            if first.changed:
                says = "a temporary cluster named hsmctl-drill"
                check = self._command("status")
                yield LeftBehind(kind="cluster", says=says, certain=False, cost=_ONLY_HSMS, check=check)
            return
        clean_command = self._command("recovery clean", cluster_id)
        for thing, deletion in self._drill_parts(cluster_id):
            if not self._has_step(deletion, StepState.DONE):
                certain = thing.certain and not self._has_step(deletion, StepState.UNCERTAIN)
                # `recovery clean` finds a drill by its cluster or its backups.
                remove = None if self._has_step(BackupAction.DELETE_BACKUP, StepState.DONE) else clean_command
                yield replace(thing, certain=certain, remove=remove)

    def _drill_parts(self, cluster_id: str) -> Iterator[tuple[LeftBehind, str]]:
        """Yield each resource of a drill, with the action of the step that deletes it.

        An operation that begins by deleting HSMs is the clean-up after an earlier drill. It has no record of what that
        drill created, so HSMs and backups are listed as possible.
        """
        steps = self.operation.steps
        cost = hsm_cost(self.price)
        is_cleanup = steps[0].step.action == ClusterAction.DELETE_HSM
        if is_cleanup:
            yield (
                LeftBehind(kind="hsm", says=f"HSMs of {cluster_id}", certain=False, cost=f"each {cost}"),
                ClusterAction.DELETE_HSM,
            )
        for record in (step_record for step_record in steps if step_record.changed):
            action = record.step.action
            done = record.state is StepState.DONE
            if action == ClusterAction.CREATE_HSM:
                ordered = StepHsm.of(record.step.inputs)
                hsm = record.found.get(ordered.name)
                says = f"HSM {hsm}" if hsm else f"an HSM in {ordered.zone}"
                yield LeftBehind(kind="hsm", says=says, certain=bool(hsm), cost=cost), ClusterAction.DELETE_HSM
            elif action == DrillAction.ADMIT_CLIENT:
                says = f"a rule for {StepDrill.of(record.step.inputs).peers} in the security group of {cluster_id}"
                yield LeftBehind(kind="security-group-rule", says=says, certain=done), ClusterAction.DELETE_CLUSTER
            elif action == DrillAction.COMPARE_MANIFEST:
                says = f"the configuration of cloudhsm-cli for {cluster_id} on {StepAccess.of(record.step.inputs).host}"
                yield LeftBehind(kind="file", says=says, certain=done), DrillAction.UNCONFIGURE_CLIENT
        yield (
            LeftBehind(kind="cluster", says=f"temporary cluster {cluster_id}", cost=_ONLY_HSMS),
            ClusterAction.DELETE_CLUSTER,
        )
        if is_cleanup or any(
            step_record.changed and step_record.step.action == ClusterAction.CREATE_HSM for step_record in steps
        ):
            says = f"backups of {cluster_id}, which contain all its keys"
            yield LeftBehind(kind="backup", says=says, certain=False), BackupAction.DELETE_BACKUP

    def _has_step(self, action: str, state: StepState) -> bool:
        """Return whether the operation has a step with this action in this state."""
        return any(record.step.action == action and record.state is state for record in self.operation.steps)

    def _command(
        self,
        verb: str,
        *arguments: str,
        cluster: str | None = None,
        options: Mapping[str, OptionValue] | None = None,
        region: str = "",
    ) -> Command:
        """Return a suggested command that names the operation's context and region."""
        plan = self.operation.plan
        region = region or (plan.region if plan.account else "")
        location_options = {"--context": self.context, "--region": region}
        return Command(verb, *arguments, cluster=cluster, options={**(options or {}), **location_options})

    @property
    def _reason(self) -> str:
        """The reason for an option that cannot cost a key. KMS waits before it deletes one; an HSM does not."""
        return f"left by operation {self.operation.operation_id}"

    def _cluster(self, record: StepRecord) -> LeftBehind:
        if name := record.found.get("cluster_id"):
            remove = self._command("cluster delete", cluster=name)
            return LeftBehind(kind="cluster", says=f"cluster {name}", cost=_ONLY_HSMS, remove=remove)
        return LeftBehind(kind="cluster", says="a new cluster", cost=_ONLY_HSMS, check=self._command("cluster list"))

    def _hsm(self, record: StepRecord) -> LeftBehind | None:
        """Return the HSM that a step has or may have created; None if the step had nothing to create.

        If the new HSM is ready to replace an old one that is not deleted yet, the old one is returned instead.

        If the step may run only while the cluster is UNINITIALIZED, the suggested `hsm remove` overrides the safety
        checks for two HSMs and two zones, which protect nothing there.
        """
        cluster = self.operation.found["cluster_id"]
        inputs = HsmCreation.of(record.step.inputs)
        cost = hsm_cost(self.price)
        if hsm_id := record.found.get(inputs.name):
            if pending_deletion := self._still_to_replace(inputs.zone):
                return self._replaced_hsm(pending_deletion, hsm_id)
            # A cluster that is not initialized holds no keys and serves nobody.
            is_uninitialized = record.step.states == {ClusterState.UNINITIALIZED}
            waivers = {"--allow-outage": self._reason, "--allow-single-az": self._reason} if is_uninitialized else {}
            remove = self._command("hsm remove", hsm_id, cluster=cluster, options=waivers)
            return LeftBehind(kind="hsm", says=f"HSM {hsm_id} of {cluster}", cost=cost, remove=remove)
        if record.state is StepState.DONE:
            return None  # the zone had enough HSMs
        says = f"a new HSM of {cluster} in {inputs.zone}"
        return LeftBehind(kind="hsm", says=says, cost=cost, check=self._command("hsm list", cluster=cluster))

    def _still_to_replace(self, zone: str) -> StepRecord | None:
        """Return the step that deletes a zone's old HSM, if it is pending and the new HSM is ACTIVE."""
        records = {record.step.action: record for record in self.operation.steps}
        deletion = records.get(ClusterAction.DELETE_HSM)
        if deletion is None or deletion.changed or HsmDeletion.of(deletion.step.inputs).zone != zone:
            return None
        if records[ClusterAction.WAIT_HSM].state is not StepState.DONE:
            return None
        return deletion

    def _replaced_hsm(self, deletion: StepRecord, new_id: str) -> LeftBehind:
        """Return the old HSM of an unfinished replacement, rather than the new one: it may have a fault."""
        cluster = self.operation.found["cluster_id"]
        old_id = HsmDeletion.of(deletion.step.inputs).hsm
        waivers = {}
        for check in deletion.step.preconditions:
            if check.key == SafetyCheck.COUNTS and check.waived:
                waivers["--allow-unequal"] = Blank("REASON")
        remove = self._command("hsm remove", old_id, cluster=cluster, options=waivers)
        if self.operation.plan.steps[-1].action == ClusterAction.FINISH_REPAIR:
            remove = self._command("hsm replace", old_id, cluster=cluster, options={"--repair": True})
        return LeftBehind(
            kind="hsm",
            says=f"HSM {old_id} of {cluster}, beside its replacement {new_id}",
            cost=hsm_cost(self.price),
            remove=remove,
        )

    def _backup_copy(self, record: StepRecord) -> LeftBehind:
        copy = BackupCopyInputs.of(record.step.inputs)
        region = copy.region
        says = f"copy of {copy.backup} in {region}, which contains all keys and never expires"
        if name := self.operation.found.get("copy_id"):
            remove = self._command("backup delete", name, region=region)
            return LeftBehind(kind="backup", says=f"{name}, the {says}", remove=remove)
        return LeftBehind(kind="backup", says=f"a {says}", check=self._command("backup list", region=region))

    def _key_store(self, record: StepRecord) -> LeftBehind:
        name = CreateStore.of(record.step.inputs).name
        remove = self._command("kms store delete", record.found.get("key_store_id", name))
        return LeftBehind(kind="key-store", says=f"KMS key store {name}", remove=remove)

    def _kms_key(self, record: StepRecord) -> LeftBehind:
        cost = "billed by the month"
        if name := record.found.get("kms_key_id"):
            remove = self._command("kms key delete", name, options={"--now": self._reason})
            return LeftBehind(kind="kms-key", says=f"KMS key {name}", cost=cost, remove=remove)
        return LeftBehind(kind="kms-key", says="a new KMS key", cost=cost, check=self._command("kms key list"))

    def _new_key(self, record: StepRecord) -> LeftBehind:
        """Return a generated key, without a command to delete it if it already replaces an older key."""
        if self.operation.plan.noun == "integration":
            integration = json.loads(IntegrationInputs.of(record.step.inputs).integration)
            label = MakeServiceKey.of(record.step.inputs).key
            key_id = {key["label"]: key["key_id"] for key in integration["keys"]}[label]
            pair = [Identity(object_class, bytes.fromhex(key_id), label.encode()) for object_class in _PAIR]
            return self._key("key", pair, integration["cluster_id"], integration["token"])
        spec = NewKeyInputs.of(record.step.inputs).spec
        classes = _PAIR if spec.kind in PAIRED else (ObjectClass.SECRET,)
        objects = [Identity(object_class, spec.key_id, spec.label) for object_class in classes]
        thing = self._key("key", objects, self.operation.plan.cluster_id, TokenInputs.at(record.step.inputs).name)
        if any(other.changed and other.step.action == KeyAction.RENAME_NEW_KEY for other in self.operation.steps):
            return replace(thing, says=f"{thing.says}, which may have the old key's label by now", remove=None)
        if any(
            step_record.changed and step_record.step.action == KeyAction.CHANGE_KEY
            for step_record in self.operation.steps
        ):
            return replace(thing, says=f"{thing.says}, which replaces the disabled key", remove=None)
        return thing

    def _copied_key(self, record: StepRecord) -> LeftBehind:
        copy = key_of_inputs(record.step.inputs).identity
        target = TokenInputs.at(record.step.inputs, "to")
        return self._key(f"the copy of {copy.object_class}", [copy], target.cluster, target.name)

    def _key(self, what: str, objects: Sequence[Identity], cluster: str | None, token: str) -> LeftBehind:
        """Return a key with the command that deletes its `objects`, such as both halves of a pair.

        Args:
            what: The words before the key's name in the description.
            cluster: The id of the cluster that has the key; None or empty if it is on the stand-alone `token`.
        """
        options = {"--on": "" if cluster else token, "--now": Blank("REASON")}
        remove = self._command("key delete", *map(uri_of, objects), cluster=cluster, options=options)
        return LeftBehind(kind="key", says=f"{what} {objects[0]} on {cluster or token}", remove=remove)

    def _user(self, record: StepRecord) -> LeftBehind:
        if StepUser.of(record.step.inputs).current:  # a repair: the user was there before
            return _generic_change(record)
        name = UserInputs.of(record.step.inputs).name
        cluster = self.operation.found["cluster_id"]
        remove = self._command("user delete", name, cluster=cluster)
        return LeftBehind(kind="user", says=f"user {name} of {cluster}", remove=remove)

    def _password(self, record: StepRecord) -> LeftBehind:
        """Return a changed password, with a warning if its store may still have the old one."""
        staging = {step_record.step.action: step_record for step_record in self.operation.steps}.get(
            AccessAction.STAGE_PASSWORD
        )
        if staging is None or self._has_step(AccessAction.PROMOTE_PASSWORD, StepState.DONE):
            return _generic_change(record)
        user = RoleInputs.of(record.step.inputs)
        says = (
            f"a new password of {user.name} on the HSMs, while {user.sink} may hold"
            f" the old one; if the HSMs refuse that, copy the pending password of step {staging.number} there"
        )
        return LeftBehind(kind="change", says=says)

    def _hold(self, record: StepRecord) -> LeftBehind:
        """Return the hold that a step has set, which blocks deletions in a cluster until it is released."""
        cluster = StepAccess.of(record.step.inputs).cluster_id or self.operation.target
        remove = self._command("sync hold release", cluster=cluster, options={"--reason": self._reason})
        return LeftBehind(kind="hold", says=f"the hold on {cluster}", remove=remove)

    def _signing_request(self, record: StepRecord) -> LeftBehind:
        path = RequestCertificate.of(record.step.inputs).path
        remove = shell_line(t"rm {path}") if path.startswith("/") and record.state is StepState.DONE else None
        return LeftBehind(kind="file", says=f"certificate signing request {path}", remove=remove)

    def _new_ca(self, record: StepRecord) -> LeftBehind | None:
        inputs = CaChoice.of(record.step.inputs)
        if inputs.ca is not CaKind.NEW:
            return None
        says = f"the new CA in {inputs.key} and {inputs.certificate}; keep it as long as the cluster or a backup"
        return LeftBehind(kind="file", says=says)

    def _saved_files(self, record: StepRecord) -> LeftBehind | None:
        if self._has_step(IntegrationAction.DISCARD_SAVED, StepState.DONE):
            return None
        inputs = IntegrationInputs.of(record.step.inputs)
        integration = json.loads(inputs.integration)
        folder = f"/etc/hsmctl/integrations/.{integration['name']}.before"
        says = f"copies of the previous files in {folder} on {integration['host']}"
        if inputs.before and not inputs.removes:
            return LeftBehind(kind="file", says=f"{says}; keep them until the service works")
        remove = shell_line(t"sudo rm -r {folder}")
        return LeftBehind(kind="file", says=f"{says}; remove them on that host", remove=remove)

    def _written_files(self, record: StepRecord) -> LeftBehind:
        inputs = IntegrationInputs.of(record.step.inputs)
        integration = json.loads(inputs.integration)
        says = f"files of integration {integration['name']} on {integration['host']}"
        on_host = {"--host": integration["host"]}
        if inputs.before and not inputs.removes:  # removing it would take away what worked before
            return LeftBehind(
                kind="file",
                says=f"changed {says}",
                check=self._command("integration check", integration["name"], options=on_host),
            )
        if inputs.removes and record.state is StepState.DONE:
            return _generic_change(record)
        return LeftBehind(
            kind="file", says=says, remove=self._command("integration remove", integration["name"], options=on_host)
        )


def _generic_change(record: StepRecord) -> LeftBehind:
    """Describe a step's result by the step's own text, without a command to remove it."""
    return LeftBehind(kind="change", says=f"the result of step {record.number}: {record.step.says}")


_CREATIONS = (ClusterAction.CREATE_CLUSTER, ClusterAction.CREATE_HSM, KmsAction.CREATE_STORE, KmsAction.CREATE_KMS_KEY)
"""The actions for which the check whether the step has happened (their `look`) only reads from AWS."""

type Copies = Callable[[str, str], Sequence[Backup]]
"""A function that lists the copies of a backup, given the backup's id and the target region."""


def add_ids_from_aws(operation: Operation, playbook: Callable[[], Playbook], copies: Copies, clock: Clock) -> Operation:
    """Ask AWS for the ids that uncertain steps did not record, and return the operation with those steps done.

    Nothing is changed in AWS or written to the journal. A record's `before` is what the step stored when it began, such
    as "known_copies": the ids of the backup's copies that existed already.

    Args:
        playbook: Returns the functions that run the operation's steps; it is called only if one is needed.
    """
    deadline = deadline_for_extras(clock)
    steps = list(operation.steps)
    for index, record in enumerate(operation.steps):
        action = record.step.action
        earlier_results = {**operation.found, **record.before}
        if action == BackupAction.COPY_BACKUP and record.changed and "copy_id" not in earlier_results:
            find_results = partial(_find_backup_copy, copies, record, earlier_results)
        elif action in _CREATIONS and record.state is StepState.UNCERTAIN:
            find_results = partial(_find_created, playbook, record, earlier_results)
        else:
            continue
        with suppress(HsmctlError):  # the step then stays uncertain
            if results := run_within(find_results, "AWS", clock=clock, deadline=deadline):
                steps[index] = replace(record, state=StepState.DONE, found=results)
    return replace(operation, steps=tuple(steps))


def _find_created(
    playbook: Callable[[], Playbook], record: StepRecord, earlier_results: StepResults
) -> StepResults | None:
    """Return the results of a creating step if AWS shows that it has happened; otherwise None."""
    return playbook().results_if_done(record.step, earlier_results)


def _find_backup_copy(copies: Copies, record: StepRecord, earlier_results: StepResults) -> StepResults | None:
    """Return the id of the step's backup copy, if exactly one copy has appeared since the step began."""
    earlier_ids = earlier_results.get("known_copies", "").split()
    inputs = BackupCopyInputs.of(record.step.inputs)
    new_copies = [backup for backup in copies(inputs.backup, inputs.region) if backup.backup_id not in earlier_ids]
    if len(new_copies) == 1:
        return {"copy_id": new_copies[0].backup_id}
    return None
