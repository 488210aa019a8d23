"""Holds the options of `key sign`, `key verify`, `key encrypt` and `key decrypt`, and turns them into mechanisms.

The commands fill `SignatureOptions` or `CipherOptions` from the command line, and the services ask them for the PKCS#11
mechanism. An option that would have no effect on the algorithm is refused rather than ignored. An empty or zero value
means that the option was not given.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from hsmctl.base.errors import UsageError
from hsmctl.token.rules.algorithms import BLOCK, GCM_IV_BYTES, GCM_TAG_BYTES, Signing, signing_method
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.rsa_padding import hash_size, longest_salt

LONGEST_IV = 1_024


@dataclass(frozen=True, slots=True, kw_only=True)
class SignatureOptions:
    """How to make or verify a signature."""

    algorithm: str | None = None
    """None for the default of the key's type."""
    digest: str = "sha256"
    prehashed: bool = False
    """Whether the input is already the digest."""
    der: bool = False
    """Whether an ECDSA signature is in ASN.1 instead of raw r and s."""
    salt: str = ""
    """For PSS: a number of bytes, `digest`, `max`, or to verify `auto`."""
    mgf: str = ""
    """For PSS: the hash of MGF1; empty to use `digest`."""
    signers: tuple[ObjectClass, ...] = (ObjectClass.PRIVATE, ObjectClass.SECRET)
    """The classes of keys that may sign."""

    def method(self, key: Key) -> Signing:
        """Return the algorithm, hash and mechanism with which `key` signs under these options.

        Raises UsageError if an option does not fit the key's algorithm.
        """
        signing = signing_method(key, self.algorithm, self.digest)
        if self.der and signing.algorithm != "ecdsa":
            raise UsageError(
                "--der", f"it is only for ECDSA signatures, and this key uses {signing.algorithm}", "omit it"
            )
        if self.prehashed and signing.token_hashes:
            raise UsageError("--prehashed", f"{signing.algorithm} needs the data, not its digest", "omit it")
        only_for(("rsa-pss",), signing.algorithm, {"--salt-length": self.salt, "--mgf-hash": self.mgf})
        if signing.algorithm != "rsa-pss":
            return signing
        return replace(signing, mechanism=replace(signing.mechanism, salt=self._salt_length(key), mgf=self.mgf))

    def _salt_length(self, key: Key) -> int:
        if self.salt in ("", "digest", "auto"):
            return hash_size(self.digest)
        longest = longest_salt(key.bits or 0, self.digest)
        if self.salt == "max":
            return longest
        if self.salt not in map(str, range(longest + 1)):
            why = f"{key.algorithm} with {self.digest} takes 0 to {longest} bytes"
            raise UsageError(f"--salt-length {self.salt}", why, "give a number, digest or max")
        return int(self.salt)


@dataclass(frozen=True, slots=True, kw_only=True)
class CipherOptions:
    """How to encrypt or decrypt."""

    algorithm: str
    aad: bytes = b""
    iv: bytes | None = None
    """For decryption: an IV that is kept outside the file; without it, the file begins with the IV."""
    iv_length: int = 0
    tag_bits: int = 0
    digest: str = "sha256"
    mgf: str = ""
    label: bytes = b""
    """The label of RSA-OAEP."""
    local_padding: bool = False
    """Whether OAEP's padding is computed on this machine instead of on the token."""

    def __post_init__(self) -> None:
        gcm = {"--aad": self.aad, "--iv-length": self.iv_length, "--tag-bits": self.tag_bits}
        oaep = {"--mgf-hash": self.mgf, "--oaep-label": self.label, "--local-padding": self.local_padding}
        only_for(("aes-gcm",), self.algorithm, gcm)
        only_for(("rsa-oaep",), self.algorithm, oaep)
        only_for(("aes-gcm", "aes-cbc", "aes-ctr"), self.algorithm, {"--iv": self.iv is not None})
        if self.iv is not None:
            self._check_iv_length(len(self.iv))

    def _check_iv_length(self, length: int) -> None:
        if self.algorithm == "aes-gcm" and not self.iv_length:
            fits = 0 < length <= LONGEST_IV
            needed = f"1 to {LONGEST_IV:,}"
        else:
            fits = length == self.iv_size
            needed = str(self.iv_size)
        if not fits:
            raise UsageError("--iv", f"it has {length} bytes instead of {needed}", "give two hex digits for each byte")

    @property
    def iv_size(self) -> int:
        """The length in bytes of the IV at the beginning of a file."""
        if self.iv_length:
            return self.iv_length
        return GCM_IV_BYTES if self.algorithm == "aes-gcm" else BLOCK

    def gcm(self, iv: bytes) -> Mechanism:
        """Return the mechanism for AES-GCM with this IV."""
        return Mechanism(name="AES_GCM", iv=iv, aad=self.aad, tag_bits=self.tag_bits or 8 * GCM_TAG_BYTES)

    def rsa(self) -> Mechanism:
        """Return the mechanism for RSA, with PKCS#1 v1.5 or OAEP padding."""
        if self.algorithm == "rsa-pkcs":
            return Mechanism(name="RSA_PKCS")
        return Mechanism(name="RSA_PKCS_OAEP", hash=self.digest, mgf=self.mgf, label=self.label)


def only_for(algorithms: tuple[str, ...], algorithm: str, options: Mapping[str, object]) -> None:
    """Raise UsageError if one of `options` has a value although `algorithm` is not among `algorithms`."""
    for option, value in options.items():
        if value and algorithm not in algorithms:
            why = f"it is only for {', '.join(algorithms)}, not for {algorithm}"
            raise UsageError(option, why, "omit it, or choose that algorithm")


def check_key_type(key: Key, algorithm: str) -> None:
    """Raise UsageError if an algorithm such as aes-gcm or rsa-oaep needs another type of key."""
    needed = algorithm[:3].upper()
    if key.key_type != needed:
        why = f"its type is {key.algorithm}, not {needed}"
        raise UsageError(
            f"cannot use {algorithm} with {key.identity}", why, "choose another --algorithm, or another key"
        )
