"""Turns a field for the place of a password into a choice: type the password, or store it.

In a shell, the place `prompt` means that the password is typed. No form shows that word.
"""

from dataclasses import replace

from hsmctl.app.form_fields import Field, FieldValues, Form, Layout, Pick, first
from hsmctl.password.rules.typed_place import TYPED
from hsmctl.screens.forms.job import FormSituation

PLACES = "secretsmanager:NAME, ssm:NAME, keyring:SERVICE/USER or file:PATH"
_STORE = Pick("store", "Store it in")
_TYPE = Pick("type", "Type it")
_EMPTY = "empty"
_ADMIN_PLACE = "secretsmanager:hsm/{cluster}/admin"
_SETS_ADMINS = (("cluster", "up"), ("cluster", "activate"))


def with_password_choice(form: Form, place: Field, values: FieldValues, *, help_text: str, if_empty: str = "") -> Form:
    """Return the form with a choice before the field `place`, which is shown only for a password that is stored.

    Args:
        place: Replaces the form's field of that name, and gives its label to the choice.
        help_text: The help of the choice.
        if_empty: The name of a first choice that leaves the place empty; without it, a place is required.
    """
    picks = [Pick(_EMPTY, if_empty), _STORE, _TYPE] if if_empty else [_STORE, _TYPE]
    choice = Field(name=f"{place.name} how", label=place.label, help=help_text, hidden=place.hidden, rare=place.rare)
    choice = replace(choice.as_choice(picks), spellings=place.spellings)  # so that advice names it
    chosen = first(values, choice.name) or _choice_for(first(values, place.name)) or choice.suggested
    is_stored = chosen == _STORE.value
    place = replace(place, label="Place", usual="", hidden=place.hidden or not is_stored, required=True)
    choice = replace(choice, rare=choice.rare and not is_stored)  # it leaves Advanced together with its place
    fields: list[Field] = []
    for field in form.fields:
        fields += (replace(choice, suggested=chosen), place) if field.name == place.name else (field,)
    fixed = dict(form.fixed)
    if chosen == _TYPE.value and not choice.hidden:
        fixed[place.name] = (TYPED,)
    return replace(form, fields=tuple(fields), fixed=fixed)


def _choice_for(place: str) -> str:
    """Return the choice that a place from a typed command stands for; empty if none was given."""
    if place == TYPED:
        return _TYPE.value
    return place and _STORE.value


def with_admin_passwords(layout: Layout, situation: FormSituation) -> Layout:
    """Let the forms that activate a cluster ask in this way for the passwords of its admins."""
    if situation.form.path not in _SETS_ADMINS:
        return layout
    context = situation.context
    has_place = context.conveniences.own_secrets or "admin" in context.passwords
    is_rare = has_place and situation.form.path == ("cluster", "up") and "sink" not in situation.typed
    choice_help = "A stored password is generated. A typed one is asked for after the plan, and saved nowhere."
    place_help = f"Write it as {PLACES}."

    def layout_with_choices(values: FieldValues) -> Form:
        form = layout(values)
        for field in form.fields:
            if field.option == "--sink":
                place = replace(field, label="Admin's password", setting="*passwords.admin", rare=is_rare)
                place = replace(place, suggested="" if has_place else _ADMIN_PLACE)
                if_empty = "As in the context" if has_place else ""
            elif field.option == "--second-sink":
                place = replace(field, label="Second admin", rare=field.name not in situation.typed)
                if_empty = "As in the context" if "admin2" in context.passwords else "No second admin"
            else:
                continue
            place = replace(place, help=place_help)
            form = with_password_choice(form, place, values, help_text=choice_help, if_empty=if_empty)
        return form

    return layout_with_choices
