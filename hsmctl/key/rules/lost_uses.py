"""The sentences that tell the operator what stops working when a key loses a permission or gets a quorum.

The plan of `key set` shows them as warnings, and `key lint` shows them beside its suggested fixes.
"""

from __future__ import annotations

from collections.abc import Mapping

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


def what_stops(settings: Mapping[str, bool | bytes]) -> str:
    """Return what no longer works once a key gets these attribute values; empty if they take nothing away."""
    return ", and ".join(effect for (name, value), effect in _WHAT_STOPS.items() if settings.get(name) == value)
