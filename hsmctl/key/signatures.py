"""Uses keys to sign, verify and compute MACs, for data of any size.

Each request uses only the named key; nothing runs by itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain

from hsmctl.base.errors import UsageError
from hsmctl.base.pem import binary_of
from hsmctl.connection import Service
from hsmctl.key.cloudhsm_limits import CloudHsmLimits
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.io.public_keys import verified
from hsmctl.key.key_pairs import public_key_of
from hsmctl.key.refusals import explained_use
from hsmctl.key.rules.algorithm_options import SignatureOptions
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.algorithms import BLOCK, ORDER_BYTES, Signing, at_most, signature_input
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.rsa_padding import SignatureForm, hash_size, signature_forms
from hsmctl.token.token_opener import find_one

_VERIFIES = (ObjectClass.PUBLIC, ObjectClass.SECRET, ObjectClass.PRIVATE)
_WHOLE_MOST = 4_000_000
"""Maximum bytes for EdDSA, which needs all data in one request."""
_CLOUDHSM_MOST = {"": 16_000, "sha1": 16_288, "sha224": 16_256, "sha256": 16_288, "sha384": 16_224, "sha512": 16_224}
"""Maximum bytes on CloudHSM for EdDSA, and for HMAC by hash (user guide, PKCS#11 mechanisms)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Signature:
    """A signature or MAC, with its key and algorithm."""

    key: Key
    replica: str
    algorithm: str
    hash: str
    signature: bytes


class KeySignatures(Service):
    """Makes and verifies signatures and MACs."""

    def sign(
        self,
        replicas: Sequence[Replica],
        name: KeyName,
        parts: Iterable[bytes],
        options: SignatureOptions,
        *,
        seconds: float,
    ) -> Signature:
        """The signature or MAC of the data; for ECDSA, r and s one after the other, or with `der` in ASN.1.

        Raises:
            Conflict: No key matches, or several do.
            UsageError: The key does not support the algorithm or an option.
            DeviceError: The token refused.
        """
        self._check_mask(replicas, "sign", options)
        with self.connection.token_opener.opened(replicas, seconds) as (replica, token):
            key = find_one(token, name, options.signers, replica.name)
            how = options.method(key)
            given = _token_input(token, how, parts, options)
            with explained_use(token, "sign", key, how.mechanism):
                if isinstance(given, bytes):
                    signature = token.uses.use("sign", key, how.mechanism, given).data
                else:
                    signature = token.uses.mac(key, how.mechanism, given)
        signature = KeyFormats().der_signature(signature) if options.der else signature
        return Signature(key=key, replica=replica.name, algorithm=how.algorithm, hash=how.hash, signature=signature)

    def why_invalid(
        self,
        replicas: Sequence[Replica],
        name: KeyName,
        parts: Iterable[bytes],
        signature: bytes,
        options: SignatureOptions,
        *,
        seconds: float,
    ) -> str | None:
        """Why a signature, which may be hex or base64 text, is not valid for the data; None if it is valid."""
        self._check_mask(replicas, "verify", options)
        signature = binary_of(signature)
        with self.connection.token_opener.opened(replicas, seconds) as (replica, token):
            key = find_one(token, name, _VERIFIES, replica.name)
            how = options.method(key)
            given = _token_input(token, how, parts, options)
            plain = _raw_signature(key, how, signature, der=options.der)
            size = _signature_size(key, how)
            if not plain or (size and len(plain) != size):
                other_form = " and is not valid ASN.1" * (how.algorithm == "ecdsa")
                return (
                    f"it has {len(signature):,} bytes{other_form}"
                    + f"; {how.algorithm} with this key gives {size}" * bool(size)
                )
            forms = _rsa_forms(token, key, plain)
            how = _with_found_salt(how, forms) if options.salt == "auto" else how
            if _is_valid(token, key, how, given, plain):
                return None
        if forms and _form(how) not in forms:
            return f"it was made with other options: {forms[0].options}"
        if forms:
            return "the data differs from what was signed"
        return "wrong key or hash, or the data or signature was modified"

    def _check_mask(self, replicas: Sequence[Replica], what: str, options: SignatureOptions) -> None:
        pss = Mechanism(name="RSA_PKCS_PSS", hash=options.digest, mgf=options.mgf)
        self.use(CloudHsmLimits).check(replicas, what, lambda hsm: hsm.using(pss))


def _is_valid(token: Token, key: Key, how: Signing, given: bytes | Iterator[bytes], signature: bytes) -> bool:
    if key.identity.object_class is ObjectClass.PRIVATE and isinstance(given, bytes):
        return verified(public_key_of(token, key), how, given, signature)
    with explained_use(token, "verify", key, how.mechanism):
        if isinstance(given, bytes):
            return token.uses.verify(key, how.mechanism, given, signature)
        return token.uses.verify_mac(key, how.mechanism, given, signature)


def _raw_signature(key: Key, how: Signing, signature: bytes, *, der: bool) -> bytes | None:
    """The signature as the token takes it; None if it is damaged. ASN.1 is also recognized without `der`."""
    size = ORDER_BYTES.get(key.curve or "", 0)
    if how.algorithm != "ecdsa" or (len(signature) == 2 * size and not der):
        return signature
    try:
        return KeyFormats().raw_signature(signature, size)
    except UsageError:
        if der and len(signature) == 2 * size and not signature.startswith(b"\x30"):
            raise
        return None if size or der else signature


def _token_input(
    token: Token, how: Signing, parts: Iterable[bytes], options: SignatureOptions
) -> bytes | Iterator[bytes]:
    """What the token gets: one piece, which every token supports, or for large data its parts.

    Raises:
        UsageError: The data is too long for the algorithm or the token.
    """
    if not how.token_hashes:
        return signature_input(how, parts, prehashed=options.prehashed)
    if most := _longest_input(token, how):
        data = at_most(parts, most)
        if len(data) > most:
            why = f"{how.algorithm} takes at most {most:,} bytes on this token"
            raise UsageError("the data is too long", why, "use the file's checksum instead: sha256sum FILE")
        return data
    some = iter(parts)
    first = next(some, b"")
    second = next(some, None)
    if second is None:
        return first
    return chain((first, second), some)


def _longest_input(token: Token, how: Signing) -> int:
    """The limit of an algorithm that the token hashes for; 0 if none is known."""
    if how.algorithm in ("eddsa", "hmac") and token.objects.describe().is_cloudhsm:
        return _CLOUDHSM_MOST[how.hash]
    return _WHOLE_MOST if how.algorithm == "eddsa" else 0


def _signature_size(key: Key, how: Signing) -> int:
    """Bytes of this key's signatures; 0 if that is not known."""
    if key.key_type == "RSA":
        return ((key.bits or 0) + 7) // 8
    if how.algorithm == "hmac":
        return hash_size(how.hash)
    if how.algorithm == "cmac":
        return BLOCK
    return 2 * ORDER_BYTES.get(key.curve or "", 0)


def _rsa_forms(token: Token, key: Key, signature: bytes) -> list[SignatureForm]:
    values = token.objects.values(key) if key.key_type == "RSA" else {}
    modulus, exponent = (int.from_bytes(values.get(name, b"")) for name in ("modulus", "public_exponent"))
    if modulus:
        return signature_forms(modulus, exponent, signature)
    return []


def _form(how: Signing) -> SignatureForm:
    return SignatureForm(how.algorithm, how.hash, how.mechanism.mgf or how.mechanism.hash, how.mechanism.salt)


def _with_found_salt(how: Signing, forms: Sequence[SignatureForm]) -> Signing:
    salts = (form.salt for form in forms if form == _form(how)._replace(salt=form.salt))
    return replace(how, mechanism=replace(how.mechanism, salt=next(salts, how.mechanism.salt)))
