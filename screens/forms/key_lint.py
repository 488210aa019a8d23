"""Warns in a form, before the key exists, that the Keys screen will flag the resulting key.

After every key press it builds a `Key` as the form's values would create or change it, and applies the rules of `hsmctl
key lint`. For each broken rule, a remark appears below the field that causes it.
"""

from contextlib import suppress
from dataclasses import replace

from hsmctl.app.form_fields import FieldValues, Form, Layout, first
from hsmctl.base.errors import UsageError
from hsmctl.base.marks import Mark
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL
from hsmctl.key.rules.attribute_checks import RULE_CHECKS, ca_origin_check
from hsmctl.key.rules.ca_keys import find_ca_keys
from hsmctl.key.rules.lint_rules import Broken
from hsmctl.key.rules.sharing import FEW, sharing_check
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.key_fields import chosen_rows
from hsmctl.screens.state.content.key_rows import KeyGroupRow
from hsmctl.token.rules.key import PAIRED, Identity, Key, KeyKind, ObjectClass
from hsmctl.token.rules.key_purpose import HALVES, PURPOSE_WORDS, attributes_for, parse_attributes

_VERBS = frozenset(("key", verb) for verb in ("generate", "import", "unwrap", "derive", "set", "share"))
_ATTRIBUTE_FIELDS = ("attribute_settings", "attributes")
_USER_FIELDS = ("share_with", "users")
_CAUSES = {
    "KY-01": ("extractable", *_ATTRIBUTE_FIELDS),
    "KY-02": ("extractable", "label"),
    "KY-05": ("size", "bits"),
    "KY-06": _ATTRIBUTE_FIELDS,
    "KY-09": (*_USER_FIELDS, "label"),
}
"""By lint rule, the fields that can break it; the first that has a value gets the remark. The rules are: extractable
(KY-01), may have a copy (KY-02), weak algorithm (KY-05), more than one use (KY-06), and shared too widely (KY-09)."""


def with_lint_remarks(layout: Layout, situation: FormSituation) -> Layout:
    """Add the remarks to a form that creates, changes or shares a key; other layouts are returned unchanged.

    A field has room for one remark, so the rules are applied in reverse, and the first broken rule wins. The remark's
    "w" is the key that accepts a finding on the Keys screen.
    """
    if situation.form.path not in _VERBS:
        return layout

    def layout_with_remarks(values: FieldValues) -> Form:
        form = layout(values)
        entered_values = {field.name: values[field.name] for field in form.shown if first(values, field.name)}
        fields = {field.name: field for field in form.fields}
        with suppress(UsageError):  # the command says what is wrong with the values
            for rule_id, broken in reversed(_broken_rules(situation, entered_values)):
                if name := next((name for name in _CAUSES[rule_id] if name in entered_values), ""):
                    warning = f"Keys will warn that it {broken.saw}; w accepts that"
                    fields[name] = replace(fields[name], remark=(Mark.ATTENTION, warning))
        return replace(form, fields=tuple(fields.values()))

    return layout_with_remarks


def _broken_rules(situation: FormSituation, values: FieldValues) -> list[tuple[str, Broken]]:
    """Return the id and the result of each lint rule that the resulting key would break.

    The rule on sharing applies only in a cluster, and reads cloudhsm-cli's report on the key. For a new key that report
    is made up, with a quorum of 2 if the form sets any.
    """
    words = (word for name in _ATTRIBUTE_FIELDS for word in values.get(name, ()))
    attributes = parse_attributes(word for word in words if word)
    quorum = 2 if {"use_quorum", "manage_quorum"} & values.keys() else 0
    report = ReportedKey(reference="", use_quorum=quorum)
    if "label" in values:
        key = _new_key(values, attributes, is_generated=situation.form.path[-1] == "generate")
    elif rows := chosen_rows(situation):
        flags = dict.fromkeys(rows[0].key.attributes, True) | attributes
        key = replace(rows[0].key, attributes=frozenset(filter(flags.get, flags)))
        report = rows[0].reports[0] or replace(report, use_quorum=None)
    else:
        return []
    checks = {rule_id: check for rule_id, check in RULE_CHECKS.items() if rule_id in _CAUSES}
    certificates = [row.key for row in situation.rows if isinstance(row, KeyGroupRow) and row.key.is_certificate]
    ca_keys = find_ca_keys([key, *certificates])
    checks["KY-02"] = ca_origin_check(ca_keys)
    if situation.cluster:
        users = {user: FULL for name in _USER_FIELDS for user in values.get(name, ())}
        checks["KY-09"] = sharing_check(
            {key.identity: [replace(report, shared={**report.shared, **users})]}, FEW, (), ca_keys
        )
    results = (
        (rule_id, check.result_of(key))
        for rule_id, check in sorted(checks.items())
        if key.identity.object_class in check.classes
    )
    return [(rule_id, result) for rule_id, result in results if isinstance(result, Broken)]


def _new_key(values: FieldValues, attributes: dict[str, bool], *, is_generated: bool) -> Key:
    """Return the secret or private key that these values would create.

    Without a known type, as for an import, the result is an approximation, since the file may hold any object: a secret
    key without a label.

    Only a generated key is `local` and `always_sensitive`, and only that can be `never_extractable`, as in PKCS#11.

    Args:
        attributes: The flags that were typed, by name.
    """
    kind = first(values, "kind")
    object_class = ObjectClass.PRIVATE if kind in PAIRED else ObjectClass.SECRET
    label = b""
    if kind in tuple(KeyKind):
        # The flags that this type and purpose give to each half of the key, with the typed ones applied.
        halves = attributes_for(KeyKind(kind), PURPOSE_WORDS.get(first(values, "purpose")), attributes)
        attributes = halves[HALVES[object_class]]
        label = first(values, "label").encode(errors="surrogateescape")
    flags = {"extractable": "extractable" in values, **attributes}
    flags |= dict.fromkeys(("local", "always_sensitive"), is_generated)
    flags["never_extractable"] = is_generated and not flags["extractable"]
    size = first(values, "size") or first(values, "bits")
    return Key(
        identity=Identity(object_class, b"", label),
        key_type="MONTGOMERY" if kind == KeyKind.X25519 else kind.upper(),
        bits=int(size) if size.isdecimal() else None,
        curve=size,
        attributes=frozenset(filter(flags.get, flags)),
    )
