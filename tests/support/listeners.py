"""Tells when a server that a test has started is ready."""

import socket
from pathlib import Path


def is_listening(path: Path) -> bool:
    """Whether a Unix socket takes connections. Its file exists before it does."""
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0
