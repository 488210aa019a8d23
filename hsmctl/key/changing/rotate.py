"""Plans and runs `key rotate`, which creates a key with an old key's type, size, uses, restrictions and users.

A normal rotation (`KeyRotation.plan`) creates the key under a new label, checks that every HSM has it, shares it, and
optionally disables the old key. A rotation *in place* (--rename-old, `plan_in_place`) ends with the new key under the
old label: with `--rename-old sign-2024`, the label `sign` then finds the new key, and `sign-2024` the old one.

The new key's id is chosen when the plan is made, so that a resumed operation finds the key instead of creating a second
one. Steps that create or rename the new key return its URI as the result "made".

PKCS#11 does not keep labels unique, so they are checked in three ways. `free_label_checks` searches the token, which
on a cluster shows only one HSM. `LabelChecks` asks cloudhsm-cli for keys that only some HSMs have. While the plan runs,
a *claim* in a step's inputs makes the step fail if an unrelated key has taken the label in the meantime.
"""

import json
import secrets
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import override

from hsmctl.agent.curves import X25519
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, HsmctlError, Partial, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.settings.hints import ADD_CLIENT, set_token_cluster
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.operations import Reader, check_preconditions
from hsmctl.change.rules.impact import Impact, finish_by_sync_check
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import LONGEST_HEADING, Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.connection import Service
from hsmctl.host.rules.user import find
from hsmctl.key.changing.attribute_step import ChangeKey, change_uses
from hsmctl.key.changing.disable_enable import KeyDisabling
from hsmctl.key.changing.label_claim import ROTATABLE, ClaimStep, add_label_claim
from hsmctl.key.changing.planning import ChangePlanning, ChangeScope
from hsmctl.key.changing.set_rename import KeyAttributes, check_can_rename_to
from hsmctl.key.changing.share import ShareKey
from hsmctl.key.creating.excess_rights import restrict_to_spec
from hsmctl.key.creating.generate import NewKeys
from hsmctl.key.creating.labels import (
    LabelChecks,
    free_label_checks,
    warn_of_unchecked,
)
from hsmctl.key.creating.shared_labels import SharedLabels
from hsmctl.key.creating.sharing_and_quorum import NewKeyAccess
from hsmctl.key.creating.wait_step import DISABLING, replication_check
from hsmctl.key.finding.cli_reports import ClusterKeys, only_report, report_by_reference
from hsmctl.key.planned_tokens import PlannedTokens, token_uses
from hsmctl.key.rules.change_steps import (
    ChangeInputs,
    KeyAction,
    NewKeyInputs,
    TokenInputs,
    allows_duplicate,
    attributes_of_inputs,
    identity_after,
    new_identities,
    with_label_checks,
)
from hsmctl.key.rules.cli_key_words import generate_words
from hsmctl.key.rules.key_access import OWNER_ONLY, KeyAccess
from hsmctl.key.rules.labels import future_keys, public_label_like
from hsmctl.key.rules.lost_uses import reads_stored_data
from hsmctl.key.rules.new_key_uses import abilities
from hsmctl.key.rules.rights import lost_restrictions, restrictions_of
from hsmctl.key.rules.rotation_checks import (
    SAME_USERS,
    FreeLabelsInputs,
    SameUsersInputs,
    access_like,
    still_same_users,
    unmet_for_rotation,
    unread_quorum,
)
from hsmctl.key.rules.share_checks import ShareInputs, user_check
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch, pair_of
from hsmctl.token.rules.cloudhsm import is_cloudhsm
from hsmctl.token.rules.key import PAIRED, SIZES, Identity, Key, KeyKind, KeySpec, ObjectClass, text
from hsmctl.token.rules.key_name import KeyName, unique_label
from hsmctl.token.rules.key_purpose import HALVES, USES
from hsmctl.token.rules.key_record import key_inputs, key_of_inputs
from hsmctl.token.rules.pkcs11_uri import uri_of, uri_to_type
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.whole_key import whole_key_of
from hsmctl.token.token_opener import find_one

_KINDS = {
    "RSA": KeyKind.RSA,
    "EC": KeyKind.EC,
    "AES": KeyKind.AES,
    "GENERIC": KeyKind.GENERIC,
    "EDWARDS": KeyKind.ED25519,
}
_MATCHING_PUBLIC_USE = {"sign": "verify", "decrypt": "encrypt", "unwrap": "wrap"}


@dataclass(frozen=True, slots=True, kw_only=True)
class _Access:
    """The users and quorum that the new key gets, with the plan's preconditions and warnings about them."""

    reference: str = ""
    """The old key's key-reference; empty if cloudhsm-cli was not asked."""
    wanted: KeyAccess = OWNER_ONLY
    preconditions: tuple[Precondition, ...] = ()
    warnings: tuple[str, ...] = ()


class KeyRotation(Service):
    """Plans rotations.

    `scope.replicas` are the HSMs or tokens to try in turn, and `seconds` is the time limit for each reading of keys
    while the plan is made.
    """

    def plan(
        self, scope: ChangeScope, name: KeyName, label: str, *, disable: bool, seconds: float, old_label: str = ""
    ) -> Plan:
        """Plan to create a replacement key with `label`, check that every HSM has it, and share it.

        The new key is shared with the old key's users; of a pair, only the private key is shared.

        With `disable`, the steps that disable the old key come last. If its users could be read, those steps first
        check that each of them has the new key, because the old one may have been shared since.

        Raises Conflict if no key matches, hsmctl cannot create a key of its type or size, or it has no uses.

        Args:
            name: Selects the old key, which must be a secret or private key.
            old_label: For a rotation in place, the label that the old key will get; `label` is then only temporary.
        """

        def read_old_key(
            replica: Replica, token: Token
        ) -> tuple[Replica, Mapping[str, str], Key, KeySpec, list[Key], str, bool]:
            """Read what the plan needs while the token is open.

            Returns the replica, the step inputs that identify its token, the old key, the new key's specification, the
            objects with its labels, the old key's name for a later `key disable`, and whether keys can have a quorum.
            """
            key = find_one(token, name, ROTATABLE, replica.name)
            spec = replacement_spec(token, key, label)
            holders = KeySearch.for_token(token).find_labels(identity.label for identity in new_identities(spec))
            inputs = self.use(PlannedTokens).inputs(replica, token)
            on_cloudhsm = bool(replica.cluster_id) or is_cloudhsm(replica) or token.objects.describe().is_cloudhsm
            return replica, inputs, key, spec, holders, _name_to_type(token, key, name), on_cloudhsm

        opener = self.connection.token_opener
        replica, token_inputs, old_key, spec, holders, old_name, on_cloudhsm = opener.read(
            scope.replicas, seconds, read_old_key
        )
        identities = new_identities(spec)
        new_keys = future_keys(identities)
        _check_has_use(old_key, old_name)
        if disable:
            _check_modifiable([old_key], "disabled", "leave out --disable-old")
        label_checks = free_label_checks(replica, new_keys, holders, "--label", allow_duplicate=scope.allow_duplicate)
        added_label = "" if scope.allow_duplicate else old_label or label
        access = self._read_access(replica, old_key, added_label, seconds) if on_cloudhsm else _Access()
        spec, constraint_checks = _with_possible_constraints(spec, old_key, access.wanted)
        if access.wanted.has_quorum:
            generate_words(spec, access.wanted)  # refuses a type or label that cloudhsm-cli is not given
        allowed_ids = [spec.key_id, *(holder.identity.key_id for holder in holders)]
        create = add_label_claim(_create_step(spec, old_key, token_inputs, access.wanted), spec.label, allowed_ids)
        (create,) = with_label_checks([create], allow_duplicate=scope.allow_duplicate)
        (shared_identity,) = (identity for identity in identities if identity.object_class is not ObjectClass.PUBLIC)
        share_steps = [_share_step(shared_identity, user, token_inputs) for user in access.wanted.users]
        # If `needed_for` names a later step, the replication check stops the plan unless every HSM is known to have
        # the new key.
        needed_for = None
        if disable:
            needed_for = DISABLING
        elif share_steps:
            needed_for = "share the new key"
        steps = (create, *replication_check(new_keys, replica, scope.cluster_id, needed_for), *share_steps)
        preconditions = (*label_checks, *access.preconditions, *constraint_checks)
        if not (old_label or scope.allow_duplicate) and _can_run(preconditions):
            preconditions += self.use(LabelChecks).preconditions(replica, new_keys, holders)
        preconditions = self._mark_unconfirmed_labels(replica, label_checks, preconditions)
        if disable:
            disabling = self._plan_disabling(scope, old_key, seconds)
            same_users = []
            if access.reference:
                same_users.append(_same_users_precondition(access.reference, spec, token_inputs))
            last_steps = (replace(step, preconditions=(*step.preconditions, *same_users)) for step in disabling.steps)
            plan = replace(
                disabling, steps=(*steps, *last_steps), preconditions=(*preconditions, *disabling.preconditions)
            )
        else:
            condition = f"all programs use {label}"
            if reads_stored_data(old_key):
                condition += ", and all stored data that the old key has encrypted or wrapped is encrypted again"
            approval = {"--bundle": "approve.json"} if access.wanted.has_quorum else None
            disable_old = Command("key disable", old_name, cluster=SAME_CLUSTER, options=approval)
            warning = f"the old key is not changed. When {condition}: " + disable_old
            plan = self.use(ChangePlanning).make_plan("", scope, replica, steps, preconditions, (warning,))
        title = self.use(PlannedTokens).title(f"rotate {old_key.title} to {label}", replica)
        warnings = [*access.warnings, *_trust_warnings(old_key, old_label, label)]
        if not (old_key.bits or old_key.curve):
            warnings.append(f"the token does not show the length of {old_key.title}; the new key has {spec.size} bits")
        return replace(plan, title=title, warnings=(*warnings, *plan.warnings))

    def plan_in_place(self, scope: ChangeScope, name: KeyName, old_label: str, *, seconds: float) -> Plan:
        """Plan a rotation after which the new key has the old one's label, and the old key `old_label`.

        The plan has three phases. First the new key is created and shared under a temporary label (`rotation`). Then it
        gets the old key's label (`take_over`); a new public key gets that of the old public key, if there is one. Last
        the old key, its public key and its certificates are renamed (`retiring`). In this order the label always finds
        a key.

        The first step of each phase checks that no unrelated key has the label. The first step of the second phase also
        checks that the old objects' future labels are still free (`still_free`), because otherwise the third phase
        would fail and leave two keys under one label.

        Raises Conflict if no key matches, hsmctl cannot create a key of its type or size, or it has no uses.

        Raises UsageError if one of the labels cannot be passed to cloudhsm-cli.
        """
        another_label = "give the new key another label: " + Command(
            "key rotate", name.text, cluster=SAME_CLUSTER, options={"--label": Blank("NEW")}
        )

        def read_old_labels(replica: Replica, token: Token) -> tuple[Replica, dict[Key, bytes], list[Key]]:
            """Return each old object's future label, and the objects with one of their present or future labels."""
            key = find_one(token, name, ROTATABLE, replica.name)
            if not key.identity.label:
                raise UsageError(f"cannot rotate {key.title}", "it has no label for the new key to take", another_label)
            search = KeySearch.for_token(token)
            search.find_related([key])
            retired = _retired_labels(key, search.keys, old_label.encode(errors="surrogateescape"))
            return replica, retired, search.find_labels([*(old.identity.label for old in retired), *retired.values()])

        replica, future_labels, holders = self.connection.token_opener.read(scope.replicas, seconds, read_old_labels)
        # CloudHSM's library renames certificates, whatever it says about this attribute.
        _check_modifiable(
            (key for key in future_labels if key.key_type or not replica.cluster_id), "renamed", another_label
        )
        retired_keys = future_keys(key.identity._replace(label=label) for key, label in future_labels.items())
        label_checks = free_label_checks(
            replica, retired_keys, holders, "--rename-old", allow_duplicate=scope.allow_duplicate
        )
        if not old_label:
            # An empty label has failed its check, so this raises.
            label_checks[0].check()
        temporary = f"hsmctl-rotating-{secrets.token_hex(4)}"
        rotation = self.plan(scope, name, temporary, disable=False, seconds=seconds, old_label=old_label)
        renamings = [
            self._plan_renaming(scope, future_labels, label, seconds) for label in dict.fromkeys(future_labels.values())
        ]
        create = rotation.steps[0]
        present_labels = {key.identity.object_class: key.identity.label for key in future_labels if key.identity.label}
        # The first entry is the private or secret key.
        old_identity = next(iter(future_labels)).identity
        identities = new_identities(NewKeyInputs.of(create.inputs).spec)
        new_labels = {
            identity: present_labels.get(identity.object_class, old_identity.label) for identity in identities
        }
        take_over = [_rename_step(create, identity, label, scope.bundle) for identity, label in new_labels.items()]
        still_free = FreeLabelsInputs(free_labels=tuple(sorted({label.hex() for label in future_labels.values()})))
        if not scope.allow_duplicate:
            take_over[0] = take_over[0].with_inputs(still_free)
        try:
            for label in new_labels.values():
                check_can_rename_to(scope.replicas[0], label)
        except UsageError as error:
            raise UsageError(
                f"the new key cannot take over the label {old_identity}", error.why, another_label
            ) from error
        preconditions = [*label_checks, *rotation.preconditions]
        for renaming in renamings:
            known = {(check.what, check.holds) for check in preconditions}
            preconditions += [check for check in renaming.preconditions if (check.what, check.holds) not in known]
        if not scope.allow_duplicate and _can_run(preconditions):
            renamed = future_keys(identity._replace(label=label) for identity, label in new_labels.items())
            staying = list((Counter(holders) - Counter(future_labels.keys())).elements())
            staying = self.use(LabelChecks).without_other_users(replica, staying)
            fix = "first rename that object, or use --allow-duplicate"
            preconditions += self.use(LabelChecks).preconditions(replica, renamed, staying, fix=fix)
        warning = (
            f"what the old key encrypted, wrapped or signed then needs {old_label}, "
            "and its certificates do not fit the new key; during the last steps, the label finds both keys"
        )
        # Checked again after the new key has the label: of two rotations at once, at least one then sees the other.
        allowed_ids = [*(holder.identity.key_id for holder in holders), NewKeyInputs.of(create.inputs).spec.key_id]
        retiring = [step for renaming in renamings for step in renaming.steps]
        phases = (rotation.steps, take_over, retiring)
        claiming_phases = [
            (*(add_label_claim(step, old_identity.label, allowed_ids) for step in phase[:1]), *phase[1:])
            for phase in phases
        ]
        return replace(
            rotation,
            title=self.use(PlannedTokens).title(
                f"rotate {old_identity} and rename the old key to {old_label}", scope.replicas[0]
            ),
            steps=tuple(step for phase in claiming_phases for step in phase),
            preconditions=self._mark_unconfirmed_labels(scope.replicas[0], label_checks, preconditions),
            # The last warning of `rotation` advises to switch programs to the new label.
            warnings=(*rotation.warnings[:-1], warning, *_alias_warnings(future_labels, old_identity, old_label)),
        )

    def _mark_unconfirmed_labels(
        self, replica: Replica, label_checks: Sequence[Precondition], checks: Sequence[Precondition]
    ) -> tuple[Precondition, ...]:
        """Return `checks`, with the passed `label_checks` marked unknown unless cloudhsm-cli confirmed them.

        On a cluster those checks rest on the listing of one HSM. They count as confirmed if there is a client host and
        no check is failed or unknown, because `LabelChecks` has then found nothing. A marked check still holds, so it
        does not stop the plan.
        """
        is_doubted = any(check.unknown or not check.holds for check in checks)
        if not replica.cluster_id or (self.connection.host_names(replica.cluster_id) and not is_doubted):
            return tuple(checks)
        why = "known only of the HSM that answered"
        return tuple(
            replace(check, unknown=True, why=why) if check in label_checks and check.holds else check
            for check in checks
        )

    def _plan_renaming(self, scope: ChangeScope, retired: Mapping[Key, bytes], label: bytes, seconds: float) -> Plan:
        """Plan to rename those old objects whose future label, according to `retired`, is `label`."""

        def choose(keys: Sequence[Key]) -> list[Key]:
            return [key for key in retired if retired[key] == label and key in keys]

        names = [KeyName.parse(uri_of(key.identity)) for key in retired]
        plan = self.use(KeyAttributes).plan_set(replace(scope, names=names), choose, {"label": label}, seconds=seconds)
        return _without_commands_to_type(plan)

    def _plan_disabling(self, scope: ChangeScope, old: Key, seconds: float) -> Plan:
        def choose(keys: Sequence[Key]) -> list[Key]:
            return [old] if old in keys else []

        return _without_commands_to_type(self.use(KeyDisabling).plan_disable(scope, choose, seconds=seconds))

    def _read_access(self, replica: Replica, old: Key, added_label: str, seconds: float) -> _Access:
        """Ask cloudhsm-cli for the old key's users and quorum, and check that the new key can get them.

        PKCS#11 does not show these. If they cannot be read, the rotation needs the override, and the new key gets
        neither.

        Args:
            added_label: The label that the rotation adds to those users' keys; none of them may have it already.
        """
        if not replica.cluster_id:
            why = f"that needs cloudhsm-cli, and the token {replica.name} has no cluster setting"
            return _Access(preconditions=(unread_quorum(old.title, why, set_token_cluster(replica.name)),))
        if not self.connection.host_names(replica.cluster_id):
            return _Access(preconditions=(unread_quorum(old.title, "that needs cloudhsm-cli", ADD_CLIENT),))
        try:
            with self.use(ClusterKeys).session(replica, seconds) as (console, session):
                report = only_report(session, old)
                hsm_users = self.connection.for_advice(console.users(), replica.cluster_id)
        except HsmctlError as error:
            return _Access(preconditions=(unread_quorum(old.title, str(error), error.hint),))
        owner = self.connection.logins.get(replica).user.lower()
        wanted = access_like(report, owner)
        preconditions = list(unmet_for_rotation(report))
        preconditions += (user_check(find(hsm_users, user), owner, hsm_users, shared=True) for user in wanted.users)
        labels = {user: [added_label] for user in wanted.users}
        clashes = self.use(SharedLabels).clashes(replica.cluster_id, labels, "choose another label")
        preconditions += clashes.failures
        warnings = list(clashes.warnings)
        if report.owners and owner not in report.owners:
            warnings.append(f"{old.identity} belongs to {', '.join(report.owners)}; the new key will belong to {owner}")
        return _Access(
            reference=report.reference, wanted=wanted, preconditions=tuple(preconditions), warnings=tuple(warnings)
        )

    @property
    def readers(self) -> Mapping[str, Reader]:
        """The function that checks, before the old key is disabled, that all its users have the new one."""
        return {SAME_USERS: self._recheck_same_users}

    def _recheck_same_users(self, planned: Precondition, results: StepResults) -> Precondition:
        inputs = SameUsersInputs.of(planned.inputs)
        replica = self.use(PlannedTokens).replica(planned.inputs, results.get("cluster_id"))
        with self.use(ClusterKeys).session(replica, seconds_left()) as (_console, session):
            old = report_by_reference(session, inputs.old_reference)
            new_keys, _ = session.keys({"class": old.object_class, "id": f"0x{inputs.new_id}"})
        if not new_keys:
            raise Conflict(
                "the new key no longer exists",
                "cloudhsm-cli does not list it",
                Command("key list", cluster=SAME_CLUSTER),
            )
        return still_same_users(planned, old, new_keys[0])


@dataclass(frozen=True, kw_only=True)
class MakeKey(ClaimStep):
    """Creates the replacement of a key. Its token adds inputs."""

    action = KeyAction.MAKE_KEY
    impact = Impact.NONE

    key: NewKeyInputs

    @override
    def uses(self, results: StepResults) -> Uses:
        return token_uses(self.planned, results)

    @override
    def to_finish(self, plan: Plan) -> str | None:
        return finish_by_sync_check(plan)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Create the new key, yielding a progress text first. A key with a quorum is also shared here.

        The claim is checked again afterwards, to notice another rotation that has created a key at the same time.
        """
        spec = self.key.spec
        yield f"creating {text(spec.label)}"
        with self.service.use(PlannedTokens).open_step_token(self.planned, results) as (replica, _):
            replicas = [replica]
        access = self._access
        created = self.service.use(NewKeys).generate(
            replicas, spec, seconds=seconds_left(), access=access, allow_duplicate=allows_duplicate(self.planned)
        )
        if access.has_quorum:
            self.service.use(NewKeyAccess).share(replicas[0], created.keys[0], access)
        try:
            self._check_claim(results)
        except Conflict as error:  # the step has changed something, so it must not count as refused
            raise Partial(error.what, error.why, error.hint) from error
        return _creation_results(spec, created.keys)

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Return the results of an interrupted creation if the key exists, or else None.

        An existing key has its rights checked and is recorded in the journal.
        """
        spec = self.key.spec
        with self.service.use(PlannedTokens).open_step_token(self.planned, results) as (replica, token):
            namesakes = token.objects.find({"id": spec.key_id})
            created = [key for key in namesakes if key.identity in new_identities(spec)]
            # Programs can have used the key since the operation was interrupted, so it is never deleted here.
            restricted = restrict_to_spec(token, created, spec, delete=False)
            if len(restricted) < len(new_identities(spec)):
                return None
        self._check_claim(results)
        self.service.journal.append("key-generated", {"label": spec.label, "seen_on": [replica.name]})
        return _creation_results(spec, restricted)

    @property
    def _access(self) -> KeyAccess:
        return OWNER_ONLY


@dataclass(frozen=True, kw_only=True)
class MakeQuorumKey(MakeKey):
    """Creates a replacement that has a quorum."""

    action = KeyAction.MAKE_QUORUM_KEY
    impact = Impact.THROUGH_CLI

    shared_with: tuple[str, ...]
    use_quorum: int
    manage_quorum: int

    @override
    def to_finish(self, plan: Plan) -> None:
        return None

    @property
    @override
    def _access(self) -> KeyAccess:
        return KeyAccess(users=self.shared_with, use_quorum=self.use_quorum, manage_quorum=self.manage_quorum)


@dataclass(frozen=True, kw_only=True)
class RenameNewKey(ClaimStep):
    """Gives an object of the new key its final label. The object, its token and the label add inputs."""

    action = KeyAction.RENAME_NEW_KEY
    impact = Impact.THROUGH_CLI

    change: ChangeInputs

    @override
    def uses(self, results: StepResults) -> Uses:
        return change_uses(self.planned, results)

    @override
    def to_finish(self, plan: Plan) -> str:
        return finish_by_sync_check(plan)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Plan and run the renaming of the new key, whose fingerprint and reference were unknown until now."""
        identity = key_of_inputs(self.planned.inputs).identity
        with self.service.use(PlannedTokens).open_step_token(self.planned, results) as (replica, token):
            self._check_still_free(replica, token)
            bundle = self.change.bundle or ""
            cluster_id = replica.cluster_id or None
            names = [KeyName.parse(uri_of(identity))]
            scope = ChangeScope(
                replicas=(replica,),
                cluster_id=cluster_id,
                account="",
                region="",
                names=names,
                bundle=bundle,
                allow_duplicate=True,  # the old key still has the label
            )
        plan = self.service.use(KeyAttributes).plan_set(
            scope,
            lambda keys: [key for key in keys if key.identity == identity],
            attributes_of_inputs(self.planned.inputs),
            seconds=seconds_left(),
        )
        check_preconditions(plan)
        warn_of_unchecked(plan.preconditions)
        yield from ChangeKey.for_step(plan.steps[0], self.service).run(results)
        return self._rename_results()

    @override
    def look(self, results: StepResults) -> StepResults | None:
        renamed = identity_after(key_of_inputs(self.planned.inputs).identity, attributes_of_inputs(self.planned.inputs))
        with self.service.use(PlannedTokens).open_step_token(self.planned, results) as (_, token):
            namesakes = token.objects.find({"label": renamed.label, "id": renamed.key_id})
        if any(key.identity == renamed for key in namesakes):
            return self._rename_results()
        return None

    def _check_still_free(self, replica: Replica, token: Token) -> None:
        """Refuse to move the label if the old key's future label has been taken, as after a long interruption."""
        labels = [*map(bytes.fromhex, FreeLabelsInputs.of(self.planned.inputs).free_labels)]
        if not labels:
            return
        holders = KeySearch.for_token(token).find_labels(labels)
        retired = (Identity(ObjectClass.SECRET, b"", label) for label in labels)
        taking_over = identity_after(
            key_of_inputs(self.planned.inputs).identity, attributes_of_inputs(self.planned.inputs)
        )
        checks = self.service.use(LabelChecks).preconditions(replica, future_keys([*retired, taking_over]), holders)
        for check in checks:
            replace(check, fix="rename that key and resume the operation, or abandon it").check()
        warn_of_unchecked(checks)

    def _rename_results(self) -> StepResults:
        renamed = identity_after(key_of_inputs(self.planned.inputs).identity, attributes_of_inputs(self.planned.inputs))
        if renamed.object_class is ObjectClass.PUBLIC:
            return {}
        return {"made": uri_of(renamed)}


def _create_step(spec: KeySpec, old: Key, token: Mapping[str, str], access: KeyAccess) -> Step:
    """Return a step that creates the replacement of a key; `token` are the inputs that identify its token."""
    labels = text(spec.label)
    if spec.public_label:
        labels += f" and its public key {text(spec.public_label)}"
    says = f"create {old.algorithm} {labels}, with the uses of {old.title}"
    ability = f"; it {abilities(old.identity.object_class, old.attributes)}"
    key_fields = NewKeyInputs(
        kind=spec.kind,
        size=spec.size,
        label=spec.label.hex(),
        id=spec.key_id.hex(),
        extractable=str(spec.extractable),
        attributes=json.dumps(spec.attributes),
        public_label=spec.public_label.hex() or None,
        constraints=json.dumps(spec.constraints) if spec.constraints else None,
    )
    making = MakeKey(key=key_fields)
    if access.has_quorum:
        says += f" and its quorum (use {access.use_quorum}, manage {access.manage_quorum})"
        making = MakeQuorumKey(
            key=key_fields, shared_with=access.users, use_quorum=access.use_quorum, manage_quorum=access.manage_quorum
        )
    short = says
    if len(says) > LONGEST_HEADING:
        short = f"create {old.algorithm} {labels}" + (", with a quorum" if access.has_quorum else "")
    return replace(making.step(says + ability, short=short), inputs={**making.stored(), **token})


def _creation_results(spec: KeySpec, created: Iterable[Key]) -> StepResults:
    """Return the name of a new key, and what its secret or private half can do."""
    key = min(created, key=lambda half: half.identity.object_class is ObjectClass.PUBLIC)
    return {"made": uri_of(new_identities(spec)[0]), "uses": abilities(key.identity.object_class, key.attributes)}


def _check_has_use(old: Key, old_name: str) -> None:
    """Refuse to rotate a key that permits nothing, because the new key gets the same uses."""
    if old.attributes.isdisjoint(USES):
        is_pair = old.identity.object_class is ObjectClass.PRIVATE
        enable = Command("key enable", old_name, cluster=SAME_CLUSTER, options={"--pair": is_pair})
        fix = "enable it for the rotation, and disable it again afterwards: " + enable
        raise Conflict(f"cannot rotate {old.title}", "no permitted uses are left, so the new key would have none", fix)


def _check_modifiable(old_objects: Iterable[Key], change: str, fix: str) -> None:
    """Refuse a rotation whose last steps the token would refuse; `change` is `renamed` or `disabled`."""
    for key in old_objects:
        if "modifiable" in restrictions_of(key):
            raise Conflict(f"{key.identity.object_class} {key.title} cannot be {change}", "it is not modifiable", fix)


def _trust_warnings(old: Key, old_label: str, label: str) -> tuple[str, ...]:
    """Warn that a new key is never trusted; the labels are those of `KeyRotation.plan`."""
    if "trusted" not in old.attributes:
        return ()
    trust = Command("key set", old.title if old_label else label, "trusted=true", cluster=SAME_CLUSTER)
    return (f"{old.title} is trusted, but the new key is not until an admin runs: " + trust,)


def _retired_labels(key: Key, keys: Sequence[Key], label: bytes) -> dict[Key, bytes]:
    """Return the labels that a replaced key, its public key and its certificates get; the key comes first."""
    whole = whole_key_of(key, keys)
    labels = {key: label}
    for half in whole.public:
        labels[half] = public_label_like(key.identity.label, half.identity.label, label)
    successors = {half.identity.label: new_label for half, new_label in labels.items() if half.identity.label}
    for certificate in whole.certificates:
        if certificate.identity.label in successors:
            labels[certificate] = successors[certificate.identity.label]
    return labels


def _name_to_type(token: Token, key: Key, name: KeyName) -> str:
    """Return the key's name in a command: its label if that is unique, else its key-reference or URI."""
    label = ""
    if key.identity.label:
        label = unique_label(key, token.objects.find({"label": key.identity.label}))
    return label or key.reference or uri_to_type(key.identity, name.uri.fingerprint)


def _rename_step(create: Step, identity: Identity, label: bytes, bundle: str) -> Step:
    """Return a step that renames an object of the step `create`."""
    renaming = RenameNewKey(change=ChangeInputs(bundle=bundle or None))
    inputs = {
        **key_inputs(Key(identity=identity, key_type="")),
        **TokenInputs.at(create.inputs).stored_as("on"),
        **renaming.stored(),
        "set:label": label.hex(),
    }
    return replace(renaming.step(f"rename {identity.object_class} {identity} to {text(label)}"), inputs=inputs)


def _same_users_precondition(old_reference: str, spec: KeySpec, token_inputs: Mapping[str, str]) -> Precondition:
    return Precondition(
        key=SAME_USERS,
        what="every user of the old key gets the new one",
        problem="a user of the old key lacks the new one",
        holds=True,
        unknown=True,
        why="still to be checked, before the old key is disabled",
        inputs={**token_inputs, **SameUsersInputs(old_reference=old_reference, new_id=spec.key_id.hex()).stored()},
    )


def _share_step(identity: Identity, user: str, token_inputs: Mapping[str, str]) -> Step:
    step = ShareKey(sharing=ShareInputs.for_new_key(identity, user)).step(
        f"share {identity.object_class} {identity} with {user}"
    )
    return replace(step, inputs={**token_inputs, **step.inputs})


def replacement_spec(token: Token, key: Key, label: str) -> KeySpec:
    """Return the specification of a key's replacement.

    Raises:
        Conflict: hsmctl cannot create a key of this type or size.
    """
    kind = KeyKind.X25519 if key.curve == X25519.name else _KINDS.get(key.key_type)
    size = key.curve or str(key.bits or "")
    if kind in (KeyKind.AES, KeyKind.GENERIC) and not size:  # SoftHSM shows no length of an unwrapped key
        size = SIZES[kind][0]
    if kind is None or size not in SIZES[kind]:
        algorithm = key.algorithm if kind else key.key_type
        why = f"hsmctl cannot create {algorithm} keys"
        raise Conflict(
            f"cannot rotate {key.identity}",
            why,
            "create another type of key: "
            + Command("key generate", Blank("TYPE"), cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}),
        )
    new_label = label.encode(errors="surrogateescape")
    halves: Sequence[Key] = ()
    if kind in PAIRED:
        halves = pair_of(token, key).public
    public_label = b""
    if halves and halves[0].identity.label not in (b"", key.identity.label):
        public_label = public_label_like(key.identity.label, halves[0].identity.label, new_label)
    return KeySpec(
        kind=kind,
        size=size,
        label=new_label,
        public_label=public_label,
        key_id=secrets.token_bytes(8),
        extractable="extractable" in key.attributes,
        attributes=_replacement_attributes(key, halves, kind),
        constraints={
            HALVES[old.identity.object_class]: constraints
            for old in (key, *halves)
            if (constraints := token.objects.constraints(old))
        },
    )


def _with_possible_constraints(spec: KeySpec, old: Key, access: KeyAccess) -> tuple[KeySpec, list[Precondition]]:
    """Return the specification without the constraints that the new key cannot get, and a refusal for them."""
    wanted = [entry for named in spec.constraints.values() for entry in named.items()]
    lost = sorted({name for name, value in wanted if access.has_quorum or not value})
    if not lost:
        return spec, []
    why = "a key with a quorum is made by cloudhsm-cli, which sets none" if access.has_quorum else "it cannot be read"
    kept = {
        half: {name: value for name, value in named.items() if value and not access.has_quorum}
        for half, named in spec.constraints.items()
    }
    refusal = lost_restrictions(old, lost, why, "create the new key with the program that made the old one")
    return replace(spec, constraints=kept), [refusal]


def _can_run(preconditions: Iterable[Precondition]) -> bool:
    """Return whether each is met or can be waived, so that further checks still matter."""
    return all(check.met or check.waiver for check in preconditions)


def _replacement_attributes(key: Key, halves: Sequence[Key], kind: KeyKind) -> dict[str, dict[str, bool]]:
    """Return the uses and restrictions of a key and of its public key.

    The result has the attributes under "secret", or under "private" and "public".

    Args:
        halves: The public keys that may belong to `key`; there can be none or several.
    """
    rights = _rights(key)
    if kind not in PAIRED:
        return {"secret": rights}
    if len(halves) == 1:
        return {"private": rights, "public": _rights(halves[0])}
    public_uses = (other for use, other in _MATCHING_PUBLIC_USE.items() if use in rights)
    public = {use: True for use in public_uses if all(use in half.attributes for half in halves)}
    return {"private": rights, "public": public}


def _rights(key: Key) -> dict[str, bool]:
    return {**{use: True for use in USES if use in key.attributes}, **restrictions_of(key)}


def _alias_warnings(retired: Iterable[Key], old: Identity, old_label: str) -> Iterator[str]:
    """Warn that Java's alias, which is the label of a certificate, goes with the old key."""
    for certificate in retired:
        if certificate.is_certificate:
            store = Command("key cert import", Blank("FILE"), cluster=SAME_CLUSTER, options={"--key": text(old.label)})
            yield (
                f"Java's alias {certificate.title} goes with the old key to {old_label}, so Java finds no key until "
                "the new one has a certificate: " + store
            )
            return


def _without_commands_to_type(retiring: Plan) -> Plan:
    """Return the plan that retires the old key, without the advice to do that by hand: no new key would exist yet."""
    fix = "rotate with --label alone; key rename and key disable then print the commands to type"
    checks = (replace(check, fix=fix) if check.marks.by_hand else check for check in retiring.preconditions)
    return replace(retiring, preconditions=tuple(checks))
