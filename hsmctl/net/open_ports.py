"""Tests to which HSMs a client host gets a TCP connection. Unlike `net probe`, it stores nothing."""

from __future__ import annotations

import logging
from contextlib import closing

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Service
from hsmctl.host.rules.probe import probe_targets

_logger = logging.getLogger(__name__)


class OpenPorts(Service):
    """Tries all HSMs at once, with one command on the host."""

    def hsm_ids(self, host: str, cluster: Cluster) -> frozenset[str]:
        """Return the HSMs that accept a connection; none if the host cannot run the test."""
        from hsmctl.net.io.probe import TlsProber  # cryptography takes long to load

        deadline = self.clock.monotonic() + seconds_left() / 2
        try:
            with closing(self.connection.hosts.connect(host, deadline)) as connected_host:
                results = TlsProber(self.clock, None).probe_by_command(connected_host, probe_targets(cluster), deadline)
        except Interrupted:
            raise
        except HsmctlError as error:
            _logger.info("%s could not test its connections: %s", host, error)
            return frozenset()
        return frozenset(result.target.hsm_id for result in results if result.answer.is_open)
