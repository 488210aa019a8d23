"""Advises the setting `links` for a client whose links the routes do not show."""

from collections.abc import Sequence

from hsmctl.base.settings.hints import NAME, NAMES, set_client
from hsmctl.base.text_format import list_names
from hsmctl.net.rules.endpoint import Client
from hsmctl.net.rules.finding import FindingCode, PairResult
from hsmctl.net.rules.links import Link, LinkKind, LinkState
from hsmctl.net.rules.served_ranges import Serves

_UNCONNECTED = {FindingCode.NO_CANDIDATE_PATH, FindingCode.TGW_ATTACHMENT_MISSING}
_ROUTED_ELSEWHERE = {
    FindingCode.TGW_ROUTE_WRONG_ATTACHMENT,
    FindingCode.VGW_NOT_A_TRANSIT,
    FindingCode.LINK_ROUTES_OPAQUE,
}


def may_be_on_premises(pairs: Sequence[PairResult]) -> bool:
    """Return whether the client was sought in a VPC without a connection, while its addresses are routed elsewhere."""
    codes = {finding.code for pair in pairs for finding in pair.findings}
    return bool(codes & _UNCONNECTED and codes & _ROUTED_ELSEWHERE)


def link_advice(client: Client, name: str, pairs: Sequence[PairResult], links: Sequence[Link], doubt: str) -> str:
    """Return a warning that ends with the command that sets the client's links; empty if they would change nothing.

    Args:
        name: The client's registered name; empty if it has none.
        doubt: A sentence about a place that could not be searched for the client.
    """
    findings = (finding for pair in pairs for finding in pair.findings)
    not_found = next((finding for finding in findings if finding.code is FindingCode.LINK_NOT_FOUND), None)
    if client.links and not not_found:
        return ""
    site_links = [link for link in links if link.kind in (LinkKind.VPN_TUNNEL, LinkKind.DIRECT_CONNECT)]
    link_ids = {link.id for link in site_links}
    failing_ids = {link.id for link in site_links if link.is_unusable and link.serves is Serves.UNKNOWN}
    doubtful_ids = failing_ids - {link.id for link in site_links if link.in_use}
    is_carried = any(link.in_use for link in site_links)
    is_unplaced = all(link.serves is not Serves.YES and link.state is not LinkState.DOWN for link in site_links)
    codes = {finding.code for pair in pairs for finding in pair.findings}
    value: str = NAMES
    if not_found and not_found.decides:
        sentence = f"{not_found.sentence} If it was deleted on purpose, name the present links"
        value = ",".join(sorted(link_ids - set(not_found.evidence))) or NAMES
    elif not_found:
        sentence = f"{not_found.sentence} If it is deleted"
    elif FindingCode.LINK_SUMMARY_ROUTE in codes or (failing_ids and is_unplaced and not is_carried):
        sentence = "the routes do not show which VPNs or virtual interfaces lead there. To name them"
    elif may_be_on_premises(pairs):
        sentence = "a VPC without a connection has these addresses. If the client is on premises, name its links"
    elif doubtful_ids and is_carried:
        sentence = f"AWS does not show whether it depends on {list_names(sorted(doubtful_ids))}. If it does not"
        value = ",".join(sorted(link_ids - doubtful_ids))
    elif doubt and is_carried:
        sentence = f"{doubt} If the client is on premises"
        value = ",".join(sorted(link_ids))
    else:
        return ""
    command = set_client(name, links=value) if name else set_client(NAME, source=client.name, links=value)
    return f"{name or client.name}: {sentence}: " + command
