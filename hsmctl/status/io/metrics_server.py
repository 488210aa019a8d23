"""The HTTP server for metrics, with limits for clients that connect and send nothing.

The server of `prometheus_client` has no limits: each connection takes a thread and waits forever.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from socketserver import ThreadingMixIn
from threading import Thread
from typing import Any
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer

CONNECTIONS = 32
"""Connections at the same time. Further ones are closed at once."""
SECONDS = 10.0
"""Time limit of a connection."""


def metrics_server(address: str, port: int, application: Callable[..., Any], seconds: float = SECONDS) -> LimitedServer:
    """A server for a WSGI application; `running` starts it.

    Raises:
        OSError: the address cannot be used.
    """
    server = (LimitedServer6 if ":" in address else LimitedServer)((address, port), _SilentHandler)
    server.set_app(application)
    server.seconds = seconds
    return server


class LimitedServer(ThreadingMixIn, WSGIServer):
    """A server with a limited number of connections, which are closed after a time limit."""

    daemon_threads = True
    request_queue_size = 128
    seconds = SECONDS
    connections = CONNECTIONS

    def __init__(self, address: tuple[str, int], handler: type[WSGIRequestHandler]) -> None:
        self._began: dict[object, float] = {}
        super().__init__(address, handler)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Answer requests in the background until the context ends."""
        thread = Thread(target=self.serve_forever, daemon=True)
        thread.start()
        try:
            yield
        finally:
            self.shutdown()
            self.server_close()
            thread.join()

    def verify_request(self, request: Any, client_address: Any) -> bool:  # noqa: ANN401, ARG002 - the library's
        """Whether there is room for one more connection."""
        if len(self._began) >= self.connections:
            return False
        self._began[request] = time.monotonic()
        return True

    def shutdown_request(self, request: Any) -> None:  # noqa: ANN401 - the library's signature
        """Close a connection."""
        self._began.pop(request, None)
        super().shutdown_request(request)

    def service_actions(self) -> None:
        """End the connections that reached the time limit; the library calls this every half second."""
        latest = time.monotonic() - self.seconds
        for request in [request for request, began in list(self._began.items()) if began < latest]:
            if isinstance(request, socket.socket):
                with suppress(OSError):
                    request.shutdown(socket.SHUT_RDWR)

    def handle_error(self, request: Any, client_address: Any) -> None:  # noqa: ANN401 - the library's signature
        """Ignore a client that went away; errors of the application are handled elsewhere."""


class LimitedServer6(LimitedServer):
    """The same for IPv6."""

    address_family = socket.AF_INET6


class _SilentHandler(WSGIRequestHandler):
    def log_message(self, *_: object) -> None:
        """Requests are not logged."""
