"""Tests from each client host which HSMs it reaches now. Unlike `net probe`, it stores results only on request."""

from collections.abc import Mapping, Sequence
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Failed, Outcome
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Service
from hsmctl.host.rules.probe import ProbeAnswer, ProbePair, ProbeResult
from hsmctl.net.host_probes import HostProbes
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.last_path import PathToHsm
from hsmctl.net.rules.probe_verdict import judge_probe

_SHARE_OF_TIME = 1 / 3
"""A host that stays silent must leave time for the other checks."""


class ClientConnections(Service):
    """A connection counts once its TLS handshake has passed, because a firewall can accept one and then reset it."""

    def paths(
        self, cluster: Cluster, hosts: Sequence[str], *, stores: bool = False
    ) -> Mapping[str, Mapping[str, PathToHsm]]:
        """Return each host's path to each HSM, by its id. A host that passes on no connection tests only TCP.

        Args:
            stores: Whether `status` is to know the results.
        """
        read = partial(self._test, cluster, hosts, stores=stores)
        return self.account.read_once(("client connections", cluster.hsms, stores, *hosts), read)

    def _test(self, cluster: Cluster, hosts: Sequence[str], *, stores: bool) -> Mapping[str, Mapping[str, PathToHsm]]:
        deadline = self.clock.monotonic() + _SHARE_OF_TIME * seconds_left()
        results = dict(self.use(HostProbes).probe(cluster, hosts, deadline=deadline, stores=stores))
        paths: dict[str, dict[str, PathToHsm]] = {}
        for pair in sorted(results):
            by_hsm = paths.setdefault(pair.client, {})
            if pair.target.hsm_id not in by_hsm or by_hsm[pair.target.hsm_id].is_open:  # it can have two addresses
                by_hsm[pair.target.hsm_id] = _path(pair, results[pair])
        return paths


def _path(pair: ProbePair, outcome: Outcome[ProbeResult]) -> PathToHsm:
    if isinstance(outcome, Failed):
        return PathToHsm(NetVerdict.UNKNOWN, str(outcome.error))
    judgement = judge_probe(outcome.value)
    if judgement is None:
        return PathToHsm(NetVerdict.UNKNOWN, f"its connection test had no result: {outcome.value.detail}")
    verdict, why = judgement
    if verdict in (NetVerdict.REACHABLE, NetVerdict.DEGRADED):
        return PathToHsm(NetVerdict.REACHABLE)
    if outcome.value.answer is ProbeAnswer.OPEN_NO_TLS:
        why = "the connection was closed"
    return PathToHsm(NetVerdict.BLOCKED, f"the connection test to {pair.target.hsm_id} failed: {why}")
