"""Key files in the forms that people have them: imported as what they are, or refused by name."""

import base64
import json
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    pkcs12,
)
from support.initialization.certificates import root

from hsmctl.base.errors import UsageError
from hsmctl.base.secret import Secret
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.io.secret_files import secret_bytes
from hsmctl.token.rules.key import ObjectClass

EC = ec.generate_private_key(ec.SECP256R1())
PLAIN = (Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
EC_PEM = EC.private_bytes(*PLAIN)
CERTIFICATE = root("one", datetime.now(UTC)).pem.encode()
OTHER_CERTIFICATE = root("two", datetime.now(UTC)).pem.encode()
KEK = bytes(range(32))


def parsed(data: bytes, kind: str = "auto"):
    return KeyFormats().parse(data, kind, lambda: Secret("a passphrase"))


@pytest.mark.parametrize(
    "data",
    [
        EC_PEM,
        EC_PEM.replace(b"\n", " \xa0\n    ".encode()),
        json.dumps({"private_key": EC_PEM.decode()}).encode(),
        b"".join(EC_PEM.splitlines()[1:-1]),
        EC.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, BestAvailableEncryption(b"a passphrase")),
        EC_PEM.replace(b"\n", b"\r\n"),
        b"\xef\xbb\xbf" + EC_PEM,
        b"-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n" + EC_PEM,
        b"Bag Attributes\n    friendlyName: site\n" + EC_PEM,
        EC.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()),
        EC.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"a passphrase")),
        EC.private_bytes(Encoding.DER, PrivateFormat.TraditionalOpenSSL, NoEncryption()),
    ],
    ids=[
        "pem",
        "indented",
        "in json",
        "base64",
        "headers",
        "crlf",
        "bom",
        "parameters",
        "text before",
        "openssh",
        "encrypted",
        "der",
    ],
)
def test_a_private_key_is_imported_with_its_public_key(data: bytes) -> None:
    found = parsed(data)
    assert (found.object_class, found.says) == (ObjectClass.PRIVATE, "EC P-256")
    assert found.public is not None
    assert found.public.object_class is ObjectClass.PUBLIC


def pss_only() -> bytes:
    """A key whose algorithm is RSASSA-PSS instead of rsaEncryption."""
    der = rsa.generate_private_key(65537, 2048).private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    return der.replace(bytes.fromhex("06092a864886f70d010101"), bytes.fromhex("06092a864886f70d01010a"), 1)


@pytest.mark.parametrize(
    ("data", "says"),
    [
        (CERTIFICATE + EC_PEM, "1 certificate, 1 private key"),
        (CERTIFICATE + OTHER_CERTIFICATE, "2 certificates"),
        (pkcs12.serialize_key_and_certificates(b"site", EC, None, None, BestAvailableEncryption(b"x")), "PKCS#12"),
        (b"\xfe\xed\xfe\xed\0\0\0\2", "Java keystore"),
        (b"PuTTY-User-Key-File-3: ssh-rsa\n", "PuTTY"),
        (b"-----BEGIN CERTIFICATE REQUEST-----\nMA==\n-----END CERTIFICATE REQUEST-----\n", "signing request"),
        (pss_only(), "PSS"),
        (EC.private_bytes(Encoding.DER, PrivateFormat.PKCS8, BestAvailableEncryption(b"x")), "passphrase is wrong"),
        (EC_PEM[:-30], "no END line"),
        (b"", "empty"),
        (json.dumps({"keys": [{"kty": "oct", "k": "AA"}] * 2}).encode(), "2 keys"),
    ],
)
def test_other_files_are_refused_by_name(data: bytes, says: str) -> None:
    with pytest.raises(UsageError) as refused:
        parsed(data)
    assert says in str(refused.value)
    assert refused.value.hint


def test_a_certificate_with_a_pss_signature_is_no_pss_key() -> None:
    name, now = x509.Name.from_rfc4514_string("CN=pss"), datetime.now(UTC)
    key = rsa.generate_private_key(65537, 2048)
    made = (
        x509.CertificateBuilder(name, name, key.public_key(), 1, now, now)
        .sign(key, hashes.SHA256(), rsa_padding=padding.PSS(padding.MGF1(hashes.SHA256()), 32))
        .public_bytes(Encoding.DER)
    )
    assert parsed(made).object_class is ObjectClass.CERTIFICATE


def test_a_certificate_is_found_beside_its_key() -> None:
    assert parsed(EC_PEM + CERTIFICATE, "certificate").object_class is ObjectClass.CERTIFICATE


@pytest.mark.parametrize("data", [KEK, KEK.hex().encode() + b"\n", KEK.hex().upper().encode(), base64.b64encode(KEK)])
def test_an_aes_key_in_writing_is_the_key_that_is_written(data: bytes) -> None:
    assert parsed(data, "aes").template["value"] == KEK


def test_a_public_key_is_no_private_one() -> None:
    public = EC.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    assert parsed(public).object_class is ObjectClass.PUBLIC


def test_a_keystore_gives_the_part_that_is_asked_for():
    sealed, chain = BestAvailableEncryption(b"a passphrase"), [x509.load_pem_x509_certificate(CERTIFICATE)]
    store = pkcs12.serialize_key_and_certificates(b"site", EC, None, chain, sealed)
    assert (parsed(store, "private"), parsed(store, "certificate")) == (parsed(EC_PEM), parsed(CERTIFICATE))


def test_a_key_of_a_jwk_set_keeps_its_type_and_purpose():
    secret = {"kty": "oct", "k": base64.urlsafe_b64encode(KEK).decode()}
    data = json.dumps({"keys": [{**secret, "kid": name, "alg": name} for name in ("A256KW", "A128CBC-HS256")]}).encode()
    found = [KeyFormats().parse(data, "auto", Secret, kid=name) for name in ("A256KW", "A128CBC-HS256")]
    assert [(each.says, each.purpose) for each in found] == [("AES-256", "kek"), ("GENERIC-256", None)]


@pytest.mark.parametrize(
    ("data", "kind", "encoding", "key"),
    [
        (KEK.hex().encode() + b"\n", "generic", "hex", KEK),
        ("a password\r\n".encode("utf-8-sig"), "generic", "text", b"a password"),
        (base64.b64encode(KEK[:24]), "aes", "base64", KEK[:24]),
    ],
)
def test_a_secret_with_two_readings_needs_its_encoding(data, kind, encoding, key):
    with pytest.raises(UsageError, match="which encoding"):
        parsed(data, kind)
    assert KeyFormats().parse(data, kind, Secret, encoding=encoding).template["value"] == key


def test_a_pem_file_is_no_secret_key():
    with pytest.raises(UsageError, match="holds a private-key"):
        parsed(EC_PEM, "generic")


@pytest.mark.parametrize(
    ("encoding", "why"), [("hex", "not hex text"), ("base64", "not base64 text"), ("auto", "not hex or base64")]
)
def test_a_file_of_other_text_does_not_become_a_key(encoding, why):
    with pytest.raises(UsageError, match=why):
        secret_bytes(b"no key!", encoding, (16, 32))


@pytest.mark.parametrize(
    "value",
    ["000dc192c907617129c3b52f9a5b24a2", "0a00456502a75334f247ceabcc3746c9", "fffe00928907610029c3b52f9a5b24a2"],
)
def test_random_bytes_that_begin_like_utf_16_are_the_key(value):
    assert secret_bytes(bytes.fromhex(value), "auto", (16, 32)) == bytes.fromhex(value)


@pytest.mark.parametrize("encoding", ["auto", "text"])
@pytest.mark.parametrize(
    "text", ["\ufeffпароль\n", "aпароль\n", KEK.hex()], ids=["byte-order mark", "two zero bytes", "hex"]
)
def test_a_key_in_utf_16_is_refused_unless_its_bytes_are_meant(text, encoding):
    data = text.encode("utf-16-le")
    with pytest.raises(UsageError, match="zero bytes"):
        KeyFormats().parse(data, "generic", Secret, encoding=encoding)
    assert KeyFormats().parse(data, "generic", Secret, encoding="raw").template["value"] == data


@pytest.mark.parametrize(
    ("text", "saved_as"),
    [(f"{KEK.hex()}\r\n", "utf-32-le"), (KEK.hex(), "utf-32-be"), ("für-geheimer-Schlüssel", "utf-16-le")],
    ids=["UTF-32", "big-endian UTF-32", "no line end"],
)
def test_a_text_key_with_a_byte_order_mark_and_zero_bytes_is_refused(text, saved_as):
    with pytest.raises(UsageError, match="zero bytes"):
        KeyFormats().parse(f"\ufeff{text}".encode(saved_as), "generic", Secret)


def test_random_bytes_that_end_like_utf_16_are_the_key():
    value = bytes.fromhex("c192c907617129c3b52f9a5b24a20a00")
    assert secret_bytes(value, "auto", (16, 32)) == value


def test_a_private_key_in_utf_16_is_refused():
    with pytest.raises(UsageError, match="zero bytes"):
        parsed(EC_PEM.decode().encode("utf-16"))


def test_a_line_with_a_zero_byte_is_still_text():
    data = "пароль\n\0".encode()
    with pytest.raises(UsageError, match="text with a newline"):
        secret_bytes(data, "auto")
