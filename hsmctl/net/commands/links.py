"""`net links`: show the health of the network links that clients depend on to reach the HSMs.

A link is a VPC peering, a transit gateway peering, a VPN tunnel or a Direct Connect virtual interface. The links and
their state come from a snapshot of the AWS network configuration. Their history of the last day comes from CloudWatch,
and is left out when the snapshot is read from a file.

A client without links either needs none, as in the HSMs' own VPC, or its path could not be read or found.
`why_no_links` returns a finding only in the latter case, and the client is then listed as unknown.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path

import click

from hsmctl.base.command import SAME_CLUSTER, Command, advice_lines
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import instant, list_names, pluralize
from hsmctl.cli.parameters import CLUSTER_NAME
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table, wrap_words
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.net.commands import options
from hsmctl.net.commands.matrix_output import worst_verdict
from hsmctl.net.commands.monitoring_line import monitoring_line
from hsmctl.net.commands.path_output import NetFindingRow, finding_row
from hsmctl.net.explain import explain
from hsmctl.net.links import Histories, LinkHistories, client_links, peering_fix, why_no_links
from hsmctl.net.rules.accounts import Accounts
from hsmctl.net.rules.finding import FindingCode, NetVerdict
from hsmctl.net.rules.link_history import LinkHistory, day_summary
from hsmctl.net.rules.links import Link, LinkKind, LinkState, describe_link_state, links_verdict


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkRow:
    """A link, and the clients that depend on it."""

    name: str
    """Its id; for a VPN tunnel, the connection's id and the tunnel's outside address."""
    kind: str
    """vpc-peering, transit-gateway-peering, vpn-tunnel, direct-connect or client-vpn."""
    id: str
    account: str | None
    region: str | None
    clients: tuple[str, ...]
    state: str
    """up, down or unknown."""
    serves: str
    """yes, no or unknown: whether it leads to these clients. A BGP link that is down or on standby shows no routes."""
    lacks_route: bool
    """Whether it does not carry the prefix of a client or of an HSM."""
    why: str | None
    """Why it is not up, or which route it lacks."""
    since: datetime | None
    """When the link entered its state. Null if AWS does not say and CloudWatch shows no change in the last day."""
    in_use: bool
    """Whether it carries the traffic; a link that is up and not in use is a backup."""
    takes_over: tuple[str, ...]
    """The links that carry the traffic if this one fails."""
    last_day: LinkHistory | None
    """The link's history. Null for peerings, and if CloudWatch has no samples or was not read."""
    fix: str | None = None
    """The next command for a VPC peering that is down."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnknownLinks:
    """A client whose links could not be listed."""

    client: str
    why: NetFindingRow


@dataclass(frozen=True, slots=True, kw_only=True)
class NetLinks:
    """The links of all clients."""

    verdict: str
    """blocked if a client has no working link, degraded if a link is down; else unknown or reachable."""
    says: str
    """The result as a sentence for people."""
    exit: int
    links: tuple[LinkRow, ...]
    unknown: tuple[UnknownLinks, ...]


@verb(
    "links",
    "hsmctl -c prod net links --client 192.168.0.0/16",
    "hsmctl net links --from-snapshot net.json -o json --query 'links[].state'",
    checks=True,
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@options.client_option
@options.snapshot_option
@options.fresh_option
@time_limited()
def links(session: Session, *, cluster: str | None, typed_clients: tuple[str, ...], from_snapshot: Path | None) -> int:
    """Show the health of the peerings, VPN tunnels and Direct Connect interfaces that clients depend on.

    Each has its state, its last day from CloudWatch, and the links that take over if it fails.
    """
    net_options = options.NetOptions(cluster=cluster, typed_clients=typed_clients, file=from_snapshot)
    loaded = options.load_inquiry(session, net_options)
    pairs = explain(loaded.inquiry).pairs
    loaded = loaded.with_link_advice(pairs)
    links_by_client = {}
    unknown = []
    for client, links_of_client in client_links(loaded.inquiry, pairs).items():
        name = loaded.names.get(client, client)
        links_by_client[name] = links_of_client
        finding = why_no_links([pair for pair in pairs if pair.client == client])
        # A peering of gateways says nothing about the links behind it.
        has_no_link = all(link.kind is LinkKind.TRANSIT_PEERING and link.is_working for link in links_of_client)
        if finding and (has_no_link or finding.code is FindingCode.LINK_SUMMARY_ROUTE):
            unknown.append(UnknownLinks(client=name, why=finding_row(finding)))
    accounts = loaded.inquiry.snapshot.accounts
    histories = Histories()
    if not from_snapshot:
        histories = session.connection.use(LinkHistories).read(links_by_client, accounts)
    rows = [replace(row, fix=peering_fix(row.id, pairs)) for row in _rows(links_by_client, histories, accounts)]
    document = _document(links_by_client, rows, unknown)
    warnings = (*loaded.warnings, *(f"could not read the last day: {why}" for why in histories.failures))
    return replace(loaded, warnings=warnings).show(session, LINKS, document, document.exit)


def _rows(links_by_client: Mapping[str, Sequence[Link]], histories: Histories, accounts: Accounts) -> list[LinkRow]:
    """Return a row for each link, with the clients that depend on it.

    Args:
        accounts: Knows which AWS account owns each resource of the snapshot.
    """
    clients_by_link: dict[Link, list[str]] = {}
    for client, links_of_client in links_by_client.items():
        for link in links_of_client:
            clients_by_link.setdefault(link, []).append(client)
    return [
        LinkRow(
            name=link.name,
            kind=link.kind.value,
            id=link.id,
            account=accounts.owner_of(link.id) or None,
            region=link.region or None,
            clients=tuple(clients),
            state=link.state.value,
            serves=link.serves.value,
            lacks_route=link.lacks_route,
            why=link.why or None,
            since=histories.since(link),
            in_use=link.in_use,
            takes_over=link.takes_over,
            last_day=histories.by_link.get(link.name),
        )
        for link, clients in clients_by_link.items()
    ]


def _document(
    links_by_client: Mapping[str, Sequence[Link]], rows: Sequence[LinkRow], unknown: Sequence[UnknownLinks]
) -> NetLinks:
    """Build the output, whose verdict is the worst of the clients' verdicts.

    A link can have several rows if its role differs between clients, so links are counted by name.
    """
    verdicts = {client: links_verdict(links_of_client) for client, links_of_client in links_by_client.items()}
    verdicts |= {entry.client: NetVerdict.UNKNOWN for entry in unknown}
    verdict = NetVerdict(worst_verdict(list(verdicts.values())))
    all_links = pluralize(len({row.name for row in rows}), "link")
    counts = Counter(state for _, state in {(row.name, row.state) for row in rows})
    clauses = [
        f"{counts[state]} of {all_links} {state}" for state in (LinkState.DOWN, LinkState.UNKNOWN) if counts[state]
    ]
    if unrouted := {row.name for row in rows if row.lacks_route}:
        clauses.append(f"a route is missing on {len(unrouted)} of {all_links}")
    if cut_off := [client for client in verdicts if verdicts[client] is NetVerdict.BLOCKED]:
        clauses.append(f"no working link for {list_names(cut_off)}")
    if unknown:
        clauses.append(f"could not list the links of {list_names([entry.client for entry in unknown])}")
    healthy = f"{all_links} up" if rows else "no client depends on a peering, a VPN or Direct Connect"
    return NetLinks(
        verdict=verdict,
        says=", ".join(clauses) or healthy,
        exit=verdict.exit_code,
        links=tuple(rows),
        unknown=tuple(unknown),
    )


def _lines(document: NetLinks, page: Page) -> Iterator[str]:
    yield f"{NetVerdict(document.verdict).mark.glyph} {document.says}"
    if document.links:
        yield ""
        yield from table(_COLUMNS, document.links, wide=page.wide, width=page.width)
    reasons = dict.fromkeys(f"{row.name}: {row.why}" for row in document.links if row.why)
    if reasons or document.unknown:
        yield ""
    for reason in reasons:
        yield from wrap_words("", reason.split(" "), page.width, indent=2)
    if any(row.lacks_route for row in document.links):
        yield "  next: " + Command("net explain", cluster=SAME_CLUSTER)
    for fix in dict.fromkeys(row.fix for row in document.links if row.fix):
        yield from advice_lines("  next: ", fix)
    if any(row.state == LinkState.DOWN and not row.fix for row in document.links):
        yield "  next: ask the network's owner to repair the links that are down"
    for entry in document.unknown:
        yield from wrap_words("", f"{entry.client}: {entry.why.sentence}".split(" "), page.width, indent=2)
        yield from advice_lines("  next: ", entry.why.fix)


def _hourly_marks(row: LinkRow) -> str:
    if row.last_day is None:
        return ""
    return "".join(state.mark.glyph for state in row.last_day.hours)


_COLUMNS: tuple[Column[LinkRow], ...] = (
    Column(title="", cell=lambda row: (Mark.ATTENTION if row.lacks_route else LinkState(row.state).mark).glyph),
    Column(title="LINK", cell=lambda row: row.name),
    Column(title="TYPE", cell=lambda row: row.kind, wide=True),
    Column(title="ACCOUNT", cell=lambda row: row.account or "", wide=True),
    Column(
        title="STATE",
        cell=lambda row: describe_link_state(LinkState(row.state), in_use=row.in_use, lacks_route=row.lacks_route),
    ),
    Column(title="SERVES", cell=lambda row: row.serves, wide=True),
    Column(title="SINCE", cell=lambda row: instant(row.since)),
    Column(title="LAST DAY", cell=lambda row: day_summary(row.last_day)),
    Column(title="BY HOUR", cell=_hourly_marks, wide=True),
    Column(title="TAKES OVER", cell=lambda row: " ".join(row.takes_over) or "nothing", shrinks=True),
    Column(title="CLIENTS", cell=lambda row: " ".join(row.clients), shrinks=True),
)


def _monitoring_result(document: NetLinks) -> MonitoringResult:
    states = [row.state for row in document.links]
    return MonitoringResult(
        level=NetVerdict(document.verdict).level,
        says=monitoring_line(document.says, [row.name for row in document.links if row.why]),
        figures={"links": len(states), **{state.value: states.count(state) for state in LinkState}},
        cases=[*map(_monitoring_case, document.links), *map(_unknown_case, document.unknown)],
    )


def _monitoring_case(row: LinkRow) -> Case:
    """Return a link's monitoring result; an unusable link is critical only if no other takes over."""
    level = LinkState(row.state).level
    if row.state == LinkState.DOWN or row.lacks_route:
        level = NagiosState.WARNING if row.takes_over else NagiosState.CRITICAL
    return Case(labels={"link": row.name, "clients": " ".join(row.clients)}, level=level, says=row.why or "")


def _unknown_case(entry: UnknownLinks) -> Case:
    return Case(labels={"link": "", "clients": entry.client}, level=NagiosState.UNKNOWN, says=entry.why.sentence)


LINKS: View[NetLinks] = View(
    schema="net.links@1",
    document=NetLinks,
    lines=_lines,
    names=lambda document: dict.fromkeys(row.name for row in document.links),
    items=lambda document: document.links,
    check=_monitoring_result,
)

verbs = (links,)
