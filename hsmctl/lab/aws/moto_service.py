"""Answers AWS requests with the library moto, for all services that the lab does not emulate itself.

The router sends requests here last. moto is slow to import, so it is loaded on first use or while the lab is idle.
Requests run one at a time. moto keeps its state in memory, so requests that change something are written to a journal
and replayed after a restart.
"""

import io
import logging
import secrets
import threading
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING, Any
from wsgiref.util import setup_testing_defaults

from hsmctl.lab.aws.cloudhsm_request import SubnetPlace
from hsmctl.lab.aws.moto_journal import JournalEntry, MotoJournal, is_write_request
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse, not_implemented

if TYPE_CHECKING:
    from _typeshed.wsgi import WSGIEnvironment

_ACCOUNT_HEADER = "HTTP_X_MOTO_ACCOUNT_ID"
"""The header that tells moto the account of a request."""

_log = logging.getLogger(__name__)

type Preparation = Callable[[str], None]
"""Copies the lab's own state, such as its VPC, into one service of moto before a request. It takes the request's
region, which is empty when all services are prepared in advance."""


class MotoService:
    """moto as the service for all requests that the lab does not answer itself."""

    def __init__(
        self, account_id: str, access_key_id: str, journal: MotoJournal, preparations: Mapping[str, Preparation]
    ) -> None:
        """Answer for one account. `preparations` run before each request, by the service's signing name."""
        self._account_id = account_id
        self._access_key_id = access_key_id
        self._journal = journal
        self._preparations = preparations
        self._lock = threading.RLock()
        self._dispatcher: Any = None
        self._is_prepared = False
        self._used_services: set[str] = set()

    def warm_up(self) -> None:
        """Open moto and prepare its services, so that the first request does not have to wait."""
        with self._lock:
            self.open_moto()
            self._prepare_all()

    def open_moto(self) -> None:
        """Import moto and replay the journal, unless that is already done."""
        with self._lock:
            if self._dispatcher is None:
                self._open()

    @property
    def changed(self) -> bool:
        """Whether a request ever changed something in moto."""
        return bool(self._journal)

    def issued(self, access_key_id: str) -> bool:
        """Return whether moto's IAM or STS created this access key. Imports moto only if there can be any."""
        if self._dispatcher is None and not self._journal:
            return False
        self.open_moto()
        from moto.iam.models import iam_backends

        with self._lock:
            return any(access_key_id in account["aws"].access_keys for account in list(iam_backends.values()))

    def subnets(self, region: str, names: Collection[str]) -> Mapping[str, SubnetPlace]:
        """Return the VPC and zone of each subnet id in `names` that exists in moto's EC2.

        Imports moto only if users can have created any subnets.
        """
        if "ec2" not in self._used_services and not self._journal:
            return {}
        self.open_moto()
        from moto.ec2.models import ec2_backends

        with self._lock:
            zones = ec2_backends[self._account_id][region].subnets.values()
            named_subnets = [subnet for zone in zones for subnet in zone.values() if subnet.id in names]
            return {
                subnet.id: SubnetPlace(
                    subnet.vpc_id, subnet.availability_zone, bool(subnet.ipv6_cidr_block_associations)
                )
                for subnet in named_subnets
            }

    def answer(self, call: AwsRequest) -> AwsResponse:
        """Answer a request.

        Raises:
            AwsError: moto does not have this service or operation.
        """
        with self._lock:
            self.open_moto()
            entry = JournalEntry(call, secrets.randbits(64))
            answer = self._run(entry)
            if is_write_request(call) and answer.status < 400:
                self._journal.add(entry)
            return answer

    def _open(self) -> None:
        """Import moto, reset it, and replay the journal."""
        from moto.moto_api._internal import moto_api_backends
        from moto.moto_server.werkzeug_app import DomainDispatcherApplication

        moto_api_backends["global"].reset()
        self._dispatcher = DomainDispatcherApplication(_create_application)
        for entry in self._journal.entries():
            self._replay(entry)

    def _prepare_all(self) -> None:
        """Prepare every service before the first change, which may refer to any; EC2 takes seconds to import."""
        if not self._is_prepared:
            self._is_prepared = True
            for preparation in self._preparations.values():
                preparation("")

    def _replay(self, entry: JournalEntry) -> None:
        """Replay a request. A failure is only logged: its object, such as an HSM's interface, may be gone."""
        try:
            answer = self._run(entry)
        except AwsError as error:
            _log.warning("cannot repeat a request: %s", error)
            return
        if answer.status >= 400:
            _log.warning("cannot repeat %s of %s: %s", entry.call.operation, entry.call.service, answer.body[:200])

    def _run(self, entry: JournalEntry) -> AwsResponse:
        """Run a request in moto with the seed of the entry.

        Raises:
            AwsError: moto does not have this service or operation, or fails on the request.
        """
        from moto.moto_api._internal import mock_random
        from werkzeug.test import run_wsgi_app

        call = entry.call
        environ = self._to_wsgi_environ(entry.call)
        if not self._has_service(environ):
            raise not_implemented(f"The service {call.service}")
        self._used_services.add(call.service)
        if is_write_request(call):
            self._prepare_all()
        if preparation := self._preparations.get(call.service):
            preparation(call.region)
        application = self._dispatcher.get_application(environ)
        mock_random.seed(entry.seed)  # last, because setting up a service also uses random numbers
        body, status, headers = run_wsgi_app(application, environ, buffered=True)
        answer = _build_answer(b"".join(body), int(status.split()[0]), dict(headers))
        # moto's AWS errors are JSON or XML; HTML comes from its web server, for an operation that it does not have.
        if answer.status >= 400 and answer.content_type.startswith("text/html"):
            raise not_implemented(f"The operation {call.operation} of {call.service}")
        return answer

    def _has_service(self, environ: WSGIEnvironment) -> bool:
        """Return whether moto has the request's service. This avoids moto's own check, which prints a message."""
        host = self._dispatcher.infer_service_region_host(environ, environ["PATH_INFO"])
        return host is not None and any(
            pattern.match(f"http://{host}") for _, pattern in self._dispatcher.backend_url_patterns
        )

    def _to_wsgi_environ(self, call: AwsRequest) -> WSGIEnvironment:
        """Convert a request to a WSGI environment."""
        environ: WSGIEnvironment = {
            "REQUEST_METHOD": call.method,
            "PATH_INFO": call.path,
            "QUERY_STRING": call.query,
            "CONTENT_TYPE": call.headers.get("content-type", ""),
            "CONTENT_LENGTH": str(len(call.body)),
            "wsgi.input": io.BytesIO(call.body),
        }
        for name, value in call.headers.items():
            if name not in ("content-type", "content-length"):
                environ[f"HTTP_{name.upper().replace('-', '_')}"] = value
        if call.access_key_id == self._access_key_id:
            environ[_ACCOUNT_HEADER] = self._account_id
        setup_testing_defaults(environ)
        return environ


def _build_answer(body: bytes, status: int, headers: dict[str, str]) -> AwsResponse:
    """Return moto's response as an `AwsResponse`, without the headers that the lab's HTTP endpoint adds."""
    gateway_headers = ("content-type", "content-length", "x-amzn-requestid")
    other_headers = {name: value for name, value in headers.items() if name.lower() not in gateway_headers}
    return AwsResponse(body=body, content_type=headers.get("Content-Type", ""), status=status, headers=other_headers)


def _create_application(service: Any) -> Any:  # noqa: ANN401 - moto's own types
    """Create moto's application for one service; missing operations and failures are returned as HTML pages."""
    from moto.moto_server.werkzeug_app import create_backend_app

    application = create_backend_app(service)
    application.debug = False
    application.register_error_handler(NotImplementedError, lambda _: ("", 501, {"Content-Type": "text/html"}))
    application.config["PROPAGATE_EXCEPTIONS"] = False
    return application
