"""A key as text, the way that steps and the journal's records store it."""

from collections.abc import Mapping

from hsmctl.token.rules.key import Identity, Key, Material, MaterialKind, ObjectClass
from hsmctl.token.rules.replica import Replica


def key_inputs(key: Key) -> dict[str, str]:
    """Return the key as text, for a step's inputs.

    `id` and `label` are in hex. `material` is `kind:digest:vendor`, or empty for a key without a fingerprint; the
    vendor is named only for check values, which vendors compute differently.
    """
    material = ""
    if key.material:
        material = f"{key.material.kind.value}:{key.material.digest.hex()}:{key.material.by}"
    return {
        "class": key.identity.object_class.value,
        "id": key.identity.key_id.hex(),
        "label": key.identity.label.hex(),
        "material": material,
    }


def key_of_inputs(inputs: Mapping[str, str]) -> Key:
    """Return the key that a step's inputs describe; it has no type and no attributes."""
    identity = Identity(ObjectClass(inputs["class"]), bytes.fromhex(inputs["id"]), bytes.fromhex(inputs["label"]))
    kind, _, rest = inputs["material"].partition(":")
    digest, _, by = rest.partition(":")
    material = None
    if kind:
        material = Material(MaterialKind(kind), bytes.fromhex(digest), by)
    return Key(
        identity=identity,
        key_type="",
        material=material,
        search_value=bytes.fromhex(inputs.get("search_value", "")),
        reference=inputs.get("reference", ""),
    )


def deletion_record(key: Key, replica: Replica) -> dict[str, str]:
    """Return the fields of the record `key-deleted`. Before 0.7.0 it had no `cluster`."""
    return {**key_inputs(key), "on": replica.name, "cluster": replica.known_cluster_id}
