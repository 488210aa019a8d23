"""The check of Client SDK 5.16 that, in FIPS mode, an ECDSA hash is as strong as the key (user guide, ki-all).

The lab makes it only with the fault `client-strict-hash`.
"""

from __future__ import annotations

from hsmctl.lab.client.configuration_file import Installation
from hsmctl.lab.folder import LabFolder, NodeFolder
from hsmctl.lab.hsm.record import NodeRecord

STRICT_HASH_FILE = "strict-hash"
"""A file of the client that is not empty while the fault is active."""


def checks_hash_strength(folder: NodeFolder, record: NodeRecord) -> bool:
    """Return whether the check applies to the keys of this HSM."""
    switch = Installation.below(LabFolder(folder.path.parent.parent).client).etc / STRICT_HASH_FILE
    return record.place.mode == "FIPS" and switch.exists() and bool(switch.read_text())


def why_too_weak(digest_bytes: int, curve_bits: int) -> str:
    """Return the SDK's message for a digest that is too short for the curve; else empty."""
    digest_strength = digest_bytes * 4
    key_strength = min(curve_bits // 2, 256)
    if digest_strength >= key_strength:
        return ""
    return f"Digest security strength ({digest_strength}) is weaker than the key security strength ({key_strength})"
