"""What CloudHSM's library shows of key pairs and SoftHSM does not: check values, and the points of private EC keys.

A point is computed from the key's object file. Callers hold the lock of the module.
"""

from __future__ import annotations

from functools import lru_cache

from hsmctl.base.errors import Conflict
from hsmctl.lab.hsm.key_value import decrypted, point_of, public_check_value
from hsmctl.lab.hsm.keyring import Keyring
from hsmctl.lab.hsm.library_calls import Cka, SoftHsm
from hsmctl.lab.hsm.library_templates import EC, PRIVATE, PUBLIC, RSA, Form
from hsmctl.lab.hsm.object_names import ObjectNames

ADDED = {
    Form(PUBLIC, RSA): (Cka.CHECK_VALUE,),
    Form(PRIVATE, RSA): (Cka.CHECK_VALUE,),
    Form(PUBLIC, EC): (Cka.CHECK_VALUE,),
    Form(PRIVATE, EC): (Cka.CHECK_VALUE, Cka.EC_POINT),
}
"""The attributes that SoftHSM lacks. Users have read the point, although the guide's table does not list it."""
_NAME = (Cka.LABEL, Cka.ID, Cka.EC_PARAMS)


class PairValues:
    """The added attributes of one HSM's keys, for one request."""

    def __init__(self, keyring: Keyring, names: ObjectNames) -> None:
        self._keyring = keyring
        self._names = names
        self._secrets: dict[tuple[bytes, ...], list[bytes]] = {}
        """The values of the private EC keys, by their _NAME."""

    def forget(self) -> None:
        """Read the object files again when they are needed next."""
        self._secrets = {}

    def of(self, softhsm: SoftHsm, session: int, handle: int, form: Form) -> dict[int, bytes]:
        """The values for a key; none for a private EC key that is only in a session."""
        if form == Form(PRIVATE, EC):
            public = self._point(softhsm, session, handle)
        else:
            public = softhsm.read(session, handle, Cka.MODULUS if form.key_type == RSA else Cka.EC_POINT)
        if public:
            return {Cka.CHECK_VALUE: public_check_value(public), Cka.EC_POINT: public}
        return {}

    def _point(self, softhsm: SoftHsm, session: int, handle: int) -> bytes | None:
        name = tuple(softhsm.read(session, handle, each) or b"" for each in _NAME)
        if name not in self._secrets:
            self._secrets[name] = self._read_files(*name)
        found = self._secrets[name]
        if len(found) > 1:  # nothing else links a handle to its file
            found = [each for each in found if handle in softhsm.find(session, {Cka.VALUE: each})]
        if found:
            return _point(name[2], found[0])
        return None

    def _read_files(self, label: bytes, key_id: bytes, curve: bytes) -> list[bytes]:
        token_key = self._keyring.token_key
        private_keys = (named.stored for named in self._names.namesakes(label, key_id) if named.object_class == PRIVATE)
        on_curve = (stored for stored in private_keys if decrypted(stored, Cka.EC_PARAMS, token_key) == curve)
        return [decrypted(stored, Cka.VALUE, token_key) for stored in on_curve]


@lru_cache(maxsize=4096)
def _point(curve: bytes, secret: bytes) -> bytes | None:
    try:
        return point_of(curve, secret)
    except Conflict:
        return None
