"""Performs a TLS handshake with an HSM over any byte stream, and checks the server certificate.

`net probe` uses this to tell an HSM from anything else that accepts the connection. A client talks to an HSM through
two nested TLS layers, and this is the outer one. It does not prove which cluster answered: only the inner layer does.

An HSM shows AWS's self-signed certificate (O=AWS, CN=CloudHSM) or, if a custom one was installed, a certificate of the
customer CA. It also asks for a client certificate; a server that ends the handshake because there is none counts as a
normal answer. Nothing is sent after the handshake.
"""

import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from hashlib import sha256

from cryptography import x509
from cryptography.x509.oid import NameOID

from hsmctl.base.bytestream import ByteStream
from hsmctl.base.certificate_signatures import is_issued_by
from hsmctl.host.rules.probe import ProbeAnswer

_HANDSHAKE_RECORD = 22
_CERTIFICATE = 11


@dataclass(frozen=True, slots=True)
class HandshakeResult:
    """Result of the handshake."""

    answer: ProbeAnswer
    detail: str = ""
    fingerprint: str | None = None
    """The SHA-256 of the server certificate in hex; None if the server showed none."""


def do_handshake(
    stream: ByteStream, anchors: Sequence[x509.Certificate], now: datetime, deadline: float
) -> HandshakeResult:
    """Do a TLS handshake and classify the server; `anchors` are the customer CA's certificates."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # HSMs usually have a self-signed certificate; `classify_certificate` checks it
    incoming = ssl.MemoryBIO()
    outgoing = ssl.MemoryBIO()
    received = bytearray()
    tls = context.wrap_bio(incoming, outgoing)
    while True:
        try:
            tls.do_handshake()
            return classify_certificate(tls.getpeercert(binary_form=True) or b"", anchors, now)
        except ssl.SSLWantReadError:
            stream.send(outgoing.read(), deadline)
        except ssl.SSLError as error:
            # The alert about a missing client certificate follows the server certificate: TLS 1.2 sends it in clear.
            reason = error.reason or str(error)
            if "ALERT" in reason or "EOF" in reason:
                certificate = certificate_in_handshake(received)
                if certificate:
                    return classify_certificate(certificate, anchors, now)
            return HandshakeResult(ProbeAnswer.OPEN_NO_TLS, reason.lower())
        data = stream.receive(deadline)
        if data is None:
            return HandshakeResult(ProbeAnswer.OPEN_TLS_TIMED_OUT, f"the handshake stalled after {len(received)} bytes")
        received += data
        if data:
            incoming.write(data)
        else:
            incoming.write_eof()


def classify_certificate(der: bytes, anchors: Sequence[x509.Certificate], now: datetime) -> HandshakeResult:
    """Decide whether a server certificate looks like an HSM's: AWS's own, or issued by one of `anchors`."""
    fingerprint = sha256(der).hexdigest()
    try:
        certificate = x509.load_der_x509_certificate(der)
        subject = certificate.subject.rfc4514_string()
        if any(is_issued_by(certificate, anchor) for anchor in anchors):
            if not certificate.not_valid_before_utc <= now <= certificate.not_valid_after_utc:
                return HandshakeResult(
                    ProbeAnswer.OPEN_TLS_UNTRUSTED, f"{subject}, expired or not valid yet", fingerprint
                )
            return HandshakeResult(ProbeAnswer.OPEN_TLS_SERVER, f"{subject}, issued by the customer CA", fingerprint)
        if _is_aws_name(certificate.subject) and is_issued_by(certificate, certificate):
            return HandshakeResult(ProbeAnswer.OPEN_TLS_SERVER, f"{subject}, self-signed", fingerprint)
    except ValueError as error:
        return HandshakeResult(ProbeAnswer.OPEN_TLS_UNTRUSTED, f"invalid certificate: {error}", fingerprint)
    return HandshakeResult(ProbeAnswer.OPEN_TLS_UNTRUSTED, subject, fingerprint)


def certificate_in_handshake(received: bytes | bytearray) -> bytes:
    """Return the server certificate (DER) of an unencrypted TLS 1.2 handshake (RFC 5246, 7.4.2), or nothing.

    The first loop joins the payloads of the handshake records, whose header has the type (1 byte), the version (2) and
    the length (2). The second finds the Certificate message in them; a message's header has the type (1) and the length
    (3). Its body has the length of the chain (3), then each certificate after its own length (3), the server's first.
    """
    messages = bytearray()
    offset = 0
    while received[offset : offset + 1] == bytes([_HANDSHAKE_RECORD]):
        length = int.from_bytes(received[offset + 3 : offset + 5])
        messages += received[offset + 5 : offset + 5 + length]
        offset += 5 + length
    offset = 0
    while offset + 4 <= len(messages):
        end = offset + 4 + int.from_bytes(messages[offset + 1 : offset + 4])
        if messages[offset] == _CERTIFICATE and end <= len(messages):
            chain = messages[offset + 7 : end]  # after the length of the whole chain
            return bytes(chain[3 : 3 + int.from_bytes(chain[:3])])
        offset = end
    return b""


def _is_aws_name(name: x509.Name) -> bool:
    """Return whether this is the name in AWS's certificates: O=AWS, CN=CloudHSM."""
    values = {attribute.oid: attribute.value for attribute in name}
    return values.get(NameOID.ORGANIZATION_NAME) == "AWS" and values.get(NameOID.COMMON_NAME) == "CloudHSM"
