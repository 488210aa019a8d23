"""Builds the lines of the HSMs tab that show a cluster's certificate chains."""

from collections.abc import Iterator

from hsmctl.aws.cluster import Cluster
from hsmctl.base.marks import Mark
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, sign


def certificate_lines(cluster: Cluster) -> Iterator[Spans]:
    """Yield a line for each certificate chain.

    A tick means that AWS returns the certificate, not that it is verified.
    """
    certificates = cluster.certificates
    if not any(
        (
            certificates.csr,
            certificates.hsm,
            certificates.cluster,
            certificates.aws_hardware,
            certificates.manufacturer_hardware,
        )
    ):
        return
    yield ((" Certificates", TextRole.HEADING),)
    if certificates.hsm or certificates.aws_hardware or certificates.manufacturer_hardware:
        yield from _chain_line(
            "AWS", ("HSM", certificates.hsm), ("AWS hardware", certificates.aws_hardware), "AWS root"
        )
        manufacturer = ("manufacturer hardware", certificates.manufacturer_hardware)
        yield from _chain_line("Vendor", ("HSM", certificates.hsm), manufacturer, "manufacturer root")
    request: tuple[str, str | None]
    if certificates.csr and not certificates.cluster:
        request = ("signing request", certificates.csr)
    else:
        request = ("cluster", certificates.cluster)
    yield from _chain_line("Yours", request, "customer CA")


def _chain_line(name: str, *links: tuple[str, str | None] | str) -> Iterator[Spans]:
    """Yield the line of one certificate chain.

    Args:
        links: The certificates from leaf to root, each as a label and its PEM text, or None if it is missing. The root
            is only a name, because AWS does not provide it.
    """
    spans: list[Span] = [(f" {name:<7}", TextRole.MUTED)]
    for index, link in enumerate(links):
        if index:
            spans.append((" ─ ", TextRole.MUTED))
        if isinstance(link, str):
            spans.append((link, TextRole.MUTED))
        else:
            label, document = link
            mark = Mark.REPORTED if document else Mark.UNPROVEN
            spans += [sign(mark), (f" {label}", TextRole.PLAIN)]
    yield tuple(spans)
