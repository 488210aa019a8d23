"""The UI's forms that change the selected keys: set attributes, share, rotate, disable, enable and delete.

If the keys were typed instead of selected, the command's generated default form is used.
"""

from dataclasses import replace

from hsmctl.app.form_fields import Field, FieldValues, Form, Layout, Pick, first
from hsmctl.screens.forms.generated import generated_layout
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.key_fields import (
    chosen_key,
    chosen_rows,
    field_for_new_label,
    listed_labels,
    with_remaining_fields,
)
from hsmctl.token.rules.key_purpose import POSSIBLE_USES, possible_uses

_OLD_KEY = (
    Pick("keep", "Keep it", "it still works, under its label"),
    Pick("disable", "Disable it", "until you enable it again"),
    Pick("rename", "Rename it", "the new key takes its label"),
)


def set_attributes(situation: FormSituation) -> Layout:
    """Offer to turn each use of the key on or off. Other attributes can be typed.

    `extractable` is offered only as false, because PKCS#11 does not let it become true again. `trusted` is offered only
    for a key that can wrap, because it allows wrapping the keys that demand a trusted one.
    """
    form = situation.form
    key = chosen_key(situation)
    if key is None or key.identity.object_class not in POSSIBLE_USES:
        return generated_layout(situation)
    uses = possible_uses(key.key_type, key.identity.object_class)
    changes = [f"{name}=false" for name in (*uses, "extractable") if name in key.attributes]
    changes += [f"{use}=true" for use in uses if use not in key.attributes]
    if "wrap" in key.attributes:
        changes.append("trusted=false" if "trusted" in key.attributes else "trusted=true")
    attributes = replace(form["attributes"], picks=tuple(map(Pick, changes)), takes_new=True)
    pair = replace(form["pair"], hidden=len(chosen_rows(situation)[0].halves) == 1)
    fields = with_remaining_fields(situation, attributes, pair)
    return lambda _: replace(form, fields=fields)


def share_keys(situation: FormSituation) -> Layout:
    """Ask only for the users that get or lose the chosen keys."""
    if not chosen_rows(situation):
        return generated_layout(situation)
    fields = with_remaining_fields(
        situation, replace(situation.form["users"], label="Users", help="Names of crypto users.")
    )
    return lambda _: replace(situation.form, fields=fields)


def rotate_key(situation: FormSituation) -> Layout:
    """Ask what becomes of the old key, and for the one label that this needs.

    If one of the options behind that choice was typed, the choice could contradict it, so the default form is used.
    """
    form = situation.form
    key = chosen_key(situation)
    if key is None or {"label", "rename_old", "disable_old"} & situation.typed.keys():
        return generated_layout(situation)
    taken_labels = listed_labels(situation)
    label = str(key.identity)

    def layout(values: FieldValues) -> Form:
        old_key_choice = first(values, "old_key")
        new_label_field = field_for_new_label(form["label"], label, taken_labels, values)
        old_label_field = field_for_new_label(form["rename_old"], f"{label}-old", taken_labels, values)
        fields = with_remaining_fields(
            situation,
            Field(name="old_key", label="Old key").as_choice(_OLD_KEY),
            replace(new_label_field, label="New key's label", hidden=old_key_choice == "rename"),
            replace(old_label_field, label="Old key's label", hidden=old_key_choice != "rename"),
            replace(form["disable_old"], hidden=True),
        )
        fixed: FieldValues = {}
        if old_key_choice == "disable":
            fixed = {"disable_old": ("yes",)}
        introduction = "Creates a key of the same type, size and uses. The old key is not deleted."
        return replace(form, help=introduction, fields=fields, fixed=fixed)

    return layout


def change_whole_keys(situation: FormSituation) -> Layout:
    """Ask nothing: the screen has chosen both halves of each pair, and the plan asks for a reason if it needs one."""
    if not chosen_rows(situation):
        return generated_layout(situation)
    fields = with_remaining_fields(situation, replace(situation.form["pair"], hidden=True))
    return lambda _: replace(situation.form, fields=fields)
