"""Builds the PKCS#11 templates of imported, unwrapped and derived objects from the operator's options.

A template maps attribute names, in lower case and without CKA_, to their values.

A *use* is an attribute that permits an operation, such as sign or unwrap. Every use is set explicitly, so that the
result does not depend on a token's defaults.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import UsageError
from hsmctl.key.rules.key_access import OWNER_ONLY, KeyAccess
from hsmctl.token.rules.key import KeyKind, ObjectClass
from hsmctl.token.rules.key_data import Imported
from hsmctl.token.rules.key_purpose import (
    HALVES,
    POSSIBLE_USES,
    Purpose,
    attributes_for,
    attributes_of_half,
    check_direction_word,
    check_extractable,
)

KINDS: Mapping[int, KeyKind] = {
    0x00: KeyKind.RSA,
    0x03: KeyKind.EC,
    0x10: KeyKind.GENERIC,
    0x1F: KeyKind.AES,
    0x40: KeyKind.ED25519,
    0x41: KeyKind.X25519,
}
"""The key type for each CKK_* number."""
KEY_TYPE_NUMBERS = {kind: number for number, kind in KINDS.items()}


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportOptions:
    """Names and attributes of an imported key."""

    label: bytes
    key_id: bytes
    purpose: Purpose | None = None
    """The value of --for, which selects the uses; None for the default of the key's type."""
    purpose_word: str | None = None
    """That value as it was typed, such as `encrypt` for the purpose `data`."""
    attributes: Mapping[str, bool] | None = None
    """The values of --attr by name, such as `sign` or `public.verify`; None if there are none."""
    extractable: bool = False
    allow_duplicate: bool = False
    is_label_of_key: bool = False
    """Whether a certificate has the label of its key, because the operator gave none."""
    access: KeyAccess = OWNER_ONLY
    """The users and the quorum that the key gets on a cluster."""


def import_attributes(kind: KeyKind, object_class: ObjectClass, wanted: ImportOptions) -> dict[str, bool | int | bytes]:
    """Return the attributes that the options give a key: label, id, uses and protections.

    Without --for, the key gets the default uses of its type, unless --attr names a use.

    Raises UsageError if the requested attributes contradict each other, or such an object cannot have them.
    """
    # `half` is "secret", "private" or "public"; `attributes_for` returns the attributes of a key or pair under these
    # names.
    half = HALVES[object_class]
    requested = attributes_for(kind, wanted.purpose, attributes_of_half(half, wanted.attributes or {})).get(half, {})
    check_direction_word(kind, wanted.purpose_word)
    check_extractable(requested, extractable=wanted.extractable)
    # Forbid uses that are not named: tokens have different defaults, and SoftHSM's permits all uses.
    uses: dict[str, bool | int | bytes] = dict.fromkeys(POSSIBLE_USES[object_class], False)
    if object_class is not ObjectClass.PUBLIC:
        uses |= {"private": True, "sensitive": True, "extractable": wanted.extractable}
    elif wanted.extractable:
        raise UsageError("--extractable", "a public key can always be exported", "omit it")
    return {**uses, **requested, "label": wanted.label, "id": wanted.key_id}


def public_template(public: Imported, wanted: ImportOptions) -> dict[str, bool | int | bytes]:
    """Return the template of an imported private key's public key: the same label and id, and matching uses."""
    uses = attributes_for(KINDS[int(public.template["key_type"])], wanted.purpose)["public"]
    names: dict[str, bool | int | bytes] = {"label": wanted.label, "id": wanted.key_id}
    return {**public.template, **dict.fromkeys(POSSIBLE_USES[ObjectClass.PUBLIC], False), **uses, **names}


def import_template(imported: Imported, wanted: ImportOptions) -> dict[str, bool | int | bytes]:
    """Return the complete template of the new object; raise UsageError if the options do not fit it."""
    if wanted.access.users and imported.object_class not in (ObjectClass.SECRET, ObjectClass.PRIVATE):
        raise UsageError("--share-with", "every crypto user can use public keys and certificates", "omit it")
    if imported.object_class is ObjectClass.CERTIFICATE:
        if wanted.purpose or wanted.attributes or wanted.extractable:
            raise UsageError(
                "--for, --attr, --extractable",
                "they do not apply to certificates",
                "omit them, or join it to its key: "
                + Command("key cert import", Blank("FILE"), cluster=SAME_CLUSTER, options={"--key": Blank("KEY")}),
            )
        return {**imported.template, "label": wanted.label, "id": wanted.key_id}
    key_type = imported.template["key_type"]
    return {**imported.template, **import_attributes(KINDS[int(key_type)], imported.object_class, wanted)}


def certificate_templates(imported: Imported, wanted: ImportOptions) -> list[dict[str, bool | int | bytes]]:
    """Return the templates of the certificates that come with an import.

    The first gets the key's label and id. Each issuer gets a numbered label and no id.
    """
    templates = []
    for index, certificate in enumerate(imported.certificates):
        names = {"label": wanted.label, "id": wanted.key_id}
        if index:
            names = {"label": issuer_label(wanted.label, index), "id": b""}
        templates.append({**certificate.template, **names})
    return templates


def issuer_label(label: bytes, number: int) -> bytes:
    """Return the label for the issuer at position `number` in the chain of the certificate `label`."""
    return b"%s-ca-%d" % (label, number)
