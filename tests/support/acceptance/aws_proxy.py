"""Stands before the lab's AWS, notes every request, and lets a test answer some of them differently."""

import http.client
import json
import re
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

type Reply = tuple[int, str, bytes]
"""The status, the content type and the body."""
_JSON = "application/x-amz-json-1.1"


@dataclass(frozen=True)
class Request:
    action: str
    """As IAM names it."""
    body: bytes
    ask_lab: Callable[..., Reply]
    """Takes another body, if the lab should not get the request's own."""
    token: str
    """The session token of its credentials."""


def json_reply(document) -> Reply:
    return 200, _JSON, json.dumps(document).encode()


def error_reply(code, message="refused") -> Reply:
    return 400, _JSON, json.dumps({"__type": code, "message": message}).encode()


class AwsProxy(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, lab_url):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.lab_port = urlsplit(lab_url).port
        self.requests: list[Request] = []
        self.answer: Callable[[Request], Reply | None] = lambda _: None
        """Returns None to leave a request to the lab. If it raises an error, the connection is closed."""

    def handle_error(self, *_):
        """Tests kill programs in the middle of a request."""


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        token = self.headers.get("X-Amz-Security-Token", "")
        request = Request(self._action(body), body, lambda sent=body: self._ask_lab(sent), token)
        self.server.requests.append(request)
        status, content_type, answer = self.server.answer(request) or request.ask_lab()
        with suppress(OSError):
            self.send_response(status)
            self.send_header("Content-Type", content_type)
            self.send_header("Content-Length", str(len(answer)))
            if "cbor" in content_type:
                self.send_header("smithy-protocol", "rpc-v2-cbor")
            self.end_headers()
            self.wfile.write(answer)

    def _action(self, body):
        service = re.search(r"/([^/]+)/aws4_request", self.headers["Authorization"])[1]
        operation = self.headers.get("X-Amz-Target", "").rpartition(".")[2] or self.path.partition("/operation/")[2]
        return f"{service.replace('monitoring', 'cloudwatch')}:{operation or dict(parse_qsl(body.decode()))['Action']}"

    def _ask_lab(self, body):
        connection = http.client.HTTPConnection("127.0.0.1", self.server.lab_port)
        try:
            connection.request("POST", self.path, body, {**self.headers, "Content-Length": str(len(body))})
            reply = connection.getresponse()
            return reply.status, reply.getheader("Content-Type", ""), reply.read()
        finally:
            connection.close()

    def log_message(self, *_):
        pass


@contextmanager
def aws_proxy(lab_url) -> Iterator[AwsProxy]:
    with AwsProxy(lab_url) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
