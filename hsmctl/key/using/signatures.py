"""Creates and verifies signatures and MACs with a key on a token, for `key sign`, `key verify` and `key mac`.

For RSA and ECDSA the data is hashed locally, so it can have any size. EdDSA and MACs send the data itself to the token,
which may limit it. `Signing` holds the algorithm, hash and mechanism for one key, and `parts` is the input in chunks. A
key is used only when the operator names it in a request.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain

from hsmctl.base.errors import UsageError
from hsmctl.base.pem import binary_of
from hsmctl.connection import Service
from hsmctl.key.cloudhsm_limits import CloudHsmLimits
from hsmctl.key.finding.public_keys import public_key_of
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.io.public_keys import is_valid_token_signature
from hsmctl.key.rules.algorithm_options import SignatureOptions
from hsmctl.key.token_errors import explain_refused_use, explain_weak_hash
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.algorithms import BLOCK, ORDER_BYTES, Signing, read_at_most, signature_input
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.rsa_padding import SignatureForm, hash_size, signature_forms
from hsmctl.token.token_opener import find_one

_VERIFYING_CLASSES = (ObjectClass.SECRET, ObjectClass.PUBLIC, ObjectClass.PRIVATE)
_MAX_EDDSA_BYTES = 4_000_000
"""Maximum bytes for EdDSA, which needs all data in one request."""
_CLOUDHSM_MAX_BYTES = {
    "": 16_000,
    "sha1": 16_288,
    "sha224": 16_256,
    "sha256": 16_288,
    "sha384": 16_224,
    "sha512": 16_224,
}
"""Maximum bytes on CloudHSM for EdDSA, and for HMAC by hash (user guide, PKCS#11 mechanisms)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Signature:
    """A signature or MAC, with its key and algorithm."""

    key: Key
    replica: str
    algorithm: str
    hash: str
    signature: bytes
    warning: str = ""


class KeySignatures(Service):
    """Makes and verifies signatures and MACs.

    `replicas` are the HSMs or tokens to try in turn, of which the first that answers is used, and `seconds` is the time
    limit for the login and the work there.
    """

    def sign(
        self,
        replicas: Sequence[Replica],
        name: KeyName,
        parts: Iterable[bytes],
        options: SignatureOptions,
        *,
        seconds: float,
    ) -> Signature:
        """Return the signature or MAC of the data; for ECDSA, r and s one after the other, or with `der` in ASN.1.

        Raises:
            Conflict: No key matches, or several do.
            UsageError: The key does not support the algorithm or an option.
            DeviceError: The token refused.
        """
        self._check_mask(replicas, "sign", options)
        with self.connection.token_opener.open_first(replicas, seconds) as (replica, token):
            # `options.signers` are the object classes to search, by default private and secret keys.
            key = find_one(token, name, options.signers, replica.name)
            signing = options.method(key)
            token_input = _token_input(token, signing, parts, options)
            with explain_weak_hash(key, signing.hash), explain_refused_use(token, "sign", key, signing.mechanism):
                if isinstance(token_input, bytes):
                    signature = token.uses.use("sign", key, signing.mechanism, token_input).data
                else:
                    signature = token.uses.mac(key, signing.mechanism, token_input)
        if options.der:
            signature = KeyFormats().der_signature(signature)
        return Signature(
            key=key, replica=replica.name, algorithm=signing.algorithm, hash=signing.hash, signature=signature
        )

    def verify(
        self,
        replicas: Sequence[Replica],
        name: KeyName,
        parts: Iterable[bytes],
        signature: bytes,
        options: SignatureOptions,
        *,
        seconds: float,
    ) -> tuple[Signing, str | None]:
        """Return the method, and why a signature is not valid for the data, or None. It may be hex or base64 text.

        For RSA, the public key also reveals the padding and hash with which the signature was made (`forms`). With
        `options.salt` set to "auto", the PSS salt length is taken from there.

        If verification fails, the forms tell the causes apart. If none is the expected one, the signer used other
        options. If one is, key and options are right, so the data differs. Without forms, the cause cannot be narrowed
        down.
        """
        self._check_mask(replicas, "verify", options)
        signature = binary_of(signature)
        with self.connection.token_opener.open_first(replicas, seconds) as (replica, token):
            key = find_one(token, name, _VERIFYING_CLASSES, replica.name)
            signing = options.method(key)
            token_input = _token_input(token, signing, parts, options)
            raw_signature = _raw_signature(key, signing, signature, der=options.der)
            size = _signature_size(key, signing)
            if not raw_signature or (size and len(raw_signature) != size):
                why = f"it has {len(signature):,} bytes"
                if signing.algorithm == "ecdsa":
                    why += " and is not valid ASN.1"
                if size:
                    why += f"; {signing.algorithm} with this key gives {size}"
                return signing, why
            forms = _rsa_forms(token, key, raw_signature)
            if options.salt == "auto":
                signing = _use_detected_salt(signing, forms)
            if _is_valid(token, key, signing, token_input, raw_signature):
                return signing, None
        if forms and _expected_form(signing) not in forms:
            return signing, f"it was made with other options: {forms[0].options}"
        if forms:
            return signing, "the data differs from what was signed"
        return signing, "wrong key or hash, or the data or signature was modified"

    def _check_mask(self, replicas: Sequence[Replica], what: str, options: SignatureOptions) -> None:
        """Refuse a PSS mask hash (MGF1) that CloudHSM does not support, before the login."""
        pss = Mechanism(name="RSA_PKCS_PSS", hash=options.digest, mgf=options.mgf)
        self.use(CloudHsmLimits).check(replicas, what, lambda hsm: hsm.mechanism_limit(pss))


def _is_valid(token: Token, key: Key, signing: Signing, token_input: bytes | Iterator[bytes], signature: bytes) -> bool:
    """Verify a signature: locally with the public key if `key` is a private key, and otherwise on the token."""
    if key.identity.object_class is ObjectClass.PRIVATE and isinstance(token_input, bytes):
        return is_valid_token_signature(public_key_of(token, key), signing, token_input, signature)
    with explain_refused_use(token, "verify", key, signing.mechanism):
        if isinstance(token_input, bytes):
            return token.uses.verify(key, signing.mechanism, token_input, signature)
        return token.uses.verify_mac(key, signing.mechanism, token_input, signature)


def _raw_signature(key: Key, signing: Signing, signature: bytes, *, der: bool) -> bytes | None:
    """Return the signature as the token takes it; None if it is damaged.

    Only ECDSA signatures are converted, because the token takes r and s one after the other. ASN.1 is also recognized
    without `der`.

    Raises UsageError if --der was given for a signature that is evidently raw.
    """
    size = ORDER_BYTES.get(key.curve or "", 0)
    if signing.algorithm != "ecdsa" or (len(signature) == 2 * size and not der):
        return signature
    try:
        return KeyFormats().raw_signature(signature, size)
    except UsageError:
        if der and len(signature) == 2 * size and not signature.startswith(b"\x30"):
            raise
        if size or der:
            return None
        return signature  # on an unknown curve, only the token can tell


def _token_input(
    token: Token, signing: Signing, parts: Iterable[bytes], options: SignatureOptions
) -> bytes | Iterator[bytes]:
    """Return the input for the token: the digest, the whole data, or for a large MAC an iterator of chunks.

    For EdDSA and MACs the token needs the data itself (`token_hashes`), which is read whole if it has a known size
    limit. Otherwise it is streamed, unless there is only one chunk: a single piece is preferred, because every token
    supports that.

    Raises UsageError if the data is too long for the algorithm or the token.
    """
    if not signing.token_hashes:
        return signature_input(signing, parts, prehashed=options.prehashed)
    if max_bytes := _longest_input(token, signing):
        return _read_limited(signing, parts, max_bytes)
    rest = iter(parts)
    first = next(rest, b"")
    second = next(rest, None)
    if second is None:
        return first
    return chain((first, second), rest)


def single_input(token: Token, signing: Signing, data: bytes) -> bytes:
    """Return what the token gets to sign this data with RSA, ECDSA or EdDSA.

    Raises:
        UsageError: The data is too long for EdDSA on this token.
    """
    if signing.token_hashes:
        return _read_limited(signing, [data], _longest_input(token, signing))
    return signature_input(signing, [data], prehashed=False)


def _read_limited(signing: Signing, parts: Iterable[bytes], max_bytes: int) -> bytes:
    data = read_at_most(parts, max_bytes)
    if len(data) > max_bytes:
        why = f"{signing.algorithm} takes at most {max_bytes:,} bytes here"
        raise UsageError("the data is too long", why, "use the file's checksum instead: sha256sum FILE")
    return data


def _longest_input(token: Token, signing: Signing) -> int:
    """Return the maximum data size for an algorithm in which the token hashes the data; 0 if none is known."""
    if signing.algorithm in ("eddsa", "hmac") and token.objects.describe().is_cloudhsm:
        return _CLOUDHSM_MAX_BYTES[signing.hash]
    return _MAX_EDDSA_BYTES if signing.algorithm == "eddsa" else 0


def _signature_size(key: Key, signing: Signing) -> int:
    """Return the size of this key's signatures in bytes; 0 if that is not known."""
    if key.key_type == "RSA":
        return ((key.bits or 0) + 7) // 8
    if signing.algorithm == "hmac":
        return hash_size(signing.hash)
    if signing.algorithm == "cmac":
        return BLOCK
    return 2 * ORDER_BYTES.get(key.curve or "", 0)


def _rsa_forms(token: Token, key: Key, signature: bytes) -> list[SignatureForm]:
    """Return the paddings and hashes with which an RSA signature can have been made; empty for other keys.

    They are read from the padding that the public key reveals, the most likely first. That does not verify the
    signature. An empty result for RSA suggests another key or a damaged signature.
    """
    if key.key_type != "RSA":
        return []
    values = token.objects.values(key)
    modulus = int.from_bytes(values.get("modulus", b""))
    exponent = int.from_bytes(values.get("public_exponent", b""))
    if modulus:
        return signature_forms(modulus, exponent, signature)
    return []


def _expected_form(signing: Signing) -> SignatureForm:
    return SignatureForm(
        signing.algorithm, signing.hash, signing.mechanism.mgf or signing.mechanism.hash, signing.mechanism.salt
    )


def _use_detected_salt(signing: Signing, forms: Sequence[SignatureForm]) -> Signing:
    """Return `signing` with the PSS salt length that was detected in the signature, if the rest matches."""
    salts = (form.salt for form in forms if form == _expected_form(signing)._replace(salt=form.salt))
    return replace(signing, mechanism=replace(signing.mechanism, salt=next(salts, signing.mechanism.salt)))
