"""The sentences that tell the operator what stops working when a key loses a permission or gets a quorum.

Plans show them as warnings, and `key lint` shows them beside its suggested fixes.
"""

from collections.abc import Collection, Mapping, Sequence

from hsmctl.base.text_format import list_names
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_purpose import USES

QUORUM_STOPS = (
    "a key with a use quorum cannot sign or wrap over PKCS#11, so applications, key csr, key selfsign and key issue "
    "cannot use it; only key sign --bundle and cloudhsm-cli can"
)
_WHAT_STOPS: Mapping[tuple[str, bool | bytes], str] = {
    ("decrypt", False): "data that was encrypted for this key can no longer be decrypted",
    ("unwrap", False): "keys that were wrapped for this key can no longer be unwrapped",
    ("encrypt", False): "applications can no longer encrypt with it",
    ("wrap", False): "applications can no longer wrap keys with it",
    ("sign", False): "applications can no longer sign with it",
    ("verify", False): "applications can no longer verify with it",
    ("derive", False): "applications can no longer derive keys from it",
    ("extractable", False): "the key can no longer be exported or copied to another cluster or token",
    ("wrap_with_trusted", True): "the key can no longer be exported or copied with an untrusted wrapping key",
}
"""The consequence of each attribute and its new value."""


_READING_USES = frozenset({"decrypt", "unwrap"})
_CIPHER_TYPES = ("AES", "DES3", "RSA")


def reads_stored_data(key: Key, earlier_uses: Collection[str] = ()) -> bool:
    """Return whether a key can or could decrypt or unwrap. Of a disabled key without a record, the type decides."""
    if key.identity.object_class not in (ObjectClass.SECRET, ObjectClass.PRIVATE):
        return False
    if uses := key.attributes.intersection(USES).union(earlier_uses):
        return not uses.isdisjoint(_READING_USES)
    return key.key_type in _CIPHER_TYPES


def stored_data_warning(keys: Sequence[Key]) -> str:
    """Say that stored data still needs these keys, which `reads_stored_data`; empty if there are none."""
    if not keys:
        return ""
    names = list_names([key.title for key in keys])
    return (
        f"stored data that was encrypted or wrapped with {names} can no longer be decrypted. Old records and backups "
        "are seldom read, so a week of being disabled does not show that there are none"
    )


def what_stops(settings: Mapping[str, bool | bytes]) -> str:
    """Return what no longer works once a key gets these attribute values; empty if they take nothing away."""
    return ", and ".join(effect for (name, value), effect in _WHAT_STOPS.items() if settings.get(name) == value)
