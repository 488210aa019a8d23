"""Converts between key files and PKCS#11 attributes, with `cryptography`.

`kind` is the value of --kind: "auto", a key type from `_LENGTHS`, or an object to select from `_CONTENTS`. Nothing is
guessed: raw bytes are read as a key only if `kind` names its type.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, keywrap
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa, x25519
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature, encode_dss_signature
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hsmctl.agent.curves import X25519, curve_named
from hsmctl.base.certificate_encoding import refuse_loose_encoding
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import UsageError
from hsmctl.base.pem import PemBlock
from hsmctl.base.secret import Secret
from hsmctl.base.text_format import pluralize
from hsmctl.key.io.certificates import certified_key
from hsmctl.key.io.chains import CertificateChain, chain_of, leaves_of
from hsmctl.key.io.file_formats import Content, FilePart, file_parts, wrong_content
from hsmctl.key.io.jwk import parse_jwk
from hsmctl.key.io.key_parsing import (
    AES_BYTES,
    CURVE25519_BYTES,
    import_public,
    parse_certificate,
    parse_private,
    parse_raw_private,
    parse_secret,
)
from hsmctl.key.io.private_keys import open_pkcs12
from hsmctl.key.io.public_keys import PublicKey, load_public_key, ml_dsa_public_key, public_key
from hsmctl.key.io.secret_files import secret_bytes
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_data import Imported, Peer

_LENGTHS = {"aes": AES_BYTES, "generic": (), "ed25519": (CURVE25519_BYTES,), "x25519": (CURVE25519_BYTES,)}
"""The kinds of keys that can be plain bytes, with their valid lengths; empty if no length is fixed."""
_CONTENTS = {"private": Content.PRIVATE, "public": Content.PUBLIC, "certificate": Content.CERTIFICATE}
"""The values of --kind that select one object of a file."""
_MIN_RECIPIENT_BITS = 2048
"""The smallest RSA key that may wrap a key for a partner (NIST SP 800-131A)."""


class KeyFormats:
    """Reads and writes keys in file formats."""

    def parse(
        self, data: bytes, kind: str, passphrase: Callable[[], Secret], *, encoding: str = "auto", kid: str = ""
    ) -> Imported:
        """Parse the only key or certificate in a file, or the only one of this `kind`.

        With `kind` "auto", a private key is returned together with its certificates.

        Raises UsageError if the file holds something else or several objects, or the passphrase is wrong.

        Args:
            passphrase: Called only if the file is encrypted.
            encoding: How a key of plain bytes is written, such as "hex".
            kid: The key to take from a JWK set.
        """
        if encoding != "auto" and kind not in _LENGTHS:
            raise UsageError("--encoding", "it applies only to raw keys", "give their type with --kind")
        parts = []
        if encoding == "auto":
            parts = file_parts(data)
        if parts and parts[0].content is Content.JSON:
            return _require_kind(parse_jwk(parts[0].data, kid, kind), kind)
        if kid:
            raise UsageError("--kid", "the file is not a JWK set", "omit it")
        if kind in _LENGTHS and not parts:
            value = secret_bytes(data, encoding, _LENGTHS[kind])
            if kind in ("aes", "generic"):
                return parse_secret(value, kind)
            return parse_raw_private(value, kind)
        parts = _expand_keystores(parts, passphrase)
        if kind == "auto" and _is_key_with_certificates(parts):
            key = parse_private(_only_part(parts, "private").data, passphrase)
            return _attach_certificates(key, [part.data for part in parts if part.content is Content.CERTIFICATE])
        part = _only_part(parts, kind)
        if part.content is Content.CERTIFICATE:
            return _require_kind(parse_certificate(part.data), kind)
        if part.content is Content.PUBLIC:
            return _require_kind(import_public(load_public_key(part.data)), kind)
        return _require_kind(parse_private(part.data, passphrase), kind)

    def certificates(self, data: bytes, passphrase: Callable[[], Secret] | None = None) -> list[Imported]:
        """Parse the certificates in a file, and ignore its other objects. A keystore is opened only with `passphrase`.

        Raises UsageError if there is no certificate, or one is damaged.
        """
        parts = file_parts(data)
        if passphrase:
            parts = _expand_keystores(parts, passphrase)
        certificates = [parse_certificate(part.data) for part in parts if part.content is Content.CERTIFICATE]
        if not certificates:
            raise wrong_content(
                "cannot read a certificate",
                parts,
                "give a certificate; for a key: "
                + Command("key import", Blank("FILE"), cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}),
            )
        return certificates

    def with_issuers(self, certificate: Imported, others: Sequence[Imported], now: datetime) -> Imported:
        """Return the certificate with its chain attached, as far as `others` contain that chain."""
        by_der = {bytes(other.template["value"]): other for other in (certificate, *others)}
        chain = chain_of(bytes(certificate.template["value"]), list(by_der), now)
        return replace(certificate, certificates=tuple(by_der[der] for der in chain))

    def leaves(self, certificates: Sequence[Imported]) -> list[Imported]:
        """Return the certificates that have issued none of the others."""
        by_der = {bytes(certificate.template["value"]): certificate for certificate in certificates}
        return [by_der[der] for der in leaves_of(list(by_der))]

    def encode_public_object(self, key: Key, values: Mapping[str, bytes], encoding: str) -> bytes:
        """Encode a token's public key or certificate as pem, der or ssh; `values` are its public attributes.

        Raises UsageError if the object cannot be written in this format.
        """
        if key.identity.object_class is ObjectClass.CERTIFICATE:
            return _encode_certificate(values["value"], encoding)
        if key.key_type == "ML-DSA" and encoding in ("pem", "der"):
            der = ml_dsa_public_key(values.get("value", b""))
            if encoding == "der":
                return der
            return PemBlock("PUBLIC KEY", der).pem
        return _encode_key(public_key(key, values), encoding)

    def encode_public_key(self, public: bytes, encoding: str) -> bytes:
        """Convert a public key from DER to the format pem, der or ssh."""
        return _encode_key(load_public_key(public), encoding)

    def raw_signature(self, der: bytes, size: int = 0) -> bytes:
        """Convert an ECDSA signature from ASN.1 to r and s, one after the other.

        Args:
            size: The length of each number in bytes; 0 for the length of the longer one.
        """
        try:
            numbers = decode_dss_signature(der)
            width = size or max((number.bit_length() + 7) // 8 for number in numbers)
            return b"".join(number.to_bytes(width) for number in numbers)
        except (OverflowError, ValueError) as error:
            raise UsageError(
                "cannot read the ASN.1 signature", "it has another format", "for a raw signature (r and s), omit --der"
            ) from error

    def der_signature(self, raw: bytes) -> bytes:
        """Convert an ECDSA signature from r and s to ASN.1."""
        half = len(raw) // 2
        return encode_dss_signature(int.from_bytes(raw[:half]), int.from_bytes(raw[half:]))

    def parse_peer(self, data: bytes) -> Peer:
        """Parse the other party's public key for ECDH, and return its point, secret size and curve.

        Raises UsageError if the file holds no public key for ECDH.
        """
        public = _peer_key(file_parts(data), "--peer their-public.pem")
        if isinstance(public, x25519.X25519PublicKey):
            return Peer(public.public_bytes(Encoding.Raw, PublicFormat.Raw), 32, X25519.name)
        if not isinstance(public, ec.EllipticCurvePublicKey):
            raise UsageError(
                "not an EC or X25519 public key", "ECDH needs the other party's public key", "--peer their-public.pem"
            )
        point = public.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
        return Peer(point, (public.curve.key_size + 7) // 8, curve_named(public.curve.name).name)

    def parse_recipient(self, data: bytes) -> Imported:
        """Parse the RSA public key of a partner for whom a key is to be wrapped.

        Raises UsageError if the file holds no single public key, or none that can wrap.
        """
        public = _peer_key(file_parts(data), "give a file with only the partner's public key, certificate or JWK")
        imported = import_public(public)
        what = f"cannot wrap for an {imported.says} key"
        hint = f"ask the partner for an RSA key of {_MIN_RECIPIENT_BITS} bits or more"
        if not isinstance(public, rsa.RSAPublicKey):
            raise UsageError(what, "RSA is the only type of public key that CloudHSM wraps with", hint)
        if public.key_size < _MIN_RECIPIENT_BITS:
            raise UsageError(what, "it is too short to protect a key", hint)
        return imported

    def unwrap_locally(self, key: bytes, wrapped: bytes) -> bytes:
        """Undo AES key wrap with padding (RFC 5649)."""
        return keywrap.aes_key_unwrap_with_padding(key, wrapped)

    def seal(self, modulus: bytes, exponent: bytes, hash_name: str, data: bytes) -> tuple[bytes, bytes]:
        """Wrap `data` for the holder of an RSA key, with a new AES-256 key.

        Return the AES key under RSA-OAEP, and the data under the AES key (RFC 5649).
        """
        public = rsa.RSAPublicNumbers(int.from_bytes(exponent), int.from_bytes(modulus)).public_key()
        digest: hashes.HashAlgorithm = hashes.SHA1() if hash_name == "sha1" else hashes.SHA256()  # noqa: S303 - OAEP
        aes_key = os.urandom(32)
        oaep = padding.OAEP(padding.MGF1(digest), digest, None)
        return public.encrypt(aes_key, oaep), keywrap.aes_key_wrap_with_padding(aes_key, data)


def _expand_keystores(parts: list[FilePart], passphrase: Callable[[], Secret]) -> list[FilePart]:
    """Return the parts, with each PKCS#12 keystore replaced by its key and certificates."""
    contents = []
    for part in parts:
        if part.content is Content.PKCS12:
            contents += open_pkcs12(part.data, passphrase)
        else:
            contents.append(part)
    return contents


def _is_key_with_certificates(parts: list[FilePart]) -> bool:
    contents = [part.content for part in parts if part.content is not Content.PARAMETERS]
    return contents.count(Content.PRIVATE) == 1 and set(contents) == {Content.PRIVATE, Content.CERTIFICATE}


def _attach_certificates(key: Imported, certificates: list[bytes]) -> Imported:
    """Attach to a key its certificate that expires last, and that one's issuers, in chain order."""
    parsed = {der: parse_certificate(der) for der in certificates}
    loaded = {x509.load_der_x509_certificate(der): imported for der, imported in parsed.items()}
    key_certificates = [
        certificate for certificate, imported in loaded.items() if imported.public_key == key.public_key
    ]
    if not key_certificates:
        why = f"the file holds {pluralize(len(loaded), 'certificate')}, 1 private key; no certificate is for that key"
        raise UsageError("cannot import the key with its certificate", why, "to import only the key: --kind private")
    latest = max(key_certificates, key=lambda certificate: certificate.not_valid_after_utc)
    chain = CertificateChain.of(latest, list(loaded), latest.not_valid_before_utc)
    warning = ""
    if chain.unused:
        warning = f"left out {pluralize(len(chain.unused), 'certificate')} outside the key's chain"
    # Also for RSA: other programs look for a public key object beside a certificate.
    public = import_public(load_public_key(key.public_key))
    path = tuple(loaded[certificate] for certificate in chain.path)
    return replace(key, public=public, certificates=path, warning=warning)


def _only_part(parts: list[FilePart], kind: str) -> FilePart:
    """Return the one key or certificate that `kind` selects; raise UsageError if there is not exactly one.

    "private", "public" and "certificate" select the parts of that type, and any other `kind` selects all parts. DH and
    DSA parameters are ignored.
    """
    if not parts:
        why = "it is not PEM, complete DER, PKCS#12, JWK or an OpenSSH key"
        raise UsageError("cannot read the key", why, "for raw bytes, hex or base64, give the type with --kind")
    objects = (part for part in parts if part.content is not Content.PARAMETERS)
    candidates = [part for part in objects if part.content is _CONTENTS.get(kind, part.content)]
    if len(candidates) == 1 and candidates[0].content in _CONTENTS.values():
        return candidates[0]
    raise wrong_content(
        "cannot import a single key or certificate", parts, _import_hint([part.content for part in candidates])
    )


def _import_hint(contents: list[str]) -> str:
    if contents.count(Content.PRIVATE) == 1:
        return "to import only the key: --kind private"
    if Content.REQUEST in contents:
        return "import the certificate that a CA issues for it"
    if Content.CERTIFICATE in contents and Content.PRIVATE not in contents:
        return "store the certificate of one key: " + Command(
            "key cert import", Blank("FILE"), cluster=SAME_CLUSTER, options={"--key": Blank("KEY")}
        )
    if len(contents) > 1:
        return "save each key in its own file"
    return "check the file and --kind"


def _require_kind(imported: Imported, kind: str) -> Imported:
    """Return the object, or raise UsageError if it is not what --kind says.

    `kind` may name the start of the object's class, as "private" does for `private-key`, or of its algorithm (`says`),
    as "aes" does for `AES-256`. For a certificate only the class counts, because its `says` is its subject.
    """
    algorithm = "" if imported.object_class is ObjectClass.CERTIFICATE else imported.says.lower()
    if kind != "auto" and not imported.object_class.startswith(kind) and not algorithm.startswith(kind):
        raise UsageError(f"--kind {kind}", f"the file holds a {imported.object_class}, {imported.says}", "omit it")
    return imported


def _peer_key(parts: list[FilePart], hint: str) -> PublicKey:
    """Return the public key of a file that holds exactly one public key, certificate or JWK."""
    match parts:
        case [FilePart(Content.PUBLIC, data)]:
            return load_public_key(data)
        case [FilePart(Content.CERTIFICATE, data)]:
            return load_public_key(certified_key(data))
        case [FilePart(Content.JSON, data)]:
            jwk = parse_jwk(data)
            if jwk.object_class is ObjectClass.PUBLIC:
                return load_public_key(jwk.public_key)
    raise wrong_content("cannot read the other party's public key", parts, hint)


def _encode_key(public: PublicKey, encoding: str) -> bytes:
    if encoding == "ssh":
        return _encode_openssh(public)
    file_encoding = Encoding.PEM if encoding == "pem" else Encoding.DER
    return public.public_bytes(file_encoding, PublicFormat.SubjectPublicKeyInfo)


def _encode_openssh(public: PublicKey) -> bytes:
    try:
        return public.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH) + b"\n"
    except (ValueError, UnsupportedAlgorithm) as error:
        raise UsageError("cannot write the key in SSH format", str(error), "--format pem") from error


def _encode_certificate(der: bytes, encoding: str) -> bytes:
    if encoding == "der":
        return der
    if encoding != "pem":
        raise UsageError(f"cannot write a certificate as {encoding}", "only pem and der are possible", "--format pem")
    try:
        return x509.load_der_x509_certificate(der).public_bytes(Encoding.PEM)
    except ValueError as error:
        refuse_loose_encoding(error, "the certificate", der)
        raise UsageError(
            "cannot read the certificate", "the object's value is not a certificate", "--format der writes it unchanged"
        ) from error
