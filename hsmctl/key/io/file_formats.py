"""Splits a key or certificate file into its objects, and recognizes what each of them is.

`file_parts` accepts PEM, DER, PKCS#7, PKCS#12, JSON and OpenSSH keys, and returns `FilePart`s for the parsers in
`key_files.py` and `issuing.py`. An object is recognized by its ASN.1 structure rather than by its PEM label, so that
nothing is lost or misread. Known formats that hsmctl cannot read are refused with advice on converting them.
"""

import re
import warnings
from collections import Counter
from collections.abc import Iterator, Sequence
from enum import StrEnum
from typing import NamedTuple

from asn1crypto import parser
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, pkcs7

from hsmctl.base.certificate_encoding import refuse_loose_encoding
from hsmctl.base.errors import UsageError
from hsmctl.base.pem import PemBlock, binary_of, pem_blocks, text_of
from hsmctl.base.text_file import lookalike
from hsmctl.base.text_format import pluralize


class Content(StrEnum):
    """The kinds of objects in key files."""

    PRIVATE = "private key"
    PUBLIC = "public key"
    CERTIFICATE = "certificate"
    REQUEST = "certificate signing request"
    REVOCATIONS = "certificate revocation list"
    PKCS12 = "PKCS#12 keystore"
    PARAMETERS = "DH or DSA parameter set"
    JSON = "JSON document"


class FilePart(NamedTuple):
    """One object of a file."""

    content: str
    """A `Content`, or the label of a PEM block that hsmctl does not read."""
    data: bytes
    """DER, except for JSON, OpenSSH keys, and private keys with PEM headers."""


_CONTENT_BY_LABEL_SUFFIX = {
    "CERTIFICATE REQUEST": Content.REQUEST,
    "CERTIFICATE": Content.CERTIFICATE,
    "PRIVATE KEY": Content.PRIVATE,
    "PUBLIC KEY": Content.PUBLIC,
    "CRL": Content.REVOCATIONS,
    "PKCS12": Content.PKCS12,
}
"""The kind of object, by the last words of its PEM label."""
_INTEGER = 2
_BITS = 3
_OCTETS = 4
_OID = 6
_SEQUENCE = 16
_SHAPES = {
    (_SEQUENCE, _BITS): Content.PUBLIC,
    (_INTEGER, _INTEGER): Content.PUBLIC,
    (_SEQUENCE, _OCTETS): Content.PRIVATE,
    (_INTEGER, _SEQUENCE, _OCTETS): Content.PRIVATE,
    (_INTEGER, _INTEGER, _INTEGER): Content.PRIVATE,
    (_INTEGER, _OCTETS, 0): Content.PRIVATE,
    (_INTEGER, _SEQUENCE, _SEQUENCE): Content.PKCS12,
    (_INTEGER, _SEQUENCE): Content.PKCS12,
}
"""The kind of object, by the ASN.1 tags of the first three members of its outer SEQUENCE. In order, the formats are:
SubjectPublicKeyInfo, a PKCS#1 public key, encrypted PKCS#8, plain PKCS#8, a traditional RSA (PKCS#1) or DSA private
key, an EC private key (SEC 1; 0 is the context tag of its curve), and PKCS#12 with and without a MAC."""
_TIME_TAGS = {23, 24}
"""The ASN.1 tags of UTCTime and GeneralizedTime."""
_SSH_KEY = re.compile(r"(?<!\S)((?:ssh|ecdsa|sk)-\S{1,60})[ \t]+(AAAA\S+)")
_BASE64_PEM = "LS0tLS1CRUdJTi"
"""The beginning of PEM that was encoded once more, as in a Kubernetes secret."""
_TO_PKCS12 = "convert it: keytool -importkeystore -srckeystore FILE -destkeystore new.p12"
_DER_START = re.compile(rb"\x30[\x81-\x83]")
_UP_TO_PEM_END = re.compile(rb"[^\x00-\x08]*?-----END [^-]+-----")
_OTHER_FILES = (
    (b"\xfe\xed\xfe\xed", "a Java keystore (JKS)", _TO_PKCS12),
    (b"\xce\xce\xce\xce", "a Java keystore (JCEKS)", _TO_PKCS12),
    (b"\x1e\xf1\xb5\xb0", "a Microsoft PVK key", "convert it: openssl rsa -inform PVK -in FILE -out key.pem"),
    (b"PK\3\4", "a ZIP archive or an office document", "unpack it, or save it as plain text"),
    (b"\x1f\x8b\x08", "compressed with gzip", "unpack it: gunzip FILE"),
    (b"Salted__", "encrypted with openssl enc", "decrypt it: openssl enc -d"),
    (b"{\\rtf", "rich text (RTF)", "save it as plain text"),
)
"""Unsupported binary formats: their first bytes, their name, and the advice to the operator."""
_OTHER_TEXTS = (
    ("PuTTY-User-Key-File", "a PuTTY key", "convert it: puttygen FILE -O private-openssh -o key.pem"),
    ("-----BEGIN PGP", "an OpenPGP key or message", "use a key in PEM, DER or JWK"),
    ("---- BEGIN SSH2", "an SSH2 key (RFC 4716)", "convert it: ssh-keygen -i -f FILE"),
    ("<RSAKeyValue", "an XML key of .NET", "export it as PKCS#8"),
    ("Private-key-format: v1", "a DNSSEC key of BIND", "convert it: softhsm2-keyconv --in FILE --out key.pem"),
    ("-cert-v01@openssh.com ", "an OpenSSH certificate", "use the public key that it certifies"),
)
"""Unsupported text formats: a string that they contain, their name, and the advice to the operator."""


def file_parts(data: bytes) -> list[FilePart]:
    """Return the objects in a file; an empty list if its format is unknown.

    JSON is returned whole, as one part. It is recognized by its look and not parsed here, so that damaged JSON, as with
    curly quotes, still reaches the parser that can say what is wrong.

    Any other text gives its PEM blocks and its OpenSSH public keys, without repetitions and without keys on lines that
    begin with `#`. A file that has neither is read as DER, which may be written in hex or base64.

    Raises UsageError if the file is damaged, or has a known format that hsmctl does not read.
    """
    text = text_of(data).strip()
    if not text and b"-----BEGIN " in data and (mixed := _mixed_parts(data)):
        return mixed
    _refuse_other_formats(data, text)
    is_json = re.match(r'[{\[\s]+["\u201c]\w+.\s*:', text) and "-----BEGIN" not in text
    if '"kty"' in text or is_json:
        return [FilePart(Content.JSON, text.encode())]
    if text.startswith(_BASE64_PEM):
        data = binary_of(data)
    lines = (line for line in text.splitlines() if not line.lstrip().startswith("#"))
    ssh_keys = dict.fromkeys(" ".join(words) for line in lines for words in _SSH_KEY.findall(line))
    parts = [part for block in dict.fromkeys(pem_blocks(data)) for part in _pem_parts(block)]
    parts += [FilePart(Content.PUBLIC, key.encode()) for key in ssh_keys]
    return parts or _der_parts(binary_of(data))


def wrong_content(what: str, parts: Sequence[FilePart], hint: str) -> UsageError:
    """Return the error for a file that does not hold what a command needs; it lists what the file does hold."""
    if not parts:
        return UsageError(what, "the file is not PEM or complete DER", hint)
    contents = ", ".join(pluralize(count, kind) for kind, count in Counter(part.content for part in parts).items())
    return UsageError(what, f"the file holds {contents}", hint)


def _refuse_other_formats(data: bytes, text: str) -> None:
    """Raise UsageError, with advice on converting the file, if it has a known but unsupported format."""
    formats = [(name, fix) for start, name, fix in _OTHER_FILES if data.startswith(start)]
    formats += [(name, fix) for words, name, fix in _OTHER_TEXTS if words in text]
    if not data:
        formats.append(("empty", "check the command that wrote it"))
    if "BEGIN " in text and "-----BEGIN " not in text and (character := lookalike(text)):
        formats.append((f"PEM altered by a word processor ({character})", "copy it again as plain text"))
    if formats:
        name, fix = formats[0]
        raise UsageError("cannot read the file", f"it is {name}", fix)


def _pem_parts(block: PemBlock) -> list[FilePart]:
    """Return the objects in one PEM block; a PKCS#7 block can hold several certificates.

    A block with headers is an encrypted key in OpenSSL's traditional format. It stays PEM, because the headers say how
    to decrypt it. So does an OpenSSH private key, which is not ASN.1. For any other key or certificate, the label
    decides only if the structure is not recognized.
    """
    if block.label == "EC PARAMETERS":  # `openssl ecparam` writes them before the key, which has them too
        return []
    if block.label.endswith("PARAMETERS"):
        return [FilePart(Content.PARAMETERS, block.der)]
    if block.headers or block.label.startswith("OPENSSH"):
        return [FilePart(Content.PRIVATE, block.pem)]
    by_label = (content for end, content in _CONTENT_BY_LABEL_SUFFIX.items() if block.label.endswith(end))
    # The content counts more than the label: Windows' certutil calls everything a certificate.
    return _der_parts(block.der) or [FilePart(next(by_label, f"{block.label} block"), block.der)]


def _mixed_parts(data: bytes) -> list[FilePart]:
    """Return the objects of DER and PEM files that were joined; an empty list if `data` is something else."""
    parts: list[FilePart] = []
    while data := data.lstrip():
        if _DER_START.match(data):
            try:
                size = parser.peek(data)
            except ValueError:
                return []
            found = _der_parts(data[:size])
        elif block := _UP_TO_PEM_END.match(data):
            size = block.end()
            found = [part for pem in pem_blocks(block[0]) for part in _pem_parts(pem)]
        else:
            return parts if text_of(data) else []
        parts += found
        data = data[size:]
    return list(dict.fromkeys(parts))


def _der_parts(data: bytes) -> list[FilePart]:
    """Return the DER objects that follow one another in `data`; an empty list if one is damaged."""
    parts = []
    try:
        while data[:1] == b"\x30":
            size = parser.peek(data)
            parts += _der_object(data[:size])
            data = data[size:]
    except (ValueError, UnsupportedAlgorithm) as error:
        refuse_loose_encoding(error, "a certificate in the PKCS#7 bundle")
        return []
    return parts


def _der_object(der: bytes) -> list[FilePart]:
    members = list(_members(der))
    shape = tuple(tag for tag, _ in members[:3])
    # PKCS#7: a content type, followed by the content under the context tag 0.
    if shape == (_OID, 0):
        with warnings.catch_warnings(action="ignore"):  # about BER, which Java and Windows write
            certificates = pkcs7.load_der_pkcs7_certificates(der)
        return [FilePart(Content.CERTIFICATE, certificate.public_bytes(Encoding.DER)) for certificate in certificates]
    # A signed object: the signed part, the algorithm and the signature.
    if shape == (_SEQUENCE, _SEQUENCE, _BITS):
        return [FilePart(_signed_content(members[0][1]), der)]
    if shape in _SHAPES:
        return [FilePart(_SHAPES[shape], der)]
    return []


def _signed_content(signed_part: bytes) -> Content:
    """Tell a certificate, a request and a revocation list apart by their signed part.

    Only a revocation list has a time among its direct members, and a request has at most four members.
    """
    tags = [tag for tag, _ in _members(signed_part)]
    if not _TIME_TAGS.isdisjoint(tags):
        return Content.REVOCATIONS
    if len(tags) <= 4:
        return Content.REQUEST
    return Content.CERTIFICATE


def _members(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the encoding of each member of a SEQUENCE."""
    # Item 4 is the content, without the header. The low five bits of a member's first byte are its tag number.
    rest = parser.parse(der)[4]
    while rest:
        size = parser.peek(rest)
        yield rest[0] & 0x1F, rest[:size]
        rest = rest[size:]
