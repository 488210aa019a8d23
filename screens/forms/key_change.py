"""The forms that take keys out of use and back: rotate, disable, enable and delete."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.screens.forms.generated import generated
from hsmctl.screens.forms.job import Situation
from hsmctl.screens.forms.key_fields import chosen_key, chosen_rows, listed_labels, new_label, with_the_rest

from hsmctl.app.form_fields import Field, FieldValues, Form, Layout, Pick, first
from hsmctl.base.text_format import counted

_OLD_KEY = (
    Pick("keep", "Keep it", "it still works, under its label"),
    Pick("disable", "Disable it", "until you enable it again"),
    Pick("rename", "Rename it", "the new key takes its label"),
)


def rotate_key(situation: Situation) -> Layout:
    """Ask what becomes of the old key, and for the one label that this needs."""
    form = situation.form
    key = chosen_key(situation)
    if key is None or {"label", "rename_old", "disable_old"} & situation.typed.keys():
        return generated(situation)
    taken = listed_labels(situation)
    label = str(key.identity)

    def layout(values: FieldValues) -> Form:
        old_key = first(values, "old_key")
        new = new_label(form["label"], label, taken, values)
        old = new_label(form["rename_old"], f"{label}-old", taken, values)
        fields = with_the_rest(
            situation,
            Field(name="old_key", label="Old key").choosing(_OLD_KEY),
            replace(new, label="New key's label", hidden=old_key == "rename"),
            replace(old, label="Old key's label", hidden=old_key != "rename"),
            replace(form["disable_old"], hidden=True),
        )
        fixed: FieldValues = {}
        if old_key == "disable":
            fixed = {"disable_old": ("yes",)}
        about = "Creates a key of the same type, size and uses. The old key is not deleted."
        return replace(form, help=about, fields=fields, fixed=fixed)

    return layout


def disable_or_enable_keys(situation: Situation) -> Layout:
    """The screen has chosen both halves of each pair, so that is not asked."""
    if not chosen_rows(situation):
        return generated(situation)
    fields = with_the_rest(situation, replace(situation.form["pair"], hidden=True))
    return lambda _: replace(situation.form, fields=fields)


def delete_keys(situation: Situation) -> Layout:
    """Count what goes. The screen has chosen both halves of each pair, so that is not asked."""
    form = situation.form
    rows = chosen_rows(situation)
    if not rows:
        return generated(situation)
    certificates = sum(row.kind == "certificate" for row in rows)
    counts = {"key": len(rows) - certificates, "certificate": certificates}
    note = "Deletes " + " and ".join(counted(count, noun) for noun, count in counts.items() if count)
    objects = sum(len(row.halves) for row in rows)
    if objects > len(rows):
        note += f" ({objects} objects in all)"
    reason_help = "Needed unless disabled for 7 days; it is logged."
    reason = replace(form["now"], label="Reason", help=reason_help, rare=False)
    fields = with_the_rest(situation, reason, replace(form["pair"], hidden=True))
    about = "Deletes keys permanently."
    return lambda _: replace(form, help=about, fields=fields, note=f"{note}. A plan comes first.")
