"""Recognizes URLs that point to this machine, in every notation; only a lab may have one."""

from __future__ import annotations

import socket
from ipaddress import IPv6Address, ip_address
from urllib.parse import urlsplit

from hsmctl.base.errors import UsageError
from hsmctl.base.settings import Context, ContextKind

NAME_EMULATOR = "set endpoint_url as hsmctl lab context prints it, or remove emulator to use AWS"


def is_loopback(url: str) -> bool:
    """Whether the host of the URL is this machine: localhost, a loopback address in any notation, or 0.0.0.0.

    Raises:
        UsageError: it is not an http or https URL.
    """
    try:
        parts = urlsplit(url)
        host = parts.hostname
        _ = parts.port
    except ValueError:
        parts = None
        host = None
    if parts is None or parts.scheme not in ("http", "https") or not host:
        raise UsageError(f"endpoint {url}", "not an http or https URL", "--endpoint-url https://HOST")
    return _is_local_host(host)


def check_endpoint(context: Context) -> None:
    """Let a context of a lab reach only this machine, and no other context reach this machine as if it were AWS.

    An endpoint that only an AWS profile names is checked when the profile is read.

    Raises:
        UsageError: a context of a lab names another machine, or an AWS context names this one.
    """
    local = context.endpoint_url is not None and is_loopback(context.endpoint_url)
    if context.kind is ContextKind.LAB and not local:
        raise UsageError(
            "the lab context", f"its endpoint is {context.endpoint_url or 'AWS'}, not localhost", "hsmctl lab up"
        )
    if context.emulator and context.endpoint_url is not None and not local:
        why = f"it has emulator = true, but its endpoint {context.endpoint_url} is not localhost"
        raise UsageError(f"context {context.name}", why, NAME_EMULATOR)
    if context.environment is ContextKind.AWS and local:
        raise UsageError(
            f"context {context.name}" if context.name else "AWS configuration",
            f"the AWS endpoint {context.endpoint_url} is localhost",
            "use --lab, or unset AWS_ENDPOINT_URL and endpoint_url; to rehearse on a lab, see hsmctl lab context",
        )


def _is_local_host(host: str) -> bool:
    try:
        # inet_aton accepts 127.1 and 0x7f000001, as the system resolver does.
        address = ip_address(socket.inet_ntoa(socket.inet_aton(host)))
    except OSError:
        try:
            address = ip_address(host)
        except ValueError:
            return host.rstrip(".") == "localhost" or host.rstrip(".").endswith(".localhost")
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        address = address.ipv4_mapped
    return address.is_loopback or address.is_unspecified
