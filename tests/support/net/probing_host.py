"""A client host in memory that answers connection tests."""

from types import SimpleNamespace

from hsmctl.base.errors import Unreachable
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.rules.probe import ProbeAnswer, ProbeResult


class ProbingHost:
    """A client host whose connections to the HSMs all end in one way; without an answer it cannot be reached."""

    answer: ProbeAnswer | None = ProbeAnswer.TIMED_OUT

    def connect(self, name, deadline, **_):
        if self.answer is None:
            raise Unreachable(name, "no answer", "")
        return SimpleNamespace(close=lambda: None)

    def probe(self, host, target, deadline):
        return ProbeResult(target=target, answer=self.answer)


class WorldHosts:
    """The client hosts of a world, whose connections to the HSMs end as that world says."""

    def __init__(self, world):
        self._world = world
        only_this_machine = HostConnections({})  # no other host runs programs
        self.shared, self.remote = only_this_machine.shared, only_this_machine.remote

    def connect(self, name, deadline, **_):
        return SimpleNamespace(true=self._world.reach(name), close=lambda: None)

    def probe(self, host, target, deadline):
        is_open = self._world.connects(host.true, target.hsm_id)
        return ProbeResult(target=target, answer=ProbeAnswer.OPEN_TLS_SERVER if is_open else ProbeAnswer.TIMED_OUT)
