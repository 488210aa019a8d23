"""The form of a command that has none of its own: all that the screen has not filled in, the required first."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.screens.forms.dependent_fields import fitted
from hsmctl.screens.forms.job import Situation
from hsmctl.screens.state.command import ArgumentKind

from hsmctl.app.form_choices import narrow_choices
from hsmctl.app.form_fields import Field, FieldValues, Form, Layout, first
from hsmctl.base.marks import Mark

_NEW_LABELS = frozenset(("key", verb) for verb in ("generate", "import", "unwrap", "derive", "rename"))


def generated(situation: Situation) -> Layout:
    """Return the layout."""
    context = situation.connection.context

    def layout(values: FieldValues) -> Form:
        fitting = narrow_choices(situation.form, values, situation.cluster, lab=context.conveniences.hsms_are_tokens)
        asked = [fitted(situation, field, values) for field in fitting.fields if field.name not in situation.filled]
        fields = [_with_label_remark(situation, field, values) for field in sorted(asked, key=_required_first)]
        return replace(fitting, fields=tuple(fields))

    return layout


def _with_label_remark(situation: Situation, field: Field, values: FieldValues) -> Field:
    """Say whether a listed key has the label that a new one is to get."""
    taken = situation.listed.get(ArgumentKind.KEY)
    label = first(values, "label")
    if field.name != "label" or situation.form.path not in _NEW_LABELS or not (label and taken):
        return field
    if label in taken:
        return replace(field, remark=(Mark.ATTENTION, "A key with this label exists"))
    return replace(field, remark=(Mark.REPORTED, "No listed key has this label"))


def _required_first(field: Field) -> int:
    """Order the fields: required texts, required choices, then the optional ones."""
    if not field.required:
        return 2
    if field.choices:
        return 1
    return 0
