"""Two TLS layers on one TCP connection, as CloudHSM uses them, with a deadline for every wait.

`ssl` cannot wrap its own socket twice, so the inner layer works on memory buffers, and its data is passed to the outer
layer by hand. Which certificates to trust is the caller's decision: both contexts are arguments.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
import time

_CHUNK = 64 * 1024


class Stream:
    """The plain text inside both layers; blocking, for one thread.

    Every method raises TimeoutError at the deadline, ssl.SSLError for TLS errors, OSError for connection errors.
    """

    def __init__(self, outer: ssl.SSLSocket, inner: ssl.SSLContext, deadline: float | None, *, server: bool) -> None:
        """Start the inner layer inside the outer one."""
        self._outer = outer
        self._arriving = ssl.MemoryBIO()
        self._leaving = ssl.MemoryBIO()
        self._inner = inner.wrap_bio(self._arriving, self._leaving, server_side=server)
        self.deadline = deadline
        """The time on `time.monotonic` at which every wait ends; None for no limit."""
        self._agree()

    @property
    def peer_certificate(self) -> bytes | None:
        """The other side's certificate in the inner layer, DER, or None."""
        return self._inner.getpeercert(binary_form=True)

    def read_exactly(self, count: int) -> bytes:
        """The next `count` bytes; fewer only if the other side has ended the stream."""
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
        """Nothing: the other side's standard error does not come with the stream."""
        return ""

    def close(self) -> None:
        """Close the connection, even while another thread waits in it."""
        with contextlib.suppress(OSError):
            self._outer.shutdown(socket.SHUT_RDWR)
        self._outer.close()

    def _agree(self) -> None:
        """Complete the TLS handshake."""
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
        _set_timeout(self._outer, self.deadline)
        data = self._outer.recv(_CHUNK)
        if data:
            self._arriving.write(data)
        else:
            self._arriving.write_eof()

    def _send(self) -> None:
        """Pass the inner layer's output to the outer layer."""
        data = self._leaving.read()
        if data:
            _set_timeout(self._outer, self.deadline)
            self._outer.sendall(data)


def connect(
    host: str, port: int, outer: ssl.SSLContext, inner: ssl.SSLContext, deadline: float, source: str = ""
) -> Stream:
    """Connect to a server, from the address `source` if given, with both TLS layers.

    Raises:
        TimeoutError: The deadline has passed.
        The server's certificate is not trusted.
        OSError: The connection failed.
    """
    plain = socket.create_connection((host, port), timeout=_left(deadline), source_address=(source, 0))
    return _layered(plain, outer, inner, deadline, server=False)


def accept(sock: socket.socket, outer: ssl.SSLContext, inner: ssl.SSLContext, timeout: float) -> Stream:
    """The stream of an accepted client. Afterwards it has no deadline until one is set.

    Raises:
        TimeoutError: The TLS handshakes took longer than `timeout` seconds.
        OSError: TLS or the connection failed; the connection is closed.
    """
    stream = _layered(sock, outer, inner, time.monotonic() + timeout, server=True)
    stream.deadline = None
    return stream


def _layered(
    plain: socket.socket, outer: ssl.SSLContext, inner: ssl.SSLContext, deadline: float, *, server: bool
) -> Stream:
    """Start both TLS layers; the connection is closed if one fails."""
    wrapped = plain
    try:
        _set_timeout(plain, deadline)
        wrapped = outer.wrap_socket(plain, server_side=server)
        wrapped.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return Stream(wrapped, inner, deadline, server=server)
    except OSError:
        wrapped.close()
        raise


def _set_timeout(sock: socket.socket, deadline: float | None) -> None:
    """Limit the socket's next wait to the deadline."""
    sock.settimeout(None if deadline is None else _left(deadline))


def _left(deadline: float) -> float:
    """Seconds until the deadline.

    Raises:
        TimeoutError: The deadline has passed.
    """
    left = deadline - time.monotonic()
    if left <= 0:
        raise TimeoutError("the deadline has passed")
    return left
