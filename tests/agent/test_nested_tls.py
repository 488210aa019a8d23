"""Two nested TLS layers: data, trust and deadlines."""

import contextlib
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.net.tls_files import Authority

from hsmctl.agent.nested_tls import Stream, accept, connect

PATIENCE = 30.0
type Serve = Callable[[Stream], None]


def server_context(path: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(path)
    return context


def client_context(authority: Path | None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    if authority:
        context.load_verify_locations(authority)
    else:
        context.verify_mode = ssl.CERT_NONE
    return context


class Server:
    """Accepts one connection with both layers and stores the result."""

    def __init__(self, folder: Path, serve: Serve) -> None:
        self.authority = Authority(folder, "customer-ca")
        self._outer = server_context(Authority(folder, "aws").issue("outer"))
        self._inner = server_context(self.authority.issue("hsm"))
        self._serve = serve
        self._listening = socket.create_server(("127.0.0.1", 0))
        self.port = self._listening.getsockname()[1]
        self.error: OSError | None = None
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def connect(self, authority: Path | None = None, deadline: float | None = None) -> Stream:
        inner = client_context(authority or self.authority.path)
        return connect("127.0.0.1", self.port, client_context(None), inner, deadline or time.monotonic() + PATIENCE)

    def end(self) -> None:
        self._thread.join(PATIENCE)
        self._listening.close()

    def _run(self) -> None:
        try:
            stream = accept(self._listening.accept()[0], self._outer, self._inner, PATIENCE)
        except OSError as error:
            self.error = error
            return
        self._serve(stream)
        stream.close()


@pytest.fixture
def serving(tmp_path: Path) -> Iterator[Callable[[Serve], Server]]:
    servers: list[Server] = []

    def start(serve: Serve) -> Server:
        servers.append(Server(tmp_path, serve))
        return servers[-1]

    yield start
    for server in servers:
        server.end()


def echo(stream: Stream) -> None:
    with contextlib.suppress(ConnectionError):  # a client that closes without reading resets the connection
        while size := stream.read_exactly(4):
            stream.write(stream.read_exactly(int.from_bytes(size, "big")))


def nothing(stream: Stream) -> None:
    stream.read_exactly(1)


@pytest.mark.parametrize("size", [0, 1, 16 * 1024, 3_000_001])
def test_data_of_any_length_arrives(serving: Callable[[Serve], Server], size: int) -> None:
    data = bytes(range(256)) * (size // 256 + 1)
    stream = serving(echo).connect()
    stream.write(size.to_bytes(4, "big") + data[:size])

    assert stream.read_exactly(size) == data[:size]
    stream.close()


def test_fewer_bytes_arrive_only_at_the_end(serving: Callable[[Serve], Server]) -> None:
    stream = serving(lambda server: server.write(b"torn")).connect()

    assert stream.read_exactly(10) == b"torn"
    assert stream.read_exactly(10) == b""
    stream.close()


def test_a_certificate_of_another_ca_is_refused(serving: Callable[[Serve], Server], tmp_path: Path) -> None:
    server = serving(nothing)
    (tmp_path / "else").mkdir()

    with pytest.raises(ssl.SSLCertVerificationError):
        server.connect(Authority(tmp_path / "else", "customer-ca").path)


def test_waiting_for_an_answer_ends_at_the_deadline(serving: Callable[[Serve], Server]) -> None:
    stream = serving(nothing).connect()
    stream.deadline = time.monotonic() + 0.05

    with pytest.raises(TimeoutError):
        stream.read_exactly(1)
    with pytest.raises(TimeoutError, match="deadline has passed"):
        stream.write(b"late")
    stream.close()


def test_connecting_to_a_silent_server_ends_at_the_deadline() -> None:
    context = client_context(None)
    with socket.create_server(("127.0.0.1", 0)) as mute, pytest.raises(TimeoutError):
        connect("127.0.0.1", mute.getsockname()[1], context, context, time.monotonic() + 0.05)


def test_accepting_a_silent_client_ends_at_the_timeout(tmp_path: Path) -> None:
    ours, theirs = socket.socketpair()
    context = server_context(Authority(tmp_path, "aws").issue("outer"))

    with ours, pytest.raises(TimeoutError):
        accept(theirs, context, context, 0.05)
    assert theirs.fileno() == -1


def test_closing_wakes_a_waiting_thread(serving: Callable[[Serve], Server]) -> None:
    streams: list[Stream] = []
    waiting, woken = threading.Event(), threading.Event()

    def wait(server: Stream) -> None:
        streams.append(server)
        waiting.set()
        with contextlib.suppress(OSError):
            server.read_exactly(1)
        woken.set()

    client = serving(wait).connect()
    assert waiting.wait(PATIENCE)
    streams[0].close()

    assert woken.wait(PATIENCE)
    client.close()


def write_until_refused(stream: Stream) -> None:
    while True:
        stream.write(b"anybody?")


def test_a_broken_connection_does_not_break_another_of_the_same_thread(tmp_path: Path) -> None:
    for name in ("dead", "alive"):
        (tmp_path / name).mkdir()
    dead, alive = Server(tmp_path / "dead", lambda _: None), Server(tmp_path / "alive", echo)
    with contextlib.closing(dead.connect()) as broken, contextlib.closing(alive.connect()) as working:
        dead.end()
        with pytest.raises((ConnectionError, ssl.SSLEOFError)):
            write_until_refused(broken)
        working.write(b"\0\0\0\2hi")
        assert working.read_exactly(2) == b"hi"
    alive.end()
