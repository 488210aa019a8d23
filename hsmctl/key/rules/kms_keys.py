"""Protects the keys that AWS KMS depends on from `key delete` and other changes.

A *backing key* is the key material of a KMS key in a CloudHSM key store; `KeyChange` refuses to touch it. The original
of a key that was imported into KMS may be deleted, but the plan warns that the KMS key can then not be renewed.
"""

from collections.abc import Iterable, Mapping, Sequence

from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict
from hsmctl.token.rules.key import Key, is_kms_label, text
from hsmctl.token.rules.key_record import key_inputs

IMPORT_RECORD = "key-imported-into-kms"
"""The kind of the journal record that is written when a key is imported into KMS."""


def check_no_backing_key(keys: Iterable[Key]) -> None:
    """Raise Conflict if one of the keys is the key material of a KMS key in a custom key store.

    KMS makes such keys as AES keys that are not extractable, and labels them with the ARN of the KMS key.
    """
    for key in keys:
        if key.key_type == "AES" and "extractable" not in key.attributes and is_kms_label(text(key.identity.label)):
            why = "it is the key material of a KMS key, which would stop working"
            raise Conflict(
                f"{key.identity} belongs to KMS",
                why,
                Command("kms key disable", Blank("KEY"), cluster=None)
                + ", or "
                + Command("kms key delete", Blank("KEY"), cluster=None),
            )


def import_warnings(records: Iterable[Mapping[str, object]], keys: Sequence[Key]) -> tuple[str, ...]:
    """Return a warning for each KMS key into which one of `keys` was imported, according to the journal.

    Keys are matched by class, id and fingerprint, because the label may have changed since.

    Args:
        records: The entries of the journal. That of an import has the original's `class`, `id`
            and `material` (its fingerprint), as `key_inputs` writes them, and the `kms_key_id`.
        keys: The keys that are to be deleted.
    """
    warnings = (
        f"{key.identity} was imported into KMS key {record.get('kms_key_id')}; without it, that key cannot be renewed"
        for record in records
        if record.get("kind") == IMPORT_RECORD
        for key in keys
        if all(record.get(name) == key_inputs(key)[name] for name in ("class", "id", "material"))
    )
    return tuple(dict.fromkeys(warnings))
