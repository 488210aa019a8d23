"""The result of a probe for HSM ports and other ports, from this machine and through a real sshd."""

import socket
import ssl
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest
from support.host.sshd import prepared, running
from support.initialization.certificates import root
from support.lab.hsm_port import (
    PORT,
    Serve,
    babble,
    black_hole,
    certified,
    fingerprint,
    hanging_up,
    listening,
    new_address,
    silence,
    tls,
)
from support.net.tls_files import Authority
from support.suite.time_limit import ENDLESS

from hsmctl.base.bytestream import ByteStream
from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Unreachable, UsageError
from hsmctl.host.client_host import ClientHost, CommandResult
from hsmctl.host.io.client_hosts import HostConnections, LocalHost
from hsmctl.host.io.ssh_config import SshAddress
from hsmctl.host.rules.probe import ConnectionFailure, ProbeAnswer, ProbeMethod, ProbeResult, ProbeTarget
from hsmctl.net.io.outer_tls import certificate_in_handshake
from hsmctl.net.io.probe import ProbeLimits, TlsProber

DEFAULT_LIMITS = ProbeLimits()
QUICK = ProbeLimits(open=0.3, handshake=0.3)
"""For servers that do not answer."""
HSM = "hsm-aaaaaaaaaaa"


class LaterClock(SystemClock):
    """A clock that is years ahead of the certificates."""

    def now(self) -> datetime:
        return datetime.now(UTC) + timedelta(days=36500)


@pytest.fixture(scope="module", params=["local", "ssh"])
def host(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClientHost]:
    if request.param == "local":
        yield LocalHost()
        return
    folder = tmp_path_factory.mktemp("client")
    with running(prepared(folder / "server")) as server:
        (folder / "ssh_config").write_text(server.client_config("app1"))
        machines = HostConnections({"app1": SshAddress(host="app1")}, folder / "ssh_config")
        remote = machines.connect("app1", soon())
        yield remote
        remote.close()


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    folder = tmp_path_factory.mktemp("certificates")
    customer = Authority(folder, "customer-ca")
    return {
        "aws": certified(folder / "aws.pem", "AWS", "CloudHSM"),
        "stranger": certified(folder / "stranger.pem", "Example", "proxy"),
        "customer": customer.path,
        "custom": customer.issue("custom"),
        "other": Authority(folder, "other-ca").issue("other"),
        "pretender": certified(folder / "pretender.pem", "AWS", "CloudHSM", root("pretender-ca", datetime.now(UTC))),
    }


def soon(seconds: float = 10.0) -> float:
    return time.monotonic() + seconds


def probe(
    host: ClientHost, address: str, customer: Path | None = None, limits: ProbeLimits = DEFAULT_LIMITS
) -> ProbeResult:
    return TlsProber(SystemClock(), customer, limits).probe(host, ProbeTarget(HSM, address, PORT), soon())


@pytest.mark.parametrize("verify", [ssl.CERT_OPTIONAL, ssl.CERT_REQUIRED], ids=["asks", "insists"])
@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize(
    ("shown", "answer"),
    [
        ("aws", ProbeAnswer.OPEN_TLS_SERVER),
        ("custom", ProbeAnswer.OPEN_TLS_SERVER),
        ("stranger", ProbeAnswer.OPEN_TLS_UNTRUSTED),
        ("other", ProbeAnswer.OPEN_TLS_UNTRUSTED),
        ("pretender", ProbeAnswer.OPEN_TLS_UNTRUSTED),
    ],
)
def test_a_tls_server_is_classified_by_its_certificate_even_if_it_requires_ours(
    host: ClientHost,
    files: dict[str, Path],
    shown: str,
    answer: ProbeAnswer,
    verify: ssl.VerifyMode,
    version: ssl.TLSVersion,
) -> None:
    with listening(tls(files[shown], verify, version)) as address:
        result = probe(host, address, files["customer"])

    assert result.answer is answer
    assert result.fingerprint == fingerprint(files[shown])
    assert (len(result.opens), result.losses, result.method) == (3, 0, ProbeMethod.CHANNEL)
    assert result.handshake is not None
    assert result.p50 is not None
    assert result.p95 is not None
    assert 0 <= result.p50 <= result.p95 < 1


def test_a_custom_certificate_needs_the_customer_ca_and_must_not_be_expired(
    host: ClientHost, files: dict[str, Path]
) -> None:
    with listening(tls(files["custom"])) as address:
        assert probe(host, address).answer is ProbeAnswer.OPEN_TLS_UNTRUSTED
        late = TlsProber(LaterClock(), files["customer"]).probe(host, ProbeTarget(HSM, address, PORT), soon())
    assert (late.answer, late.detail) == (ProbeAnswer.OPEN_TLS_UNTRUSTED, "CN=custom, expired or not valid yet")


def test_only_the_first_connection_does_a_tls_handshake(host: ClientHost, files: dict[str, Path]) -> None:
    hellos: list[int] = []
    serve = tls(files["aws"])

    def counting(connection: socket.socket) -> None:
        if connection.recv(1, socket.MSG_PEEK):
            hellos.append(1)
            serve(connection)

    with listening(counting) as address:
        assert len(probe(host, address).opens) == 3
    assert len(hellos) == 1


@pytest.mark.parametrize(
    ("serve", "answer"),
    [
        (silence, ProbeAnswer.OPEN_TLS_TIMED_OUT),
        (hanging_up, ProbeAnswer.OPEN_NO_TLS),
        (babble, ProbeAnswer.OPEN_NO_TLS),
    ],
)
def test_open_ports_without_a_working_tls_server_are_distinguished(
    host: ClientHost, serve: Serve, answer: ProbeAnswer
) -> None:
    with listening(serve) as address:
        result = probe(host, address, limits=QUICK if serve is silence else DEFAULT_LIMITS)
    assert (result.answer, result.fingerprint) == (answer, None)


def test_a_refused_port_is_tried_once(host: ClientHost) -> None:
    result = probe(host, new_address())
    assert (result.answer, result.detail, result.losses) == (ProbeAnswer.REFUSED, "Connection refused", 1)
    assert result.p50 is None


def test_a_dropped_connection_is_tried_twice_and_then_timed_out(host: ClientHost) -> None:
    began = time.monotonic()
    with black_hole() as address:
        result = probe(host, address, limits=QUICK)
    assert (result.answer, result.losses) == (ProbeAnswer.TIMED_OUT, 2)
    assert time.monotonic() - began >= 2 * QUICK.open


@pytest.mark.parametrize("port", [black_hole, partial(listening, silence)], ids=["opening", "handshake"])
def test_a_connection_cut_by_the_deadline_is_not_reported_as_timed_out(
    host: ClientHost, port: Callable[[], AbstractContextManager[str]]
) -> None:
    prober = TlsProber(SystemClock(), None, ProbeLimits(open=ENDLESS, handshake=ENDLESS))
    with port() as address, pytest.raises(Unreachable, match="time limit was too short"):
        prober.probe(host, ProbeTarget(HSM, address, PORT), soon(0.3))


def test_a_shell_on_the_host_tries_all_ports_at_once(host: ClientHost) -> None:
    with black_hole() as lost:
        targets = [ProbeTarget(HSM, lost, PORT)] * 32
        too_soon_for_one_at_a_time = soon(len(targets) - 1)
        prober = TlsProber(SystemClock(), None, ProbeLimits(open=1))
        results = prober.probe_by_command(host, targets, too_soon_for_one_at_a_time)
    assert {result.answer for result in results} == {ProbeAnswer.TIMED_OUT}


def test_a_shell_on_the_host_gives_the_answer_of_each_port(host: ClientHost) -> None:
    with listening(silence) as opened, black_hole() as lost:
        targets = [ProbeTarget(HSM, address, PORT) for address in (lost, opened, new_address(), "255.255.255.255")]
        results = TlsProber(SystemClock(), None, ProbeLimits(open=1)).probe_by_command(host, targets, soon())
    answers = [ProbeAnswer.TIMED_OUT, ProbeAnswer.OPEN, ProbeAnswer.REFUSED, ProbeAnswer.UNREACHABLE]
    assert [result.answer for result in results] == answers
    assert [result.target for result in results] == targets
    assert {result.method for result in results} == {ProbeMethod.COMMAND}


class Liar:
    """A host whose shell returns a given text."""

    name = "liar"
    round_trip = 0.0

    def __init__(self, stdout: bytes, stderr: bytes = b"") -> None:
        self.finished = CommandResult(0, stdout, stderr)

    def run(self, command: Sequence[str], stdin: bytes, deadline: float) -> CommandResult:
        return self.finished

    def open_stream(self, address: str, port: int, deadline: float) -> ByteStream | ConnectionFailure:
        raise AssertionError

    def close(self) -> None:
        raise AssertionError


def test_a_host_without_the_needed_commands_is_an_error() -> None:
    liar = Liar(b"", b"motd\nenv: 'bash': No such file or directory\n")
    with pytest.raises(Unreachable, match="'bash': No such file or directory"):
        TlsProber(SystemClock(), None).probe_by_command(liar, [ProbeTarget(HSM, "127.0.0.1", PORT)], soon())


@pytest.mark.parametrize("lines", [b"", b"7\t0\t1\t2\t\n", b"0\n", b"0\t0\t1\n", b"\xff\n", b"0\tx\ty\tz\tw\tv\n"])
def test_invalid_output_of_a_host_is_never_an_open_port(lines: bytes) -> None:
    (result,) = TlsProber(SystemClock(), None).probe_by_command(
        Liar(b"hsmctl-probe 1\n" + lines), [ProbeTarget(HSM, "127.0.0.1", PORT)], soon()
    )
    assert result.answer is ProbeAnswer.FAILED


def test_an_invalid_ca_file_is_reported_before_any_probe(tmp_path: Path) -> None:
    for content in (None, "nothing of the kind"):
        file = tmp_path / "ca.pem"
        if content:
            file.write_text(content)
        with pytest.raises(UsageError, match="no customer CA certificate"):
            TlsProber(SystemClock(), file)


def test_a_certificate_is_found_in_a_handshake_split_anywhere() -> None:
    certificate = b"\x00\x00\x05" + b"first" + b"\x00\x00\x06" + b"second"
    body = len(certificate).to_bytes(3) + certificate
    messages = b"\x02\x00\x00\x02hi" + b"\x0b" + len(body).to_bytes(3) + body + b"\x0e\x00\x00\x00"
    for cut in range(1, len(messages)):
        parts = (messages[:cut], messages[cut:])
        records = b"".join(b"\x16\x03\x03" + len(part).to_bytes(2) + part for part in parts)
        assert certificate_in_handshake(records + b"\x15\x03\x03\x00\x02\x02\x28") == b"first"
    for cut in range(len(messages) - 4):
        assert certificate_in_handshake(b"\x16\x03\x03" + cut.to_bytes(2) + messages[:cut]) == b""
