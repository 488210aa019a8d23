"""The pages of an exporter beside its own metrics: /probe, /targets and /runbook."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from html import escape
from pathlib import Path
from urllib.parse import parse_qsl
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from hsmctl.base.errors import UsageError
from hsmctl.base.json_encoding import encoded
from hsmctl.status.probes import Probes
from hsmctl.status.rules.metrics import MetricFamily

RUNBOOK = Path(__file__).parents[2] / "manual" / "runbook.md"
_WAIT_SECONDS = 8.0
"""The longest wait for a first result; Prometheus and the server both end a scrape after 10 seconds."""
_TEXT = "text/plain; version=0.0.4; charset=utf-8"


@dataclass(frozen=True, slots=True)
class ProbePages:
    """A WSGI application; `rest` answers all other paths."""

    probes: Probes
    exposition: Callable[[Sequence[MetricFamily]], bytes]
    rest: WSGIApplication

    def __call__(self, environ: WSGIEnvironment, start: StartResponse) -> Iterable[bytes]:
        """Answer a request (PEP 3333)."""
        status = "200 OK"
        try:
            page = self._page(environ)
        except UsageError as error:
            status, page = "400 Bad Request", (_TEXT, f"{error}\nhint: {error.hint}\n".encode())
        if page is None:
            return self.rest(environ, start)
        start(status, [("Content-Type", page[0]), ("X-Content-Type-Options", "nosniff")])
        return [page[1]]

    def _page(self, environ: WSGIEnvironment) -> tuple[str, bytes] | None:
        match environ["PATH_INFO"].rstrip("/"):
            case "/probe":
                return _TEXT, self.exposition(self.probes.probe(_parameters(environ), _patience(environ)))
            case "/targets":
                address = environ.get("HTTP_HOST") or f"{environ['SERVER_NAME']}:{environ['SERVER_PORT']}"
                targets = self.probes.targets(address, _WAIT_SECONDS, again=True)
                return "application/json", json.dumps(encoded(targets)).encode()
            case "/runbook":
                return "text/html; charset=utf-8", _runbook().encode()
            case _:
                return None


def _parameters(environ: WSGIEnvironment) -> Mapping[str, str]:
    pairs = parse_qsl(environ.get("QUERY_STRING", ""))
    if len(dict(pairs)) < len(pairs):
        raise UsageError("a parameter is given twice", "", "make one target for each cluster")
    return dict(pairs)


def _patience(environ: WSGIEnvironment) -> float:
    """How long a probe may wait: most of the time that Prometheus allows."""
    try:
        return min(_WAIT_SECONDS, 0.8 * float(environ["HTTP_X_PROMETHEUS_SCRAPE_TIMEOUT_SECONDS"]))
    except (KeyError, ValueError):
        return _WAIT_SECONDS


def _runbook() -> str:
    """The page of the manual, with an anchor at each alert."""
    text = escape(RUNBOOK.read_text(encoding="utf-8"))
    text = re.sub(r"(?m)^#+ (\w+)\n", lambda found: f'<h2 id="{found[1].lower()}">{found[1]}</h2>', text)
    text = re.sub(r"`([^`]+)`", r"<code>\1</code>", text)
    return f'<!doctype html><title>hsmctl runbook</title><body style="white-space: pre-wrap">{text}</body>'
