"""Runs two TLS layers on one TCP connection, as CloudHSM does, with a deadline for every wait.

The emulated HSMs of hsmctl's lab `accept` such connections, and their clients `connect`; both get a `Stream`. `ssl`
cannot wrap its own socket twice, so the inner layer works on memory buffers, whose data is copied to and from the outer
layer. The caller decides which certificates to trust, by passing both SSL contexts.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
import time
from collections.abc import Iterator

_CHUNK = 64 * 1024


class Stream:
    """The plain text inside both layers; blocking, for one thread.

    Every method raises TimeoutError at the deadline, ssl.SSLError for TLS errors, OSError for connection errors.
    """

    def __init__(self, outer: ssl.SSLSocket, inner: ssl.SSLContext, deadline: float | None, *, server: bool) -> None:
        """Start the inner layer inside the outer one."""
        self._outer = outer
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._inner = inner.wrap_bio(self._incoming, self._outgoing, server_side=server)
        self.deadline = deadline
        """The time on `time.monotonic` at which every wait ends; None for no limit."""
        self._handshake()

    @property
    def peer_certificate(self) -> bytes | None:
        """The peer's certificate in the inner layer, as DER; None if it has sent none."""
        return self._inner.getpeercert(binary_form=True)

    def read_exactly(self, count: int) -> bytes:
        """Return the next `count` bytes; fewer only if the peer has ended the stream."""
        parts = bytearray()
        while len(parts) < count:
            try:
                part = self._inner.read(count - len(parts))
            except ssl.SSLWantReadError:
                self._receive()
                continue
            except ssl.SSLEOFError:
                break
            if not part:
                break
            parts += part
        return bytes(parts)

    def write(self, data: bytes) -> None:
        """Send all of the data."""
        rest = memoryview(data)
        while rest:
            rest = rest[self._inner.write(rest) :]
        self._send()

    def set_deadline(self, deadline: float) -> None:
        """Replace the deadline."""
        self.deadline = deadline

    def error_output(self) -> str:
        """Return an empty text: unlike a child process, a TLS peer has no standard error to read."""
        return ""

    def close(self) -> None:
        """Close the connection, even while another thread waits in it."""
        with contextlib.suppress(OSError):
            self._outer.shutdown(socket.SHUT_RDWR)
        self._outer.close()

    def _handshake(self) -> None:
        """Complete the handshake of the inner layer."""
        while True:
            try:
                self._inner.do_handshake()
            except ssl.SSLWantReadError:
                self._receive()
            else:
                self._send()
                return

    def _receive(self) -> None:
        """Send pending data, then pass received data to the inner layer."""
        self._send()
        with self._waiting():
            data = self._outer.recv(_CHUNK)
        if data:
            self._incoming.write(data)
        else:
            self._incoming.write_eof()

    def _send(self) -> None:
        """Pass the inner layer's output to the outer layer."""
        data = self._outgoing.read()
        if data:
            with self._waiting():
                self._outer.sendall(data)

    @contextlib.contextmanager
    def _waiting(self) -> Iterator[None]:
        """Limit a call of the outer layer to the deadline, and keep its failure from other connections.

        Python leaves a socket's error in OpenSSL's queue for this thread, where the next read of any connection finds
        it. Making a TLS object empties that queue.
        """
        _set_timeout(self._outer, self.deadline)
        try:
            yield
        except OSError:
            self._inner.context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=self._inner.server_side)
            raise


def connect(
    host: str, port: int, outer: ssl.SSLContext, inner: ssl.SSLContext, deadline: float, source: str = ""
) -> Stream:
    """Connect to a server with both TLS layers, from the local address `source` if one is given.

    Raises TimeoutError if the deadline has passed.

    Raises OSError if the connection failed, or the server's certificate is not trusted.
    """
    plain = socket.create_connection((host, port), timeout=_seconds_left(deadline), source_address=(source, 0))
    return _start_layers(plain, outer, inner, deadline, server=False)


def accept(sock: socket.socket, outer: ssl.SSLContext, inner: ssl.SSLContext, timeout: float) -> Stream:
    """Start both TLS layers on an accepted socket, and return the stream, which has no deadline yet.

    Raises TimeoutError if the handshakes took longer than `timeout` seconds.

    Raises OSError if TLS or the connection failed; the connection is then closed.
    """
    stream = _start_layers(sock, outer, inner, time.monotonic() + timeout, server=True)
    stream.deadline = None
    return stream


def _start_layers(
    plain: socket.socket, outer: ssl.SSLContext, inner: ssl.SSLContext, deadline: float, *, server: bool
) -> Stream:
    """Start both TLS layers; the connection is closed if one fails."""
    current_socket = plain
    try:
        _set_timeout(plain, deadline)
        current_socket = outer.wrap_socket(plain, server_side=server)
        current_socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return Stream(current_socket, inner, deadline, server=server)
    except OSError:
        current_socket.close()
        raise


def _set_timeout(sock: socket.socket, deadline: float | None) -> None:
    """Limit the socket's next wait to the deadline."""
    sock.settimeout(None if deadline is None else _seconds_left(deadline))


def _seconds_left(deadline: float) -> float:
    """Return the seconds until the deadline.

    Raises TimeoutError if the deadline has passed.
    """
    seconds = deadline - time.monotonic()
    if seconds <= 0:
        raise TimeoutError("the deadline has passed")
    return seconds
