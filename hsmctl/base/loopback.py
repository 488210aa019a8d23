"""Keeps the lab and real AWS apart by checking whether an endpoint URL points to this machine.

The lab always listens on localhost. A context for the lab must not reach another machine, and a context for AWS must
not take the lab's answers for real ones.
"""

import socket
from ipaddress import IPv6Address, ip_address
from urllib.parse import urlsplit

from hsmctl.base.errors import NoAwsLocation, UsageError
from hsmctl.base.settings import Context, ContextKind

EMULATOR_ENDPOINT_HINT = "set endpoint_url as hsmctl lab context prints it, or remove emulator to use AWS"


def is_loopback(url: str) -> bool:
    """Return whether the URL's host is localhost, a loopback address in any notation, or 0.0.0.0.

    Raises UsageError if it is not an http or https URL.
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
    """Raise UsageError if a lab's context names another machine, or an AWS context names this one.

    A context is for a lab if it is the lab's own (`kind` is LAB), or is an ordinary one with `emulator = true`. Its
    `environment` is AWS if neither is so. An endpoint that only an AWS profile names is checked later, when the profile
    is read.
    """
    is_local = context.endpoint_url is not None and is_loopback(context.endpoint_url)
    if context.kind is ContextKind.LAB and not is_local:
        raise UsageError(
            "the lab context", f"its endpoint is {context.endpoint_url or 'AWS'}, not localhost", "hsmctl lab up"
        )
    if context.emulator and context.endpoint_url is not None and not is_local:
        why = f"it has emulator = true, but its endpoint {context.endpoint_url} is not localhost"
        raise UsageError(f"context {context.name}", why, EMULATOR_ENDPOINT_HINT)
    if context.environment is ContextKind.AWS and is_local:
        raise NoAwsLocation(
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
