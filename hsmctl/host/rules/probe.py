"""The data types of `hsmctl net probe`, which tests whether a client host can connect to an HSM's ports.

A `ProbeTarget` is one port of one HSM, a `ProbeAnswer` classifies the outcome, and a `ProbeResult` adds timings. This
file opens no connections. A target can only be a port of an HSM, so the probe cannot be used to scan other addresses.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from ipaddress import ip_address
from math import ceil

from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import UsageError

PORTS = range(2223, 2226)
"""The ports of an HSM's network interface (user guide, security groups: 2223 to 2225)."""
LOCAL = "local"
"""The client name of this machine."""


class ProbeAnswer(StrEnum):
    """The result of a probe."""

    OPEN_TLS_SERVER = "open_tls_server"
    """A TLS server with a certificate like CloudHSM's. Only cloudhsm-cli can prove which cluster it is."""
    OPEN_TLS_UNTRUSTED = "open_tls_untrusted"
    """A TLS server with another kind of certificate: not an HSM, or a proxy in between."""
    OPEN_TLS_TIMED_OUT = "open_tls_timed_out"
    """TCP opened and the TLS handshake got no answer: wrong path MTU, or a middlebox that accepts connections."""
    OPEN_NO_TLS = "open_no_tls"
    """TCP opened, and the server does not speak TLS or closed the connection."""
    OPEN = "open"
    """TCP opened; TLS was not tested."""
    REFUSED = "refused"
    """The address refused the connection: nothing listens on the port."""
    TIMED_OUT = "timed_out"
    """There was no answer."""
    UNREACHABLE = "unreachable"
    """The client, or a router on the way, has no route."""
    PROHIBITED = "prohibited"
    """The client host's sshd does not forward to this address; the HSM was not tested."""
    FAILED = "failed"
    """The probe itself failed; the HSM was not tested."""

    @property
    def is_open(self) -> bool:
        """Whether TCP opened."""
        return self.value.startswith("open")


class ProbeMethod(StrEnum):
    """How the connection is opened on the client host."""

    CHANNEL = "channel"
    """By its sshd, as a direct-tcpip channel (RFC 4254, 7.2); the TLS handshake is made through that channel."""
    COMMAND = "command"
    """By a shell command; TCP only."""


@dataclass(frozen=True, slots=True)
class ConnectionFailure:
    """Why no connection was opened."""

    answer: ProbeAnswer
    detail: str
    """The original message, from the operating system or the SSH server."""


_ANSWER_BY_MESSAGE = {
    "connection refused": ProbeAnswer.REFUSED,
    "connection timed out": ProbeAnswer.TIMED_OUT,
    "no route to host": ProbeAnswer.UNREACHABLE,
    "network is unreachable": ProbeAnswer.UNREACHABLE,
    "host is down": ProbeAnswer.UNREACHABLE,
    "operation not permitted": ProbeAnswer.UNREACHABLE,
}
"""The messages of connect(2) in the C locale. The last one comes from the client host's own firewall."""


def failure_from_message(os_message: str) -> ConnectionFailure:
    """Classify the operating system's error message for a connection that could not be opened."""
    message = os_message.strip()
    return ConnectionFailure(_ANSWER_BY_MESSAGE.get(message.lower(), ProbeAnswer.FAILED), message or "no reason given")


@dataclass(frozen=True, slots=True, order=True)
class ProbeTarget:
    """One port of one HSM."""

    hsm_id: str
    address: str
    port: int

    def __post_init__(self) -> None:
        """Refuse anything that is not a port of an HSM.

        Raises:
            UsageError: the address is not an IP address, or the port is not an HSM port.
        """
        if not address_family(self.address):
            raise UsageError(
                self.hsm_id, f"{self.address!r} is not an IP address", Command("hsm list", cluster=SAME_CLUSTER)
            )
        if self.port not in PORTS:
            raise UsageError(
                f"port {self.port}",
                f"only the HSM ports {PORTS[0]} to {PORTS[-1]} can be probed",
                "--port 2223",
            )


def address_family(text: str) -> int | None:
    """Return the IP version of an address; None for other text, and for an IPv6 zone, which may hold any text."""
    try:
        return None if "%" in text else ip_address(text).version
    except ValueError:
        return None


@dataclass(frozen=True, slots=True, order=True)
class ProbePair:
    """A client and the HSM port to probe from it."""

    client: str
    target: ProbeTarget

    def __str__(self) -> str:
        target = self.target
        return f"{self.client} to {target.hsm_id} at {target.address} port {target.port}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbeResult:
    """The result of probing one HSM port from one client."""

    target: ProbeTarget
    answer: ProbeAnswer
    detail: str = ""
    method: ProbeMethod = ProbeMethod.CHANNEL
    opens: tuple[float, ...] = ()
    """Seconds to open each connection, without the round trip to the client host."""
    handshake: float | None = None
    """Seconds for the TLS handshake, including the round trip to the client host."""
    losses: int = 0
    """How many connection attempts failed."""
    fingerprint: str | None = None
    """SHA-256 of the server's certificate, in hex."""

    @property
    def intermittent(self) -> bool:
        """Whether some attempts succeeded and others failed."""
        return bool(self.opens) and self.losses > 0

    @property
    def p50(self) -> float | None:
        """The median of the opening times, in seconds."""
        return percentile(self.opens, 0.5)

    @property
    def p95(self) -> float | None:
        """The 95th percentile of the opening times, in seconds."""
        return percentile(self.opens, 0.95)


def percentile(values: Iterable[float], share: float) -> float | None:
    """Return the percentile by nearest rank, with `share` between 0 and 1; None if there are no values."""
    ranked = sorted(values)
    if ranked:
        return ranked[max(0, ceil(share * len(ranked)) - 1)]
    return None


def probe_targets(
    cluster: Cluster, ports: Sequence[int] = PORTS[:1], families: Collection[int] = (4, 6)
) -> tuple[ProbeTarget, ...]:
    """Every port of every HSM that has an address. `families` chooses among the addresses of an HSM that has two.

    Raises:
        UsageError: a port is not an HSM port.
    """
    return tuple(
        ProbeTarget(hsm.hsm_id, address, port)
        for hsm in cluster.hsms
        if hsm.state not in (HsmState.CREATE_IN_PROGRESS, HsmState.DELETE_IN_PROGRESS, HsmState.DELETED)
        for family, address in ((4, hsm.address), (6, hsm.address6))
        if address and (family in families or not (hsm.address and hsm.address6))
        for port in ports
    )
