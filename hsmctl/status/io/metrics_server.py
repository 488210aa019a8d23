"""The HTTP server of `metrics serve`, and its pages beside `/metrics`.

The server of `prometheus_client` has no limits: a client that connects and sends nothing takes a thread forever.
`LimitedServer` limits the number of connections and their duration.

`ProbePages` adds `/probe` (the metrics of one cluster or region), `/targets` (Prometheus's HTTP discovery),
`/runbook` (the page that alerts link to) and `/healthz` (whether the process answers).
"""

import json
import re
import socket
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from html import escape
from socketserver import ThreadingMixIn
from threading import Thread
from typing import Any
from urllib.parse import parse_qsl
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from hsmctl.base.errors import UsageError
from hsmctl.base.json_encoding import json_value
from hsmctl.base.manual_pages import manual_text
from hsmctl.status.probes import Probes
from hsmctl.status.rules.metrics import MetricFamily

CONNECTIONS = 32
"""Connections at the same time. Further ones are closed at once."""
SECONDS = 10.0
"""Time limit of a connection."""


def metrics_server(address: str, port: int, application: Callable[..., Any], seconds: float = SECONDS) -> LimitedServer:
    """Bind a server for a WSGI application, and return it; its method `running` starts it.

    Raises OSError if the address cannot be used.
    """
    server_class = LimitedServer6 if ":" in address else LimitedServer
    server = server_class((address, port), _SilentHandler)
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
        self._start_times: dict[object, float] = {}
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
        """Accept a connection and note its start, or return False if too many are open."""
        if len(self._start_times) >= self.connections:
            return False
        self._start_times[request] = time.monotonic()
        return True

    def shutdown_request(self, request: Any) -> None:  # noqa: ANN401 - the library's signature
        """Close a connection."""
        self._start_times.pop(request, None)
        super().shutdown_request(request)

    def service_actions(self) -> None:
        """End the connections that reached the time limit; the library calls this every half second."""
        cutoff = time.monotonic() - self.seconds
        for request in [request for request, began in list(self._start_times.items()) if began < cutoff]:
            if isinstance(request, socket.socket):
                with suppress(OSError):
                    request.shutdown(socket.SHUT_RDWR)

    def handle_error(self, request: Any, client_address: Any) -> None:  # noqa: ANN401 - the library's signature
        """Ignore a client that went away; errors of the application are handled elsewhere."""


class LimitedServer6(LimitedServer):
    """A `LimitedServer` for an IPv6 address."""

    address_family = socket.AF_INET6


class _SilentHandler(WSGIRequestHandler):
    def log_message(self, *_: object) -> None:
        """Requests are not logged."""


_WAIT_SECONDS = 8.0
"""The longest wait for a first result; Prometheus and the server both end a scrape after 10 seconds."""
_TEXT = "text/plain; version=0.0.4; charset=utf-8"


@dataclass(frozen=True, slots=True)
class ProbePages:
    """A WSGI application for the pages beside `/metrics`; the application `rest` answers other paths."""

    probes: Probes
    exposition: Callable[[Sequence[MetricFamily]], bytes]
    """Formats metrics as Prometheus's text."""
    rest: WSGIApplication

    def __call__(self, environ: WSGIEnvironment, start: StartResponse) -> Iterable[bytes]:
        """Answer a request (PEP 3333)."""
        status = "200 OK"
        try:
            page = self._page(environ)
        except UsageError as error:
            status = "400 Bad Request"
            page = _TEXT, f"{error}\nhint: {error.hint}\n".encode()
        if page is None:
            return self.rest(environ, start)
        content_type, body = page
        start(status, [("Content-Type", content_type), ("X-Content-Type-Options", "nosniff")])
        return [body]

    def _page(self, environ: WSGIEnvironment) -> tuple[str, bytes] | None:
        """Return the content type and body for a request; None if its path is not one of these pages."""
        match environ["PATH_INFO"].rstrip("/"):
            case "/probe":
                return _TEXT, self.exposition(self.probes.probe(_query_parameters(environ), _seconds_to_wait(environ)))
            case "/targets":
                address = environ.get("HTTP_HOST") or f"{environ['SERVER_NAME']}:{environ['SERVER_PORT']}"
                targets = self.probes.targets(address, _WAIT_SECONDS, again=True)
                return "application/json", json.dumps(json_value(targets)).encode()
            case "/runbook":
                return "text/html; charset=utf-8", _runbook_html().encode()
            case "/healthz":
                return _TEXT, b"ok\n"
            case _:
                return None


def _query_parameters(environ: WSGIEnvironment) -> Mapping[str, str]:
    pairs = parse_qsl(environ.get("QUERY_STRING", ""))
    if len(dict(pairs)) < len(pairs):
        raise UsageError("a parameter is given twice", "", "make one target for each cluster")
    return dict(pairs)


def _seconds_to_wait(environ: WSGIEnvironment) -> float:
    """Return how long a probe may wait for a first result: most of the scrape timeout that Prometheus sends."""
    try:
        return min(_WAIT_SECONDS, 0.8 * float(environ["HTTP_X_PROMETHEUS_SCRAPE_TIMEOUT_SECONDS"]))
    except KeyError, ValueError:
        return _WAIT_SECONDS


def _runbook_html() -> str:
    """Return the manual's runbook as HTML, with an anchor for each alert."""
    text = escape(manual_text("runbook"))
    text = re.sub(r"(?m)^#+ (\w+)\n", lambda heading: f'<h2 id="{heading[1].lower()}">{heading[1]}</h2>', text)
    text = re.sub(r"\[([^]]+)\]\(([\w-]+)\.md[^)]*\)", r"\1 (`hsmctl help \2`)", text)
    text = re.sub(r"`([^`]+)`", r"<code>\1</code>", text)
    return f'<!doctype html><title>hsmctl runbook</title><body style="white-space: pre-wrap">{text}</body>'
