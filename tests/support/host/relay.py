"""A TCP relay on 127.0.0.1 that counts connections, delays data, and can break a connection."""

import queue
import socket
import threading
import time
from contextlib import suppress


class Relay:
    """Passes connections to `port` on to the target port, with `delay` seconds each way."""

    def __init__(self, target_port: int, delay: float = 0.0) -> None:
        self.connections = 0
        self.drops_answers = False
        self._target_port = target_port
        self.delay = delay
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._sockets = []
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self) -> None:
        """End the open connections."""
        self.drops_answers = False
        while self._sockets:
            _end(self._sockets.pop())

    def close(self) -> None:
        _end(self._listener)
        self.cut()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                self.connections += 1
                time.sleep(2 * self.delay)  # TCP's handshake
                server = socket.create_connection(("127.0.0.1", self._target_port))
                self._sockets += [client, server]
                for source, target in ((client, server), (server, client)):
                    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    in_transit = queue.SimpleQueue()
                    threading.Thread(
                        target=self._read, args=(source, in_transit, source is server), daemon=True
                    ).start()
                    threading.Thread(target=_deliver, args=(in_transit, target), daemon=True).start()

    def _read(self, source, in_transit, is_server) -> None:
        with suppress(OSError):
            while data := source.recv(1 << 18):
                if not (is_server and self.drops_answers):
                    in_transit.put((time.monotonic() + self.delay, data))
        in_transit.put(None)


def _deliver(in_transit, target) -> None:
    with suppress(OSError):
        for arrival, data in iter(in_transit.get, None):
            time.sleep(max(0.0, arrival - time.monotonic()))
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)


def _end(connection) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
    connection.close()
