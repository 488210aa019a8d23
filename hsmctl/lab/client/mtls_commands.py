"""Mutual TLS commands of the emulated cloudhsm-cli (cloudhsm_cli-cluster-mtls and its pages).

If some HSMs already have a trust anchor, registering it fails with a message, but still adds it to the other HSMs; this
was observed on real clusters. Only the list shows the result.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from hsmctl.lab.client.answer import CommandError, Data
from hsmctl.lab.client.command_parser import ParsedCommand
from hsmctl.lab.client.hsm_connections import ClusterConnections, common_value, coverage
from hsmctl.lab.client.session import ToolSession

_RSA_BITS = (2048, 3072, 4096)
_CURVES = ("secp256r1", "secp384r1", "secp521r1")
INSTALLED = "Certificate error received from Hsm. Trust anchor is already installed in Hsm."
EXISTS = "Invalid Certificate: Trust anchor already exists."


def register(session: ToolSession, asked: ParsedCommand) -> Data:
    """Register a trust anchor on every HSM that does not have it."""
    certificate = _certificate(session.read_file(asked.many("path")[0]))
    cluster = session.connect_logged_in(asked)
    listed = _list_anchors(cluster)
    if any(each["certificate"] == certificate and each["cluster-coverage"] == "full" for each in listed):
        raise CommandError(EXISTS)
    args = {"certificate": certificate, "reference": _reference(listed, certificate), **session.approval(asked)}
    if cluster.change("anchor register", args, settled="installed"):
        raise CommandError(INSTALLED)
    return {"trust_anchor": next(each for each in _list_anchors(cluster) if each["certificate"] == certificate)}


def deregister(session: ToolSession, asked: ParsedCommand) -> Data:
    """Remove trust anchors by their references."""
    cluster = session.connect_logged_in(asked)
    for reference in asked.many("certificate-reference"):
        if reference not in [each["certificate-reference"] for each in _list_anchors(cluster)]:
            raise CommandError(f"Trust anchor with reference {reference} not found")
        cluster.change("anchor deregister", {"reference": int(reference, 16), **session.approval(asked)})
    shown = ", ".join(asked.many("certificate-reference"))
    return {"message": f"Trust anchor with reference {shown} deregistered successfully"}


def list_anchors(session: ToolSession, asked: ParsedCommand) -> Data:
    """List all trust anchors."""
    return {"trust_anchors": _list_anchors(session.cluster(asked))}


def show_enforcement(session: ToolSession, asked: ParsedCommand) -> Data:
    """Show whether client certificates are enforced."""
    return {
        "mtls-enforcement-level": common_value(
            [each["level"] for each in session.connect_logged_in(asked).ask_all("enforcement")]
        )
    }


def set_enforcement(session: ToolSession, asked: ParsedCommand) -> Data:
    """Turn the enforcement of client certificates on or off."""
    level = asked.text("level")
    session.connect_logged_in(asked).change("enforce", {"level": level, **session.approval(asked)})
    return {"message": f"Mtls enforcement level set to {level.capitalize()} successfully"}


def _list_anchors(cluster: ClusterConnections) -> list[dict[str, Any]]:
    answers = cluster.ask_all("anchors")
    found: dict[str, list[Mapping[str, Any]]] = {}
    for answer in answers:
        for anchor in answer["anchors"]:
            found.setdefault(anchor["certificate"], []).append(anchor)
    return [
        {
            "certificate-reference": f"0x{min(each['reference'] for each in there):02x}",
            "certificate": certificate,
            "cluster-coverage": coverage(len(there), len(answers)),
        }
        for certificate, there in found.items()
    ]


def _reference(listed: list[dict[str, Any]], certificate: str) -> int:
    """The reference of the certificate if an HSM has it, else the lowest number that is free on all HSMs."""
    known = {each["certificate"]: int(each["certificate-reference"], 16) for each in listed}
    free = (number for number in range(1, len(known) + 2) if number not in known.values())
    return known.get(certificate) or next(free)


def _certificate(pem: bytes) -> str:
    """Check a PEM certificate or chain and return it without surrounding text."""
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.hazmat.primitives.serialization import Encoding

    try:
        chain = x509.load_pem_x509_certificates(pem)
    except ValueError as error:
        raise CommandError("Invalid Certificate: Failed to parse certificate") from error
    for certificate in chain:
        key = certificate.public_key()
        strong = isinstance(key, rsa.RSAPublicKey) and key.key_size in _RSA_BITS
        if not strong and not (isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _CURVES):
            raise CommandError("Invalid Certificate: Unsupported key type")
    return b"".join(each.public_bytes(Encoding.PEM) for each in chain).decode()
