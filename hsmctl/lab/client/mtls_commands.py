"""The `cluster mtls` commands of the lab's emulated cloudhsm-cli: trust anchors and enforcement.

If some HSMs already have a trust anchor, registering it fails with a message but still adds it to the other HSMs, as
was observed on real clusters. Only the list shows the result. See the user guide, cloudhsm_cli-cluster-mtls and its
pages.
"""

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
    """Register a trust anchor on every HSM that does not have it.

    Raises CommandError with `EXISTS` if all HSMs already have it; nothing is changed then. If only some have it, the
    others get it, and the error is `INSTALLED`.
    """
    certificate = _validate_certificate(session.read_file(asked.many("path")[0]))
    cluster = session.connect_logged_in(asked)
    anchors = _list_anchors(cluster)
    if any(anchor["certificate"] == certificate and anchor["cluster-coverage"] == "full" for anchor in anchors):
        raise CommandError(EXISTS)
    args = {"certificate": certificate, "reference": _choose_reference(anchors, certificate), **session.approval(asked)}
    # The result lists the HSMs that answered "installed", because they already had the anchor.
    if cluster.change("anchor register", args, settled="installed"):
        raise CommandError(INSTALLED)
    return {"trust_anchor": next(anchor for anchor in _list_anchors(cluster) if anchor["certificate"] == certificate)}


def deregister(session: ToolSession, asked: ParsedCommand) -> Data:
    """Remove trust anchors by their references."""
    cluster = session.connect_logged_in(asked)
    for reference in asked.many("certificate-reference"):
        if reference not in [anchor["certificate-reference"] for anchor in _list_anchors(cluster)]:
            raise CommandError(f"Trust anchor with reference {reference} not found")
        cluster.change("anchor deregister", {"reference": int(reference, 16), **session.approval(asked)})
    references = ", ".join(asked.many("certificate-reference"))
    return {"message": f"Trust anchor with reference {references} deregistered successfully"}


def list_anchors(session: ToolSession, asked: ParsedCommand) -> Data:
    """List all trust anchors."""
    return {"trust_anchors": _list_anchors(session.cluster(asked))}


def show_enforcement(session: ToolSession, asked: ParsedCommand) -> Data:
    """Show whether client certificates are enforced; the level is `inconsistent` if the HSMs disagree."""
    return {
        "mtls-enforcement-level": common_value(
            [answer["level"] for answer in session.connect_logged_in(asked).ask_all("enforcement")]
        )
    }


def set_enforcement(session: ToolSession, asked: ParsedCommand) -> Data:
    """Turn the enforcement of client certificates on or off."""
    level = asked.text("level")
    session.connect_logged_in(asked).change("enforce", {"level": level, **session.approval(asked)})
    return {"message": f"Mtls enforcement level set to {level.capitalize()} successfully"}


def _list_anchors(cluster: ClusterConnections) -> list[dict[str, Any]]:
    """Merge the trust anchors of all connected HSMs into the printed list, with one item for each certificate.

    An HSM reports each anchor as its PEM `certificate` and a `reference` number. The item shows the lowest of these
    numbers in hex. Its `cluster-coverage` is `full` if every connected HSM has the certificate, and otherwise
    `inconsistent`.
    """
    answers = cluster.ask_all("anchors")
    copies_by_certificate: dict[str, list[Mapping[str, Any]]] = {}
    for answer in answers:
        for anchor in answer["anchors"]:
            copies_by_certificate.setdefault(anchor["certificate"], []).append(anchor)
    return [
        {
            "certificate-reference": f"0x{min(copy['reference'] for copy in copies):02x}",
            "certificate": certificate,
            "cluster-coverage": coverage(len(copies), len(answers)),
        }
        for certificate, copies in copies_by_certificate.items()
    ]


def _choose_reference(anchors: list[dict[str, Any]], certificate: str) -> int:
    """The reference of the certificate if an HSM has it, else the lowest number that is free on all HSMs."""
    references = {anchor["certificate"]: int(anchor["certificate-reference"], 16) for anchor in anchors}
    free = (number for number in range(1, len(references) + 2) if number not in references.values())
    return references.get(certificate) or next(free)


def _validate_certificate(pem: bytes) -> str:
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
        is_supported_rsa = isinstance(key, rsa.RSAPublicKey) and key.key_size in _RSA_BITS
        if not is_supported_rsa and not (isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _CURVES):
            raise CommandError("Invalid Certificate: Unsupported key type")
    return b"".join(chain_member.public_bytes(Encoding.PEM) for chain_member in chain).decode()
