"""Keys that KMS needs: the backing keys of a key store, and the originals of keys that were imported into KMS."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict
from hsmctl.key.rules.change_steps import key_inputs
from hsmctl.token.rules.key import Key, is_kms_label, text

IMPORT_RECORD = "key-imported-into-kms"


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
    """Return a warning for each KMS key that one of the keys was imported into, according to the journal's `records`.

    Labels are not compared, because a key may have been renamed since.
    """
    warnings = (
        f"{key.identity} was imported into KMS key {record.get('kms_key_id')}; without it, that key cannot be renewed"
        for record in records
        if record.get("kind") == IMPORT_RECORD
        for key in keys
        if all(record.get(name) == key_inputs(key)[name] for name in ("class", "id", "material"))
    )
    return tuple(dict.fromkeys(warnings))
