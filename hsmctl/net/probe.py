"""Test by connecting whether every client host reaches every HSM.

Results arrive one by one. If a client host does not answer, it is tried once, and all its probes fail with that error.
Neither that host nor a silent HSM delays the others.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

from hsmctl.base.clock import Clock
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.fanout import each
from hsmctl.connection import Service
from hsmctl.host.client_host import ClientHost
from hsmctl.host.rules.probe import ProbeMethod, ProbePair, ProbeResult, ProbeTarget

if TYPE_CHECKING:
    from hsmctl.host.io.client_hosts import HostConnections

CONNECT_SECONDS = 30.0
"""Time limit for connecting to one client host, including jump hosts and logins."""


class NetProbes(Service):
    """Active probes; they change nothing."""

    def probe(
        self,
        clients: Sequence[str],
        targets: Sequence[ProbeTarget],
        *,
        deadline: float,
        method: ProbeMethod = ProbeMethod.CHANNEL,
    ) -> Iterator[tuple[ProbePair, Outcome[ProbeResult]]]:
        """Probe every target from every client, and yield results as they arrive; `deadline` is a monotonic time."""
        if not targets:
            return
        with ExitStack() as stack:
            doors = {
                client: stack.enter_context(
                    closing(_HostConnection(self.connection.hosts, client, self.clock, deadline))
                )
                for client in clients
            }
            ask = self._probe_by_channel if method is ProbeMethod.CHANNEL else self._probe_by_command
            yield from ask(doors, targets, deadline)

    def _probe_by_channel(
        self, doors: Mapping[str, _HostConnection], targets: Sequence[ProbeTarget], deadline: float
    ) -> Iterator[tuple[ProbePair, Outcome[ProbeResult]]]:
        """One probe for each pair."""
        from hsmctl.net.io.probe import TlsProber

        def work(pair: ProbePair) -> ProbeResult:
            return self.use(TlsProber).probe(doors[pair.client].host(), pair.target, deadline)

        return each(_pairs(tuple(doors), targets), work, clock=self.clock, deadline=deadline)

    def _probe_by_command(
        self, doors: Mapping[str, _HostConnection], targets: Sequence[ProbeTarget], deadline: float
    ) -> Iterator[tuple[ProbePair, Outcome[ProbeResult]]]:
        """One command for each client, because sshd limits the sessions of a connection."""
        from hsmctl.net.io.probe import TlsProber

        def work(client: str) -> tuple[ProbeResult, ...]:
            return self.use(TlsProber).probe_by_command(doors[client].host(), targets, deadline)

        for client, outcome in each(tuple(doors), work, clock=self.clock, deadline=deadline):
            for place, target in enumerate(targets):
                yield ProbePair(client, target), outcome if isinstance(outcome, Failed) else Ok(outcome.value[place])


class _HostConnection:
    """The connection to one client host, opened when it is first needed."""

    def __init__(self, hosts: HostConnections, client: str, clock: Clock, deadline: float) -> None:
        self._hosts = hosts
        self._client = client
        self._clock = clock
        self._deadline = deadline
        self._lock = threading.Lock()
        self._outcome: Outcome[ClientHost] | None = None
        self._closed = False

    def host(self) -> ClientHost:
        """The connected client host; a failed connection is not tried again."""
        with self._lock:
            if self._outcome is None:
                limit = min(self._deadline, self._clock.monotonic() + CONNECT_SECONDS)
                try:
                    self._outcome = Ok(self._hosts.connect(self._client, limit))
                except HsmctlError as error:
                    self._outcome = Failed(error)
        if isinstance(self._outcome, Failed):
            raise self._outcome.error
        if self._closed:  # it was closed before the connection was made
            self._outcome.value.close()
        return self._outcome.value

    def close(self) -> None:
        """Close the connection, even if it is still being made."""
        self._closed = True
        if isinstance(self._outcome, Ok):
            self._outcome.value.close()


def _pairs(clients: Sequence[str], targets: Sequence[ProbeTarget]) -> tuple[ProbePair, ...]:
    """All pairs, in an order that keeps many clients from connecting to one HSM at the same time."""
    return tuple(
        ProbePair(client, targets[(place + turn) % len(targets)])
        for turn in range(len(targets))
        for place, client in enumerate(clients)
    )
