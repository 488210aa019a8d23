"""Finds the address from which this machine connects to another."""

import socket

from hsmctl.host.rules.probe import PORTS


def own_address_towards(address: str) -> str:
    """Return this machine's address on its route to an IPv4 address; empty without a route. No packet is sent."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as unused:
            unused.connect((address, PORTS[0]))
            return str(unused.getsockname()[0])
    except OSError:
        return ""
