"""Computes the attributes of key pairs that CloudHSM's PKCS#11 library shows and SoftHSM does not.

These are the check values, and the EC point of a private key, which is derived from the secret in the key's object
file. The emulated library (`library.py`) adds them in C_GetAttributeValue and in searches. Callers must hold the HSM's
module lock (`Node.lock`).
"""

from functools import lru_cache

from hsmctl.base.errors import Conflict
from hsmctl.lab.hsm.key_value import decrypt_attribute, point_of, public_check_value
from hsmctl.lab.hsm.keyring import Keyring
from hsmctl.lab.hsm.library_calls import Cka, SoftHsm
from hsmctl.lab.hsm.library_templates import EC, PRIVATE, PUBLIC, RSA, ClassAndKeyType
from hsmctl.lab.hsm.object_names import ObjectNames

ADDED = {
    ClassAndKeyType(PUBLIC, RSA): (Cka.CHECK_VALUE,),
    ClassAndKeyType(PRIVATE, RSA): (Cka.CHECK_VALUE,),
    ClassAndKeyType(PUBLIC, EC): (Cka.CHECK_VALUE,),
    ClassAndKeyType(PRIVATE, EC): (Cka.CHECK_VALUE, Cka.EC_POINT),
}
"""The attributes that SoftHSM lacks, by object class and key type. The user guide's table does not list the point of a
private key, but CloudHSM users have reported reading it."""
_NAME = (Cka.LABEL, Cka.ID, Cka.EC_PARAMS)
"""The attributes by which the handle of a private EC key is matched to object files."""


class PairValues:
    """Computes the added attributes for one HSM, and caches the file contents during a request."""

    def __init__(self, keyring: Keyring, names: ObjectNames) -> None:
        self._keyring = keyring
        self._names = names
        self._secrets: dict[tuple[bytes, ...], list[bytes]] = {}
        """The values of the private EC keys, by their _NAME."""

    def forget(self) -> None:
        """Read the object files again when they are needed next."""
        self._secrets = {}

    def added_attributes(self, softhsm: SoftHsm, session: int, handle: int, form: ClassAndKeyType) -> dict[int, bytes]:
        """Return a key's added attributes; empty for a private EC session key, which has no object file.

        The check value is computed from the public part, the modulus or the EC point. The result has that part as
        EC_POINT even for an RSA key; `ADDED` says which of the attributes apply.

        Args:
            form: The object class and key type of the key with this PKCS#11 `handle`.
        """
        if form == ClassAndKeyType(PRIVATE, EC):
            public = self._private_key_point(softhsm, session, handle)
        else:
            public = softhsm.read(session, handle, Cka.MODULUS if form.key_type == RSA else Cka.EC_POINT)
        if public:
            return {Cka.CHECK_VALUE: public_check_value(public), Cka.EC_POINT: public}
        return {}

    def _private_key_point(self, softhsm: SoftHsm, session: int, handle: int) -> bytes | None:
        """Return the EC point of the private key with this handle; None if it has no file or no point can be derived.

        PKCS#11 does not reveal the secret, so it is read from the object files that have the key's label, id and curve.
        If several files match, SoftHSM is searched for each of their secrets as CKA_VALUE, and the search that finds
        this handle identifies the right one.
        """
        identity = tuple(softhsm.read(session, handle, attribute) or b"" for attribute in _NAME)
        if identity not in self._secrets:
            self._secrets[identity] = self._read_files(*identity)
        candidates = self._secrets[identity]
        if len(candidates) > 1:  # nothing else links a handle to its file
            candidates = [secret for secret in candidates if handle in softhsm.find(session, {Cka.VALUE: secret})]
        if candidates:
            return _point(identity[2], candidates[0])
        return None

    def _read_files(self, label: bytes, key_id: bytes, curve: bytes) -> list[bytes]:
        """Return the secret values of all stored private keys with this label, id and curve."""
        token_key = self._keyring.token_key
        private_keys = (named.stored for named in self._names.namesakes(label, key_id) if named.object_class == PRIVATE)
        on_curve = (stored for stored in private_keys if decrypt_attribute(stored, Cka.EC_PARAMS, token_key) == curve)
        return [decrypt_attribute(stored, Cka.VALUE, token_key) for stored in on_curve]


@lru_cache(maxsize=4096)
def _point(curve: bytes, secret: bytes) -> bytes | None:
    """Derive the public point from a curve's CKA_EC_PARAMS and a private value; None if that is not possible."""
    try:
        return point_of(curve, secret)
    except Conflict:
        return None
