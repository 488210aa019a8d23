"""Enforces the limits of CloudHSM that SoftHSM lacks: key sizes, and the numbers of keys and users.

The quotas apply to a cluster, and so to each of its HSMs, which have the same contents. Both keys of a pair count,
because each has a handle; AWS does not document this.

A `key_request` describes the new key by its `kind`, such as RSA, and its `size`; the kinds in `PAIRED` are key pairs.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from hsmctl.agent.inventory import Refused
from hsmctl.base.errors import Conflict
from hsmctl.lab.hsm.object_file import CKA_CLASS, CKO_PRIVATE_KEY, CKO_PUBLIC_KEY, IncompleteObject
from hsmctl.lab.hsm.offered import AES_BITS, EC_PARAMS, GENERIC_BYTES, RSA_BITS, Capacity
from hsmctl.lab.hsm.softhsm import object_files, read_object
from hsmctl.lab.hsm.user import HsmUsers
from hsmctl.token.rules.key import PAIRED, KeyKind

_SIZES = {
    KeyKind.AES: [str(bits) for bits in AES_BITS],
    KeyKind.RSA: [str(bits) for bits in RSA_BITS],
    KeyKind.EC: list(EC_PARAMS),
    KeyKind.GENERIC: [str(8 * count) for count in GENERIC_BYTES],
    KeyKind.ED25519: ["Ed25519"],
    KeyKind.ML_DSA: ["ML-DSA-44", "ML-DSA-65", "ML-DSA-87"],
}


def check_size(key_request: Mapping[str, Any]) -> None:
    """Check that CloudHSM supports the size of a new key (user guide, PKCS#11 key types)."""
    kind = key_request.get("kind")
    size = key_request.get("size")
    if kind == KeyKind.X25519:
        raise Refused("CKR_CURVE_NOT_SUPPORTED", "CloudHSM makes no X25519 keys")
    if kind in set(KeyKind) and size not in _SIZES[KeyKind(kind)]:
        raise Refused("CKR_KEY_SIZE_RANGE", f"CloudHSM makes no {kind} key of size {size}")


def check_user_fits(users: HsmUsers, hsm_limits: Capacity) -> None:
    """Check that the HSM can have one more user."""
    if len(users.all()) >= hsm_limits.users:
        raise Conflict("cannot add a user", f"an HSM of this type holds {hsm_limits.users} users", "delete one first")


class KeyLimits:
    """Checks the number of keys on one HSM."""

    def __init__(self, tokens: Path, most: Capacity) -> None:
        """Check against the limits `most`.

        `tokens` is the folder of the HSM's SoftHSM tokens, with a file for each key.
        """
        self._tokens = tokens
        self.most = most
        """The limits of the HSM."""
        self._is_pair: dict[str, bool] = {}
        """Whether each object file is a public or private key; this never changes for a file."""

    def check(self, key_request: Mapping[str, Any]) -> None:
        """Check that the HSM can store a new key or key pair.

        Raises:
            Refused: it has the maximum number.
        """
        paired = key_request.get("kind") in PAIRED
        self.check_room(int(not paired), int(paired))

    def check_room(self, single: int, pairs: int) -> None:
        """Raise Refused unless the HSM has room for `single` more secret keys and `pairs` more key pairs."""
        files = [(token, name) for token in self._tokens.iterdir() for name in object_files(token)]
        if len(files) + single + 2 * pairs > self.most.keys:
            raise Refused("CKR_DEVICE_MEMORY", f"the HSM holds {self.most.keys} keys")
        # Reading every file is slow, so it is done only near the limit.
        allowed = self.most.asymmetric - 2 * pairs
        if pairs and len(files) > allowed and self._count_pair_keys(files) > allowed:
            raise Refused("CKR_DEVICE_MEMORY", f"the HSM holds {self.most.asymmetric} asymmetric keys")

    def _count_pair_keys(self, files: list[tuple[Path, str]]) -> int:
        cached = self._is_pair
        self._is_pair = {name: cached[name] if name in cached else _is_pair_key(token, name) for token, name in files}
        return sum(self._is_pair.values())


def _is_pair_key(token: Path, name: str) -> bool:
    try:
        return read_object(token, name).number(CKA_CLASS) in (CKO_PUBLIC_KEY, CKO_PRIVATE_KEY)
    except FileNotFoundError, IncompleteObject:
        return False
