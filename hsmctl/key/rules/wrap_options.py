"""Holds the options of `key wrap` and `key unwrap`, and chooses the algorithm if the operator named none.

`KeyWrapping` asks a `WrapOptions` for the algorithm that suits the keys, and then for its PKCS#11 mechanism. An option
that does not apply to the algorithm is refused.
"""

from dataclasses import dataclass

from hsmctl.base.errors import UsageError
from hsmctl.key.rules.algorithm_options import only_for
from hsmctl.token.rules.algorithms import GCM_IV_BYTES, GCM_TAG_BYTES
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.rsa_padding import hash_size

LAST_UNWRAPPER_WAIVER = "--allow-last-unwrapper"

PKCS5_WRAP = "CLOUDHSM_AES_KEY_WRAP_PKCS5_PAD"
WRAPS = {
    "aes-kwp": "AES_KEY_WRAP_PAD",
    "aes-kw": "AES_KEY_WRAP",
    "aes-gcm": "AES_GCM",
    "rsa-oaep": "RSA_PKCS_OAEP",
    "rsa-aes": "RSA_AES_KEY_WRAP",
    "aes-zero-pad": "AES_KEY_WRAP_PAD",
    "aes-no-pad": "AES_KEY_WRAP",
    "aes-pkcs5-pad": PKCS5_WRAP,
    "cloudhsm-aes-gcm": "AES_GCM",
}
"""Mechanisms by `--algorithm`; the last four are cloudhsm-cli's names. Tokens may use other names for them."""
RSA_WRAPS = ("rsa-oaep", "rsa-aes")
_GCM_WRAPS = ("aes-gcm", "cloudhsm-aes-gcm")


@dataclass(frozen=True, slots=True, kw_only=True)
class WrapOptions:
    """How to wrap or unwrap."""

    algorithm: str | None = None
    """A name in `WRAPS`; None to choose by the keys."""
    digest: str = "sha256"
    """The hash of RSA-OAEP."""
    mgf: str = ""
    """The hash of RSA-OAEP's mask function (MGF1); empty to use `digest`."""
    label: bytes = b""
    """The label of RSA-OAEP."""
    aad: bytes = b""
    """The additional authenticated data of AES-GCM."""
    tag_bits: int = 0
    """The length of AES-GCM's tag; 0 for the default, `GCM_TAG_BYTES`."""
    iv: bytes = b""
    """For unwrapping: the IV that cloudhsm-cli prints for aes-gcm; without it, the file begins with the IV."""

    def __post_init__(self) -> None:
        if self.algorithm:
            self.mechanism(self.algorithm)
        if self.iv and len(self.iv) != GCM_IV_BYTES:
            why = f"it has {len(self.iv)} bytes instead of {GCM_IV_BYTES}"
            raise UsageError("--iv", why, "give two hex digits for each byte")

    def mechanism(self, algorithm: str) -> Mechanism:
        """Return the mechanism of an algorithm, with these options as its parameters.

        Raises UsageError if an option does not fit the algorithm.
        """
        only_for(RSA_WRAPS, algorithm, {"--mgf-hash": self.mgf, "--oaep-label": self.label})
        only_for(_GCM_WRAPS, algorithm, {"--aad": self.aad, "--tag-bits": self.tag_bits})
        only_for(("aes-gcm",), algorithm, {"--iv": self.iv})
        if algorithm in RSA_WRAPS:
            return Mechanism(name=WRAPS[algorithm], hash=self.digest, mgf=self.mgf, label=self.label)
        return Mechanism(name=WRAPS[algorithm], aad=self.aad, tag_bits=self.tag_bits or 8 * GCM_TAG_BYTES)

    @property
    def oaep(self) -> Mechanism:
        """RSA-OAEP with these options."""
        return Mechanism(name=WRAPS["rsa-oaep"], hash=self.digest, mgf=self.mgf, label=self.label)

    def algorithm_to_wrap(self, key: Key, by: Key) -> str:
        """Return the requested algorithm, or else the one that suits wrapping `key` with the key `by`.

        A wrapping key that is not RSA gives aes-kwp. RSA-OAEP alone can hold only a secret key that fits into one RSA
        block, less two hashes and two bytes (RFC 8017). Anything else needs rsa-aes, which wraps the key with a
        temporary AES key, and that key with RSA-OAEP.
        """
        if self.algorithm:
            return self.algorithm
        if by.key_type != "RSA":
            return "aes-kwp"
        oaep_capacity_bytes = rsa_block_size(by) - 2 * hash_size(self.digest) - 2
        if key.identity.object_class is ObjectClass.SECRET and (key.bits or 0) <= 8 * oaep_capacity_bytes:
            return "rsa-oaep"
        return "rsa-aes"

    def algorithm_to_unwrap(self, data: bytes, by: Key) -> str:
        """Return the requested algorithm, or else infer it from the unwrapping key `by` and the length of `data`.

        RSA-OAEP produces exactly one RSA block, so longer data must be rsa-aes.
        """
        if self.algorithm:
            return self.algorithm
        if by.key_type != "RSA":
            return "aes-kwp"
        if len(data) > rsa_block_size(by):
            return "rsa-aes"
        return "rsa-oaep"


def rsa_block_size(key: Key) -> int:
    """Return the size of an RSA key's output in bytes; 0 if the key's size is unknown."""
    return ((key.bits or 0) + 7) // 8
