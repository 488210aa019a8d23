"""`net exposure`: list the sources that can reach the HSMs but are not registered clients.

A source is a network interface or an address range that the HSMs' security groups allow. Each one is a risk, because it
could zeroize an HSM. The command analyzes a snapshot of the AWS network configuration, read from AWS or from a file; a
"gap" is something that the analysis could not check.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.base.command import AwsCommand
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState, Scale
from hsmctl.base.settings.hints import INSTANCE, NAME, set_client
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.cli.parameters import CLUSTER_NAME, Completed
from hsmctl.cli.parked import end_if_parked
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.host.rules.probe import PORTS
from hsmctl.net.collect import NetCollector
from hsmctl.net.commands import options
from hsmctl.net.commands.monitoring_line import monitoring_line
from hsmctl.net.commands.path_output import NetFindingRow, finding_row
from hsmctl.net.explain import Inquiry, load
from hsmctl.net.rules.endpoint import parse_client_source
from hsmctl.net.rules.exposure import AccessFound, Exposure, Registered, admits_group_of_unknown_owner, find_exposure
from hsmctl.net.rules.finding import FindingCode
from hsmctl.net.rules.json_row import row_of

_SETTLED_BY_SETTINGS = (FindingCode.CROSS_ACCOUNT_OPAQUE, FindingCode.KMS_INTERFACE_UNMARKED)


class ExposureVerdict(Scale):
    """Whether a source that is no registered client can reach the HSMs, worst first."""

    EXPOSED = "exposed", Mark.BAD, NagiosState.CRITICAL, ExitCode.NO
    UNKNOWN = "unknown", Mark.UNREADABLE, NagiosState.UNKNOWN, ExitCode.UNKNOWN
    CLOSED = "closed", Mark.REPORTED


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceRow:
    """A source that is not a registered client."""

    kind: str
    """Either "range" (of addresses) or "interface"."""
    name: str
    place: str | None
    """The subnet, or the Client VPN endpoint whose users these are; null outside AWS."""
    instance_id: str | None
    """The instance that the interface is attached to, if any."""
    address: str | None
    """The primary address of an interface."""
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
    holds_group: str | None = None
    """For a subnet's range, a registered security group that has hosts there."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NetExposure:
    """Unregistered sources that can reach the HSMs, and what could not be checked."""

    verdict: str
    """exposed, unknown or closed."""
    says: str
    """The result as a sentence for people."""
    exit: int
    registered: tuple[str, ...]
    sources: tuple[SourceRow, ...]
    unknown: tuple[NetFindingRow, ...]
    gateways: tuple[str, ...] = ()
    """The gateways among the registered clients' interfaces, through which others may connect."""
    empty_groups: tuple[str, ...] = ()
    """The unregistered security groups that the HSMs allow, and that no host has now."""


@verb(
    "exposure",
    "hsmctl -c prod net exposure",
    "hsmctl net exposure --from-snapshot net.json -o json --query 'sources[].name'",
    checks=True,
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option(
    "--client",
    "typed_clients",
    type=Completed("client"),
    metavar="ID|IP|CIDR",
    multiple=True,
    help="Treat this client as registered too.",
)
@options.port_option
@options.snapshot_option
@options.fresh_option
@time_limited()
def exposure(
    session: Session,
    *,
    cluster: str | None,
    typed_clients: tuple[str, ...],
    ports: tuple[int, ...] | None,
    from_snapshot: Path | None,
) -> int:
    """List everything that can reach the HSMs but is not a registered client.

    With --from-snapshot, the clients in the file count as registered.
    """
    net_options = options.NetOptions(cluster=cluster, typed_clients=typed_clients, ports=ports, file=from_snapshot)
    if from_snapshot:
        loaded, members_known = _from_file(net_options)
    else:
        end_if_parked(session, options.resolve_cluster(session, net_options))
        loaded, members_known = _from_aws(session, net_options)
    inquiry = loaded.inquiry
    registered = Registered(clients=inquiry.clients, hsms=inquiry.hsms)
    exposed = find_exposure(inquiry.snapshot, registered, ports or tuple(PORTS), members_known=members_known)
    document = _document(exposed, tuple(loaded.names.get(client.name, client.name) for client in inquiry.clients))
    return loaded.show(session, EXPOSURE, document, document.exit)


def _from_file(net_options: options.NetOptions) -> tuple[options.LoadedInquiry, bool]:
    """Load a snapshot file; also return whether it lists all members of the allowed security groups.

    A file that hsmctl collected has a `_collection` section, whose flag `members` says so. That flag is not trusted if
    the HSMs allow a group of unknown owner, because AWS does not list another account's members. Any other file is
    assumed to list them all.
    """
    document = options.read_json(net_options.file or Path())
    loaded = options.with_plain_names(options.LoadedInquiry(inquiry=load(document)))
    clients = (*loaded.inquiry.clients, *map(parse_client_source, net_options.typed_clients))
    provenance = row_of(document, "document").row("snapshot").row("_collection")
    loaded = options.with_clients(loaded, clients)
    if not provenance.value:
        return loaded, True
    registered = Registered(clients=clients, hsms=loaded.inquiry.hsms)
    if admits_group_of_unknown_owner(loaded.inquiry.snapshot, registered, net_options.ports or tuple(PORTS)):
        return loaded, False
    return loaded, provenance.flag("members") is True


def _from_aws(session: Session, net_options: options.NetOptions) -> tuple[options.LoadedInquiry, bool]:
    """Collect a snapshot; also return True, because it includes the members of the allowed security groups."""
    cluster = options.resolve_cluster(session, net_options)
    ends, names = options.resolve_endpoints(session, cluster, options.NetOptions(), also=net_options.typed_clients)
    collection = session.connection.use(NetCollector).collect_exposure(ends)
    inquiry = Inquiry(
        snapshot=collection.snapshot,
        clients=ends.clients,
        hsms=ends.hsms,
        asked=None,
        ports=tuple(PORTS),
        families=ends.families,
        group_id=cluster.security_group,
    )
    return options.LoadedInquiry(inquiry=inquiry, names=names, region=cluster.region), True


def _document(exposed: Exposure, registered: tuple[str, ...]) -> NetExposure:
    """Build the output; `registered` has the names of the registered clients.

    The verdict is exposed if any source certainly reaches an HSM. Otherwise it is unknown if the path of a source is
    partly unknown or there is a gap, and else closed.
    """
    sources = sorted(map(_source_row, exposed.opened), key=lambda row: ExposureVerdict(row.verdict).rank)
    open_count = sum(row.verdict == ExposureVerdict.EXPOSED for row in sources)
    unknown_count = len(sources) - open_count + len(exposed.gaps)
    if open_count:
        verdict = ExposureVerdict.EXPOSED
    elif unknown_count:
        verdict = ExposureVerdict.UNKNOWN
    else:
        verdict = ExposureVerdict.CLOSED
    clauses = []
    if open_count:
        clauses.append(f"{pluralize(open_count, 'unregistered source')} can reach the HSMs")
    if unknown_count:
        clauses.append(f"{pluralize(unknown_count, 'item')} unknown")
    says = ", ".join(clauses) or "only registered clients can reach the HSMs"
    if exposed.empty_groups and not clauses:
        says = f"no unregistered host can reach the HSMs now, but they admit {list_names(exposed.empty_groups)}"
    return NetExposure(
        verdict=verdict,
        says=says,
        exit=verdict.exit_code,
        registered=registered,
        sources=tuple(sources),
        unknown=tuple(map(finding_row, exposed.gaps)),
        gateways=exposed.gateways,
        empty_groups=exposed.empty_groups,
    )


def _source_row(access: AccessFound) -> SourceRow:
    group_ids = access.group_ids
    group_filter = f"Name=group-id,Values={','.join(group_ids)}"
    uncertainty = None
    if access.why:
        uncertainty = finding_row(access.why)
    return SourceRow(
        kind=access.source.kind.value,
        name=access.source.name,
        place=access.source.place or None,
        instance_id=access.source.instance_id or None,
        address=access.source.address or None,
        verdict=ExposureVerdict.EXPOSED if access.sure else ExposureVerdict.UNKNOWN,
        hsms=tuple(dict.fromkeys(hsm for hsm, _ in access.reaches)),
        ports=tuple(dict.fromkeys(port for _, port in access.reaches)),
        let_in_by=group_ids,
        fix=AwsCommand(t"ec2 describe-security-group-rules --filters {group_filter}"),
        why=uncertainty,
        holds_group=access.holds_group or None,
    )


def _lines(document: NetExposure, page: Page) -> Iterator[str]:
    yield f"{ExposureVerdict(document.verdict).mark.glyph} {document.says}"
    yield f"  registered: {', '.join(document.registered) or 'none'}"
    if document.gateways:
        yield f"  They include gateways, whose users were not checked: {', '.join(document.gateways)}"
    if document.empty_groups:
        yield f"  Admitted and not registered, but without hosts now: {', '.join(document.empty_groups)}"
    if document.sources:
        yield ""
        yield from _table(document, page)
        yield ""
        yield from dict.fromkeys(f"  rules  {row.fix}" for row in document.sources)
        yield "  register an expected client: " + set_client(NAME, source=INSTANCE)
        yield from _subnet_advice(document.sources)
    if document.unknown:
        yield ""
        yield from (f"{Mark.UNREADABLE.glyph} {gap.code}: {gap.sentence}" for gap in document.unknown)
    uncertainties = (*document.unknown, *(row.why for row in document.sources if row.why))
    yield from dict.fromkeys(f"  next: {gap.fix}" for gap in uncertainties if gap.code in _SETTLED_BY_SETTINGS)


def _subnet_advice(sources: Sequence[SourceRow]) -> Iterator[str]:
    """Say how to accept the rule that `net explain` prints for a group whose references do not work on its path."""
    for subnet_id, group_id in {row.place: row.holds_group for row in sources if row.holds_group}.items():
        yield f"  {subnet_id} has hosts of the client {group_id}, but any other host there is admitted too."
        yield "  If that is intended: " + set_client(NAME, source=str(subnet_id))


def _table(document: NetExposure, page: Page) -> list[str]:
    columns: tuple[Column[SourceRow], ...] = (
        Column(title="", cell=lambda row: ExposureVerdict(row.verdict).mark.glyph),
        Column(title="SOURCE", cell=lambda row: row.name),
        Column(title="INSTANCE", cell=lambda row: row.instance_id or ""),
        Column(title="ADDRESS", cell=lambda row: row.address or ""),
        Column(title="SUBNET", cell=_place_cell, shrinks=True),
        Column(title="HSMS", cell=lambda row: str(len(row.hsms)), right=True),
        Column(title="PORTS", cell=lambda row: " ".join(map(str, row.ports))),
        Column(title="ALLOWED BY", cell=lambda row: " ".join(row.let_in_by), wide=True),
        Column(title="HSM IDS", cell=lambda row: " ".join(row.hsms), wide=True),
        Column(title="WHY", cell=_why_cell),
    )
    return table(columns, document.sources, wide=page.wide, width=page.width)


def _place_cell(row: SourceRow) -> str:
    if row.place:
        return row.place
    if row.why and row.why.code == FindingCode.CROSS_ACCOUNT_OPAQUE:
        return "not visible"
    return "outside AWS"


def _why_cell(row: SourceRow) -> str:
    return row.why.sentence if row.why else ""


def _monitoring_result(document: NetExposure) -> MonitoringResult:
    return MonitoringResult(
        level=ExposureVerdict(document.verdict).level,
        says=monitoring_line(document.says, [row.name for row in document.sources]),
        figures={"sources": len(document.sources), "unknown": len(document.unknown)},
        cases=[*map(_monitoring_case, document.sources), *map(_gap_case, document.unknown)],
    )


def _monitoring_case(row: SourceRow) -> Case:
    says = f"reaches {', '.join(row.hsms)} on {', '.join(map(str, row.ports))}\nrules: {row.fix}"
    return Case(
        labels={"source": row.name, "place": row.place or ""}, level=ExposureVerdict(row.verdict).level, says=says
    )


def _gap_case(gap: NetFindingRow) -> Case:
    return Case(labels={"source": gap.sentence, "place": ""}, level=NagiosState.UNKNOWN, says=gap.sentence)


EXPOSURE: View[NetExposure] = View(
    schema="net.exposure@1",
    document=NetExposure,
    lines=_lines,
    names=lambda document: dict.fromkeys(row.name for row in document.sources),
    items=lambda document: document.sources,
    check=_monitoring_result,
)

verbs = (exposure,)
