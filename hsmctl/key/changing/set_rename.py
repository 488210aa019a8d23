"""Plans `key set` and `key rename`."""

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.change.rules.plan import Plan
from hsmctl.connection import Service
from hsmctl.host.rules.cli_word import cli_label
from hsmctl.key.changing.attribute_step import AttributeSteps, change_step
from hsmctl.key.changing.foreign_certificates import ForeignCertificates
from hsmctl.key.changing.planning import (
    ChangePlanning,
    ChangeScope,
    ChooseKeys,
    count_or_name,
)
from hsmctl.key.creating.labels import LabelChecks, check_not_empty
from hsmctl.key.creating.shared_labels import SharedLabels
from hsmctl.key.finding.chain_warnings import renaming_warnings
from hsmctl.key.finding.stored_chains import find_chains
from hsmctl.key.rules.attribute_limits import differing_values
from hsmctl.key.rules.change_steps import (
    attributes_of_half,
    identity_after,
    plan_names,
    value_as_text,
    with_label_checks,
)
from hsmctl.key.rules.labels import ANOTHER_LABEL
from hsmctl.key.rules.left_behind import left_behind_warnings
from hsmctl.key.rules.lint_rules import TRUST_WRAPPING_KEY
from hsmctl.key.rules.lost_uses import what_stops
from hsmctl.token.key_search import KeySearch
from hsmctl.token.replicas import NoLibrary
from hsmctl.token.rules.hsm_types import CURRENT_TYPE, type_named
from hsmctl.token.rules.key import Key, ObjectClass, text
from hsmctl.token.rules.key_data import Template
from hsmctl.token.rules.key_pairs import other_halves
from hsmctl.token.rules.key_record import key_of_inputs
from hsmctl.token.rules.pkcs11_uri import exact_uris
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.whole_key import keys_left, private_keys, retired_certificates


class KeyAttributes(Service):
    """Gives keys and certificates new attributes, labels and ids."""

    def plan_set(
        self, scope: ChangeScope, choose: ChooseKeys, wanted: Mapping[str, bool | bytes], *, seconds: float
    ) -> Plan:
        """Plan to set the `wanted` attributes, label or id. Each half of a pair gets the attributes that it can have.

        A CloudHSM token without a cluster setting cannot use cloudhsm-cli, so it can only rename certificates. Any
        change but a new label is therefore refused there before the search, and a new label as soon as a selected
        object turns out to be a key.

        Without a PKCS#11 library cloudhsm-cli searches, as on a clone that is only set up for replication.

        Raises Conflict if no object matches, several do, or the id is taken. Raises UsageError if the token cannot make
        the change, or cloudhsm-cli cannot be given the label.

        Args:
            wanted: The new values by attribute name: bytes for `label` and `id`, and booleans for the others, such as
                `{"label": b"web", "sign": False}`.
        """
        if wanted.keys() != {"label"}:  # CloudHSM's library does rename certificates
            self.use(AttributeSteps).check_changeable(scope)
        namesake_searches: list[Template] = [
            {name_for: wanted[name_for]} for name_for in ("label", "id") if name_for in wanted
        ]

        def find_more(search: KeySearch) -> None:
            if "label" in wanted:
                find_chains(search, scope.names)
            elif "id" in wanted:
                search.find_loose_certificates()
            search.find_each(namesake_searches)

        select = partial(self.use(ChangePlanning).select_keys, find_more=find_more)
        try:
            found = select(scope, choose, seconds)
        except NoLibrary:
            user = self.connection.logins.get(scope.replicas[0]).user.lower()
            scope = replace(scope, replicas=(Replica.through_cli(scope.replicas[0].cluster_id, user),))
            found = select(scope, choose, seconds)
        found, certificate_warnings = self.use(ForeignCertificates).spare(found, scope.names, seconds)
        replica, token, keys, selected = found
        if any(key.identity.object_class is not ObjectClass.CERTIFICATE for key in selected):
            self.use(AttributeSteps).check_changeable(scope)
        if isinstance(key_id := wanted.get("id"), bytes):
            self._check_new_id(scope, key_id, selected, keys)
        if "extractable" in differing_values(selected[0], wanted) and self._has_fixed_attributes(scope):
            why = f"only {CURRENT_TYPE.name} clusters can change extractable"
            raise Conflict(f"cannot change {count_or_name(selected)}", why, "leave it out, or create a new key")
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
        warnings: tuple[str, ...] = (
            _lost_uses_warning(values_by_key),
            _trusted_key_advice(wanted) if replica.cluster_id else "",
            _old_id_warning(wanted, selected),
            *_unchanged_parts_warnings(wanted, selected, keys),
            *certificate_warnings,
        )
        if isinstance(label := wanted.get("label"), bytes):
            warnings += (*_alias_warnings(selected, keys, label), *renaming_warnings(selected, keys, label))
            if not all(key.is_certificate for key in changed):
                check_can_rename_to(replica, label)
        plan = self.use(AttributeSteps).plan(
            f"change {count_or_name(changed)}", scope, replica, changed, steps, *warnings
        )
        plan = replace(plan, is_redundant=self._has_values(replica, values_by_key, seconds))
        if "label" not in wanted or not all(check.met for check in plan.preconditions):
            return plan
        plan = replace(plan, steps=with_label_checks(plan.steps, allow_duplicate=scope.allow_duplicate))
        if scope.allow_duplicate:
            return plan
        label_checks = self.use(LabelChecks).for_renaming(replica, changed, wanted, keys)
        return replace(plan, preconditions=(*label_checks, *plan.preconditions))

    def plan_rename(self, scope: ChangeScope, choose: ChooseKeys, label: bytes, *, seconds: float) -> Plan:
        """Plan a new label, which must also be free for the users that the key is shared with."""
        check_not_empty(label, allow_duplicate=scope.allow_duplicate)
        plan = self.plan_set(scope, choose, {"label": label}, seconds=seconds)
        if scope.allow_duplicate or not all(check.met for check in plan.preconditions):
            return plan
        replica = scope.replicas[0]
        keys = [key_of_inputs(step.inputs) for step in plan.steps]
        reports = [report for report in self.use(ChangePlanning).reports(replica, keys, seconds) if report]
        new_labels_by_user = {user: [text(label)] for report in reports for user in report.shared}
        own_references = [report.reference for report in reports]
        failures, unchecked_user_warnings = self.use(SharedLabels).clashes(
            replica.cluster_id, new_labels_by_user, ANOTHER_LABEL, own_references
        )
        return replace(
            plan, preconditions=(*plan.preconditions, *failures), warnings=(*plan.warnings, *unchecked_user_warnings)
        )

    def _has_values(
        self, replica: Replica, values_by_key: Mapping[Key, Mapping[str, bool | bytes]], seconds: float
    ) -> bool:
        """Return whether the keys have these values already, and no HSM is known to disagree."""
        for key, values in values_by_key.items():
            flags = {name: value for name, value in values.items() if isinstance(value, bool)}
            has_flags = all(name not in key.unknown and (name in key.attributes) == flags[name] for name in flags)
            if not has_flags or identity_after(key.identity, values) != key.identity:
                return False
        return all(
            report and not report.differing
            for report in self.use(ChangePlanning).reports(replica, [*values_by_key], seconds)
        )

    def _has_fixed_attributes(self, scope: ChangeScope) -> bool:
        if not scope.cluster_id:
            return False
        return not type_named(self.account.cluster(scope.cluster_id).hsm_type).changes_id_and_extractable

    def _check_new_id(self, scope: ChangeScope, key_id: bytes, selected: Sequence[Key], keys: Sequence[Key]) -> None:
        """Refuse an id if the cluster cannot change ids, or if an unrelated key already has it."""
        what = f"cannot set the id of {count_or_name(selected)}"
        if self._has_fixed_attributes(scope):
            fix = "create a new key, and give it the id with --id"
            raise UsageError(what, f"only {CURRENT_TYPE.name} clusters can change an id", fix)
        if selected[0].identity.object_class is ObjectClass.CERTIFICATE:  # it is meant to have its key's id
            return
        for key in _other_keys(selected, keys):
            if key.identity.key_id == key_id:
                raise Conflict(what, f"{key.identity.object_class} {key.identity} has this id", "choose another")


def check_can_rename_to(replica: Replica, label: bytes) -> None:
    """Raise UsageError if cloudhsm-cli, which renames the keys of a cluster, cannot be given this label."""
    if replica.cluster_id:
        cli_label(label)


def _other_keys(selected: Sequence[Key], keys: Sequence[Key]) -> list[Key]:
    """Return the objects that are not certificates, not selected, and not halves of a selected pair."""
    own_halves = {*selected, *other_halves(selected, keys)}
    return [key for key in keys if key not in own_halves and key.identity.object_class is not ObjectClass.CERTIFICATE]


def _trusted_key_advice(wanted: Mapping[str, bool | bytes]) -> str:
    """Say how to get a trusted wrapping key, if the change makes a key of a cluster need one."""
    if wanted.get("wrap_with_trusted") is not True:
        return ""
    return "if its wrapping key is not trusted yet, an admin marks it with: " + TRUST_WRAPPING_KEY


def _unchanged_parts_warnings(
    wanted: Mapping[str, bool | bytes], selected: Sequence[Key], keys: Sequence[Key]
) -> Iterator[str]:
    """Name the parts of the key that keep a value which the selected ones lose."""
    uri_for = exact_uris(keys)
    changes = {uri_for(part): differing_values(part, attributes_of_half(part, wanted)) for part in keys}
    old_labels = {key.identity.label for key in selected}

    def matters(part: Key) -> bool:
        # A certificate and its key may have different labels on purpose.
        if "label" in wanted and part.is_certificate:
            return not old_labels.isdisjoint((part.identity.label, b""))
        return bool(changes[uri_for(part)])

    def command(uri: str) -> str:
        if "label" in wanted:
            return Command("key rename", uri, value_as_text("label", wanted["label"]), cluster=SAME_CLUSTER)
        words = (f"{name}={value_as_text(name, value)}" for name, value in changes[uri].items())
        return Command("key set", uri, *words, cluster=SAME_CLUSTER)

    parts = retired_certificates(selected, keys)
    if "label" not in wanted:  # a certificate is renamed to make room for the next one, and its key stays in use
        parts += keys_left(selected, keys)
    return left_behind_warnings(selected, keys, "not changed", command, matters, parts)


def _alias_warnings(selected: Sequence[Key], keys: Sequence[Key], label: bytes) -> Iterator[str]:
    """Warn if a key of keytool loses its alias, or keeps an id that keytool would derive from the old alias again."""
    for whole in private_keys(keys):
        key_id = whole.key.identity.key_id
        kept_labels = {alias.identity.label if alias not in selected else label for alias in whole.aliases}
        if whole.key in selected:
            if kept_labels - {label}:
                yield f"once the key has a label, hsmctl no longer finds it by the alias {whole.name}; Java still does"
        elif key_id not in kept_labels and any(alias.identity.label == key_id for alias in whole.aliases):
            # It differs for each key, and a dry run prints the same one.
            new_id = hashlib.sha256(key_id + whole.aliases[0].der).hexdigest()[:16]
            options = {"--pair": bool(whole.public)}
            yield (
                f"the key keeps the id {key_id.hex()}, which keytool would also give a new key {text(key_id)}; Java "
                "could then use neither. Give it another id: "
                + Command("key set", text(label), f"id={new_id}", cluster=SAME_CLUSTER, options=options)
            )


def _old_id_warning(wanted: Mapping[str, bool | bytes], selected: Sequence[Key]) -> str:
    old_id = selected[0].identity.key_id
    if not old_id or wanted.get("id", old_id) == old_id:
        return ""
    return f"applications that find the key by the id {old_id.hex()} stop working"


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
