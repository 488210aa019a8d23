"""Plans and runs `key delete`.

A key that is named by its key-reference, and has no label that identifies it, is deleted with cloudhsm-cli.
"""

import logging
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import override

from hsmctl.base.command import SAME_CLUSTER, Command, waive
from hsmctl.base.errors import Conflict, HsmctlError, Interrupted, after_change
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import list_names, pluralize, printable
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.action import Action
from hsmctl.change.rules.impact import Impact, finish_by_sync_check
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import PLAN_AGAIN, Effect, Plan, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.connection import Service
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.changing.foreign_certificates import ForeignCertificates
from hsmctl.key.changing.planning import (
    ChangePlanning,
    ChangeScope,
    ChooseKeys,
    count_or_name,
)
from hsmctl.key.finding.chain_warnings import chain_checks, deletion_warnings
from hsmctl.key.finding.cli_reports import ClusterKeys, is_same_key, report_by_reference
from hsmctl.key.finding.stored_chains import find_chains
from hsmctl.key.linter import KeyLinter
from hsmctl.key.planned_tokens import PlannedTokens, token_uses
from hsmctl.key.rules.attribute_limits import as_on_every_hsm, differing_values
from hsmctl.key.rules.change_steps import (
    DISABLE_INSTEAD,
    DISABLING_RECORDS,
    QUARANTINE,
    ChangedToken,
    Disabled,
    KeyAction,
    disabled_keys,
    kind_of,
    plan_names,
    search_inputs,
)
from hsmctl.key.rules.kms_keys import IMPORT_RECORD, import_warnings
from hsmctl.key.rules.left_behind import left_behind_warnings
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.key.rules.lost_uses import reads_stored_data, stored_data_warning
from hsmctl.key.rules.restorable import backup_warnings
from hsmctl.key.rules.share_checks import owner_checks
from hsmctl.key.rules.wrap_options import LAST_UNWRAPPER_WAIVER
from hsmctl.state.remember import remember_deletion
from hsmctl.state.rules.observation import StoredFinding
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch, find_same_object
from hsmctl.token.rules.key import Key, ObjectClass, text
from hsmctl.token.rules.key_name import unique_label
from hsmctl.token.rules.key_purpose import HALVES, USES
from hsmctl.token.rules.key_record import deletion_record, key_inputs, key_of_inputs
from hsmctl.token.rules.pkcs11_uri import exact_uris, fingerprints_for_uris
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.whole_key import retired_certificates
from hsmctl.token.token_opener import permanent_identity

_logger = logging.getLogger(__name__)


class KeyDeletion(Service):
    """Deletes keys and certificates."""

    def plan_delete(self, scope: ChangeScope, choose: ChooseKeys, *, waiver_reason: str, seconds: float) -> Plan:
        """Plan to delete objects, with one step for each.

        Raises Conflict if no key was chosen, or one is the only key that can unwrap.

        Args:
            waiver_reason: The operator's reason for deleting keys that have not been disabled for a week; it may be
                empty.
        """

        def find_more(search: KeySearch) -> None:
            find_chains(search, scope.names)
            self.find_other_unwrapper(search)

        found = self.use(ChangePlanning).select_keys(scope, choose, seconds, find_more)
        found, certificate_warnings = self.use(ForeignCertificates).spare(found, scope.names, seconds)
        replica, token, keys, selected = found
        deletion_checks = list(self.deletion_checks(selected, keys, token.identity, waiver_reason))
        name_for = plan_names(keys)
        sole_copies = self._sole_copies(scope, replica, selected, seconds)
        cli_references = {name.reference for name in scope.names if name.twin or not name.uri.label} - {""}
        reports = self.use(ChangePlanning).reports(replica, selected, seconds)
        through_host = bool(reports and replica.is_implied)
        steps = tuple(
            DeleteKey(by_reference=key.reference in cli_references, through_host=through_host).step_for(
                key, token, name_for(key), replica.name if key in sole_copies else ""
            )
            for key in selected
        )
        preconditions = list(owner_checks(reports, self.connection.logins.get(replica).user.lower()))
        halves = [key for key in selected if key.identity.object_class in HALVES]
        if replica.cluster_id:
            halves = [as_on_every_hsm(key, report) for key, report in zip(halves, reports, strict=False) if report]
        uri_for = exact_uris(keys)
        preconditions += (
            _not_destroyable(key, key.reference or uri_for(key))
            for key in halves
            if differing_values(key, {"destroyable": True})
        )
        preconditions += (*chain_checks(selected, keys, self.clock.now()), *deletion_checks)
        summary = self.journal.summary()
        delete = partial(Command, "key delete", cluster=SAME_CLUSTER)
        disabling_record = disabled_keys(summary.records_of(*DISABLING_RECORDS), token.identity)
        earlier_uses = {key: record.uses for key in selected if (record := disabling_record(key))}
        warnings = (
            stored_data_warning([key for key in selected if reads_stored_data(key, earlier_uses.get(key, ()))]),
            *self._backup_warnings(scope, keys, selected),
            *import_warnings(summary.records_of(IMPORT_RECORD), selected),
            *left_behind_warnings(selected, keys, "not deleted", delete, parts=retired_certificates(selected, keys)),
            *deletion_warnings(selected, keys),
            *certificate_warnings,
            _shared_keys_warning(reports),
        )
        return self.use(ChangePlanning).make_plan(
            f"delete {count_or_name(selected)}", scope, replica, steps, tuple(preconditions), warnings
        )

    def deletion_checks(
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

    def find_other_unwrapper(self, search: KeySearch) -> None:
        """Extend a search that has found a key which can or could unwrap, to learn whether it is the only such key."""
        records = self.journal.summary().records_of("key-disabled")
        has_disabled_one = any("unwrap" in record["uses"].split() for record in records)
        if has_disabled_one or any("unwrap" in key.attributes for key in search.keys):
            search.find_one_more("unwrap")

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

        Args:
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


@dataclass(frozen=True, kw_only=True)
class DeleteKey(Action[KeyDeletion]):
    """Destroys one object. The object and its token add inputs."""

    action = KeyAction.DELETE_KEY
    effect = Effect.DESTROY

    by_reference: bool = False
    """Whether cloudhsm-cli deletes the key."""
    through_host: bool = False
    """Whether the library, if it deletes the key, runs on a client host."""

    def step_for(self, key: Key, token: ChangedToken, name: str, only_on: str) -> Step:
        """Return the step for this object.

        Args:
            only_on: The token or HSM to name in the step because it has the only copy; empty otherwise.
        """
        where = f" on {only_on}" if only_on else ""
        return replace(
            self.step(f"delete {key.identity.object_class} {name}{where}"),
            inputs={**key_inputs(key), **token.inputs, **search_inputs(key), **self.stored()},
            group=f"delete {kind_of(key)}{where}",
            key_label=key.title,
        )

    @property
    @override
    def impact(self) -> Impact:
        impact = Impact.FINAL | Impact.DELETES
        if self.by_reference:
            impact |= Impact.THROUGH_CLI
        elif self.through_host:
            impact |= Impact.THROUGH_LIBRARY
        return impact

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        cli_steps = [step for step in steps if DeleteKey.of(step.inputs).by_reference]
        with self.service.use(PlannedTokens).open_step_token(self.planned, operation.found) as (replica, token):
            search = KeySearch.for_token(token)
            namesakes = search.find_again([key_of_inputs(step.inputs) for step in steps])
            self.service.find_other_unwrapper(search)
            token_identity = permanent_identity(replica, token)
        library_keys = (key_of_inputs(step.inputs) for step in steps if not DeleteKey.of(step.inputs).by_reference)
        planned = {(key.identity, key.material) for key in library_keys}
        selected = [key for key in namesakes if (key.identity, key.material) in planned]
        if cli_steps:
            cli_keys = [key_of_inputs(step.inputs) for step in cli_steps]
            reports = zip(
                cli_keys, self.service.use(ClusterKeys).reports(replica, cli_keys, seconds_left()), strict=True
            )
            selected += (replace(key, attributes=as_key(report).attributes) for key, report in reports if report)
        return self.service.deletion_checks(selected, search.keys, token_identity, waiver_reason="")

    @override
    def uses(self, results: StepResults) -> Uses:
        return token_uses(self.planned, results)

    @override
    def to_finish(self, plan: Plan) -> str:
        return finish_by_sync_check(plan)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        key = key_of_inputs(self.planned.inputs)
        yield f"deleting {key.title}"
        accepted = f"the token accepted the deletion of {key.title}"
        if self.by_reference:
            replica = self.service.use(PlannedTokens).replica(self.planned.inputs, results.get("cluster_id"))
            with self.service.use(ClusterKeys).session(replica, seconds_left()) as (_, session):
                if not is_same_key(report_by_reference(session, key.reference), key):
                    why = f"since the plan was made, {key.reference} has been renamed or replaced"
                    raise Conflict(f"cannot delete {key.title}", why, PLAN_AGAIN)
                session.delete_key(key.reference)
                with after_change(accepted):
                    remains = bool(session.keys({"key-reference": key.reference})[0])
        else:
            with self.service.use(PlannedTokens).open_step_token(self.planned, results) as (replica, token):
                token.objects.destroy(key)
                with after_change(accepted):
                    remains = bool(find_same_object(token, key))
                if key.identity.object_class is ObjectClass.CERTIFICATE:
                    self.service.use(CertificateNotes).note_stored(replica, token, deleted=key)
        if remains:
            raise Conflict(
                f"{key.title} was not deleted",
                "the token accepted the deletion, but still lists it",
                "see who owns it: " + Command("key list", cluster=SAME_CLUSTER, options={"--sharing": True}),
            )
        self._record_deletion(replica)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Also record a deletion that has happened, because the interruption may have come before its record."""
        key = key_of_inputs(self.planned.inputs)
        replica = self.service.use(PlannedTokens).replica(self.planned.inputs, results.get("cluster_id"))
        if self.by_reference:
            remains = any(self.service.use(ClusterKeys).reports(replica, [key], seconds_left()))
        else:
            remains = bool(self.service.use(ChangePlanning).find_same(self.planned, results, key))
        if remains:
            return None
        self._record_deletion(replica)
        return {}

    def _record_deletion(self, replica: Replica) -> None:
        """Write to the journal, and to the history of the replica's cluster, that the step's object is deleted."""
        key = key_of_inputs(self.planned.inputs)
        self.service.journal.append("key-deleted", deletion_record(key, replica))

        # Picks the stored findings of sync checks that are about this key, which are marked as deleted by hsmctl.
        def is_deleted(finding: StoredFinding) -> bool:
            if finding.key is None or finding.key.object_class not in ("", key.identity.object_class):
                return False
            if key.reference and finding.key.reference:
                return finding.key.reference == key.reference
            return finding.key.label == text(key.identity.label)

        if cluster_id := replica.known_cluster_id:
            remember_deletion(self.service.connection.history, cluster_id, self.service.clock.now(), is_deleted)


def _shared_keys_warning(reports: Sequence[ReportedKey | None]) -> str:
    """Return a warning about the users with whom keys that a plan deletes are shared."""
    shared_keys = [report for report in reports if report and report.shared]
    if not shared_keys:
        return ""
    users = sorted({user for report in shared_keys for user in report.shared})
    return (
        f"applications that log in as {printable(list_names(users))} lose {pluralize(len(shared_keys), 'shared key')}"
    )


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


def _not_destroyable(key: Key, name: str) -> Precondition:
    return Precondition(
        what=f"{key.title} can be deleted",
        problem=f"cannot delete {key.identity.object_class} {key.title}",
        holds=False,
        why="it is not destroyable",
        fix="if the token allows that, first run: "
        + Command("key set", name, "destroyable=true", cluster=SAME_CLUSTER),
        group="not destroyable",
        key_label=key.title,
    )
