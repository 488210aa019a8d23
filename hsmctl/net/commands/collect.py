"""`net collect`: save the AWS network configuration between clients and HSMs to a file, without secrets.

The other `net` commands read that snapshot file with `--from-snapshot`. The output of this command is a summary of the
file, with a table of the data that could not be read ("holes").
"""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

import click

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.output_files import FileKind, write_output
from hsmctl.base.settings.hints import access_hint
from hsmctl.base.text_format import pluralize
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, OutputPath
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.net.answers import MissingData
from hsmctl.net.collect import Collection, NetCollector
from hsmctl.net.commands import options

_SNAPSHOT = FileKind(earlier=rb'\{.*"_collection":', mode=0o600, makes_folder=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class HoleRow:
    """Network data that could not be read."""

    kind: str
    region: str | None
    ids: tuple[str, ...]
    action: str
    """The IAM action that is needed to read the data."""
    why: str
    denied: bool
    account: str | None
    """The id of the account that owns the data, if that is why it is missing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NetCollected:
    """A snapshot that was written, and how it was collected."""

    file: str
    cluster: str
    clients: tuple[str, ...]
    hsms: tuple[str, ...]
    calls: int
    """Requests sent to EC2 and Direct Connect."""
    oldest: datetime
    newest: datetime
    consistent: bool
    """Whether all of it was read within half a minute."""
    unreadable: tuple[HoleRow, ...]


@verb(
    "collect",
    "hsmctl -c prod net collect --out net.json --client i-0a1b2c3d4e5f60718",
    "hsmctl -c prod net collect --out net.json cluster-a2b3c4d5e6f --client 192.168.0.0/16 --exposure",
    rare=True,
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@options.client_option
@click.option("--hsm", type=Completed("hsm"), metavar="ID", help="HSM to select in the snapshot. Default: the first.")
@options.port_option
@options.family_option
@options.fresh_option
@click.option("--exposure", is_flag=True, help="Include the data that net exposure needs.")
@click.option(
    "--out",
    "file",
    metavar="FILE",
    type=OutputPath(_SNAPSHOT),
    required=True,
    help="Snapshot file to write.",
)
@time_limited()
def collect(
    session: Session,
    *,
    cluster: str | None,
    typed_clients: tuple[str, ...],
    hsm: str | None,
    ports: tuple[int, ...] | None,
    family: str | None,
    exposure: bool,
    file: Path,
) -> int:
    """Save a snapshot of the network for net explain and net exposure."""
    net_options = options.NetOptions(cluster=cluster, typed_clients=typed_clients, hsm=hsm, ports=ports, family=family)
    target_cluster = options.resolve_cluster(session, net_options)
    ends, _ = options.resolve_endpoints(session, target_cluster, net_options)
    if exposure and not ends.clients:
        why = "a snapshot names one, and none is given or registered"
        raise UsageError(
            "no client to check",
            why,
            Command(
                "net collect",
                cluster=SAME_CLUSTER,
                options={"--exposure": True, "--client": Blank("ID|IP|CIDR")},
                repeats=True,
            ),
        )
    if exposure:
        collector = session.connection.use(NetCollector)
        collection = collector.collect_exposure(ends, port=net_options.first_port, hsm_id=hsm)
    else:
        collection = options.collect_snapshot(session, ends, net_options)
    write_output(file, _SNAPSHOT, json.dumps(collection.document, indent=1).encode() + b"\n")
    code = ExitCode.PARTIAL if collection.holes else ExitCode.OK
    return session.show(COLLECT, _document(file, collection), region=target_cluster.region, code=code)


def _document(file: Path, collection: Collection) -> NetCollected:
    return NetCollected(
        file=str(file),
        cluster=collection.ends.cluster.cluster_id,
        clients=tuple(client.name for client in collection.ends.clients),
        hsms=tuple(hsm.hsm_id for hsm in collection.ends.hsms),
        calls=collection.calls,
        oldest=collection.oldest,
        newest=collection.newest,
        consistent=collection.consistent,
        unreadable=tuple(map(_hole_row, collection.holes)),
    )


def _hole_row(hole: MissingData) -> HoleRow:
    return HoleRow(
        kind=hole.kind.value,
        region=hole.region or None,
        ids=hole.values,
        action=hole.action,
        why=hole.why,
        denied=hole.denied,
        account=hole.account or None,
    )


def _lines(document: NetCollected, page: Page) -> Iterator[str]:
    mark = Mark.UNREADABLE if document.unreadable else Mark.REPORTED
    endpoints = f"{pluralize(len(document.clients), 'client')}, {pluralize(len(document.hsms), 'HSM')}"
    yield f"{mark.glyph} {document.file}: {endpoints}, {pluralize(document.calls, 'call')}"
    if not document.consistent:
        yield f"{Mark.ATTENTION.glyph} some data was read more than 30 s apart; if it was changing, run this again"
    if document.unreadable:
        yield ""
        yield from _unreadable_table(document, page)
        yield from dict.fromkeys("  next: " + access_hint(row.account) for row in document.unreadable if row.account)


def _unreadable_table(document: NetCollected, page: Page) -> list[str]:
    def reason(row: HoleRow) -> str:
        if row.denied and not page.wide:
            return "denied"
        return row.why

    columns: tuple[Column[HoleRow], ...] = (
        Column(title="", cell=lambda _: Mark.UNREADABLE.glyph),
        Column(title="NOT READ", cell=lambda row: row.kind),
        Column(title="IDS", cell=lambda row: " ".join(row.ids), shrinks=True),
        Column(title="REGION", cell=lambda row: row.region or "", wide=True),
        Column(title="NEEDS", cell=lambda row: row.action),
        Column(title="WHY", cell=reason),
    )
    return table(columns, document.unreadable, wide=page.wide, width=page.width)


COLLECT: View[NetCollected] = View(
    schema="net.collect@1", document=NetCollected, lines=_lines, names=lambda document: [document.file]
)

verbs = (collect,)
