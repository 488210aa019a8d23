"""`python -m hsmctl.lab.client.tunnel HOST PORT FACTOR`: an SSH ProxyCommand as slow as Session Manager.

A lab that imitates AWS's delays puts it in front of its client hosts. It starts late, and then passes data between its
standard streams and the host with latency and at a limited rate. FACTOR multiplies all delays.
"""

import os
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue

from hsmctl.lab.slow_profile import (
    TUNNEL_BYTES_PER_SECOND,
    TUNNEL_ROUND_TRIP_SECONDS,
    TUNNEL_START_SECONDS,
    SlowProfile,
)

_CHUNK_BYTES = 32 * 1024
type _InTransit = SimpleQueue[tuple[float, bytes]]
"""Chunks with their time of arrival on the monotonic clock; an empty one is the last."""


def main(host: str, port: str, factor: str) -> int:
    """Run the tunnel until the host closes the connection; returns the exit code."""
    profile = SlowProfile(float(factor))
    profile.wait(TUNNEL_START_SECONDS)
    try:
        server = socket.create_connection((host, int(port)))
    except OSError as error:
        sys.stderr.write(f"cannot connect to {host}:{port}: {error.strerror}\n")
        return 1
    server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def carry_to_server() -> None:
        carry(partial(os.read, sys.stdin.fileno()), server.sendall, profile)
        with suppress(OSError):
            server.shutdown(socket.SHUT_WR)

    threading.Thread(target=carry_to_server, daemon=True).start()
    carry(server.recv, _write_output, profile)
    return 0


def carry(read: Callable[[int], bytes], write: Callable[[bytes], None], profile: SlowProfile) -> None:
    """Pass data in one direction until either side ends.

    Args:
        read: Returns at most the given number of bytes; empty at the end.
        profile: Holds the `factor` that multiplies the latency and the transfer time.
    """
    in_transit: _InTransit = SimpleQueue()
    threading.Thread(target=_send, args=(read, in_transit, profile), daemon=True).start()
    with suppress(OSError):
        while True:
            arrival, chunk = in_transit.get()
            time.sleep(max(0.0, arrival - time.monotonic()))
            if not chunk:
                return
            write(chunk)


def _send(read: Callable[[int], bytes], in_transit: _InTransit, profile: SlowProfile) -> None:
    """Queue each chunk with its simulated arrival time, which depends on the chunks before it."""
    latency = profile.factor * TUNNEL_ROUND_TRIP_SECONDS / 2
    link_free_at = 0.0
    with suppress(OSError):
        while chunk := read(_CHUNK_BYTES):
            link_free_at = max(link_free_at, time.monotonic()) + profile.factor * len(chunk) / TUNNEL_BYTES_PER_SECOND
            in_transit.put((link_free_at + latency, chunk))
    in_transit.put((0.0, b""))


def _write_output(chunk: bytes) -> None:
    while chunk:
        written = os.write(sys.stdout.fileno(), chunk)
        chunk = chunk[written:]


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
