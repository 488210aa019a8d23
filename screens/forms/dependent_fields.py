"""Hides the fields of a generated form that the command would ignore or refuse, given the other values.

A generated form has a field for every option of a shell command, including options that exclude or require each other.
The two tables here declare those relations; `generated.py` calls `hide_if_irrelevant` for each field after every key
press.
"""

from collections.abc import Mapping
from dataclasses import replace

from hsmctl.app.form_fields import Field, FieldValues, first
from hsmctl.base.settings import ContextKind
from hsmctl.screens.forms.job import FormSituation

_CA = ("ca_key ca_cert ca_token", "ca_key_out ca_name", "signed_cert trust_anchor")
_CERTIFICATE = ("files", "ca_key ca_certificate ca_token", "self_signed", "csr_folder")
ALTERNATIVES: Mapping[str, tuple[str, ...]] = {
    "client configure": ("host", "all_hosts"),
    "client fix": ("host", "all_hosts"),
    "cluster init run": _CA,
    "cluster init sign": _CA,
    "cluster modify": ("retention", "hsm_type"),
    "cluster scale": ("total", "per_zone"),
    "cluster what-if": ("zone", "hsm"),
    "hsm add": ("zones", "count"),
    "integration apply": _CERTIFICATE,
    "integration plan": _CERTIFICATE,
    "key derive": ("peer", "hkdf salt info bits label key_id kind purpose"),
    "key wrap": ("by", "partner_file"),
    "kms store repair": ("new_password", "ask_password"),
    "lab fault clear": ("fault_id", "everything"),
    "metrics unit": ("file", "serve"),
    "net probe": ("typed_clients", "local"),
    "timeline": ("sessions", "alarms"),
}
"""By command, groups of fields of which only one may have values. Each string lists the names of one group."""
NEEDS: Mapping[str, Mapping[str, str]] = {
    "key copy": {"client": "replicate", "admin": "replicate"},
    "kms key list": dict.fromkeys(("client", "admin", "admin_key", "passphrase_file"), "compare"),
    "sync check": {"yes": "deep"},
    "sync diff": {"yes": "deep"},
}
"""By command, each field that has an effect only together with another, and the name of that other field."""


def hide_if_irrelevant(situation: FormSituation, field: Field, values: FieldValues) -> Field:
    """Return the field, hidden if it would have no effect.

    A field is never hidden if it is in `situation.typed`: its value came with the command that opened the form, which
    the operator typed at the `:` prompt or took from a suggestion. A `rare` field is folded under "Advanced".
    """
    if field.name in situation.typed:
        return field
    if field.name == "yes":  # it confirms --deep, so it must be in sight
        field = replace(field, label="Confirm", rare=False)
    return replace(field, hidden=_is_needless(situation, field, values))


def _is_needless(situation: FormSituation, field: Field, values: FieldValues) -> bool:
    """Return whether the field has no effect. A field counts as set if it is neither empty nor at its default."""
    form = situation.form
    command = " ".join(form.path)
    context = situation.connection.context

    def is_set(name: str) -> bool:
        return first(values, name) not in ("", form[name].default)

    groups = [group.split() for group in ALTERNATIVES.get(command, ())]
    groups_in_use = [group for group in groups if any(map(is_set, group))]
    if groups_in_use and any(field.name in group for group in groups):
        return not any(field.name in group for group in groups_in_use)
    if field.name == "yes" and command.startswith("sync") and context.conveniences.sample_keys:
        return True
    if command == "doctor" and field.name == "assumptions":  # in these cases doctor tests them even without the flag
        return context.environment is ContextKind.AWS or is_set("cluster")
    required_field_name = NEEDS.get(command, {}).get(field.name)
    return required_field_name is not None and not is_set(required_field_name)
