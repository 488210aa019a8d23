"""Every client probes every HSM once; a dead client or a silent HSM only affects its own results."""

import threading
from collections import Counter
from collections.abc import Sequence

from support.world import connected

from hsmctl.base.bytestream import ByteStream
from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.host.client_host import ClientHost, CommandResult
from hsmctl.host.rules.probe import ConnectionFailure, ProbeAnswer, ProbeMethod, ProbePair, ProbeResult, ProbeTarget
from hsmctl.net.io.probe import TlsProber
from hsmctl.net.probe import NetProbes

CLIENTS = tuple(f"app{number}" for number in range(1, 9))
TARGETS = tuple(ProbeTarget(f"hsm-{number}", f"10.0.1.{number}", 2223) for number in range(1, 13))


class FakeHost:
    """ports.ClientHost that remembers whether it was closed."""

    round_trip = 0.0

    def __init__(self, name: str) -> None:
        self.name = name
        self.closed = threading.Event()

    def run(self, command: Sequence[str], stdin: bytes, deadline: float) -> CommandResult:
        raise NotImplementedError

    def open_stream(self, address: str, port: int, deadline: float) -> ByteStream | ConnectionFailure:
        raise NotImplementedError

    def close(self) -> None:
        self.closed.set()


class FakeHosts:
    """ports.ClientHosts of which some fail and some are slow."""

    def __init__(self) -> None:
        self.connected: list[str] = []
        self.hosts = {name: FakeHost(name) for name in CLIENTS}
        self.refusing: set[str] = set()
        self.slow: dict[str, threading.Event] = {}

    def connect(self, name: str, deadline: float, *, extendable: bool) -> ClientHost:
        assert extendable, "a longer ConnectTimeout is not honored"
        self.connected.append(name)
        if name in self.slow:
            self.slow[name].wait()
        if name in self.refusing:
            raise Denied(f"{name} is not trusted", "it shows another key")
        return self.hosts[name]

    def closed(self) -> set[str]:
        """The clients whose connections were closed."""
        return {name for name, host in self.hosts.items() if host.closed.is_set()}


class FakeProber:
    """ports.Prober whose answers name the client and the target."""

    def __init__(self) -> None:
        self.silent: set[str] = set()
        self.release = threading.Event()

    def probe(self, host: ClientHost, target: ProbeTarget, deadline: float) -> ProbeResult:
        if target.hsm_id in self.silent:
            self.release.wait()
        return ProbeResult(target=target, answer=ProbeAnswer.OPEN_TLS_SERVER, detail=host.name)

    def probe_by_command(
        self, host: ClientHost, targets: Sequence[ProbeTarget], deadline: float
    ) -> tuple[ProbeResult, ...]:
        return tuple(
            ProbeResult(target=target, answer=ProbeAnswer.OPEN, detail=host.name, method=ProbeMethod.COMMAND)
            for target in targets
        )


def ask(
    hosts: FakeHosts, prober: FakeProber, seconds: float = 10.0, method: ProbeMethod = ProbeMethod.CHANNEL
) -> dict[ProbePair, Outcome[ProbeResult]]:
    clock = SystemClock()
    service = connected({TlsProber: prober}, clock=clock, hosts=hosts).use(NetProbes)
    answers = list(service.probe(CLIENTS, TARGETS, deadline=clock.monotonic() + seconds, method=method))
    assert len(answers) == len(CLIENTS) * len(TARGETS)
    return dict(answers)


def names(outcome: Outcome[ProbeResult]) -> tuple[str, str]:
    assert isinstance(outcome, Ok)
    return outcome.value.detail, outcome.value.target.hsm_id


def test_each_pair_is_probed_once_over_one_connection_per_client() -> None:
    for method in ProbeMethod:
        hosts = FakeHosts()
        answers = ask(hosts, FakeProber(), method=method)
        assert {pair: names(outcome) for pair, outcome in answers.items()} == {
            ProbePair(client, target): (client, target.hsm_id) for client in CLIENTS for target in TARGETS
        }
        assert Counter(hosts.connected) == Counter(CLIENTS)
        assert hosts.closed() == set(CLIENTS)


def test_a_client_that_refuses_is_tried_once_and_fails_for_all_hsms() -> None:
    for method in ProbeMethod:
        hosts = FakeHosts()
        hosts.refusing = {"app3"}
        answers = ask(hosts, FakeProber(), method=method)
        failed = {pair.client for pair, outcome in answers.items() if isinstance(outcome, Failed)}
        assert failed == {"app3"}
        assert all(
            isinstance(outcome, Failed) and isinstance(outcome.error, Denied)
            for pair, outcome in answers.items()
            if pair.client == "app3"
        )
        assert hosts.connected.count("app3") == 1


def test_a_silent_hsm_only_loses_its_own_results() -> None:
    prober = FakeProber()
    prober.silent = {"hsm-5"}
    hosts = FakeHosts()
    answers = ask(hosts, prober, seconds=1.5)
    prober.release.set()  # only now, so the answers cannot have waited for it

    failed = {pair: outcome for pair, outcome in answers.items() if isinstance(outcome, Failed)}
    assert {pair.target.hsm_id for pair in failed} == {"hsm-5"}
    assert all(isinstance(outcome.error, Unreachable) for outcome in failed.values())
    assert hosts.closed() == set(CLIENTS)


def test_a_late_connection_is_closed_and_not_used() -> None:
    hosts = FakeHosts()
    hosts.slow = {"app2": threading.Event()}
    answers = ask(hosts, FakeProber(), seconds=1.5)
    failed = {pair.client for pair, outcome in answers.items() if isinstance(outcome, Failed)}
    assert failed == {"app2"}

    assert hosts.closed() == set(CLIENTS) - {"app2"}
    hosts.slow["app2"].set()
    assert hosts.hosts["app2"].closed.wait(30)


def test_stopping_early_closes_the_connections() -> None:
    hosts = FakeHosts()
    clock = SystemClock()
    answers = (
        connected({TlsProber: FakeProber()}, clock=clock, hosts=hosts)
        .use(NetProbes)
        .probe(CLIENTS, TARGETS, deadline=clock.monotonic() + 10)
    )
    next(answers)
    assert hasattr(answers, "close")
    answers.close()
    assert all(hosts.hosts[name].closed.wait(30) for name in hosts.connected)


def test_without_targets_no_connection_is_made() -> None:
    hosts = FakeHosts()
    clock = SystemClock()
    service = connected({TlsProber: FakeProber()}, clock=clock, hosts=hosts).use(NetProbes)
    for method in ProbeMethod:
        assert list(service.probe(CLIENTS, (), deadline=clock.monotonic() + 10, method=method)) == []
        assert list(service.probe((), TARGETS, deadline=clock.monotonic() + 10, method=method)) == []
    assert hosts.connected == []
