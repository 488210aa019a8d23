"""Stand-ins on 127.0.0.1 for what signs a user in: STS, IAM Identity Center, and a proxy that inspects TLS."""

import json
import re
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl

ACCOUNT = "111122223333"
DEVICE = f"arn:aws:iam::{ACCOUNT}:mfa/ann"
PROXIED_HOST = "cloudhsm.example.invalid"


class SignInServer(ThreadingHTTPServer):
    """Answers AssumeRole, GetRoleCredentials, GetCallerIdentity and lists (all empty), also through CONNECT."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.codes = {"123456"}
        """The MFA codes that are valid; each works once."""
        self.life = timedelta(hours=1)
        self.expired_code = "ExpiredTokenException"
        self.expired_keys: set[str] = set()
        self.assumed: list[tuple[str, str]] = []
        """The access key that asked, and the name of the role."""
        self.keys: list[str] = []
        """The access keys of all other requests."""
        self.tunnels: list[str] = []
        self.tls: ssl.SSLContext | None = None
        """Without it the proxy demands a login."""

    def inspect_tls(self, folder: Path) -> Path:
        """Let the proxy answer for PROXIED_HOST itself; returns its certificate."""
        certificate = self_signed(folder, "proxy")
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(certificate, certificate.with_suffix(".key"))
        return certificate


def self_signed(folder: Path, name: str) -> Path:
    certificate = folder / f"{name}.crt"
    options = f"-x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -days 2"
    files = ["-keyout", certificate.with_suffix(".key"), "-out", certificate]
    names = ["-addext", f"subjectAltName=DNS:{PROXIED_HOST}"]
    subprocess.run(["openssl", "req", *options.split(), *files, *names], check=True, capture_output=True)
    return certificate


@contextmanager
def sign_in_server() -> Iterator[SignInServer]:
    with SignInServer() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


class _Handler(BaseHTTPRequestHandler):
    server: SignInServer

    def log_message(self, *_: object) -> None:
        pass

    def do_CONNECT(self) -> None:
        self.server.tunnels.append(self.path)
        self.send_response(200 if self.server.tls else 407)
        self.end_headers()
        if self.server.tls is None:
            return
        try:
            inner = self.server.tls.wrap_socket(self.connection, server_side=True)
        except OSError:
            return
        with inner:
            _Handler(inner, self.client_address, self.server)

    def do_GET(self) -> None:
        if self.headers["x-amz-sso_bearer_token"] != "valid":
            self._send(401, json.dumps({"__type": "UnauthorizedException", "message": "Session token not found"}))
            return
        expiration = int((datetime.now(UTC) + self.server.life).timestamp() * 1000)
        role = {"accessKeyId": "SSO", "secretAccessKey": "s", "sessionToken": "t", "expiration": expiration}
        self._send(200, json.dumps({"roleCredentials": role}))

    def do_POST(self) -> None:
        query = dict(parse_qsl(self.rfile.read(int(self.headers["content-length"])).decode()))
        key = re.findall(r"Credential=(\w+)", self.headers["authorization"])[0]
        if query.get("Action") == "AssumeRole":
            self._assume_role(key, query)
            return
        self.server.keys.append(key)
        if key in self.server.expired_keys:
            self._send(400, json.dumps({"__type": self.server.expired_code, "message": "The token is expired"}))
        elif query.get("Action") == "GetCallerIdentity":
            self._result("GetCallerIdentity", f"<Account>{ACCOUNT}</Account><Arn>arn:aws:iam::{ACCOUNT}:user/a</Arn>")
        else:
            self._send(200, json.dumps({"Clusters": [], "Backups": [], "CustomKeyStores": []}))

    def _assume_role(self, key: str, query: dict[str, str]) -> None:
        role = query["RoleArn"].rpartition("/")[2]
        self.server.assumed.append((key, role))
        if role == "forbidden" or ("SerialNumber" in query and query["TokenCode"] not in self.server.codes):
            error = "<Code>AccessDenied</Code><Message>Not allowed.</Message>"
            self._send(403, f"<ErrorResponse><Error>{error}</Error></ErrorResponse>")
            return
        self.server.codes.discard(query.get("TokenCode"))
        secrets = f"<AccessKeyId>{role}</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>"
        expiration = f"<Expiration>{datetime.now(UTC) + self.server.life:%Y-%m-%dT%H:%M:%SZ}</Expiration>"
        self._result("AssumeRole", f"<Credentials>{secrets}{expiration}</Credentials>")

    def _result(self, action: str, content: str) -> None:
        self._send(200, f"<{action}Response><{action}Result>{content}</{action}Result></{action}Response>")

    def _send(self, status: int, body: str) -> None:
        self.send_response(status)
        self.send_header("x-amzn-requestid", "1")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())
