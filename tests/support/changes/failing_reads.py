"""Stands between a connection and its world: records every request, and lets one read fail.

Whatever is not listed here as a write or as local counts as a read, so a new kind of read is tried without a change.
"""

import inspect
import threading
import traceback
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from types import SimpleNamespace

from botocore.exceptions import EndpointConnectionError
from support.aws.memory_secrets import refusal

from hsmctl.base.errors import Denied, DeviceError, HsmctlError, Unreachable
from hsmctl.net.rules.aws_query import NetworkFailure
from hsmctl.token.rules.replica import Replica

REASON = "this read was made to fail"

_WRITES = """
create_cluster create_hsm initialize delete_hsm delete_cluster keep_backups change_type tag untag
copy delete restore retain share admit revoke write remove save discard run put
create destroy change generate unwrap derive measure
create_user delete_user change_password register_mfa deregister_mfa register_approver new_token set_quorum_value
delete_tokens register_anchor deregister_anchor set_enforcement set_attribute share_key unshare_key replicate_user
replicate_key activate configure edit_addresses close_file install_ca
"""
WRITES = frozenset(_WRITES.split())
_LOCAL = frozenset({"names", "prepare", "prompt_for_mfa", "regions", "cloudhsm_for_changes"})
_PARTS = frozenset({"plane", "objects", "uses", "speed", "files"})
_FACTORIES = frozenset({"identity", "plane_in"})
_CLIENT_FACTORIES = frozenset({"client", "client_for_changes"})
_SESSIONS = frozenset({"open", "login"})
_ON_THIS_MACHINE = ("lab_authority", "HardwareRoots", "CertificateChecker", "CustomerCas", "FileCustomerCa")


class Failure(StrEnum):
    """How a read fails."""

    LOST = "lost"
    """Once, without an answer."""
    REFUSED = "refused"
    """Once, with an error from IAM, the host or the token."""
    LASTING = "lasting"
    """Without an answer, and so do all later reads of its kind: a second check does not make up for the first."""


@dataclass(frozen=True)
class Request:
    """One call of the outside."""

    name: str
    """Such as `tokens.open.objects.find`."""
    target: str
    """The token or host."""
    number: int
    """Counts the requests with this name and target."""
    is_write: bool = False

    def __str__(self) -> str:
        return f"{self.name}({self.target}) #{self.number}"


class Requests:
    """The requests of one run, of which the read `failing` fails."""

    def __init__(self, failing: Request | None = None, failure: Failure = Failure.LOST) -> None:
        self.answered: list[Request] = []
        self.callers: dict[Request, tuple[str, ...]] = {}
        self.failed_at: int | None = None
        """How many requests had been answered when the read failed."""
        self._failing = failing
        self._failure = failure
        self._counts: Counter[tuple[str, str]] = Counter()
        self._lock = threading.Lock()

    def watch(self, connection) -> None:
        """Put this between the connection and its AWS, hosts and tokens."""
        for name in ("aws", "tokens", "consoles", "clients", "bucket"):
            if part := vars(connection).get(name):
                setattr(connection, name, _Watched(part, self, name))
        for kind, adapter in connection.outside.items():
            if type(adapter) is kind:  # hsmctl's own adapter, with a botocore client of the world
                adapter.connection = SimpleNamespace(
                    aws=_Watched(adapter.connection.aws, self, "aws"), account=connection.account
                )
                adapter.connection.use = lambda other, watched=adapter.connection: other(watched)
            elif kind.__name__ not in _ON_THIS_MACHINE:
                connection.outside[kind] = _Watched(adapter, self, kind.__name__)

    def send(self, name: str, target: str, *, is_write: bool, by_botocore: bool = False) -> None:
        with self._lock:
            self._counts[name, target] += 1
            request = Request(name, target, self._counts[name, target], is_write)
            if self._failing in (None, request):
                self.callers[request] = _callers()
            is_down = self._failure is Failure.LASTING and self.failed_at is not None and name == self._failing.name
            if request != self._failing and not is_down:
                self.answered.append(request)
                return
            self.failed_at = len(self.answered)
        raise self._error(name, by_botocore=by_botocore)

    def _error(self, name: str, *, by_botocore: bool) -> Exception:
        if self._failure is not Failure.REFUSED:
            return EndpointConnectionError(endpoint_url=REASON) if by_botocore else Unreachable(name, REASON)
        if by_botocore:
            return refusal("AccessDeniedException")
        if name.startswith("tokens."):
            return DeviceError(name, REASON, ckr="CKR_DEVICE_ERROR")
        return Denied(name, REASON)


class _Watched:
    """A part of the world, whose calls pass through `Requests`."""

    def __init__(self, part, requests: Requests, name: str, target: str = "", *, is_client: bool = False) -> None:
        vars(self).update(_part=part, _requests=requests, _name=name, _target=target, _is_client=is_client)

    def __setattr__(self, attribute: str, value) -> None:
        setattr(self._part, attribute, value)

    def __getattr__(self, attribute: str):
        value = getattr(self._part, attribute)
        name = f"{self._name}.{attribute}"
        if attribute in _PARTS:
            return _Watched(value, self._requests, name, self._target)
        if not callable(value) or attribute in _LOCAL:
            return value
        if attribute in _FACTORIES:
            return lambda *values, **named: _Watched(value(*values, **named), self._requests, name)
        if attribute in _CLIENT_FACTORIES:
            return lambda service, *more: _Watched(value(service, *more), self._requests, service, is_client=True)
        if attribute in _SESSIONS:
            return lambda *values, **named: self._session(name, value, values, named)

        def call(*values, **named):
            is_write = attribute in WRITES
            if self._is_client:
                is_write = not attribute.startswith(("get_", "list_", "describe_"))
            try:
                self._requests.send(name, self._target_of(values), is_write=is_write, by_botocore=self._is_client)
            except HsmctlError as error:
                if self._name != "AwsNetwork":
                    raise
                return NetworkFailure(action=name, why=str(error), denied=isinstance(error, Denied))
            return value(*values, **named)

        return call

    @contextmanager
    def _session(self, name: str, open_session, values, named):
        target = self._target_of(values)
        self._requests.send(name, target, is_write=False)
        with open_session(*values, **named) as session:
            yield _Watched(session, self._requests, name, target)

    def _target_of(self, values) -> str:
        """What tells apart requests that run at the same time."""
        if self._name == "AwsNetwork":
            return f"{values[0].kind} {values[0].select_by}"
        if self._name == "AwsMetrics":
            return values[-2]
        if self._name in ("consoles", "clients", "ServiceHosts", "bucket") and values:
            return values[0]
        if values and isinstance(values[0], Replica):
            return values[0].name
        return self._target


def _callers() -> tuple[str, ...]:
    """The functions of hsmctl that are running, innermost first."""
    frames = (frame for frame, _ in traceback.walk_stack(inspect.currentframe()))
    ours = (frame for frame in frames if frame.f_globals["__name__"].startswith("hsmctl."))
    return tuple(f"{Path(frame.f_code.co_filename).stem}.{frame.f_code.co_name}" for frame in ours)
