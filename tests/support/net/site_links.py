"""Finds the links to on-premises networks in a scenario."""

from support.net.connectivity import Document, row


def vpn(document: Document) -> Document:
    """The one VPN connection."""
    return row(document, "VpnConnections", "vpn-1")
