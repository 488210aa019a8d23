"""Plans and runs the deletion, disabling, enabling, renaming and attribute changes of keys.

Disabling a key sets its *uses* (sign, decrypt and so on) to false and records them in the journal.

Before each step the object is found again by class, id and label (`identity`) and by fingerprint (`material`), and it
is changed only if all match. PKCS#11 cannot change the attributes of a cluster's keys, so cloudhsm-cli does that. It
also deletes a key that is named by its key-reference and has no label that identifies it.

In every method, `choose` picks the keys to change from a listing, and `seconds` is the time limit for reading them.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

from hsmctl.aws.cluster import Backup
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, waive
from hsmctl.base.errors import Conflict, HsmctlError, Interrupted, NotFound, UsageError, after_change
from hsmctl.base.evidence import Grade
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import list_names, pluralize, printable
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.operations import Runner
from hsmctl.change.rules.impact import REPEAT, Impact, finish_by_sync_check
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import PLAN_AGAIN, Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.connection import Service
from hsmctl.host.rules.cli_word import cli_label
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.changing.cli_attributes import ClusterAttributes
from hsmctl.key.cloudhsm_limits import CloudHsmLimits
from hsmctl.key.creating.labels import LabelChecks
from hsmctl.key.creating.shared_labels import SharedLabels
from hsmctl.key.finding.cli_reports import ClusterKeys, is_same_key, report_by_reference
from hsmctl.key.finding.public_keys import with_pair_hint
from hsmctl.key.linter import KeyLinter
from hsmctl.key.planned_tokens import PlannedTokens, token_uses
from hsmctl.key.rules.change_steps import (
    DISABLE_INSTEAD,
    DISABLING_RECORDS,
    QUARANTINE,
    ChangedToken,
    ChangeInputs,
    Disabled,
    KeyAction,
    TokenInputs,
    allows_duplicate,
    attributes_of_half,
    attributes_of_inputs,
    change_step,
    delete_step,
    disabled_keys,
    identity_after,
    key_inputs,
    key_of_inputs,
    plan_names,
    rename_record,
    value_as_text,
    with_label_checks,
)
from hsmctl.key.rules.kms_keys import IMPORT_RECORD, check_no_backing_key, import_warnings
from hsmctl.key.rules.labels import ANOTHER_LABEL, label_conflicts
from hsmctl.key.rules.lint_rules import TRUST_WRAPPING_KEY, Doubt
from hsmctl.key.rules.lost_uses import what_stops
from hsmctl.key.rules.restorable import backup_warnings
from hsmctl.key.rules.share_checks import owner_checks
from hsmctl.state.remember import remember_deletion
from hsmctl.state.rules.observation import StoredFinding
from hsmctl.sync.rules.replicas.hsm_listings import as_key
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.replicas import NoLibrary
from hsmctl.token.rules.cloudhsm import CloudHsmToken
from hsmctl.token.rules.key import Key, ObjectClass, text
from hsmctl.token.rules.key_data import Template
from hsmctl.token.rules.key_name import KeyName, unique_label
from hsmctl.token.rules.key_pairs import group_pairs, other_halves
from hsmctl.token.rules.key_purpose import HALVES, USES
from hsmctl.token.rules.pkcs11_uri import exact_uris, fingerprints_for_uris
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import permanent_identity

_logger = logging.getLogger(__name__)

LAST_UNWRAPPER_WAIVER = "--allow-last-unwrapper"
_BY_REFERENCE = "by_reference"
"""The input that marks a deletion with cloudhsm-cli."""

ChooseKeys = Callable[[Sequence[Key]], Sequence[Key]]
"""A function that selects the keys to change from the objects that were found on a token."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeScope:
    """The HSMs or token on which keys are to be changed, and the details that the plan needs."""

    replicas: tuple[Replica, ...]
    cluster_id: str | None
    """None for a token that belongs to no cluster."""
    account: str
    region: str
    names: Sequence[KeyName] = ()
    """The keys to search for; their related objects are found too. If empty, all keys are listed."""
    backups: tuple[Backup, ...] = ()
    """The cluster's usable backups, for the warnings of a deletion."""
    retention_days: int | None = None
    bundle: str = ""
    """The file for approvals, if a key has a quorum."""
    allow_duplicate: bool = False
    """Whether a key may get a label that an unrelated key has."""


class ChosenKeys(NamedTuple):
    """The objects that were found on a token when a change was planned, and the selected ones."""

    replica: Replica
    """The replica that answered."""
    token: ChangedToken
    keys: tuple[Key, ...]
    """The objects that the scope names and those related to them; all objects if it names none."""
    chosen: tuple[Key, ...]
    """The objects to change."""


class KeyChange(Service):
    """Plans and runs changes to keys."""

    def plan_delete(self, scope: ChangeScope, choose: ChooseKeys, *, waiver_reason: str, seconds: float) -> Plan:
        """Plan to delete objects, with one step for each.

        No other crypto user may own a key, and `_deletion_checks` must pass.

        Warnings do not stop the plan. They say whether a backup has the keys, which KMS keys were imported from them,
        which halves and certificates stay behind, and which users lose a shared key.

        Raises Conflict if no key was chosen, or one is the only key that can unwrap.

        Args:
            waiver_reason: The operator's reason for deleting keys without that week; it may be empty.
        """
        replica, token, keys, selected = self.select_keys(scope, choose, seconds, self._find_other_unwrapper)
        deletion_checks = list(self._deletion_checks(selected, keys, token.identity, waiver_reason))
        uri_for = exact_uris(keys)
        name_for = plan_names(keys)
        sole_copies = self._sole_copies(scope, replica, selected, seconds)
        steps = tuple(
            delete_step(key, token, name_for(key), replica.name if key in sole_copies else "") for key in selected
        )
        cli_references = {name.reference for name in scope.names if name.twin or not name.uri.label}
        steps = tuple(
            replace(step, inputs={**step.inputs, _BY_REFERENCE: "yes"})
            if step.inputs.get("reference") in cli_references
            else step
            for step in steps
        )
        reports = self._reports(replica, selected, seconds)
        if reports and replica.is_implied:
            steps = tuple(replace(step, inputs={**step.inputs, "through_host": "yes"}) for step in steps)
        preconditions = list(owner_checks(reports, self.connection.logins.get(replica).user.lower()))
        preconditions += deletion_checks
        summary = self.journal.summary()
        warnings = (
            *self._backup_warnings(scope, keys, selected),
            *import_warnings(summary.records_of(IMPORT_RECORD), selected),
            _unchanged_halves_warning(
                other_halves(selected, keys),
                "not deleted",
                lambda key: Command("key delete", uri_for(key), cluster=SAME_CLUSTER),
            ),
            _kept_certificates_warning(selected, keys, uri_for),
            _shared_keys_warning(reports),
        )
        return self.make_plan(
            f"delete {_count_or_name(selected)}", scope, replica, steps, tuple(preconditions), warnings
        )

    def _deletion_checks(
        self, selected: Sequence[Key], keys: Sequence[Key], token_identity: str, waiver_reason: str
    ) -> Iterator[Precondition]:
        """Check that a key which can unwrap remains, and that each private or secret key was disabled for a week.

        Raises Conflict if the only key that can unwrap is still enabled. Once it is disabled, that can be overridden.
        """
        uri_for = exact_uris(keys)
        name_for = plan_names(keys)
        disabling_record = disabled_keys(self.journal.summary().records_of(*DISABLING_RECORDS), token_identity)
        keeps_unwrapper = _count_unwrappers(keys) > _count_unwrappers(selected)
        for key in selected:
            disabled = disabling_record(key)
            if not keeps_unwrapper:
                yield from _last_unwrapper_checks(key, disabled)
            disable_hint: str = DISABLE_INSTEAD
            if len(selected) == 1:
                disable_hint = Command(
                    "key disable", unique_label(key, keys) or key.reference or uri_for(key), cluster=SAME_CLUSTER
                )
            yield self._quarantine_precondition(key, name_for(key), disabled, disable_hint, waiver_reason)

    def _find_other_unwrapper(self, search: KeySearch) -> None:
        """Extend a search that has found a key which can or could unwrap, to learn whether it is the only such key."""
        records = self.journal.summary().records_of("key-disabled")
        has_disabled_one = any("unwrap" in record["uses"].split() for record in records)
        if has_disabled_one or any("unwrap" in key.attributes for key in search.keys):
            search.find_one_more("unwrap")

    def plan_disable(self, scope: ChangeScope, choose: ChooseKeys, *, seconds: float) -> Plan:
        """Plan to remove all uses from keys, so that applications which need them fail. The journal keeps the uses.

        Raises:
            Conflict: No key was chosen, or none has any uses.
        """
        self._check_changeable(scope)
        replica, token, keys, selected = self.select_keys(scope, choose, seconds)
        uses_left = self._differing_uses(replica, [key for key in selected if not key.attributes & {*USES}], seconds)
        usable = [replace(key, attributes=key.attributes.union(uses_left.get(key, ()))) for key in selected]
        usable = [key for key in usable if key.attributes & {*USES}]
        if not usable:
            raise Conflict(
                f"cannot disable {_count_or_name(selected)}",
                "no permitted uses are left",
                Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"}),
            )
        uri_for = exact_uris(keys)
        name_for = plan_names(keys)
        steps = tuple(
            change_step(
                key,
                token,
                dict.fromkeys((use for use in USES if use in key.attributes), False),
                f"disable {key.identity.object_class} {name_for(key)}",
                "disable",
            )
            for key in usable
        )
        usable_halves = [half for half in other_halves(selected, keys) if half.attributes & {*USES}]
        warning = _unchanged_halves_warning(
            usable_halves, "not disabled", lambda key: Command("key disable", uri_for(key), cluster=SAME_CLUSTER)
        )
        return self._attribute_plan(f"disable {_count_or_name(usable)}", scope, replica, steps, warning)

    def plan_enable(self, scope: ChangeScope, choose: ChooseKeys, *, seconds: float) -> Plan:
        """Plan to give disabled keys the uses that the journal has kept.

        A selected key without such a record is skipped if it is the other half of a selected key that has one, as with
        --pair after only the private key was disabled.

        Raises Conflict if no key was chosen, or this machine's journal has no record of the uses of any other selected
        key.
        """
        self._check_changeable(scope)
        replica, token, keys, selected = self.select_keys(scope, choose, seconds)
        steps = []
        uri_for = exact_uris(keys)
        name_for = plan_names(keys)
        uses_left = self._differing_uses(replica, [key for key in selected if key.attributes & {*USES}], seconds)
        disabling_record = self._records_for_enabling(token, uses_left)
        was_disabled = [key for key in selected if disabling_record(key)]
        halves_to_skip = set(other_halves(was_disabled, keys))
        for key in selected:
            if key in halves_to_skip:
                continue
            record = disabling_record(key)
            if record is None:
                why = "this machine's journal has no record that it was disabled"
                raise Conflict(
                    f"cannot enable {key.title}",
                    why,
                    "set each use that it needs: "
                    + Command("key set", key.reference or uri_for(key), Blank("USE=true"), cluster=SAME_CLUSTER),
                )
            says = f"enable {key.identity.object_class} {name_for(key)}: {', '.join(record.uses)}"
            steps.append(change_step(key, token, dict.fromkeys(record.uses, True), says, "enable"))
        disabled_halves = [half for half in other_halves(selected, keys) if disabling_record(half)]
        warning = _unchanged_halves_warning(
            disabled_halves, "not enabled", lambda key: Command("key enable", uri_for(key), cluster=SAME_CLUSTER)
        )
        return self._attribute_plan(f"enable {_count_or_name(was_disabled)}", scope, replica, tuple(steps), warning)

    def _records_for_enabling(
        self, token: ChangedToken, differing_uses: Mapping[Key, frozenset[str]]
    ) -> Callable[[Key], Disabled | None]:
        """Return a function that finds the record with the uses to give back to a key.

        `key-enabled` is written before the change, which the token may then refuse. It is therefore ignored for a key
        that still has no uses, or has them on only some HSMs.
        """
        summary = self.journal.summary()
        current_record = disabled_keys(summary.records_of(*DISABLING_RECORDS), token.identity)
        latest_record = disabled_keys(summary.records_of("key-disabled", "key-renamed"), token.identity)

        def find_record(key: Key) -> Disabled | None:
            if key.attributes & {*USES} and not differing_uses.get(key):
                return current_record(key)
            return latest_record(key)

        return find_record

    def plan_set(
        self, scope: ChangeScope, choose: ChooseKeys, wanted: Mapping[str, bool | bytes], *, seconds: float
    ) -> Plan:
        """Plan to set the `wanted` attributes, label or id. Each half of a pair gets the attributes that it can have.

        A CloudHSM token without a cluster setting cannot use cloudhsm-cli, so it can only rename certificates. Any
        change but a new label is therefore refused there before the search, and a new label as soon as a selected
        object turns out to be a key.

        The search also finds the objects that already have the new label or id. An id that an unrelated key has is
        refused. Without a PKCS#11 library cloudhsm-cli searches, as on a clone that is only set up for replication.

        A single object gets all of `wanted`. In a pair, `verify` for example goes to the public key, `sign` to the
        private key, and a label to both; a half that gets nothing has no step.

        Last, `LabelChecks` adds a failed precondition if an unrelated key has the new label. That can need
        cloudhsm-cli, and is skipped if another precondition has already failed without a waiver (is not `met`).

        Raises Conflict if no object matches, several do, or the id is taken. Raises UsageError if the token cannot make
        the change, or cloudhsm-cli cannot be given the label.

        Args:
            wanted: The new values by attribute name: bytes for `label` and `id`, and booleans for the others, such as
                `{"label": b"web", "sign": False}`.
        """
        if wanted.keys() != {"label"}:  # CloudHSM's library does rename certificates
            self._check_changeable(scope)
        namesake_searches: list[Template] = [
            {name_for: wanted[name_for]} for name_for in ("label", "id") if name_for in wanted
        ]
        select = partial(self.select_keys, find_more=lambda search: search.find_each(namesake_searches))
        try:
            replica, token, keys, selected = select(scope, choose, seconds)
        except NoLibrary:
            user = self.connection.logins.get(scope.replicas[0]).user.lower()
            scope = replace(scope, replicas=(Replica.through_cli(scope.replicas[0].cluster_id, user),))
            replica, token, keys, selected = select(scope, choose, seconds)
        if any(key.identity.object_class is not ObjectClass.CERTIFICATE for key in selected):
            self._check_changeable(scope)
        if isinstance(key_id := wanted.get("id"), bytes):
            self._check_new_id(scope, key_id, selected, keys)
        name_for = plan_names(keys)
        if len(selected) > 1:
            values_by_key = {key: attributes_of_half(key, wanted) for key in selected}
        else:
            values_by_key = {key: dict(wanted) for key in selected}
        changed = [key for key in selected if values_by_key[key]]
        steps = tuple(
            change_step(
                key,
                token,
                values_by_key[key],
                f"set {_as_text(values_by_key[key])} of {key.identity.object_class} {name_for(key)}",
            )
            for key in changed
        )
        unchanged_halves = [
            half
            for half in other_halves(selected, keys)
            if attributes_of_half(half, wanted) not in ({}, {"label": half.identity.label})
        ]
        warnings = (
            _lost_uses_warning(values_by_key),
            _trusted_key_advice(wanted) if replica.cluster_id else "",
            _old_id_warning(wanted, selected, keys),
            _unchanged_halves_warning(unchanged_halves, "not changed"),
        )
        if isinstance(label := wanted.get("label"), bytes) and not all(map(_is_certificate, changed)):
            check_can_rename_to(replica, label)
        plan = self._attribute_plan(f"change {_count_or_name(changed)}", scope, replica, steps, *warnings)
        plan = replace(plan, is_redundant=self._has_values(replica, values_by_key, seconds))
        if "label" not in wanted or not all(check.met for check in plan.preconditions):
            return plan
        plan = replace(plan, steps=with_label_checks(plan.steps, allow_duplicate=scope.allow_duplicate))
        if scope.allow_duplicate:
            return plan
        others = [key for key in keys if key not in changed and key.identity.label == label]
        if others and any(map(_is_certificate, (*changed, *others))):
            with self.connection.token_opener.open_first([replica], seconds) as (_, open_token):
                changed = [with_pair_hint(open_token, key) for key in changed]
                others = [with_pair_hint(open_token, key) for key in others]
        renamed = [replace(key, identity=identity_after(key.identity, wanted)) for key in changed]
        label_checks = self.use(LabelChecks).preconditions(replica, renamed, others)
        return replace(plan, preconditions=(*label_checks, *plan.preconditions))

    def plan_rename(self, scope: ChangeScope, choose: ChooseKeys, label: bytes, *, seconds: float) -> Plan:
        """Plan a new label, which must also be free for the users that the key is shared with."""
        plan = self.plan_set(scope, choose, {"label": label}, seconds=seconds)
        if scope.allow_duplicate or not all(check.met for check in plan.preconditions):
            return plan
        replica = scope.replicas[0]
        keys = [key_of_inputs(step.inputs) for step in plan.steps]
        reports = [report for report in self._reports(replica, keys, seconds) if report]
        new_labels_by_user = {user: [text(label)] for report in reports for user in report.shared}
        own_references = [report.reference for report in reports]
        failures, unchecked_user_warnings = self.use(SharedLabels).clashes(
            replica.cluster_id, new_labels_by_user, ANOTHER_LABEL, own_references
        )
        return replace(
            plan, preconditions=(*plan.preconditions, *failures), warnings=(*plan.warnings, *unchecked_user_warnings)
        )

    def owner_checks(self, replica: Replica, keys: Sequence[Key], seconds: float) -> tuple[Precondition, ...]:
        """Return a failed check for each key that another user owns.

        If cloudhsm-cli names no owner, there is no check, and the HSM itself refuses the change.
        """
        return owner_checks(self._reports(replica, keys, seconds), self.connection.logins.get(replica).user.lower())

    def _reports(self, replica: Replica, keys: Sequence[Key], seconds: float) -> Sequence[ReportedKey | None]:
        """Return cloudhsm-cli's report on each key, with its owners and the users that it is shared with.

        PKCS#11 shows neither. Only secret, private and public keys (`HALVES`) are asked about. The result is empty for
        a token without a cluster or client host, and if cloudhsm-cli fails.
        """
        keys = [key for key in keys if key.identity.object_class in HALVES]
        if not (keys and replica.cluster_id and self.connection.host_names(replica.cluster_id)):
            return ()
        try:
            return self.use(ClusterKeys).reports(replica, keys, seconds / 2)
        except Interrupted:
            raise
        except HsmctlError as error:
            _logger.warning("could not check who owns and shares %s: %s", _count_or_name(keys), error)
            return ()

    def make_plan(
        self,
        title: str,
        scope: ChangeScope,
        replica: Replica,
        steps: tuple[Step, ...],
        preconditions: tuple[Precondition, ...] = (),
        warnings: tuple[str, ...] = (),
    ) -> Plan:
        """Return a plan for the keys of a cluster or token; `replica` is the one that listed them."""
        return Plan(
            title=self.use(PlannedTokens).title(title, replica),
            region=scope.region,
            account=scope.account,
            made_at=self.clock.now(),
            cluster_id=scope.cluster_id,
            steps=steps,
            preconditions=preconditions,
            noun="key",
            subject="" if scope.cluster_id else replica.name,
            warnings=tuple(warning for warning in warnings if warning),
        )

    @property
    def runners(self) -> Mapping[str, Runner]:
        """For each kind of step: the functions that run it and that tell, on resume, whether it has happened."""
        return {
            KeyAction.DELETE_KEY: Runner(
                run=self._delete,
                look=self._results_if_deleted,
                uses=token_uses,
                impact=_deletion_impact,
                to_finish=finish_by_sync_check,
                checks=self._check_deletion_again,
            ),
            KeyAction.CHANGE_KEY: Runner(
                run=self._change,
                look=self._results_if_changed,
                uses=change_uses,
                impact=_change_impact,
                to_finish=_finish_change,
                checks=self._check_change_again,
            ),
        }

    def _check_deletion_again(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        cli_steps = [step for step in steps if _BY_REFERENCE in step.inputs]
        with self.use(PlannedTokens).open_step_token(steps[0], operation.found) as (replica, token):
            search = KeySearch.for_token(token)
            namesakes = search.find_again([key_of_inputs(step.inputs) for step in steps])
            self._find_other_unwrapper(search)
            token_identity = permanent_identity(replica, token)
        library_keys = (key_of_inputs(step.inputs) for step in steps if _BY_REFERENCE not in step.inputs)
        planned = {(key.identity, key.material) for key in library_keys}
        selected = [key for key in namesakes if (key.identity, key.material) in planned]
        if cli_steps:
            cli_keys = [key_of_inputs(step.inputs) for step in cli_steps]
            reports = zip(cli_keys, self.use(ClusterKeys).reports(replica, cli_keys, seconds_left()), strict=True)
            selected += (replace(key, attributes=as_key(report).attributes) for key, report in reports if report)
        return self._deletion_checks(selected, search.keys, token_identity, waiver_reason="")

    def _check_change_again(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        """Check the owners, copies and quorums of a cluster's keys again, and that disabling leaves a key no use."""
        disabling = [step for step in steps if ChangeInputs.of(step.inputs).why == "disable"]
        if disabling:
            self._check_no_new_uses(disabling, operation.found)
        cli_steps = tuple(step for step in steps if ChangeInputs.of(step.inputs).reference is not None)
        if not cli_steps:
            return ()
        replica = self.use(PlannedTokens).replica(steps[0].inputs, operation.plan.cluster_id)
        bundle = ChangeInputs.of(cli_steps[0].inputs).bundle or ""
        _steps, checks = self.use(ClusterAttributes).add_references(replica, cli_steps, bundle)
        if not replica.is_cli_only:
            checks += tuple(self._certificate_conflicts(cli_steps, operation.found))
        return checks

    def _certificate_conflicts(self, steps: Sequence[Step], results: StepResults) -> Iterator[Precondition]:
        """Refuse a new label that an unrelated certificate has, which the step cannot see through cloudhsm-cli."""
        for step in steps:
            wanted = attributes_of_inputs(step.inputs)
            if "label" not in wanted or allows_duplicate(step):
                continue
            key = key_of_inputs(step.inputs)
            identity = identity_after(key.identity, wanted)
            with self.use(PlannedTokens).open_step_token(step, results) as (replica, token):
                holders = KeySearch.for_token(token).find_labels([identity.label])
                certificates = [with_pair_hint(token, holder) for holder in holders if _is_certificate(holder)]
                if certificates and (present := _find_same_object(token, key)):
                    renamed = replace(with_pair_hint(token, present), identity=identity)
                    yield from label_conflicts([renamed], certificates, replica.name)

    def _check_no_new_uses(self, steps: Sequence[Step], results: StepResults) -> None:
        """Refuse to disable a key that has gained a use, which the step would neither remove nor record."""
        planned_uses = {}
        for step in steps:
            key = key_of_inputs(step.inputs)
            planned_uses[key.identity, key.material] = ChangeInputs.of(step.inputs).uses
        with self.use(PlannedTokens).open_step_token(steps[0], results) as (_, token):
            keys = KeySearch.for_token(token).find_again([key_of_inputs(step.inputs) for step in steps])
        namesakes = Counter((key.identity, key.material) for key in keys)
        for key in keys:
            new_uses = key.attributes.intersection(USES).difference(planned_uses[key.identity, key.material])
            if new_uses and namesakes[key.identity, key.material] == 1:
                why = f"since the plan was made, it has gained: {', '.join(sorted(new_uses))}"
                raise Conflict(f"{key.identity} was not disabled", why, PLAN_AGAIN)

    def _has_values(
        self, replica: Replica, values_by_key: Mapping[Key, Mapping[str, bool | bytes]], seconds: float
    ) -> bool:
        """Return whether the keys have these values already, and no HSM is known to disagree."""
        for key, values in values_by_key.items():
            flags = {name: value for name, value in values.items() if isinstance(value, bool)}
            has_flags = all(name not in key.unknown and (name in key.attributes) == flags[name] for name in flags)
            if not has_flags or identity_after(key.identity, values) != key.identity:
                return False
        return all(report and not report.differing for report in self._reports(replica, [*values_by_key], seconds))

    def _differing_uses(self, replica: Replica, keys: Sequence[Key], seconds: float) -> dict[Key, frozenset[str]]:
        """Return the uses that keys have on only some HSMs, as after a change in an outage. PKCS#11 shows one HSM."""
        keys = [key for key in keys if key.identity.object_class in HALVES]
        reports = zip(keys, self._reports(replica, keys, seconds), strict=False)
        return {key: frozenset(USES).intersection(report.differing) for key, report in reports if report}

    def select_keys(
        self,
        scope: ChangeScope,
        choose: ChooseKeys,
        seconds: float,
        find_more: Callable[[KeySearch], object] | None = None,
    ) -> ChosenKeys:
        """Search the first replica that answers, and select the objects to change with `choose`.

        The search uses PKCS#11, or cloudhsm-cli for a cluster that nothing else reaches (`is_cli_only`). The `token` of
        the result has the inputs by which each step later recognizes the same token.

        Raises Conflict if nothing is selected, or a selected key backs a KMS key.

        Args:
            find_more: Adds further objects that the plan's checks need to the search.
        """

        def collect(search: KeySearch) -> tuple[Key, ...]:
            search.find_candidates(scope.names)
            if find_more:
                find_more(search)
            return search.keys

        def list_keys(replica: Replica, token: Token) -> ChosenKeys:
            keys = collect(KeySearch.for_token(token))
            identity = permanent_identity(replica, token)
            inputs = self.use(PlannedTokens).inputs(replica, token)
            changed_token = ChangedToken(name=replica.name, identity=identity, inputs=inputs)
            return ChosenKeys(replica, changed_token, keys, ())

        if scope.replicas[0].is_cli_only:
            listed = self._search_with_cli(scope.replicas[0], collect, seconds)
        else:
            listed = self.connection.token_opener.read(scope.replicas, seconds, list_keys)
        selected = tuple(choose(listed.keys))
        if not selected:
            where = scope.cluster_id or listed.replica.name
            raise NotFound("no matching key", f"no key on {where} matches", Command("key list", cluster=SAME_CLUSTER))
        check_no_backing_key(selected)
        return listed._replace(chosen=selected)

    def _search_with_cli(
        self, replica: Replica, collect: Callable[[KeySearch], tuple[Key, ...]], seconds: float
    ) -> ChosenKeys:
        inputs = self.use(PlannedTokens).cli_inputs(replica)
        changed_token = ChangedToken(name=replica.name, identity=replica.cluster_id, inputs=inputs)
        with self.use(ClusterKeys).source(replica, seconds) as source:
            return ChosenKeys(replica, changed_token, collect(KeySearch(source)), ())

    def _sole_copies(self, scope: ChangeScope, replica: Replica, selected: Sequence[Key], seconds: float) -> set[Key]:
        """Return the selected keys that no other replica of the scope has.

        The step that deletes such a key names the replica, to show that it has the only copy. The result is empty if
        that cannot be told: if another replica cannot be read, and for a cluster that is reached as one token.
        """
        others = [other for other in scope.replicas if other != replica]
        if scope.cluster_id and not others:
            return set()
        unseen = {key.identity for key in selected}

        def find_copies(_: Replica, token: Token) -> Sequence[Key]:
            return KeySearch.for_token(token).find_identities(unseen)

        for other in others:
            try:
                copies = self.connection.token_opener.read([other], seconds / 4, find_copies)
            except Interrupted:
                raise
            except HsmctlError as error:
                _logger.warning("could not check whether %s has a copy: %s", other.name, error)
                return set()
            unseen -= {key.identity for key in copies}
            if not unseen:
                break
        return {key for key in selected if key.identity in unseen}

    def _check_new_id(self, scope: ChangeScope, key_id: bytes, selected: Sequence[Key], keys: Sequence[Key]) -> None:
        """Refuse an id if the cluster cannot change ids, or if an unrelated key already has it."""
        what = f"cannot set the id of {_count_or_name(selected)}"
        if scope.cluster_id and self.account.cluster(scope.cluster_id).hsm_type == "hsm1.medium":
            fix = "create a new key, and give it the id with --id"
            raise UsageError(what, "only hsm2m.medium clusters can change an id", fix)
        if selected[0].identity.object_class is ObjectClass.CERTIFICATE:  # it is meant to have its key's id
            return
        for key in _other_keys(selected, keys):
            if key.identity.key_id == key_id:
                raise Conflict(what, f"{key.identity.object_class} {key.identity} has this id", "choose another")

    def _check_changeable(self, scope: ChangeScope) -> None:
        """Raise UsageError for a CloudHSM token without a cluster setting, which cloudhsm-cli needs."""
        self.use(CloudHsmLimits).check(scope.replicas, "change the attributes of keys", CloudHsmToken.change_limit)

    def _backup_warnings(self, scope: ChangeScope, keys: Sequence[Key], selected: Sequence[Key]) -> tuple[str, ...]:
        """Return warnings that say whether a backup could restore the keys to delete.

        The latest backup is compared with each key's *origin*: when this machine created, imported or first saw the
        key. A `Doubt` means that those records cannot be read, so that every key's age is unknown.
        """
        if scope.cluster_id is None:
            return ("hsmctl knows of no backup of this token",)
        recorded = self.use(KeyLinter).origins(scope.replicas[0], [replica.name for replica in scope.replicas])
        origins = {}
        if not isinstance(recorded, Doubt):
            # A record cannot be tied to one of several keys with the same name.
            # `fingerprints_for_uris` has entries for the objects that class, id and label do not single out.
            ambiguous = {identity for identity, _ in fingerprints_for_uris(keys)}
            origins = {identity: origin for identity, origin in recorded.items() if identity not in ambiguous}
        return tuple(backup_warnings(scope.backups, scope.retention_days, selected, origins))

    def _quarantine_precondition(
        self, key: Key, name: str, disabled: Disabled | None, disable: str, waiver_reason: str
    ) -> Precondition:
        """Check that a key has been disabled for a week.

        An object without a secret value always passes. A private or secret key passes only if it has no uses now, and
        the journal says that it was disabled at least `QUARANTINE` ago. Any other key fails, but the plan may go on if
        `waiver_reason`, the value of --now, is given.

        Args:
            key: The key as the token lists it now.
            name: What the plan calls it.
            disabled: The journal's record of when it was disabled, if there is one.
            disable: The advice that says how to disable it.
            waiver_reason: The operator's reason for not waiting; it may be empty.
        """
        days = f"{QUARANTINE.days} days"
        passed = Precondition(
            what=f"{name} disabled for {days}", holds=True, group=f"disabled for {days}", key_label=str(key.identity)
        )
        if key.identity.object_class not in (ObjectClass.PRIVATE, ObjectClass.SECRET):
            return replace(
                passed, what=f"{key.identity.object_class} {name} has no secret value", group="no secret value"
            )
        why = "this machine has no record that it was disabled"
        problem = f"{name} must be disabled for {days} first"
        fix = waive("--now", "add") + ", or first: " + disable
        still_disabled = not key.attributes & {*USES}
        if still_disabled:
            fix = "it has no uses left; delete it from the machine that disabled it, or " + waive("--now", "add")
        if disabled:
            since = f"since {disabled.at:%Y-%m-%d %H:%M} UTC"
            if still_disabled and self.clock.now() - disabled.at >= QUARANTINE:
                return replace(passed, why=since)
            why = "it was enabled again"
            if still_disabled:
                why = f"disabled {since} only"
                fix = f"wait until {disabled.at + QUARANTINE:%Y-%m-%d %H:%M} UTC, or " + waive("--now", "add")
        return replace(
            passed,
            holds=False,
            group=f"must be disabled for {days} first",
            why=why,
            problem=problem,
            fix=fix,
            waiver="--now",
            waived=waiver_reason,
        )

    def _attribute_plan(
        self, title: str, scope: ChangeScope, replica: Replica, steps: tuple[Step, ...], *warnings: str
    ) -> Plan:
        """Return a plan that changes attributes: over PKCS#11, or for a cluster's keys with cloudhsm-cli.

        On a cluster, each step for a key gets the `reference`, cloudhsm-cli's number for that key. The preconditions
        then say whether cloudhsm-cli works and may change the keys, given their owners and quorums. Certificates get no
        reference, so they are changed over PKCS#11 there too. For any other token, the only precondition always holds,
        and just shows how the change is made.
        """
        if replica.cluster_id:
            certificate_steps = tuple(step for step in steps if _is_certificate(key_of_inputs(step.inputs)))
            key_steps = tuple(step for step in steps if step not in certificate_steps)
            preconditions: tuple[Precondition, ...] = ()
            if key_steps:
                key_steps, preconditions = self.use(ClusterAttributes).add_references(replica, key_steps, scope.bundle)
            return self.make_plan(title, scope, replica, (*key_steps, *certificate_steps), preconditions, warnings)
        what = f"{replica.name} can change attributes over PKCS#11"
        can_change = Precondition(what=what, holds=True, grade=Grade.INFERRED, why="it is not a CloudHSM")
        return self.make_plan(title, scope, replica, steps, (can_change,), warnings)

    def _delete(self, step: Step, results: StepResults) -> Wait[StepResults]:
        key = key_of_inputs(step.inputs)
        yield f"deleting {key.title}"
        accepted = f"the token accepted the deletion of {key.title}"
        if _BY_REFERENCE in step.inputs:
            replica = self.use(PlannedTokens).replica(step.inputs, results.get("cluster_id"))
            with self.use(ClusterKeys).session(replica, seconds_left()) as (_, session):
                if not is_same_key(report_by_reference(session, key.reference), key):
                    why = f"since the plan was made, {key.reference} has been renamed or replaced"
                    raise Conflict(f"cannot delete {key.title}", why, PLAN_AGAIN)
                session.delete_key(key.reference)
                with after_change(accepted):
                    remains = bool(session.keys({"key-reference": key.reference})[0])
        else:
            with self.use(PlannedTokens).open_step_token(step, results) as (replica, token):
                token.objects.destroy(key)
                with after_change(accepted):
                    remains = bool(_find_same_object(token, key))
                if key.identity.object_class is ObjectClass.CERTIFICATE:
                    self.use(CertificateNotes).note_stored(replica, token, deleted=key)
        if remains:
            raise Conflict(
                f"{key.title} was not deleted",
                "the token accepted the deletion, but still lists it",
                "see who owns it: " + Command("key list", cluster=SAME_CLUSTER, options={"--sharing": True}),
            )
        self._record_deletion(step, replica)
        return {}

    def _record_deletion(self, step: Step, replica: Replica) -> None:
        """Write to the journal, and to the history of the replica's cluster, that the step's object is deleted."""
        key = key_of_inputs(step.inputs)
        self.journal.append("key-deleted", {**key_inputs(key), "on": TokenInputs.at(step.inputs).name})

        # Picks the stored findings of sync checks that are about this key, which are marked as deleted by hsmctl.
        def is_deleted(finding: StoredFinding) -> bool:
            if finding.key is None or finding.key.object_class not in ("", key.identity.object_class):
                return False
            if key.reference and finding.key.reference:
                return finding.key.reference == key.reference
            return finding.key.label == text(key.identity.label)

        if cluster_id := replica.known_cluster_id:
            remember_deletion(self.connection.history, cluster_id, self.clock.now(), is_deleted)

    def _results_if_deleted(self, step: Step, results: StepResults) -> StepResults | None:
        """Tell a resumed operation whether its deletion has happened: empty results if so, else None.

        A deletion that has happened is recorded, because the interruption may have come before its record.
        """
        key = key_of_inputs(step.inputs)
        replica = self.use(PlannedTokens).replica(step.inputs, results.get("cluster_id"))
        if _BY_REFERENCE in step.inputs:
            remains = any(self.use(ClusterKeys).reports(replica, [key], seconds_left()))
        else:
            remains = bool(self._find_same(step, results, key))
        if remains:
            return None
        self._record_deletion(step, replica)
        return {}

    def _change(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Run a step that sets attributes of one object.

        The step has a `reference`, cloudhsm-cli's number for the key, if it changes a key of a cluster; cloudhsm-cli
        then makes the change. Certificates and the keys of other tokens are changed over PKCS#11. The journal is
        written first in both cases, so that the previous uses survive an interruption.
        """
        key = key_of_inputs(step.inputs)
        wanted = attributes_of_inputs(step.inputs)
        yield f"setting {', '.join(wanted)}"
        change = ChangeInputs.of(step.inputs)
        checks_label = "label" in wanted and not allows_duplicate(step)
        if change.reference is not None:
            replica = self.use(PlannedTokens).replica(step.inputs, results.get("cluster_id"))
            self._record_change(step)
            yield from self.use(ClusterAttributes).set(
                replica, change.reference, key.identity, wanted, change.bundle or "", checks_label=checks_label
            )
        else:
            with self.use(PlannedTokens).open_step_token(step, results) as (replica, token):
                if checks_label:
                    self._check_label(replica, token, key, wanted)
                self._record_change(step)
                token.objects.change(key, wanted)
                if key.identity.object_class is ObjectClass.CERTIFICATE:
                    self.use(CertificateNotes).note_stored(replica, token)
        return {}

    def _check_label(self, replica: Replica, token: Token, key: Key, wanted: Mapping[str, bool | bytes]) -> None:
        """Raise Conflict if an unrelated object has got the new label since the plan was made."""
        identity = identity_after(key.identity, wanted)
        if holders := KeySearch.for_token(token).find_labels([identity.label]):
            present = _find_same_object(token, key) or key
            others = [holder for holder in holders if holder != present]
            if any(map(_is_certificate, (present, *others))):
                present, *others = (with_pair_hint(token, holder) for holder in (present, *others))
            self.use(LabelChecks).check(replica, [replace(present, identity=identity)], others)

    def _record_change(self, step: Step) -> None:
        """Write to the journal that a key is disabled, enabled or renamed.

        A later deletion or `enable` reads that. In the step's inputs, `why` is "disable", "enable" or empty, which
        gives the record `key-disabled`, `key-enabled` or none. `uses` are the key's uses before the change, and `place`
        is the token's cluster id, serial number or name; plans of earlier versions lack it.
        """
        key = key_of_inputs(step.inputs)
        wanted = attributes_of_inputs(step.inputs)
        change = ChangeInputs.of(step.inputs)
        token_field = {} if change.place is None else {"place": change.place}
        if change.reference:
            token_field["reference"] = change.reference
        if change.why:
            timestamp = self.clock.now().isoformat()
            uses = " ".join(change.uses)
            self.journal.append(f"key-{change.why}d", {**key_inputs(key), **token_field, "at": timestamp, "uses": uses})
        if identity_after(key.identity, wanted) != key.identity:
            self.journal.append("key-renamed", {**rename_record(key, wanted), **token_field})

    def _results_if_changed(self, step: Step, results: StepResults) -> StepResults | None:
        """Tell a resumed operation whether its change has happened: empty results if so, else None."""
        wanted = attributes_of_inputs(step.inputs)
        key = key_of_inputs(step.inputs)
        if key.reference:
            replica = self.use(PlannedTokens).replica(step.inputs, results.get("cluster_id"))
            return {} if self.use(ClusterAttributes).is_set(replica, key.reference, wanted) else None
        identity = identity_after(key.identity, wanted)
        changed_key = self._find_same(step, results, Key(identity=identity, key_type="", material=key.material))
        flags = {name: value for name, value in wanted.items() if isinstance(value, bool)}
        if changed_key and all((name in changed_key.attributes) is value for name, value in flags.items()):
            return {}
        return None

    def _find_same(self, step: Step, results: StepResults, key: Key) -> Key | None:
        """Return the object as the token lists it, or None."""
        with self.use(PlannedTokens).open_step_token(step, results) as (_, token):
            return _find_same_object(token, key)


def check_can_rename_to(replica: Replica, label: bytes) -> None:
    """Raise UsageError if cloudhsm-cli, which renames the keys of a cluster, cannot be given this label."""
    if replica.cluster_id:
        cli_label(label)


def _find_same_object(token: Token, key: Key) -> Key | None:
    """Return the token's object with the class, id, label and fingerprint of this key, or None."""
    identity = key.identity
    if not (identity.label or identity.key_id):
        return next(iter(KeySearch.for_token(token).find_again([key])), None)
    for candidate in token.objects.find({"label": identity.label, "id": identity.key_id}):
        if candidate.identity == identity and candidate.material == key.material:
            return candidate
    return None


def _is_certificate(key: Key) -> bool:
    return key.identity.object_class is ObjectClass.CERTIFICATE


def change_uses(step: Step, results: StepResults) -> Uses:
    """Return the resources that an attribute change needs: its token, and its approval bundle file."""
    uses = token_uses(step, results)
    if bundle := ChangeInputs.of(step.inputs).bundle:
        return replace(uses, files=(bundle,))
    return uses


def _other_keys(selected: Sequence[Key], keys: Sequence[Key]) -> list[Key]:
    """Return the objects that are not certificates, not selected, and not halves of a selected pair."""
    own_halves = {*selected, *other_halves(selected, keys)}
    return [key for key in keys if key not in own_halves and key.identity.object_class is not ObjectClass.CERTIFICATE]


def certificates_named_like(key: Key, keys: Sequence[Key]) -> list[Key]:
    """Return the certificates with a private key's label and id."""
    if key.identity.object_class is not ObjectClass.PRIVATE:
        return []
    identity = key.identity._replace(object_class=ObjectClass.CERTIFICATE)
    return [other for other in keys if other.identity == identity]


def _shared_keys_warning(reports: Sequence[ReportedKey | None]) -> str:
    """Return a warning about the users with whom keys that a plan deletes are shared."""
    shared_keys = [report for report in reports if report and report.shared]
    if not shared_keys:
        return ""
    users = sorted({user for report in shared_keys for user in report.shared})
    return (
        f"applications that log in as {printable(list_names(users))} lose {pluralize(len(shared_keys), 'shared key')}"
    )


def _kept_certificates_warning(selected: Sequence[Key], keys: Sequence[Key], uri: Callable[[Key], str]) -> str:
    """Return a warning about the certificates of private keys that a plan deletes."""
    certificates = [key for key in keys if _is_certificate(key)]
    of_deleted_keys = [certificate for key in selected for certificate in certificates_named_like(key, certificates)]
    kept = [certificate for certificate in of_deleted_keys if certificate not in selected]
    if not kept:
        return ""
    if len(kept) > 1:
        return f"the certificates of {len(kept)} of these keys are not deleted"
    delete = Command("key delete", uri(kept[0]), cluster=SAME_CLUSTER)
    return f"the certificate {kept[0].identity} is not deleted; to delete it, run: " + delete


def _unchanged_halves_warning(halves: Sequence[Key], state: str, command: Callable[[Key], str] | None = None) -> str:
    """Return a warning about the halves of pairs that a plan leaves as they are.

    `state` completes the sentence, such as "not deleted". `command` returns the command that changes a half too.
    """
    if not halves:
        return ""
    if len(halves) > 1:
        return f"the other halves of {len(halves)} pairs are {state}; --pair includes them"
    half = halves[0].identity
    warning = f"the {HALVES[half.object_class]} key {half} of this pair is {state}; --pair includes it"
    if command:
        warning += ", or run: " + command(halves[0])
    return warning


_IRREVERSIBLE_VALUES = {
    **dict.fromkeys(("sensitive", "wrap_with_trusted"), True),
    **dict.fromkeys(("extractable", "copyable", "modifiable"), False),
}
"""The attribute values that PKCS#11 does not allow to be changed back."""


def _deletion_impact(step: Step) -> Impact:
    impact = Impact.FINAL | Impact.DELETES
    if _BY_REFERENCE in step.inputs:
        impact |= Impact.THROUGH_CLI
    elif step.inputs.get("through_host"):
        impact |= Impact.THROUGH_LIBRARY
    return impact


def _change_impact(step: Step) -> Impact:
    wanted = attributes_of_inputs(step.inputs)
    impact = Impact.NONE
    if ChangeInputs.of(step.inputs).reference is not None:
        impact |= Impact.THROUGH_CLI
    if any(_IRREVERSIBLE_VALUES.get(name) is value for name, value in wanted.items()):
        impact |= Impact.FINAL
    return impact


def _finish_change(step: Step, plan: Plan) -> str:
    """Return how a change is finished after an outage. Under a new name, the same command would not find the key."""
    if attributes_of_inputs(step.inputs).keys().isdisjoint({"label", "id"}):
        return REPEAT
    return finish_by_sync_check(step, plan)


def _count_unwrappers(keys: Sequence[Key]) -> int:
    return sum("unwrap" in key.attributes for key in keys)


def _last_unwrapper_checks(key: Key, disabled: Disabled | None) -> Iterator[Precondition]:
    """Refuse to delete a key that can or could unwrap, given that no other key can."""
    fix = "first wrap those keys again with another key"
    if "unwrap" in key.attributes:
        why = "it is the only key here that can unwrap, so every key that it wrapped would be lost"
        raise Conflict(f"{key.identity} cannot be deleted", why, fix)
    if disabled and "unwrap" in disabled.uses:
        yield Precondition(
            what="another key can unwrap",
            problem=f"{key.identity} could unwrap until it was disabled, and no other key here can",
            holds=False,
            why="every key that it wrapped would be lost",
            fix=f"{fix}, or " + waive(LAST_UNWRAPPER_WAIVER, "add"),
            waiver=LAST_UNWRAPPER_WAIVER,
        )


def _trusted_key_advice(wanted: Mapping[str, bool | bytes]) -> str:
    """Say how to get a trusted wrapping key, if the change makes a key of a cluster need one."""
    if wanted.get("wrap_with_trusted") is not True:
        return ""
    return "if its wrapping key is not trusted yet, an admin marks it with: " + TRUST_WRAPPING_KEY


def _old_id_warning(wanted: Mapping[str, bool | bytes], selected: Sequence[Key], keys: Sequence[Key]) -> str:
    """Return a warning for the applications and certificates that use the id which a key loses."""
    old_id = selected[0].identity.key_id
    if not old_id or wanted.get("id", old_id) == old_id:
        return ""
    warning = f"applications that find the key by the id {old_id.hex()} stop working"
    # The first two fields of an identity are its class and its id.
    if any(key.identity[:2] == (ObjectClass.CERTIFICATE, old_id) for key in keys if key not in selected):
        warning += "; its certificate keeps that id, so import it again"
    return warning


def _lost_uses_warning(settings: Mapping[Key, Mapping[str, bool | bytes]]) -> str:
    """Return a warning about the operations that will stop working; unchanged values are ignored."""
    new_values = {
        name: value
        for key, values in settings.items()
        for name, value in values.items()
        if name in key.unknown or value != (name in key.attributes)
    }
    if stops := what_stops(new_values):
        return f"after this change, {stops}"
    return ""


def _as_text(wanted: Mapping[str, bool | bytes]) -> str:
    return ", ".join(f"{name} {value_as_text(name, value)}" for name, value in wanted.items())


def _count_or_name(keys: Sequence[Key]) -> str:
    """Name the keys for a title or message: "web", "both halves of web" or "3 keys"."""
    first, *others = group_pairs(keys)
    if others:
        return f"{len(keys)} keys"
    if first.public:
        return f"both halves of {first.key.title}"
    return first.key.title
