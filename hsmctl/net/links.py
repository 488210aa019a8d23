"""Finds the network links that each client depends on, and reads their last day from CloudWatch."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from itertools import chain

from hsmctl.aws.metrics import Sample
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.connection import Service
from hsmctl.net.endpoints import split_client
from hsmctl.net.explain import Inquiry
from hsmctl.net.io.link_metrics import LinkMetrics
from hsmctl.net.rules.accounts import Accounts
from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.endpoint import Client
from hsmctl.net.rules.finding import SAME_VPC, FindingCode, HopKind, NetFinding, PairResult
from hsmctl.net.rules.link_advice import link_advice
from hsmctl.net.rules.link_history import LinkHistory, link_history
from hsmctl.net.rules.links import Link, gone_links, peering_links, site_links, with_lost_routes
from hsmctl.net.rules.locate import locate_client, locate_hsm

_HIDING_LINKS = (
    FindingCode.CROSS_ACCOUNT_OPAQUE,
    FindingCode.PERMISSION_GAP,
    FindingCode.CLOUDWAN_OPAQUE,
    FindingCode.TGW_ATTACHMENT_TYPE_OPAQUE,
    FindingCode.TGW_NAT_OPAQUE,
    FindingCode.LINK_ROUTES_OPAQUE,
    FindingCode.LINK_SUMMARY_ROUTE,
)
"""The finding codes which mean that part of a path, and any link in it, could not be read."""


def advice_on_links(
    inquiry: Inquiry, pairs: Sequence[PairResult], names: Mapping[str, str], doubts: Mapping[str, str]
) -> dict[str, str]:
    """Return the advice for each client that needs the setting `links`. All mappings are by the client's address."""
    by_address = replace(inquiry, clients=tuple(client for client in inquiry.clients if client.range))
    links = client_links(by_address, pairs)
    advice_by_client = {}
    for client in by_address.clients:
        own_pairs = [pair for pair in pairs if pair.client == client.name]
        name = names.get(client.name, "")
        if advice := link_advice(client, name, own_pairs, links[client.name], doubts.get(client.name, "")):
            advice_by_client[client.name] = advice
    return advice_by_client


def client_links(inquiry: Inquiry, pairs: Sequence[PairResult]) -> dict[str, tuple[Link, ...]]:
    """Return the links of each client by its id or address; `pairs` is the analysis of the inquiry.

    If a link is unusable for any HSM, because it is down or lacks a route, that version is kept, preferably one from
    which nothing takes over.
    """
    links_by_client = {}
    for client in inquiry.clients:
        client_pairs = [pair for pair in pairs if pair.client == client.name]
        links_by_name: dict[str, Link] = {}
        for link in (*peering_links(inquiry.snapshot, client_pairs), *_site_links(inquiry, client, client_pairs)):
            kept = links_by_name.setdefault(link.name, link)
            if link.is_unusable and (kept.takes_over or not kept.is_unusable):
                links_by_name[link.name] = link
        links = links_by_name.values()
        links_by_client[client.name] = (*links, *gone_links(client_pairs, links))
    return links_by_client


def why_no_links(pairs: Sequence[PairResult]) -> NetFinding | None:
    """Return the finding that explains why a client's links are unknown; None if its paths need no link.

    The result is a finding about an unread part of a path that leaves the VPC or, for a path without a connection, the
    finding that decided its verdict.
    """
    for pair in pairs:
        for finding in pair.findings:
            if finding.code in _HIDING_LINKS and pair.link != SAME_VPC:
                return finding
        if not pair.link:
            return pair.primary
    return None


def peering_fix(link_id: str, pairs: Sequence[PairResult]) -> str | None:
    """Return the first fix of `net explain` for a VPC peering that is down; None for any other link."""
    for pair in pairs:
        if any(hop.kind is HopKind.PEERING and hop.id == link_id for hop in (*pair.forward.hops, *pair.reply.hops)):
            for finding in pair.findings:
                if finding.code in (FindingCode.PCX_NOT_ACTIVE, FindingCode.RT_BLACKHOLE):
                    return finding.fix
    return None


def _site_links(inquiry: Inquiry, client: Client, pairs: Sequence[PairResult]) -> Iterator[Link]:
    """Yield the VPN tunnels and Direct Connect interfaces between an on-premises client and the HSMs.

    `client.families` has the IP version of a client that is an address or a range. It is empty for a client named by an
    AWS id, which is never on premises. Only one HSM of each subnet is checked, because they share a route table.
    """
    snapshot = inquiry.snapshot
    for family in client.families:
        located_hsms = (locate_hsm(snapshot, hsm, family).endpoint for hsm in inquiry.hsms)
        hsms_by_subnet = {hsm.subnet: hsm for hsm in located_hsms if hsm is not None}
        parts = list(split_client(client, family, snapshot))
        for client_part in [part for part in parts if not (part.address and snapshot.is_unused(part.address))] or parts:
            for hsm in hsms_by_subnet.values():
                site = locate_client(snapshot, client_part, family, hsm).endpoint
                if site is not None and not site.vpc_id:
                    yield from with_lost_routes(site_links(snapshot, site, hsm), _findings_at(site.address, pairs))


def _findings_at(address: Address, pairs: Sequence[PairResult]) -> Iterator[NetFinding]:
    """Yield the findings that concern one address of a client."""
    for pair in pairs:
        for finding in pair.findings if pair.family == address.family else ():
            if not finding.ranges or any(Cidr.parse(text).holds(address) for text in finding.ranges):
                yield finding


@dataclass(frozen=True, slots=True, kw_only=True)
class Histories:
    """The history of each link over the last day, by link name."""

    by_link: Mapping[str, LinkHistory] = field(default_factory=dict)
    failures: tuple[str, ...] = ()
    """Why CloudWatch could not be read."""

    def since(self, link: Link) -> datetime | None:
        """Return when the link entered its current state; None if that is unknown.

        AWS reports the time only for a VPN tunnel. For other links it is taken from the history.
        """
        history = self.by_link.get(link.name)
        if link.since is None and history is not None and history.last_state is link.state:
            return history.changed_at
        return link.since


class LinkHistories(Service):
    """Reads CloudWatch with one request for each account and region, all at once."""

    def read(self, links_by_client: Mapping[str, Sequence[Link]], accounts: Accounts) -> Histories:
        """Return the histories of the tunnels and interfaces among the links; AWS keeps none for peerings."""
        links_by_account_and_region: dict[tuple[str, str], dict[str, Link]] = {}
        for link in chain.from_iterable(links_by_client.values()):
            # Only a VPN tunnel has `tunnel`, and only a Direct Connect interface has `connection_id`.
            if link.tunnel or link.connection_id:
                place = (_reading_account(link, accounts), link.region)
                links_by_account_and_region.setdefault(place, {})[link.name] = link
        metrics = self.use(LinkMetrics)

        def read_samples(place: tuple[str, str]) -> dict[str, list[Sample]]:
            return metrics.samples(*place, tuple(links_by_account_and_region[place].values()))

        deadline = deadline_for_extras(self.clock)
        by_link = {}
        failures = []
        for _, outcome in fan_out(list(links_by_account_and_region), read_samples, clock=self.clock, deadline=deadline):
            if isinstance(outcome, Failed):
                failures.append(str(outcome.error))
                continue
            for name, samples in outcome.value.items():
                if history := link_history(samples, self.clock.now()):
                    by_link[name] = history
        return Histories(by_link=by_link, failures=tuple(dict.fromkeys(failures)))


def _reading_account(link: Link, accounts: Accounts) -> str:
    """Return the account in which to read a link's metrics.

    That is the link's owner if it is another account that could be read, and otherwise empty for the context's own.
    """
    owner = accounts.owner_of(link.id)
    if owner != accounts.home and owner in accounts.read:
        return owner
    return ""
