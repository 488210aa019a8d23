"""The UI's forms for `key wrap` and `key unwrap`.

The field `by` names the wrapping key, and offers only the listed keys that allow the operation.
"""

from collections import defaultdict
from dataclasses import replace

from hsmctl.app.form_fields import Field, FieldValues, Form, Layout, Pick, first
from hsmctl.base.marks import Mark
from hsmctl.key.rules.wrap_options import RSA_WRAPS
from hsmctl.screens.forms.generated import generated_layout
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.key_fields import chosen_key, file_stem, output_file_field, with_remaining_fields
from hsmctl.screens.state.content.key_rows import KeyGroupRow, keys_seen_by
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.key_name import unique_label
from hsmctl.token.rules.key_purpose import POSSIBLE_USES
from hsmctl.token.rules.pkcs11_uri import exact_uris

_WRAPPING_KEY_SOURCES = (Pick("key", "A key here"), Pick("partner", "A partner's public key"))
_AES_WRAPS = ("aes-kwp", "aes-kw", "aes-gcm", "aes-pkcs5-pad")


def wrap_key(situation: FormSituation) -> Layout:
    """Ask for the one wrapping key that is needed, and offer its algorithms.

    A key with CKA_WRAP_WITH_TRUSTED allows only listed keys that are trusted, or whose CKA_TRUSTED could not be read
    (`unknown`).
    """
    form = situation.form
    key = chosen_key(situation)
    if key is None or situation.typed:
        return _generated_with_usable_keys(situation, "wrap")
    needs_trusted = "wrap_with_trusted" in key.attributes
    wrappers = {
        name: other
        for name, other in _keys_allowing(situation, "wrap").items()
        if other != key and (not needs_trusted or "trusted" in other.attributes | other.unknown)
    }
    wrapping_key_field = _key_field(form["by"], wrappers, "wrap")
    source_field = Field(name="way", label="Wrap with", hidden=needs_trusted).as_choice(_WRAPPING_KEY_SOURCES)
    introduction = "This key is exported only wrapped: encrypted with another key."
    if needs_trusted:
        introduction = "This key is exported only wrapped with a key that an admin has marked as trusted."

    def layout(values: FieldValues) -> Form:
        is_for_partner = first(values, "way") == "partner"
        wrapper = wrappers.get(first(values, "by"))
        is_rsa = is_for_partner or (wrapper is not None and wrapper.key_type == "RSA")
        partner_help = "A file with the partner's RSA public key or certificate."
        fields = with_remaining_fields(
            situation,
            source_field,
            replace(wrapping_key_field, hidden=is_for_partner),
            replace(
                form["partner_file"], label="Public key", help=partner_help, required=True, hidden=not is_for_partner
            ),
            output_file_field(situation, values, file_stem(key), ".wrapped"),
            replace(form["algorithm"], choices=RSA_WRAPS if is_rsa else _AES_WRAPS, rare=True),
            *(replace(form[name], hidden=not is_rsa, rare=True) for name in ("digest", "mgf", "oaep_label")),
            *(replace(form[name], hidden=first(values, "algorithm") != "aes-gcm") for name in ("aad", "tag_bits")),
        )
        return replace(form, help=introduction, fields=fields)

    return layout


def unwrap_key(situation: FormSituation) -> Layout:
    """Ask for the file, the key that unwraps it, and what the new key is."""
    return _generated_with_usable_keys(situation, "unwrap")


def _generated_with_usable_keys(situation: FormSituation, use: str) -> Layout:
    """Return the generated form, whose field `by` offers only the listed keys that have this use.

    The field is left as it is if a partner's public key was typed, which takes the place of the wrapping key, or if the
    screen lists no keys to choose from.

    Args:
        use: The key attribute that is needed: "wrap" or "unwrap".
    """
    form = situation.form
    if "partner_file" in situation.typed or not any(isinstance(row, KeyGroupRow) for row in situation.rows):
        return generated_layout(situation)
    wrapping_key_field = _key_field(form["by"], _keys_allowing(situation, use), use)
    fields = tuple(wrapping_key_field if field.name == "by" else field for field in form.fields)
    return generated_layout(replace(situation, form=replace(form, fields=fields)))


def _keys_allowing(situation: FormSituation, use: str) -> dict[str, Key]:
    """Return the keys that allow `use` and are visible to the command's user, by an unambiguous label or URI.

    A label need be unique only among the objects whose class can have this use (`POSSIBLE_USES`). The two halves of a
    pair can therefore share theirs.
    """
    rows = [row for row in situation.rows if isinstance(row, KeyGroupRow)]
    keys = keys_seen_by(first({**situation.filled, **situation.typed}, "crypto_user"), rows)
    able_keys = [key for key in keys if use in key.attributes]
    namesakes = defaultdict(list)
    for key in keys:
        if key.identity.object_class in POSSIBLE_USES and use in POSSIBLE_USES[key.identity.object_class]:
            namesakes[key.identity.label].append(key)
    uri = exact_uris(keys)
    return {unique_label(key, namesakes[key.identity.label]) or uri(key): key for key in able_keys}


def _key_field(field: Field, keys: dict[str, Key], use: str) -> Field:
    """Return the field for choosing among these keys. A single key is suggested, and none gives a warning."""
    picks = tuple(Pick(name, meaning=keys[name].algorithm) for name in sorted(keys))
    field = replace(field, label=f"{use.capitalize()}ping key", picks=picks, required=True)
    if not picks:
        return replace(field, remark=(Mark.ATTENTION, f"No listed key can {use} it"))
    if len(picks) == 1:
        return replace(field, suggested=picks[0].value)
    return field
