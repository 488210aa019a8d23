"""Names the choices in the terminal UI's forms, and removes the choices that do not apply.

A form is generated from a command's options, so its choices are raw values such as `kek`. `choice_words` gives each a
readable name and an explanation. `narrow_choices` keeps only those that suit the cluster and the values of the other
fields, such as the sizes of the chosen key type.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from hsmctl.app.form_fields import Field, FieldKind, FieldValues, Form, Pick, first
from hsmctl.aws.cluster import Cluster
from hsmctl.token.rules.cloudhsm import CloudHsmToken
from hsmctl.token.rules.key import SIZES, KeyKind, KeySpec
from hsmctl.token.rules.key_purpose import USE_WORDS, purposes_of
from hsmctl.token.rules.replica import Replica

_NAMES: Mapping[str, Mapping[str, tuple[str, str]]] = {
    "kind": {
        "aes": ("AES", ""),
        "generic": ("Generic (HMAC)", ""),
        "rsa": ("RSA", ""),
        "ec": ("Elliptic curve", ""),
        "ed25519": ("Ed25519", ""),
        "x25519": ("X25519", ""),
        "ml-dsa": ("ML-DSA", ""),
    },
    "purpose": {
        "sign": ("Signing", "signs code and documents"),
        "tls": ("TLS server", "signs handshakes"),
        "kek": ("Key wrapping", "wraps and unwraps other keys"),
        "data": ("Encryption", "encrypts and decrypts data"),
        "jwt": ("JWT", "signs tokens"),
        "ca": ("Certificate authority", "signs certificates"),
        "hmac": ("HMAC", "authenticates messages"),
        "agree": ("Key agreement", "derives secrets (ECDH)"),
    },
    "role": {"admin": ("Admin", "manages users"), "crypto-user": ("Crypto user", "owns and uses keys")},
    "via": {
        "control": ("AWS only", "key counts from CloudWatch"),
        "host": ("Client host", "also what cloudhsm-cli reports"),
        "login": ("Login", "also the keys of a crypto user"),
    },
}
"""The display name and the explanation of each choice, by field name and value."""
_USUAL_SIZES = {KeyKind.RSA: ("2048", "3072", "4096"), KeyKind.GENERIC: ("256", "384", "512")}
"""The sizes to offer for the key types that have more sizes than a form can show."""


def choice_words(field: Field, value: str) -> tuple[str, str]:
    """Return the name of a choice and its meaning, which may differ for the same option of another command.

    Names that the field brings along (`picks`) come first, then `_NAMES`, then the raw value. The empty value is called
    "Default"; for the field "mode", its meaning is the field's own description of its default (`usual`).

    The names for "purpose" apply only if each choice of the field is a key purpose or a single use such as "wrap"
    (`USE_WORDS`); otherwise the option means something else.
    """
    for pick in field.picks:
        if pick.value == value:
            return pick.title, pick.meaning
    words_by_value = _NAMES.get(field.name, {})
    if not value:
        return "Default", field.usual if field.name == "mode" else ""
    table_applies = field.name != "purpose" or {*words_by_value, *USE_WORDS} >= set(field.choices)
    if table_applies:
        return words_by_value.get(value, (value, ""))
    return (value, "")


def narrow_choices(
    form: Form, values: FieldValues, cluster: Cluster | None, *, lab: bool, token_kinds: Sequence[KeyKind] = ()
) -> Form:
    """Return the form with only the choices that these values and this cluster allow.

    `--via lab-node`, which reads emulated HSMs directly, is offered only in the lab.

    For `key generate`, the key types are those that the cluster and the token can create, and the sizes and purposes
    are those of the chosen type. If the field "replica" names an HSM or token, the cluster does not limit the types. If
    the token can create none of the remaining types, it does not limit them either.

    A purpose can also be given as a single use, such as "wrap" (`USE_WORDS`). Such a word stays among the choices only
    if it is selected already.

    Args:
        values: What is filled in so far: a list of texts for each field name.
        cluster: None if the form is for any token, so that no cluster limits the choices.
        lab: Whether the cluster is emulated.
        token_kinds: The key types that the token can create; empty if they are unknown.
    """
    fields = {field.name: field for field in form.fields}
    if "via" in fields and not lab:
        fields["via"] = _with_choices(
            fields["via"], (choice for choice in fields["via"].choices if choice != "lab-node")
        )
    if form.path == ("key", "generate"):
        kinds = [kind for kind in KeyKind if any(values.get("replica", ())) or _can_generate(cluster, kind, lab=lab)]
        kinds = [kind for kind in kinds if kind in token_kinds] or kinds
        kind = KeyKind(first(values, "kind") or kinds[0])
        sizes = _USUAL_SIZES.get(kind, SIZES[kind])
        purposes = purposes_of(kind)
        label = "Curve" if kind is KeyKind.EC else "Size"
        fields["kind"] = replace(_with_choices(fields["kind"], kinds), default=kinds[0].value)
        fields["size"] = replace(_with_choices(fields["size"], sorted(sizes)), default=sizes[0], label=label, help="")
        fields["purpose"] = replace(_with_choices(fields["purpose"], purposes), default=purposes[0].value)
    if "purpose" in fields:
        purpose_words = [word for word in fields["purpose"].choices if word not in USE_WORDS]
        typed_uses = [word for word in values.get("purpose", ()) if word in USE_WORDS]
        fields["purpose"] = replace(fields["purpose"], choices=(*purpose_words, *typed_uses))
        chosen_kind = first(values, "kind") or ("kind" in fields and fields["kind"].default)
        if chosen_kind in (KeyKind.AES, KeyKind.GENERIC):
            fields["purpose"] = _rename_signing_to_mac(fields["purpose"])
    return replace(form, fields=tuple(fields.values()))


def _rename_signing_to_mac(purpose: Field) -> Field:
    """Show the purpose "sign" of a secret key as "MAC", because nobody can verify it without the key."""
    words = {choice: choice_words(purpose, choice) for choice in purpose.choices}
    if "sign" in words:
        words["sign"] = ("MAC", "authenticates messages")
    return replace(purpose, picks=tuple(Pick(choice, *name_and_meaning) for choice, name_and_meaning in words.items()))


def _with_choices(field: Field, choices: Iterable[str]) -> Field:
    return replace(field, kind=FieldKind.CHOICE, choices=tuple(map(str, choices)))


def _can_generate(cluster: Cluster | None, kind: KeyKind, *, lab: bool) -> bool:
    """Return whether the cluster's HSM type and mode can generate this type of key; True without a cluster.

    Nothing is contacted. A made-up token and key are put to `generate_limit`, which returns the reason why CloudHSM
    would refuse, or None. It recognizes an emulated HSM by an address that begins with `tls:`.
    """
    if cluster is None:
        return True
    replica = Replica(name=cluster.cluster_id, hsm_type=cluster.hsm_type, address="tls:" if lab else "")
    spec = KeySpec(kind=kind, size=SIZES[kind][0], label=b"", key_id=b"")
    return CloudHsmToken(replica, lambda: cluster.mode == "FIPS").generate_limit(spec) is None
