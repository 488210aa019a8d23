"""What an emulated HSM offers (user guide: AWS CloudHSM quotas, PKCS#11 key types).

hsmctl has tables of the same facts. The lab keeps its own, so that it does not repeat a mistake in them.
"""

from typing import NamedTuple


class Capacity(NamedTuple):
    """The most that an HSM holds. Asymmetric keys also count as keys."""

    keys: int
    asymmetric: int
    users: int


class OfferedCurve(NamedTuple):
    """A curve of EC keys."""

    name: str
    sec_name: str
    """Its name in SEC 2 and cloudhsm-cli, and in capitals its class in `cryptography`."""
    bits: int


CURVES = {
    bytes.fromhex("06052b81040021"): OfferedCurve("P-224", "secp224r1", 224),
    bytes.fromhex("06082a8648ce3d030107"): OfferedCurve("P-256", "secp256r1", 256),
    bytes.fromhex("06052b81040022"): OfferedCurve("P-384", "secp384r1", 384),
    bytes.fromhex("06052b81040023"): OfferedCurve("P-521", "secp521r1", 521),
    bytes.fromhex("06052b8104000a"): OfferedCurve("secp256k1", "secp256k1", 256),
}
"""By CKA_EC_PARAMS."""
EC_PARAMS = {curve.name: params for params, curve in CURVES.items()}
AES_BITS = (256, 128, 192)
RSA_BITS = range(2048, 4097, 256)
GENERIC_BYTES = range(1, 801)


def capacity_of(hsm_type: str) -> Capacity:
    """Return the capacity of an HSM type. An unknown type has that of hsm2m.medium."""
    if hsm_type == "hsm1.medium":
        return Capacity(keys=3_300, asymmetric=3_300, users=250)
    return Capacity(keys=16_666, asymmetric=3_333, users=1_024)
