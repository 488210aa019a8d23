"""Tests that clients which connect and send nothing, or too much, do not stop the metrics."""

import socket
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from urllib.request import urlopen

import pytest
from support.lab.live_lab import until

from hsmctl.status.io.metrics_server import CONNECTIONS, LimitedServer, metrics_server


def answer(_: object, start: Callable[[str, list[tuple[str, str]]], object]) -> Iterable[bytes]:
    start("200 OK", [])
    return [b"series 1\n"]


def fetched(server: LimitedServer) -> bytes:
    with urlopen(f"http://127.0.0.1:{server.server_port}/metrics", timeout=30) as response:
        body: bytes = response.read()
        return body


def test_idle_clients_are_limited_in_number_and_time(capfd: pytest.CaptureFixture[str]) -> None:
    server = metrics_server("127.0.0.1", 0, answer, seconds=0.5)
    with server.running(), ExitStack() as stack:
        idle = [
            stack.enter_context(socket.create_connection(("127.0.0.1", server.server_port), timeout=30))
            for _ in range(CONNECTIONS + 1)
        ]
        assert idle[-1].recv(1) == b"", "one too many is closed at once"
        assert all(client.recv(1) == b"" for client in idle), "the others are closed at their time limit"
        server.seconds = 30
        until(lambda: not server._start_times)  # a connection counts until its thread has seen the end
        assert fetched(server) == b"series 1\n"
    assert capfd.readouterr().err == ""


def test_a_long_request_is_refused() -> None:
    server = metrics_server("127.0.0.1", 0, answer)
    with server.running():
        with socket.create_connection(("127.0.0.1", server.server_port), timeout=30) as client:
            client.sendall(b"GET /" + b"a" * 65_532)
            assert b" 414 " in client.recv(1_000)
        assert fetched(server) == b"series 1\n"


def test_an_ipv6_address_is_served() -> None:
    server = metrics_server("::1", 0, answer)
    with server.running(), urlopen(f"http://[::1]:{server.server_port}/", timeout=30) as response:
        assert response.status == 200
