"""Defines the options that the `net` commands share, and loads the data that those options select.

A command collects its options in `NetOptions` and calls `load_inquiry`. The result is an `Inquiry`: a snapshot of the
AWS network configuration, read from AWS or from a file, with the clients, HSMs and ports to check in it.
"""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from hsmctl.aws.cluster import Hsm
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.documents import TooManyValues, json_document
from hsmctl.base.errors import NotFound, UsageError
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.base.settings.hints import INSTANCE, set_client
from hsmctl.base.text_file import LARGEST_DOCUMENT, read_text
from hsmctl.cli.parameters import Completed, Rare
from hsmctl.cli.parked import end_if_parked
from hsmctl.cli.session import Session
from hsmctl.cli.view import View
from hsmctl.host.rules.probe import PORTS
from hsmctl.net.collect import Collection, NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.explain import load
from hsmctl.net.links import advice_on_links
from hsmctl.net.rules.endpoint import Client, parse_client_source
from hsmctl.net.rules.finding import PairResult

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.net.explain import Inquiry

_INVALID_PORTS = f"an HSM has ports {PORTS[0]} to {PORTS[-1]}: write 2223 or 2223-2225"


class PortsType(click.ParamType[tuple[int, ...]]):
    """The type of `--port`: 2223, 2223-2225 or 2223,2225.

    Only the ports of an HSM are accepted (`host.rules.probe.PORTS`).
    """

    name = "ports"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> tuple[int, ...]:
        """Return the ports in the order typed, without duplicates."""
        ports: list[int] = []
        for part in str(value).split(","):
            match = re.fullmatch(r"([0-9]{1,5})(?:-([0-9]{1,5}))?", part)
            if match is None:
                self.fail(_INVALID_PORTS, param, ctx)
            first = int(match[1])
            last = int(match[2] or match[1])
            if first > last or first not in PORTS or last not in PORTS:
                self.fail(_INVALID_PORTS, param, ctx)
            ports += range(first, last + 1)
        return tuple(dict.fromkeys(ports))


client_option = click.option(
    "--client",
    "typed_clients",
    type=Completed("client"),
    metavar="ID|IP|CIDR",
    multiple=True,
    help="Client: registered name, instance, interface, security group, subnet or address. Default: all registered.",
)
snapshot_option = click.option(
    "--from-snapshot",
    cls=Rare,
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Read this snapshot file instead of asking AWS.",
)
port_option = click.option(
    "--port", "ports", cls=Rare, type=PortsType(), metavar="PORTS", help="HSM port or ports, such as 2223-2225."
)
family_option = click.option(
    "--family", cls=Rare, type=click.Choice(["4", "6", "both"]), help="Address family: IPv4, IPv6 or both."
)
fresh_option = click.option(
    "--fresh", cls=Rare, is_flag=True, expose_value=False, help="Has no effect: the network is always read anew."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class NetOptions:
    """The options as typed; what is missing comes from the snapshot or the defaults."""

    cluster: str | None = None
    typed_clients: tuple[str, ...] = ()
    """The values of `--client`: registered names, AWS ids, addresses or address ranges."""
    hsm: str | None = None
    ports: tuple[int, ...] | None = None
    family: str | None = None
    file: Path | None = None
    """The snapshot file of `--from-snapshot`; None to read AWS."""

    @property
    def first_port(self) -> int:
        """The first port that was typed, or the default port; a collected snapshot records it."""
        return (self.ports or PORTS)[0]

    @property
    def families(self) -> tuple[int, ...] | None:
        """The IP versions that `--family` selects; None if it was not given."""
        return {"4": (4,), "6": (6,), "both": (4, 6)}.get(self.family or "")


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadedInquiry:
    """An inquiry (a snapshot and what to check in it), with what a command needs to show the result."""

    inquiry: Inquiry
    names: Mapping[str, str] = field(default_factory=dict)
    """Registered names of clients by their id or address in AWS."""
    region: str | None = None
    """Region that was read; None for a snapshot file."""
    warnings: tuple[str, ...] = ()
    cluster: Cluster | None = None
    """The cluster as AWS describes it, if `load_inquiry` read AWS; otherwise None."""
    doubts: Mapping[str, str] = field(default_factory=dict)
    """The `doubts` of the collection."""

    def with_link_advice(self, pairs: Sequence[PairResult]) -> LoadedInquiry:
        """Add a warning for each client that needs the setting `links`. A snapshot file does not read settings."""
        if self.cluster is None:
            return self
        advice = advice_on_links(self.inquiry, pairs, self.names, self.doubts)
        return replace(self, warnings=(*self.warnings, *advice.values()))

    def show[T](self, session: Session, view: View[T], document: T, code: int) -> int:
        """Print the document and return the exit code. For a snapshot file, no account or region is named."""
        if self.region is None:
            return session.show_local(view, document, code=code, warnings=self.warnings)
        return session.show(view, document, region=self.region, warnings=self.warnings, code=code)


def load_inquiry(session: Session, net_options: NetOptions) -> LoadedInquiry:
    """Read the snapshot and apply the options.

    Raises:
        UsageError: the file is not a snapshot, or a client is not valid.
        Conflict: there is no such HSM.
    """
    if net_options.file:
        loaded = load_snapshot_file(net_options)
    else:
        loaded = _load_from_aws(session, net_options)
    if not (net_options.file and net_options.typed_clients):
        loaded = with_plain_names(loaded)
    return replace(loaded, inquiry=_apply_options(loaded.inquiry, net_options))


def with_plain_names(loaded: LoadedInquiry) -> LoadedInquiry:
    """Name a snapshot's clients as the output does: by their plain names, unless two would get the same."""
    plain_names = {client.name: client.plain_name for client in loaded.inquiry.clients}
    counts = Counter(plain_names.values())
    shown = {written: plain if counts[plain] == 1 else written for written, plain in plain_names.items()}
    names = {shown[source]: name for source, name in loaded.names.items() if source in shown}
    clients = tuple(replace(client, name=shown[client.name]) for client in loaded.inquiry.clients)
    return with_clients(replace(loaded, names={**loaded.names, **names}), clients)


def load_snapshot_file(net_options: NetOptions) -> LoadedInquiry:
    """Read a snapshot file; its own clients are used unless others were typed."""
    inquiry = load(read_json(net_options.file or Path()))
    if not net_options.typed_clients:
        return LoadedInquiry(inquiry=inquiry)
    clients = tuple(
        parse_client_source(word).with_links_of(inquiry.clients, inquiry.hsms) for word in net_options.typed_clients
    )
    collected_names = {name for client in inquiry.clients for name in (client.name, client.plain_name)}
    other_names = [client.name for client in clients if client.name not in collected_names]
    warnings: tuple[str, ...] = ()
    if other_names:
        warnings = (f"the snapshot was not collected for {', '.join(other_names)}",)
    return with_clients(LoadedInquiry(inquiry=inquiry, warnings=warnings), clients)


def with_clients(loaded: LoadedInquiry, clients: tuple[Client, ...]) -> LoadedInquiry:
    """Return a copy of the inquiry that checks these clients instead of its own."""
    return replace(loaded, inquiry=replace(loaded.inquiry, clients=clients))


def read_json(file: Path) -> object:
    """Read a JSON file.

    Raises:
        UsageError: the file cannot be read or is not JSON.
    """
    try:
        document: object = json_document(read_text(file, LARGEST_DOCUMENT))
    except OSError as error:
        raise UsageError(
            str(file),
            error.strerror or str(error),
            Command("net collect", cluster=SAME_CLUSTER, options={"--out": Blank("FILE")}),
        ) from error
    except TooManyValues as error:
        raise UsageError(str(file), str(error), "check that it is the right file") from error
    except ValueError as error:
        why = f"not a snapshot: the file is not JSON: {error}"
        raise UsageError(
            str(file), why, Command("net collect", cluster=SAME_CLUSTER, options={"--out": Blank("FILE")})
        ) from error
    return document


def collect_snapshot(session: Session, ends: Endpoints, net_options: NetOptions) -> Collection:
    """Read the network between these clients and HSMs from AWS."""
    collector = session.connection.use(NetCollector)
    return collector.collect_for_check(ends, port=net_options.first_port, hsm_id=net_options.hsm)


def resolve_endpoints(
    session: Session, cluster: Cluster, net_options: NetOptions, also: Sequence[str] = ()
) -> tuple[Endpoints, Mapping[str, str]]:
    """Return the cluster and clients to check, and the clients' registered names by AWS id or address.

    HSMs without a network interface are left out, unless `--hsm` names one or no other would remain.

    Args:
        also: Further clients to add to them, in the form of `--client`.
    """
    entries = session.connection.context.clients
    typed_clients = net_options.typed_clients or [
        entry.name for entry in session.connection.use(ExpectedClients).entries(cluster) if entry.source
    ]
    clients = tuple(_resolve_client(word, entries) for word in (*typed_clients, *also))
    client_families = dict.fromkeys(family for client in clients for family in client.families or (4,))
    names = {entry.source: entry.name for entry in entries if entry.source}
    with_present_hsms = without_absent_hsms(cluster, net_options.hsm)
    if with_present_hsms.hsms:
        cluster = with_present_hsms
    families = net_options.families or tuple(client_families) or (4,)
    return Endpoints(cluster=cluster, clients=clients, families=families), names


def resolve_cluster(session: Session, net_options: NetOptions) -> Cluster:
    """Return the cluster that the options select, after checking that the AWS account is the right one."""
    session.check_account(net_options.cluster)
    return session.connection.account.cluster_of_hsm(net_options.hsm, net_options.cluster)


def _load_from_aws(session: Session, net_options: NetOptions) -> LoadedInquiry:
    """Collect a snapshot from AWS, with warnings about the HSMs and clients that are not checked.

    If the cluster is parked, which means kept without HSMs on purpose, the command ends here with nothing to check.
    """
    cluster = resolve_cluster(session, net_options)
    end_if_parked(session, cluster)
    ends, names = resolve_endpoints(session, cluster, net_options)
    collection = collect_snapshot(session, ends, net_options)
    inquiry = load(collection.document)
    absent_hsms = [hsm for hsm in cluster.hsms if hsm not in ends.cluster.hsms]
    warnings = [f"not checked: {hsm.hsm_id} is {hsm.state.upper()}" for hsm in absent_hsms]
    if not net_options.typed_clients:
        hosts_of_other_clusters = session.connection.use(ExpectedClients).hosts_of_other_clusters(cluster)
        warnings += [
            f"not checked: {entry.name} serves {hosts_of_other_clusters[entry.name]}"
            for entry in session.connection.context_of(cluster).clients
            if entry.name in hosts_of_other_clusters
        ]
    if not collection.consistent:
        warnings.append("some network data was read more than 30 s apart; if it was changing, run this again")
    # A collected snapshot always selects an HSM (`asked`); that counts only if --hsm named it.
    selected_hsm = inquiry.asked if net_options.hsm else None
    return LoadedInquiry(
        inquiry=replace(inquiry, asked=selected_hsm),
        names=names,
        region=cluster.region,
        warnings=tuple(warnings),
        cluster=cluster,
        doubts=collection.doubts,
    )


def _resolve_client(name_or_source: str, entries: Sequence[ClientEntry]) -> Client:
    """Return the client registered under this name, or else the one with this AWS id or address."""
    entry = next((entry for entry in entries if entry.name == name_or_source), None)
    if entry is not None and not entry.source:
        raise UsageError(
            f"client {name_or_source}",
            "it has no source in the context: an instance, interface, security group, subnet or address",
            set_client(name_or_source, source=INSTANCE),
        )
    if entry:
        return parse_client_source(entry.source, name_or_source)
    return parse_client_source(name_or_source)


def _apply_options(inquiry: Inquiry, net_options: NetOptions) -> Inquiry:
    """Limit the inquiry to the typed ports, families and HSM."""
    narrowed = replace(
        inquiry, ports=net_options.ports or inquiry.ports, families=net_options.families or inquiry.families
    )
    if net_options.hsm is None:
        return narrowed
    hsm = _find_hsm(inquiry, net_options.hsm)
    return replace(narrowed, hsms=(hsm,), asked=hsm)


def _find_hsm(inquiry: Inquiry, hsm_id: str) -> Hsm:
    hsms_by_id = {hsm.hsm_id: hsm for hsm in inquiry.hsms}
    if inquiry.asked:
        hsms_by_id[inquiry.asked.hsm_id] = inquiry.asked
    if hsm_id not in hsms_by_id:
        raise NotFound(f"no HSM {hsm_id}", f"there are {', '.join(hsms_by_id)}", "--hsm ID")
    return hsms_by_id[hsm_id]
