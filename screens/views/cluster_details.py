"""Details of a cluster: certificate chains, backups and running changes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime

from hsmctl.screens.state.running_change import RunningChange
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, sign

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age

SHOWN = 5
"""Number of backups listed."""

_BACKUPS = {BackupState.READY: Mark.REPORTED, BackupState.CREATE_IN_PROGRESS: Mark.PENDING}


def certificate_lines(cluster: Cluster) -> Iterator[Spans]:
    """Show each certificate chain. The symbol means that AWS shows the certificate, not that it is verified."""
    held = cluster.certificates
    if not any((held.csr, held.hsm, held.cluster, held.aws_hardware, held.manufacturer_hardware)):
        return
    yield ((" CERTIFICATES", TextRole.STRONG),)
    if held.hsm or held.aws_hardware or held.manufacturer_hardware:
        yield from _chain("AWS", ("HSM", held.hsm), ("AWS hardware", held.aws_hardware), "AWS root")
        made = ("manufacturer hardware", held.manufacturer_hardware)
        yield from _chain("vendor", ("HSM", held.hsm), made, "manufacturer root")
    request = ("signing request", held.csr) if held.csr and not held.cluster else ("cluster", held.cluster)
    yield from _chain("yours", request, "customer CA")


def backup_lines(found: Sequence[Backup], now: datetime) -> Iterator[Spans]:
    """The newest backups, with their age."""
    if not found:
        return
    yield ((f" BACKUPS {len(found)}", TextRole.STRONG),)
    width = max(len(backup.state) for backup in found[:SHOWN])
    for backup in found[:SHOWN]:
        mark = _BACKUPS.get(backup.state, Mark.UNPROVEN)
        kept = "   never deleted" if backup.never_expires else ""
        yield (
            (" ", TextRole.PLAIN),
            sign(mark),
            (f" {backup.backup_id}", TextRole.PLAIN),
            (f"  {backup.state.upper():<{width}}", TextRole.MUTED),
            (f"{age(now, backup.created):>8}{kept}", TextRole.MUTED),
        )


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
