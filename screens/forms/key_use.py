"""The UI's forms that sign with the selected key: `key sign`, `verify`, `csr` and `selfsign`.

Without a selected key, the generated form is used as it is.

The forms offer only what fits the key's type.
"""

import re
from dataclasses import replace

from hsmctl.app.form_fields import Field, FieldValues, Form, Layout, Pick, first
from hsmctl.base.marks import Mark
from hsmctl.screens.forms.generated import generated_layout
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.key_fields import chosen_key, file_stem, output_file_field, with_remaining_fields
from hsmctl.token.rules.algorithms import default_hash, is_weak_hash, signing_algorithms
from hsmctl.token.rules.key import Key

_ALGORITHMS = {
    "rsa-pkcs": "RSA PKCS#1 v1.5",
    "rsa-pss": "RSA-PSS",
    "ecdsa": "ECDSA",
    "eddsa": "EdDSA",
    "ml-dsa": "ML-DSA",
    "hmac": "HMAC",
    "cmac": "CMAC",
}
_DIGEST_ALGORITHMS = ("rsa-pkcs", "rsa-pss", "ecdsa")
"""The algorithms that sign a hash of the data."""
_ECDSA_FORMATS = (Pick("yes", "DER", "as OpenSSL reads it"), Pick("raw", "Raw", "r and s, as in PKCS#11 and JWT"))
_SUBJECT = {
    "CN": Field(name="common_name", label="Common name", help="Such as www.example.com.", required=True),
    "OU": Field(name="unit", label="Unit", rare=True),
    "O": Field(name="organization", label="Organization"),
    "L": Field(name="city", label="City", rare=True),
    "ST": Field(name="state", label="State", rare=True),
    "C": Field(name="country", label="Country", help="Two letters, such as DE."),
}
"""The field for each attribute of the certificate's subject, in the order in which they are joined."""


def sign(situation: FormSituation) -> Layout:
    """Ask for a file, and offer the algorithms of the key's type."""
    form = situation.form
    key = chosen_key(situation)
    if key is None or not signing_algorithms(key):
        return generated_layout(situation)

    def layout(values: FieldValues) -> Form:
        file = replace(form["file"], label="File to sign")
        out = output_file_field(situation, values, first(values, "file"), ".sig")
        return replace(_signature_form(situation, key, values, file, out), help="Signs a file of any size.")

    return layout


def verify(situation: FormSituation) -> Layout:
    """Ask for a file and its signature, and offer the algorithms of the key's type."""
    form = situation.form
    key = chosen_key(situation)
    if key is None or not signing_algorithms(key):
        return generated_layout(situation)

    def layout(values: FieldValues) -> Form:
        signature = form["signature"]
        if name := first(values, "file"):
            signature = replace(signature, suggested=f"{name}.sig")
        files = replace(form["file"], label="Signed file"), signature
        return replace(_signature_form(situation, key, values, *files), help="Checks the signature of a file.")

    return layout


def _signature_form(situation: FormSituation, key: Key, values: FieldValues, *files: Field) -> Form:
    """Return the form shared by sign and verify: the `files`, then the algorithm and its parameters.

    Only signing asks for the format of ECDSA, because `key verify` recognizes both.
    """
    form = situation.form
    algorithms = signing_algorithms(key)
    algorithm = first(values, "algorithm") or algorithms[0]
    takes_hash = algorithm in _DIGEST_ALGORITHMS or (algorithm == "hmac" and not key.key_type.endswith("-HMAC"))
    asks_format = form.path[-1] == "sign" and algorithm == "ecdsa" and "der" not in situation.typed
    fixed: FieldValues = {}
    if asks_format and first(values, "ecdsa_format") != "raw":
        fixed = {"der": ("yes",)}
    fields = with_remaining_fields(
        situation,
        *files,
        replace(form["algorithm"], help="", required=True).as_choice(
            [Pick(algorithm_name, _ALGORITHMS[algorithm_name]) for algorithm_name in algorithms]
        ),
        replace(_hash_field(situation, key, values), hidden=not takes_hash),
        Field(name="ecdsa_format", label="Format", hidden=not asks_format).as_choice(_ECDSA_FORMATS),
        replace(form["der"], hidden=True),
        replace(form["prehashed"], hidden=algorithm not in _DIGEST_ALGORITHMS),
        replace(form["salt"], hidden=algorithm != "rsa-pss"),
        replace(form["mgf"], hidden=algorithm != "rsa-pss" or situation.cluster is not None),
    )
    return replace(form, fields=fields, fixed=fixed)


def _hash_field(situation: FormSituation, key: Key, values: FieldValues) -> Field:
    """Return the field for the hash, suggesting the one that fits the key.

    For EC signatures in FIPS mode it drops SHA-1 and warns of a hash weaker than the curve, which only older or
    specially configured clients accept.
    """
    field = replace(situation.form["digest"], suggested=default_hash(key.curve))
    is_fips = situation.cluster is not None and situation.cluster.mode == "FIPS"
    if not (is_fips and situation.form.path[-1] == "sign" and key.key_type == "EC"):
        return field
    if is_weak_hash(key, first(values, "digest")):
        field = replace(field, remark=(Mark.ATTENTION, f"FIPS mode refuses a hash weaker than {key.curve}"))
    return replace(field, choices=tuple(name for name in field.choices if name != "sha1"))


def request_certificate(situation: FormSituation) -> Layout:
    """Ask for the subject part by part, and suggest the common name as the host name.

    This serves both `csr` and `selfsign`. The parts are joined, as in `CN=www.example.com,O=Example`, and passed as the
    fixed value of `--subject`. If a subject was typed already, the generated form is used instead.
    """
    form = situation.form
    key = chosen_key(situation)
    if key is None or "subject" in situation.typed:
        return generated_layout(situation)
    suffix = {"csr": ".csr", "selfsign": ".crt"}[form.path[-1]]

    def layout(values: FieldValues) -> Form:
        parts = {attribute: first(values, field.name).strip() for attribute, field in _SUBJECT.items()}
        parts["C"] = parts["C"].upper()
        subject = ",".join(f"{attribute}={_escape_value(value)}" for attribute, value in parts.items() if value)
        subject_fields = dict(_SUBJECT)
        if not re.fullmatch(r"([A-Z]{2})?", parts["C"]):
            subject_fields["C"] = replace(subject_fields["C"], remark=(Mark.BAD, "Use two letters, such as DE"))
        hosts = replace(form["hosts"], label="Host names", help="DNS names or IP addresses; TLS clients check these.")
        if re.fullmatch(r"(\*\.)?[\w-]+(\.[\w-]+)+", parts["CN"], re.ASCII):
            hosts = replace(hosts, suggested=parts["CN"])
        out = output_file_field(situation, values, file_stem(key), suffix)
        selfsign_fields = [form[name] for name in ("days", "ca") if form.field(name)]
        fields = with_remaining_fields(situation, *subject_fields.values(), hosts, *selfsign_fields, out)
        without_subject = tuple(field for field in fields if field.name != "subject")
        return replace(form, fields=without_subject, fixed={"subject": (subject,)})

    return layout


def _escape_value(value: str) -> str:
    """Escape a value for a distinguished name, as RFC 4514 requires."""
    return re.sub(r'[\\,+;"<>]|^#', r"\\\g<0>", value)
