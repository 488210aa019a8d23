"""Addresses for the servers that tests start, safe beside other runs and under load."""

import socket
from pathlib import Path


def is_listening(path: Path) -> bool:
    """Whether a Unix socket takes connections. Its file exists before it does."""
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0


def reserved_port() -> int:
    """Return a port in TIME_WAIT: for a minute, only a server that names it and sets SO_REUSEADDR gets it."""
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        accepted, _ = server.accept()
        accepted.close()
        client.recv(1)  # the side that closes first keeps its port
        return server.getsockname()[1]
