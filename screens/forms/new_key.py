"""The UI's forms that make a new key: `key generate`, `key derive` and `key import`.

The forms suggest a free label, and show only the fields that fit the chosen key type or the content of the file.
"""

from dataclasses import replace
from pathlib import Path

from hsmctl.app.form_choices import narrow_choices
from hsmctl.app.form_fields import Field, FieldValues, Form, Layout, Pick, first
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.time_limit import answer_timeout
from hsmctl.key.io.file_formats import Content, file_parts
from hsmctl.screens.forms.generated import generated_layout
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.key_fields import (
    chosen_key,
    field_for_new_label,
    file_stem,
    listed_labels,
    output_file_field,
    with_remaining_fields,
)
from hsmctl.screens.state.background.file_lookups import FILES
from hsmctl.token.rules.key import KeyKind, ObjectClass
from hsmctl.token.rules.mechanism import MAKES

_LARGEST_KEY_FILE = 64 * 1024
"""The size in bytes of the largest file that the form inspects, which it does after every key press."""
_CONTENTS: dict[str, str] = {
    Content.PRIVATE: "private key",
    Content.PUBLIC: "public key",
    Content.CERTIFICATE: "certificate",
    Content.PKCS12: "PKCS#12 keystore",
    Content.JSON: "JSON Web Key",
}
_RAW_KINDS = (
    Pick("aes", "AES"),
    Pick("generic", "Generic (HMAC)"),
    Pick("ed25519", "Ed25519"),
    Pick("x25519", "X25519"),
)
_RESULTS = (Pick("key", "A new key"), Pick("file", "An unencrypted file"))
_OBJECTS = (
    Pick("auto", "All"),
    Pick("private", "Private key"),
    Pick("public", "Public key"),
    Pick("certificate", "Certificate"),
)


def generate_key(situation: FormSituation) -> Layout:
    """Ask for the type, then for what a key of that type can have."""
    taken_labels = listed_labels(situation)
    token_kinds = _token_kinds(situation)
    lab = situation.connection.context.conveniences.hsms_are_tokens
    introduction = "Creates a key for one purpose."
    if situation.cluster:
        introduction = "Creates a key for one purpose, and checks that every HSM has it."

    def layout(values: FieldValues) -> Form:
        form = narrow_choices(situation.form, values, situation.cluster, lab=lab, token_kinds=token_kinds)
        kind = first(values, "kind") or form["kind"].default
        purpose = first(values, "purpose")
        if purpose not in form["purpose"].choices:
            purpose = form["purpose"].default
        fields = with_remaining_fields(
            situation,
            field_for_new_label(form["label"], f"{kind}-{purpose}", taken_labels, values),
            form["kind"],
            form["size"],
            form["purpose"],
            form["extractable"],
            form["share_with"],
        )
        return replace(form, help=introduction, fields=fields)

    return layout


def _token_kinds(situation: FormSituation) -> list[KeyKind]:
    """Return the key types that the screen's token can generate; an empty list if that is unknown."""
    name = first(situation.filled, "replica")
    if not name:
        return []
    connection = situation.connection
    try:
        replicas = [connection.replicas.token(name)]
        facts = connection.token_opener.read(replicas, answer_timeout(), lambda _, token: token.objects.describe())
    except HsmctlError:  # the command names the cause
        return []
    return [kind for kind, mechanisms in MAKES.items() if any(map(facts.offers, mechanisms))]


def derive_secret(situation: FormSituation) -> Layout:
    """Ask for what the key's own method needs: HKDF for a secret key, ECDH for a private one."""
    key = chosen_key(situation)
    if key is None or situation.typed:
        return generated_layout(situation)
    taken_labels = listed_labels(situation)
    is_ecdh = key.identity.object_class is not ObjectClass.SECRET
    introduction = "Derives a secret from this key with HKDF."
    if is_ecdh:
        introduction = "Agrees on a secret with ECDH, and saves it unencrypted."
    peer_help = "A file with the other party's public key."
    lab = situation.connection.context.conveniences.hsms_are_tokens

    def layout(values: FieldValues) -> Form:
        form = narrow_choices(situation.form, values, situation.cluster, lab=lab)
        is_for_file = is_ecdh or first(values, "result") == "file"
        out = output_file_field(situation, values, file_stem(key), ".secret")
        fields = with_remaining_fields(
            situation,
            replace(form["peer"], label="Public key", help=peer_help, required=True, hidden=not is_ecdh),
            replace(form["hkdf"], label="Hash", help="", suggested="sha256", hidden=is_ecdh),
            *(replace(form[name], hidden=is_ecdh) for name in ("info", "bits", "salt")),
            Field(name="result", label="Result", hidden=is_ecdh).as_choice(_RESULTS),
            replace(out, required=True, hidden=not is_for_file),
            replace(
                field_for_new_label(form["label"], f"{key.identity}-derived", taken_labels, values),
                help="",
                hidden=is_for_file,
            ),
            *(replace(form[name], hidden=is_for_file) for name in ("kind", "key_id", "purpose")),
        )
        return replace(form, help=introduction, fields=fields)

    return layout


def import_key(situation: FormSituation) -> Layout:
    """Ask for a file, say what it holds, and ask for a type only if the file does not tell it."""
    form = situation.form
    taken_labels = listed_labels(situation)

    def layout(values: FieldValues) -> Form:
        name = first(values, "file")
        contents = FILES.ask(name, _file_contents, unknown=None)
        is_raw = contents == []
        file = replace(
            form["file"], help="PEM, DER, PKCS#12, JWK, OpenSSH or plain bytes.", remark=_contents_remark(contents)
        )
        fields = with_remaining_fields(
            situation,
            file,
            field_for_new_label(form["label"], Path(name).stem, taken_labels, values),
            _kind_field(situation, is_raw=is_raw),
            replace(narrow_choices(form, values, situation.cluster, lab=False)["purpose"], rare=True),
            replace(form["extractable"], hidden=contents in ([Content.PUBLIC], [Content.CERTIFICATE])),
            replace(form["encoding"], hidden=bool(contents)),
            replace(form["kid"], hidden=contents is not None and Content.JSON not in contents),
            replace(form["passphrase_file"], rare=True, hidden=is_raw),
        )
        return replace(form, fields=fields)

    return layout


def _kind_field(situation: FormSituation, *, is_raw: bool) -> Field:
    """Return the import's field `kind`: the key type for plain bytes, else which object to take from the file."""
    field = situation.form["kind"]
    if "kind" in situation.typed:
        return field
    if is_raw:
        field = replace(field, label="Type", help="Plain bytes do not tell their type.").as_choice(_RAW_KINDS)
        return replace(field, required=True, rare=False, default="", suggested="")
    return replace(field, label="Take", help="What to take from a file with several.", rare=True).as_choice(_OBJECTS)


def _file_contents(name: str) -> list[str] | None:
    """Return the kinds of object in a file: an empty list for plain bytes, and None if that is unknown."""
    try:
        path = Path(name).expanduser()
        if not path.is_file() or not 0 < path.stat().st_size <= _LARGEST_KEY_FILE:
            return None
        return list(dict.fromkeys(part.content for part in file_parts(path.read_bytes())))
    except OSError, RuntimeError, ValueError, HsmctlError:  # the command names the cause
        return None


def _contents_remark(contents: list[str] | None) -> tuple[Mark, str] | None:
    """Return the remark below the file's field that says what the file contains."""
    if contents is None:
        return None
    if not contents:
        return Mark.UNPROVEN, "No known format: taken as the plain bytes of a key"
    if names := [_CONTENTS[content] for content in contents if content in _CONTENTS]:
        return Mark.REPORTED, f"Found: {', '.join(names)}"
    return Mark.ATTENTION, "Found no key or certificate that can be imported"
