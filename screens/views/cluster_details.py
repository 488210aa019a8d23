"""Details of a cluster: certificate chains and running changes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from hsmctl.screens.state.running_change import RunningChange
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, sign

from hsmctl.aws.cluster import Cluster
from hsmctl.base.marks import Mark


def certificate_lines(cluster: Cluster) -> Iterator[Spans]:
    """Show each certificate chain. The symbol means that AWS shows the certificate, not that it is verified."""
    held = cluster.certificates
    if not any((held.csr, held.hsm, held.cluster, held.aws_hardware, held.manufacturer_hardware)):
        return
    yield ((" Certificates", TextRole.HEADING),)
    if held.hsm or held.aws_hardware or held.manufacturer_hardware:
        yield from _chain("AWS", ("HSM", held.hsm), ("AWS hardware", held.aws_hardware), "AWS root")
        made = ("manufacturer hardware", held.manufacturer_hardware)
        yield from _chain("Vendor", ("HSM", held.hsm), made, "manufacturer root")
    request = ("signing request", held.csr) if held.csr and not held.cluster else ("cluster", held.cluster)
    yield from _chain("Yours", request, "customer CA")


def change_lines(runs: Sequence[RunningChange], cluster: Cluster) -> Iterator[Spans]:
    """Running changes of this cluster that were started here."""
    mine = [run for run in runs if run.running and run.plan.cluster_id == cluster.cluster_id]
    for run in mine:
        says = run.messages[-1][1] if run.messages else "starting"
        yield from note_lines(
            sign(Mark.PENDING), f"{run.plan.title}: step {run.number} of {len(run.plan.steps)}, {says}"
        )


def _chain(name: str, *links: tuple[str, str | None] | str) -> Iterator[Spans]:
    """One chain. Only the name of the root is shown, because AWS does not provide the root."""
    spans: list[Span] = [(f" {name:<7}", TextRole.MUTED)]
    for index, link in enumerate(links):
        if index:
            spans.append((" ─ ", TextRole.MUTED))
        if isinstance(link, str):
            spans.append((link, TextRole.MUTED))
        else:
            label, document = link
            spans += [sign(Mark.REPORTED if document else Mark.UNPROVEN), (f" {label}", TextRole.PLAIN)]
    yield tuple(spans)
