"""Checks in a snapshot of the AWS network configuration which clients can reach which HSMs.

`load` parses a snapshot document, as `net collect` writes it, into an `Inquiry`. `explain` then applies the rules in
`rules/` to each "pair": each combination of client, HSM, port and address family. Neither calls AWS.

The document is parsed JSON with `client` (or `clients`), `hsm` and `hsms`, `port` (or `ports`), `platform`, `cluster`,
and `snapshot` with the describe_* responses. Other keys are ignored.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.errors import ExitCode
from hsmctl.host.rules.probe import PORTS
from hsmctl.net.rules.accounts import Accounts
from hsmctl.net.rules.endpoint import Client, ClientKind
from hsmctl.net.rules.explain import PathQuery
from hsmctl.net.rules.explain import explain as explain_client
from hsmctl.net.rules.finding import WORST_FIRST, PairResult
from hsmctl.net.rules.fix_trial import FixTrial
from hsmctl.net.rules.json_row import Row, malformed_snapshot_error, row_of
from hsmctl.net.rules.open_paths import OpenPaths
from hsmctl.net.rules.runnable_fixes import make_fixes_runnable
from hsmctl.net.rules.snapshot import Snapshot, read_snapshot


@dataclass(frozen=True, slots=True, kw_only=True)
class Inquiry:
    """A snapshot and what to check in it."""

    snapshot: Snapshot
    clients: tuple[Client, ...]
    hsms: tuple[Hsm, ...]
    asked: Hsm | None
    """The HSM that the document selects, or None."""
    ports: tuple[int, ...]
    families: tuple[int, ...] = ()
    """The address families to check; empty for each client's own."""
    group_id: str = ""
    """The cluster's security group, "" if unknown."""
    subnet_ids: tuple[str, ...] = ()
    """The cluster's subnets, also those without an HSM."""
    hsm_interfaces: frozenset[str] = frozenset()
    """The interface ids of all the cluster's HSMs, including HSMs that are not checked."""
    region: str = ""
    """The cluster's region, "" if unknown."""
    all_clients: tuple[Client, ...] | None = ()
    """The clients that no fix may harm, whichever are checked; None if their paths could not be read."""
    all_hsms: tuple[Hsm, ...] = ()
    expects_hosts: bool = False
    """Whether a range without hosts is judged for its next ones, as a plan must, instead of getting a note."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NetReport:
    """The results for all pairs, and for the selected one."""

    pairs: tuple[PairResult, ...]
    """The results, ordered by client, then HSM, then address family, then port."""
    asked: PairResult | None
    """The result for the selected HSM, with the first client and the first port."""

    @property
    def exit_code(self) -> ExitCode:
        """The exit code of the worst verdict: blocked, then degraded, then unknown; else OK."""
        verdicts = {pair.verdict for pair in self.pairs}
        if self.asked:
            verdicts.add(self.asked.verdict)
        return next((verdict.exit_code for verdict in WORST_FIRST if verdict in verdicts), ExitCode.OK)


def load(document: object) -> Inquiry:
    """Read the inquiry from a parsed snapshot document.

    Raises:
        UsageError: part of it has the wrong type or is missing; the error names the place.
    """
    row = row_of(document, "document")
    clients = row.rows("clients") or (row.row("client"),)
    platform = row.text("platform")
    selected_hsm = None
    if row.has("hsm"):
        selected_hsm = _read_hsm(row.row("hsm"))
    hsms = tuple(map(_read_hsm, row.rows("hsms")))
    if not hsms and selected_hsm:
        hsms = (selected_hsm,)
    if not hsms:
        raise malformed_snapshot_error(row.place, "it names no HSM in hsms or hsm")
    snapshot = _read_snapshot(row.row("snapshot"), hsms)
    interfaces = snapshot.interfaces or {}
    subnet_ids = [interfaces[hsm.eni_id].subnet_id for hsm in hsms if hsm.eni_id in interfaces]
    all_clients = tuple(_read_client(client, platform) for client in (*clients, *row.rows("other_clients")))
    return Inquiry(
        snapshot=snapshot,
        clients=all_clients[: len(clients)],
        all_clients=None if row.flag("other_clients_unread") else all_clients,
        all_hsms=hsms,
        hsms=hsms,
        asked=selected_hsm,
        ports=_read_ports(row),
        group_id=row.row("cluster").text("SecurityGroup"),
        subnet_ids=tuple(sorted({*subnet_ids, *row.row("cluster").texts("SubnetIds")})),
        hsm_interfaces=frozenset(hsm.eni_id for hsm in hsms),
        region=row.row("snapshot").row("_collection").text("region") or _region_of(snapshot, subnet_ids),
    )


def explain(inquiry: Inquiry) -> NetReport:
    """Analyze the path of every client to every HSM, for each port and address family of the inquiry.

    If the inquiry selects an HSM (`asked`), its result for the first client, family and port is also returned
    separately. The suggested fixes of all results are reconciled together, so that they can be run one after another.
    """
    # A cache of paths without findings, for clients and HSMs that the network treats alike.
    open_paths = OpenPaths(inquiry.snapshot)
    pairs = tuple(
        pair
        for client in inquiry.clients
        for hsm in inquiry.hsms
        for family in _families(client, inquiry.families)
        for pair in _explain_hsm(inquiry, client, hsm, family, open_paths)
    )
    first_client = inquiry.clients[0]
    if inquiry.asked is None:
        return NetReport(pairs=finish_fixes(inquiry, pairs), asked=None)
    first_family = _families(first_client, inquiry.families)[0]
    selected_pair = _explain_hsm(inquiry, first_client, inquiry.asked, first_family)[0]
    all_pairs = finish_fixes(inquiry, (*pairs, selected_pair))
    return NetReport(pairs=all_pairs[:-1], asked=all_pairs[-1])


def finish_fixes(inquiry: Inquiry, pairs: tuple[PairResult, ...]) -> tuple[PairResult, ...]:
    """Return the results with only the fixes that pass their trial, ready to be run."""
    clients = {client.name: client for client in (*(inquiry.all_clients or ()), *inquiry.clients)}
    hsms = {hsm.hsm_id: hsm for hsm in (inquiry.asked, *inquiry.all_hsms, *inquiry.hsms) if hsm}

    def check_again(snapshot: Snapshot, earlier: Sequence[PairResult]) -> Iterator[PairResult]:
        open_paths = OpenPaths(snapshot) if len(earlier) > 1 else None
        for pair in earlier:
            changed = replace(inquiry, snapshot=snapshot, ports=(pair.port,))
            yield _explain_hsm(changed, clients[pair.client], hsms[pair.hsm], pair.family, open_paths)[0]

    def other_pairs() -> list[PairResult] | None:
        if inquiry.all_clients is None:
            return None
        checked = {(pair.client, pair.hsm, pair.family) for pair in pairs}
        open_paths = OpenPaths(inquiry.snapshot)
        return [
            pair
            for client in clients.values()
            for hsm in hsms.values()
            for family in _families(client, ())
            if (client.name, hsm.hsm_id, family) not in checked
            for pair in _explain_hsm(inquiry, client, hsm, family, open_paths)
        ]

    ranges = {name: client.range for name, client in clients.items()}
    trial = FixTrial(
        snapshot=inquiry.snapshot, pairs=pairs, check_again=check_again, client_ranges=ranges, other_pairs=other_pairs
    )
    return make_fixes_runnable(inquiry.snapshot, trial.withhold_unsafe_fixes(), inquiry.region)


def _read_snapshot(row: Row, hsms: tuple[Hsm, ...]) -> Snapshot:
    """Parse the snapshot. If it does not name the account that read it, assume the HSM interfaces' owner."""
    snapshot = read_snapshot(row.value)
    if snapshot.account:
        return snapshot
    interfaces = snapshot.interfaces or {}
    owners = (interfaces[hsm.eni_id].owner_id for hsm in hsms if hsm.eni_id in interfaces)
    return replace(snapshot, accounts=Accounts(row, next(owners, "")))


def _region_of(snapshot: Snapshot, subnet_ids: list[str]) -> str:
    """Return the region of the subnets' VPC; empty if the snapshot does not say."""
    vpc_ids = (snapshot.subnets[subnet_id].vpc_id for subnet_id in subnet_ids if subnet_id in snapshot.subnets)
    return next((snapshot.vpcs[vpc_id].region for vpc_id in vpc_ids if vpc_id in snapshot.vpcs), "")


def _explain_hsm(
    inquiry: Inquiry, client: Client, hsm: Hsm, family: int, open_paths: OpenPaths | None = None
) -> tuple[PairResult, ...]:
    query = PathQuery(
        hsm=hsm,
        ports=inquiry.ports,
        family=family,
        group_id=inquiry.group_id,
        subnet_ids=inquiry.subnet_ids,
        hsm_interfaces=inquiry.hsm_interfaces,
        expects_hosts=inquiry.expects_hosts,
    )
    return explain_client(inquiry.snapshot, client, query, open_paths)


def _families(client: Client, families: tuple[int, ...]) -> tuple[int, ...]:
    """Return the IP versions to check for a client: `families`, or else the client's own.

    A client that is an address or a range has only one version, so the other is dropped. If none would be left, the
    requested ones stay, and the analysis reports that the client has no such address.
    """
    requested_families = families or client.families or (client.family,)
    return tuple(family for family in requested_families if family in client.families) or requested_families


def _read_client(row: Row, platform: str) -> Client:
    """Parse a client: `kind` is a `ClientKind`, and `id` or `addr` identifies the client."""
    kind = row.need("kind")
    if kind not in set(ClientKind):
        raise malformed_snapshot_error(f"{row.place}.kind", f"it must be one of {', '.join(ClientKind)}")
    address = None
    cidr = None
    if kind == ClientKind.IP:
        name = row.need("addr")
        address = row.address("addr")
    elif kind == ClientKind.CIDR:
        name = row.need("addr")
        cidr = row.cidr("addr")
    else:
        name = row.need("id")
    return Client(
        kind=ClientKind(kind),
        name=row.text("name") or name,
        address=address,
        cidr=cidr,
        vpc_id=row.text("vpc"),
        platform=row.text("platform") or platform,
        family=_read_family(row),
        links=row.texts("links"),
    )


def _read_hsm(row: Row) -> Hsm:
    """Parse an HSM in the form that DescribeClusters returns."""
    return Hsm(
        hsm_id=row.need("HsmId"),
        state=HsmState(row.text("State").lower()),
        zone=row.text("AvailabilityZone"),
        subnet_id=row.text("SubnetId"),
        eni_id=row.text("EniId"),
        address=row.text("EniIp") or None,
        address6=row.text("EniIpV6") or None,
        message=row.text("StateMessage"),
    )


def _read_ports(row: Row) -> tuple[int, ...]:
    ports = row.numbers("ports") or (row.number("port") or PORTS[0],)
    if not all(0 < port < 65536 for port in ports):
        raise malformed_snapshot_error(f"{row.place}.port", "it is not a TCP port")
    return ports


def _read_family(row: Row) -> int:
    family = row.number("family") or 4
    if family not in (4, 6):
        raise malformed_snapshot_error(f"{row.place}.family", "it must be 4 or 6")
    return family
