"""The default form, for a shell command that has no form of its own in `registry.py`.

It has a field for each parameter that the screen has not filled in, with the required ones first. Choices are narrowed
to those that fit the other values, and fields without effect are hidden.
"""

from dataclasses import replace

from hsmctl.app.form_choices import narrow_choices
from hsmctl.app.form_fields import Field, FieldValues, Form, Layout, first
from hsmctl.base.marks import Mark
from hsmctl.screens.forms.dependent_fields import hide_if_irrelevant
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.state.commands.command import ArgumentKind

_NEW_LABELS = frozenset(("key", verb) for verb in ("generate", "import", "unwrap", "derive", "rename"))
"""The commands whose field `label` is the new label of a key."""


def generated_layout(situation: FormSituation) -> Layout:
    """Return the function that builds the default form from the current values, by field name.

    `situation` holds the command's whole form, the cluster, the fields that the screen has `filled` in, and the names
    that it has `listed`. `hsms_are_tokens` is true only in the lab; here it says that the cluster is emulated.
    """
    context = situation.connection.context

    def layout(values: FieldValues) -> Form:
        narrowed_form = narrow_choices(
            situation.form, values, situation.cluster, lab=context.conveniences.hsms_are_tokens
        )
        fields_to_ask = [
            hide_if_irrelevant(situation, field, values)
            for field in narrowed_form.fields
            if field.name not in situation.filled
        ]
        fields = [_with_label_remark(situation, field, values) for field in sorted(fields_to_ask, key=_required_first)]
        return replace(narrowed_form, fields=tuple(fields))

    return layout


def _with_label_remark(situation: FormSituation, field: Field, values: FieldValues) -> Field:
    """Add a remark below a new label that says whether a listed key already has it.

    The remark does not block the form.
    """
    taken_labels = situation.listed.get(ArgumentKind.KEY)
    label = first(values, "label")
    if field.name != "label" or situation.form.path not in _NEW_LABELS or not (label and taken_labels):
        return field
    if label in taken_labels:
        return replace(field, remark=(Mark.ATTENTION, "A key with this label exists"))
    return replace(field, remark=(Mark.REPORTED, "No listed key has this label"))


def _required_first(field: Field) -> int:
    """Order the fields: required texts, required choices, then the optional ones."""
    if not field.required:
        return 2
    if field.choices:
        return 1
    return 0
