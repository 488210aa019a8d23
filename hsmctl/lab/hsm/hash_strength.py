"""Emulates the check of Client SDK 5.16 that, in FIPS mode, an ECDSA hash is as strong as the key.

The emulated PKCS#11 library and cloudhsm-cli apply it when they sign, but only while the lab's fault
`client-strict-hash` is active. The source is the user guide's page of known issues (ki-all).
"""

from hsmctl.lab.client.configuration_file import Installation
from hsmctl.lab.folder import LabFolder, NodeFolder
from hsmctl.lab.hsm.record import NodeRecord

STRICT_HASH_FILE = "strict-hash"
"""A file in the emulated client's `etc` folder, which has content while the fault is active."""


def checks_hash_strength(folder: NodeFolder, record: NodeRecord) -> bool:
    """Return whether the check applies to the keys of this HSM: it is in FIPS mode, and the fault is active.

    Args:
        folder: The HSM's folder, which lies two levels below that of the lab.
        record: The HSM's stored description; its `place` has the cluster, the address and the mode.
    """
    fault_file = Installation.in_host_folder(LabFolder(folder.path.parent.parent).client).etc / STRICT_HASH_FILE
    return record.place.mode == "FIPS" and fault_file.exists() and bool(fault_file.read_text())


def why_too_weak(digest_bytes: int, curve_bits: int) -> str:
    """Return the SDK's error message if the digest is too short for the curve, or else an empty string.

    The strength of each is half its length in bits, and that of a curve at most 256.
    """
    digest_strength = digest_bytes * 4
    key_strength = min(curve_bits // 2, 256)
    if digest_strength >= key_strength:
        return ""
    return f"Digest security strength ({digest_strength}) is weaker than the key security strength ({key_strength})"
