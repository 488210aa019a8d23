"""The UI's forms that write a file with the selected key: `key encrypt`, `decrypt`, `export` and `issue`.

The forms suggest an output file name that is not taken. Without a selected key, the command's generated default form is
used.
"""

from dataclasses import replace
from pathlib import PurePath

from hsmctl.app.form_fields import FieldValues, Form, Layout, Pick, first
from hsmctl.screens.forms.generated import generated_layout
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.key_fields import chosen_key, file_stem, output_file_field, with_remaining_fields

_EXPORT_HELP = "Saves the public key or certificate. To export a private key, press esc, then U, and choose Wrap."
_PKCS1 = Pick("rsa-pkcs", "RSA PKCS#1 v1.5")
_CIPHERS = {
    "AES": (
        Pick("aes-gcm", "AES-GCM", "detects changes; about 16 KB at most"),
        Pick("aes-cbc", "AES-CBC", "any size; does not detect changes"),
        Pick("aes-ctr", "AES-CTR", "any size; does not detect changes"),
    ),
    "RSA": (Pick("rsa-oaep", "RSA-OAEP"), _PKCS1),
}


def encrypt_or_decrypt(situation: FormSituation) -> Layout:
    """Ask for a file to encrypt or decrypt, and offer the algorithms of the key's type and the cluster's mode.

    A cluster in FIPS mode is not offered PKCS#1 v1.5. A key that is neither AES nor RSA gets the generated default
    form.
    """
    form = situation.form
    key = chosen_key(situation)
    if key is None or key.key_type not in _CIPHERS:
        return generated_layout(situation)
    is_fips = situation.cluster is not None and situation.cluster.mode == "FIPS"
    ciphers = [pick for pick in _CIPHERS[key.key_type] if not (is_fips and pick is _PKCS1)]
    cipher_field = replace(form["algorithm"], help="").as_choice(ciphers)
    if form.path[-1] == "decrypt" and len(ciphers) > 1:
        cipher_field = replace(cipher_field, suggested="", help="The one that the file was encrypted with.")

    def layout(values: FieldValues) -> Form:
        name = first(values, "file")
        algorithm = first(values, "algorithm") or cipher_field.suggested
        if form.path[-1] == "encrypt":
            out = output_file_field(situation, values, name, ".enc")
        else:
            plaintext_name = name.removesuffix(".enc")
            suffix = PurePath(plaintext_name).suffix
            out = output_file_field(situation, values, plaintext_name.removesuffix(suffix), suffix)
        fields = with_remaining_fields(
            situation,
            form["file"],
            out,
            cipher_field,
            *(replace(form[name], hidden=algorithm != "aes-gcm") for name in ("aad", "iv_length", "tag_bits")),
            *(replace(form[name], hidden=algorithm != "rsa-oaep") for name in ("digest", "mgf", "oaep_label")),
        )
        return replace(form, fields=fields)

    return layout


def with_suggested_file(situation: FormSituation) -> Layout:
    """Return the generated form of export or issue, with a name for the file that it writes.

    A certificate is named after its request, so `web.csr` gives `web.crt`. An export is named after the key, with the
    chosen encoding as its suffix.
    """
    key = chosen_key(situation)
    if situation.form.path[-1] == "export":
        situation = replace(situation, form=replace(situation.form, help=_EXPORT_HELP))
    default_layout = generated_layout(situation)
    if key is None:
        return default_layout

    def layout(values: FieldValues) -> Form:
        form = default_layout(values)
        if form.path[-1] == "issue":
            out = output_file_field(situation, values, first(values, "csr").removesuffix(".csr"), ".crt")
        else:
            out = output_file_field(situation, values, file_stem(key), f".{first(values, 'encoding') or 'pem'}")
        return replace(form, fields=tuple(out if field.name == "out" else field for field in form.fields))

    return layout
