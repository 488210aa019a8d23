"""Tests whether a client host can open a connection to one HSM, which need not have a certificate yet.

Initialization does this just before it submits the cluster's certificate, so that no cluster is left initialized
without a host that can activate it.
"""

import time
from contextlib import closing

from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Service
from hsmctl.host.rules.probe import ProbeAnswer, ProbeResult, ProbeTarget


class PortProbe(Service):
    """Tests one connection without a customer CA. Unlike `net probe`, it does not store the result."""

    def probe(self, host: str, target: ProbeTarget) -> ProbeResult:
        """Connect from the host: through its sshd, or with a command if that forwards no connections.

        The time limit is what is left of the command's.

        Raises Unreachable if the host does not answer, or cannot run the probe.

        Args:
            host: The client host's name in the settings.
            target: The HSM to connect to.
        """
        from hsmctl.net.io.probe import TlsProber  # cryptography takes long to load

        prober = TlsProber(self.clock, None)
        deadline = time.monotonic() + seconds_left()
        with closing(self.connection.hosts.connect(host, deadline)) as connected_host:
            result = prober.probe(connected_host, target, deadline)
            if result.answer in (ProbeAnswer.PROHIBITED, ProbeAnswer.FAILED):
                (result,) = prober.probe_by_command(connected_host, [target], deadline)
        return result
