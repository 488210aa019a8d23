"""Decrypts and loads private keys and PKCS#12 keystores for `key import`.

The input is one object of a file, as `file_formats.py` has split it. The errors tell a wrong passphrase from a damaged
file where that is possible. Keys that are restricted to RSA-PSS are refused, because a PKCS#11 import would silently
drop that restriction.
"""

import hashlib
import logging
import warnings
from collections.abc import Callable
from contextlib import suppress

from cryptography.exceptions import InternalError, InvalidTag, UnsupportedAlgorithm
from cryptography.hazmat.decrepit.ciphers.algorithms import TripleDES
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, pkcs12
from cryptography.x509.oid import PublicKeyAlgorithmOID

from hsmctl.base.certificate_encoding import is_parse_error, not_strictly_encoded
from hsmctl.base.errors import UsageError
from hsmctl.base.secret import Secret
from hsmctl.key.io.file_formats import Content, FilePart
from hsmctl.key.io.public_keys import pss_only_error, refuse_pss_only

_logger = logging.getLogger(__name__)
_KEY_BAG = bytes.fromhex("060b2a864886f70d010c0a0102")
"""The object identifier in front of each key of a PKCS#12 keystore. It is used to count the keys, because
`cryptography` returns only the first."""
_CHECK_HINT = "check it: openssl pkey -noout -check -in FILE"


def load_private_key(data: bytes, passphrase: Callable[[], Secret]) -> object:
    """Load a private key in PEM, DER or OpenSSH format; `passphrase` is called only if it is encrypted.

    Raises UsageError if the key is damaged or not supported, or the passphrase is wrong.
    """
    refuse_pss_only(data)
    try:
        return _load(data, None)
    except TypeError:  # it is encrypted
        return _decrypt(data, passphrase().reveal().encode())
    except ValueError as error:
        why = "it is damaged, has more than two primes, or only refers to a key in CloudHSM (reference PEM)"
        raise UsageError("cannot read the private key", why, _CHECK_HINT) from error


def open_pkcs12(data: bytes, passphrase: Callable[[], Secret]) -> list[FilePart]:
    """Return the certificates and the private key of a keystore, as unencrypted DER.

    Raises UsageError if the passphrase is wrong, or there are several keys.
    """
    store = _load_pkcs12(data, passphrase)
    if store.cert and store.cert.certificate.public_key_algorithm_oid == PublicKeyAlgorithmOID.RSASSA_PSS:
        raise pss_only_error()
    key_count = data.count(_KEY_BAG)
    if key_count > 1:
        hint = "copy one: keytool -importkeystore -srckeystore FILE -srcalias NAME -destkeystore new.p12"
        raise UsageError("cannot read the PKCS#12 keystore", f"it holds {key_count} keys", hint)
    bags = filter(None, (store.cert, *store.additional_certs))
    parts = [FilePart(Content.CERTIFICATE, bag.certificate.public_bytes(Encoding.DER)) for bag in bags]
    if store.key:
        parts.append(
            FilePart(Content.PRIVATE, store.key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()))
        )
    if not parts:
        why = "it holds no private key or certificate, and hsmctl cannot read secret keys, such as AES, from it"
        raise UsageError(
            "cannot import from the PKCS#12 keystore",
            why,
            "save the key's bytes in a file, and import that with --kind aes or --kind generic",
        )
    return parts


def _load_pkcs12(data: bytes, passphrase: Callable[[], Secret]) -> pkcs12.PKCS12KeyAndCertificates:
    with warnings.catch_warnings(action="ignore"):  # about BER, which Java and Windows write
        with suppress(InternalError, ValueError):
            return _parse_pkcs12(data, None)
        try:
            return _parse_pkcs12(data, passphrase().reveal().encode())
        except (InternalError, ValueError) as error:
            why = "the passphrase is wrong, or it is damaged"
            hint = "check it: openssl pkcs12 -noout -in FILE"
            raise UsageError("cannot open the PKCS#12 keystore", why, hint) from error


def _parse_pkcs12(data: bytes, password: bytes | None) -> pkcs12.PKCS12KeyAndCertificates:
    try:
        return pkcs12.load_pkcs12(data, password)
    except ValueError as error:
        if is_parse_error(error):  # `cryptography` parses the certificates once OpenSSL has opened and read them
            raise not_strictly_encoded(error, "a certificate in the PKCS#12 keystore") from error
        raise


def _load(data: bytes, password: bytes | None) -> object:
    try:
        if data.startswith(b"-----BEGIN OPENSSH"):
            return serialization.load_ssh_private_key(data, password)
        if data.startswith(b"-----"):
            return serialization.load_pem_private_key(data, password)
        return serialization.load_der_private_key(data, password)
    except UnsupportedAlgorithm as error:
        raise UsageError("unsupported private key", str(error), "use RSA, EC, Ed25519 or X25519") from error
    except InternalError as error:  # OpenSSL refuses the value, such as one of the wrong length
        raise UsageError("cannot read the private key", "it is damaged", _CHECK_HINT) from error


def _decrypt(data: bytes, password: bytes) -> object:
    """Decrypt and load a private key; raise UsageError if the passphrase is wrong or the key is restricted to RSA-PSS.

    In encrypted PKCS#8 the restriction is part of the ciphertext, so an RSA key is decrypted a second time to look for
    it. If that is not possible, a warning is logged. Only DER needs this: `file_formats.py` has converted PKCS#8 to
    DER, and leaves only OpenSSH keys and OpenSSL's traditional format as PEM, which have no such restriction.
    """
    try:
        key = _load(data, password)
    except (InvalidTag, TypeError, ValueError) as error:
        raise UsageError("cannot decrypt the private key", "the passphrase is wrong", _CHECK_HINT) from error
    if isinstance(key, rsa.RSAPrivateKey) and not data.startswith(b"-----"):
        plain = _decrypt_pkcs8(data, password)
        refuse_pss_only(plain)
        if not plain:
            _logger.warning(
                "hsmctl cannot tell whether this key is restricted to RSA-PSS; the import would not keep "
                "that restriction"
            )
    return key


def _decrypt_pkcs8(der: bytes, password: bytes) -> bytes:
    """Decrypt a PKCS#8 key that is protected with PBKDF2; return empty bytes for any other scheme.

    The plain DER shows a restriction to RSA-PSS, which `cryptography` drops without notice.
    """
    from asn1crypto.keys import EncryptedPrivateKeyInfo

    try:
        sealed = EncryptedPrivateKeyInfo.load(der)
        scheme = sealed["encryption_algorithm"]
        if scheme.kdf != "pbkdf2":
            return b""
        key = hashlib.pbkdf2_hmac(scheme.kdf_hmac, password, scheme.kdf_salt, scheme.kdf_iterations, scheme.key_length)
        cipher = algorithms.AES(key) if scheme.encryption_cipher == "aes" else TripleDES(key)
        return Cipher(cipher, modes.CBC(scheme.encryption_iv)).decryptor().update(sealed["encrypted_data"].native)
    except KeyError, TypeError, ValueError:
        return b""
