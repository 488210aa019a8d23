"""`net exposure`: unregistered sources that can reach the HSMs; each of them could zeroize an HSM."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.settings_hints import toml_hint
from hsmctl.base.text_format import counted
from hsmctl.cli.parameters import CLUSTER_NAME, Completed
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, Check, Level, Page, View
from hsmctl.host.rules.probe import PORTS
from hsmctl.net.collect import NetCollector
from hsmctl.net.commands import options as ask
from hsmctl.net.commands.path_output import NetFindingRow, finding_row
from hsmctl.net.explain import Inquiry, load
from hsmctl.net.rules.endpoint import named_client
from hsmctl.net.rules.exposure import AccessFound, Exposure, Registered, find_exposure
from hsmctl.net.rules.json_row import row_of

_OPEN, _UNKNOWN, _CLOSED = "exposed", "unknown", "closed"
_LEVELS: Mapping[str, Level] = {_OPEN: Level.CRITICAL, _UNKNOWN: Level.UNKNOWN, _CLOSED: Level.OK}
_MARKS: Mapping[str, Mark] = {_OPEN: Mark.BAD, _UNKNOWN: Mark.UNREADABLE, _CLOSED: Mark.REPORTED}
_EXITS: Mapping[str, ExitCode] = {_OPEN: ExitCode.NO, _UNKNOWN: ExitCode.UNKNOWN, _CLOSED: ExitCode.OK}
_MAX_NAMED = 3
"""Most sources to name in a monitoring line."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceRow:
    """A source that is not a registered client."""

    kind: str
    """range or interface."""
    name: str
    place: str | None
    """The subnet, or null outside AWS."""
    verdict: str
    """exposed, or unknown if part of the path is unknown."""
    hsms: tuple[str, ...]
    ports: tuple[int, ...]
    let_in_by: tuple[str, ...]
    """Security groups of the HSMs that allow it."""
    fix: str
    """The command that shows the rules."""
    why: NetFindingRow | None
    """What is unknown about its path."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NetExposure:
    """Unregistered sources that can reach the HSMs, and what could not be checked."""

    verdict: str
    """exposed, unknown or closed."""
    says: str
    exit: int
    registered: tuple[str, ...]
    sources: tuple[SourceRow, ...]
    unknown: tuple[NetFindingRow, ...]


@verb(
    "exposure",
    "hsmctl -c prod net exposure",
    "hsmctl net exposure --from-snapshot net.json -o json --query 'sources[].name'",
    checks=True,
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option(
    "--client",
    "words",
    type=Completed("client"),
    metavar="ID|IP|CIDR",
    multiple=True,
    help="Treat this client as registered too.",
)
@ask.port_option
@ask.snapshot_option
@ask.fresh_option
@time_limited("60s")
def exposure(
    session: Session,
    *,
    cluster: str | None,
    words: tuple[str, ...],
    ports: tuple[int, ...] | None,
    from_snapshot: Path | None,
    fresh: bool,
) -> int:
    """List everything that can reach the HSMs but is not a registered client.

    With --from-snapshot, the clients in the file count as registered.
    """
    question = ask.NetOptions(cluster=cluster, words=words, ports=ports, file=from_snapshot, fresh=fresh)
    found, members_known = _from_file(question) if from_snapshot else _from_aws(session, question)
    inquiry = found.inquiry
    registered = Registered(clients=inquiry.clients, hsms=inquiry.hsms)
    result = find_exposure(inquiry.snapshot, registered, ports or tuple(PORTS), members_known=members_known)
    document = _document(result, tuple(found.names.get(client.name, client.name) for client in inquiry.clients))
    return found.show(session, EXPOSURE, document, document.exit)


def reaching(session: Session, cluster: str) -> tuple[str, ...]:
    """Unregistered sources that can reach a cluster's HSMs according to the network configuration, and unknowns.

    Raises:
        HsmctlError: the network cannot be read.
    """
    found, members_known = _from_aws(
        session, ask.NetOptions(cluster=cluster, words=(), ports=None, file=None, fresh=True)
    )
    inquiry = found.inquiry
    registered = Registered(clients=inquiry.clients, hsms=inquiry.hsms)
    result = find_exposure(inquiry.snapshot, registered, tuple(PORTS), members_known=members_known)
    return (*(each.source.name for each in result.opened), *(f"unknown: {each.code}" for each in result.gaps))


def _from_file(question: ask.NetOptions) -> tuple[ask.LoadedInquiry, bool]:
    """Read the file. If hsmctl made it, it says whether all members of the security groups are in it; else they are."""
    document = ask.read_json(question.file or Path())
    found = ask.LoadedInquiry(inquiry=load(document))
    clients = (*found.inquiry.clients, *map(named_client, question.words))
    provenance = row_of(document, "document").row("snapshot").row("_collection")
    members_known = not provenance.value or provenance.flag("members") is True
    return ask.with_clients(found, clients), members_known


def _from_aws(session: Session, question: ask.NetOptions) -> tuple[ask.LoadedInquiry, bool]:
    cluster = ask.cluster_of(session, question)
    ends, names = ask.endpoints_of(session, cluster, ask.NetOptions(), also=question.words)
    found = session.connection.use(NetCollector).collect_exposure(ends, fresh=question.fresh)
    inquiry = Inquiry(
        snapshot=found.snapshot,
        clients=ends.clients,
        hsms=ends.hsms,
        asked=None,
        ports=tuple(PORTS),
        families=ends.families,
        group_id=cluster.security_group,
    )
    return ask.LoadedInquiry(inquiry=inquiry, names=names, region=cluster.region), True


def _document(result: Exposure, registered: tuple[str, ...]) -> NetExposure:
    sources = sorted(map(_source_row, result.opened), key=lambda row: list(_LEVELS).index(row.verdict))
    open_count = sum(row.verdict == _OPEN for row in sources)
    unknown = len(sources) - open_count + len(result.gaps)
    verdict = _OPEN if open_count else _UNKNOWN if unknown else _CLOSED
    told = [f"{counted(open_count, 'unregistered source')} can reach the HSMs"] if open_count else []
    told += [f"{counted(unknown, 'item')} unknown"] if unknown else []
    return NetExposure(
        verdict=verdict,
        says=", ".join(told) or "only registered clients can reach the HSMs",
        exit=_EXITS[verdict],
        registered=registered,
        sources=tuple(sources),
        unknown=tuple(map(finding_row, result.gaps)),
    )


def _source_row(opened: AccessFound) -> SourceRow:
    group_ids = opened.group_ids
    return SourceRow(
        kind=opened.source.kind.value,
        name=opened.source.name,
        place=opened.source.place or None,
        verdict=_OPEN if opened.sure else _UNKNOWN,
        hsms=tuple(dict.fromkeys(hsm for hsm, _ in opened.reaches)),
        ports=tuple(dict.fromkeys(port for _, port in opened.reaches)),
        let_in_by=group_ids,
        fix=f"aws ec2 describe-security-group-rules --filters Name=group-id,Values={','.join(group_ids)}",
        why=finding_row(opened.why) if opened.why else None,
    )


def _lines(document: NetExposure, page: Page) -> Iterator[str]:
    yield f"{_MARKS[document.verdict].glyph} {document.says}"
    yield f"  registered: {', '.join(document.registered) or 'none'}"
    if document.sources:
        yield ""
        yield from _table(document, page)
        yield ""
        yield from dict.fromkeys(f"  rules  {row.fix}" for row in document.sources)
        yield "  " + toml_hint("register expected clients", "name", "source", table="clients")
    if document.unknown:
        yield ""
        yield from (f"{Mark.UNREADABLE.glyph} {found.code}: {found.sentence}" for found in document.unknown)


def _table(document: NetExposure, page: Page) -> list[str]:
    columns: tuple[Column[SourceRow], ...] = (
        Column(title="", cell=lambda row: _MARKS[row.verdict].glyph),
        Column(title="SOURCE", cell=lambda row: row.name),
        Column(title="SUBNET", cell=lambda row: row.place or "outside AWS", shrinks=True),
        Column(title="HSMS", cell=lambda row: str(len(row.hsms)), right=True),
        Column(title="PORTS", cell=lambda row: " ".join(map(str, row.ports))),
        Column(title="ALLOWED BY", cell=lambda row: " ".join(row.let_in_by), shrinks=True),
        Column(title="HSM IDS", cell=lambda row: " ".join(row.hsms), wide=True),
        Column(title="WHY", cell=lambda row: row.why.sentence if row.why else ""),
    )
    return table(columns, document.sources, wide=page.wide, width=page.width)


def _check(document: NetExposure) -> Check:
    named = [row.name for row in document.sources[:_MAX_NAMED]]
    more = [f"{len(document.sources) - _MAX_NAMED} more"] if len(document.sources) > _MAX_NAMED else []
    return Check(
        level=_LEVELS[document.verdict],
        says=": ".join([document.says, ", ".join([*named, *more])]).rstrip(": "),
        figures={"sources": len(document.sources), "unknown": len(document.unknown)},
        cases=[*map(_case, document.sources), *map(_gap_case, document.unknown)],
    )


def _case(row: SourceRow) -> Case:
    says = f"reaches {', '.join(row.hsms)} on {', '.join(map(str, row.ports))}\nrules: {row.fix}"
    return Case(labels={"source": row.name, "place": row.place or ""}, level=_LEVELS[row.verdict], says=says)


def _gap_case(found: NetFindingRow) -> Case:
    return Case(labels={"source": found.sentence, "place": ""}, level=Level.UNKNOWN, says=found.sentence)


EXPOSURE: View[NetExposure] = View(
    schema="net.exposure@1",
    document=NetExposure,
    lines=_lines,
    names=lambda document: dict.fromkeys(row.name for row in document.sources),
    items=lambda document: document.sources,
    check=_check,
)

verbs = (exposure,)
