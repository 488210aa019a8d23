"""Reads the network configuration from EC2 and Direct Connect, without any secrets.

The snapshot collector passes a `NetworkQuery` and gets AWS's rows, or a `NetworkFailure` instead of an exception. Only
the fields that `aws_operations.py` names are kept, and they are not interpreted.
"""

import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any

from hsmctl.aws.control_plane import next_page_token, pages
from hsmctl.aws.errors import IamDenial, aws_errors
from hsmctl.aws.managed_resources import with_managed_resources
from hsmctl.base.errors import HsmctlError, Unreachable, UsageError
from hsmctl.connection import Connection, Service
from hsmctl.net.io.account_sessions import AccountSessions
from hsmctl.net.io.aws_operations import OPERATIONS, AwsOperation, Request
from hsmctl.net.rules.aws_query import JsonObject, NetworkAnswer, NetworkFailure, NetworkKind, NetworkQuery, SelectBy
from hsmctl.net.rules.endpoint import is_cni_description, is_kms_description
from hsmctl.net.rules.interface_roles import SERVICE_MARK, is_of_service, service_description
from hsmctl.net.rules.json_row import Row, row_of

if TYPE_CHECKING:
    from botocore.client import BaseClient

_NOT_OFFERED = ("InvalidAction", "UnsupportedOperation")
"""EC2's error codes for a feature that a region does not have."""
_INSTANCE_FIELDS = frozenset({"InstanceId", "Tags", "Key", "Value", "State", "Name", "Platform"})


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceDetails:
    """Holds what EC2 says about an instance besides its network; the texts are empty if that is not known."""

    name: str = ""
    state: str = ""
    is_windows: bool = False

    @property
    def login_obstacle(self) -> str:
        """Why hsmctl cannot run commands there: "Windows" or the instance's state; else empty."""
        if self.is_windows:
            return "Windows"
        return "" if self.state in ("running", "pending") else self.state


class AwsNetwork(Service):
    """Runs queries against EC2 and Direct Connect. It is safe to use from several threads."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self._lock = threading.Lock()
        self._calls = 0

    @property
    def calls(self) -> int:
        """Return the number of requests sent so far. Every page counts; retries by botocore do not."""
        return self._calls

    def read(self, query: NetworkQuery) -> NetworkAnswer | NetworkFailure:
        """Return all pages of the answer, or the reason why there is none; unknown ids are left out."""
        return self._read(query, OPERATIONS[query.kind])

    def instances(self, region: str, instance_ids: Sequence[str]) -> dict[str, InstanceDetails] | NetworkFailure:
        """Return the name, state and platform of instances by id.

        `read` cannot supply the name: it drops all tags, because snapshots are shared with other people.
        """
        kind = NetworkKind.INSTANCES
        query = NetworkQuery(kind=kind, region=region, select_by=SelectBy.BY_ID, values=tuple(instance_ids))
        answer = self._read(query, replace(OPERATIONS[kind], kept=_INSTANCE_FIELDS))
        if isinstance(answer, NetworkFailure):
            return answer
        details = {}
        for row in answer.rows:
            instance = row_of(row, kind)
            tags = {tag.text("Key"): tag.text("Value") for tag in instance.rows("Tags")}
            details[instance.need("InstanceId")] = InstanceDetails(
                name=tags.get("Name", ""),
                state=instance.row("State").text("Name"),
                is_windows=instance.text("Platform").lower() == "windows",
            )
        return details

    def _read(self, query: NetworkQuery, operation: AwsOperation) -> NetworkAnswer | NetworkFailure:
        """Send the requests of a query, and return the rows of all of them, or the first failure."""
        try:
            client = self.use(AccountSessions).session(query.account).client(operation.service, query.region)
            requests = operation.ask[query.select_by](query.values)
            rows = tuple(row for request in requests for row in self._rows(client, operation, request))
        except HsmctlError as error:
            why = str(error).partition(" Encoded authorization failure message")[0]
            if query.kind is NetworkKind.CLIENT_VPNS and any(code in why for code in _NOT_OFFERED):
                return NetworkAnswer(rows=(), fetched_at=self.clock.now())
            return NetworkFailure(action=operation.action, why=why, denied=isinstance(error, IamDenial))
        return NetworkAnswer(rows=rows, fetched_at=self.clock.now())

    def _rows(self, client: BaseClient, operation: AwsOperation, request: Request) -> Iterator[JsonObject]:
        """Yield the rows of all pages.

        Raises:
            Unreachable: AWS returned only part of the rows.
        """
        token: Mapping[str, str] = {}
        for answer in pages(lambda **paging: self._call(client, operation, {**operation.fixed, **request, **paging})):
            yield from _kept_rows(answer, operation)
            next_token = next_page_token(answer)
            # Old versions of botocore return no token for SearchTransitGatewayRoutes, only a flag that there are more.
            if not next_token and not answer.get("AdditionalRoutesAvailable"):
                return
            if not next_token or next_token == token:
                raise Unreachable(
                    operation.action, "AWS returned only part of the answer", "update boto3, then try again"
                )
            token = next_token

    def _call(self, client: BaseClient, operation: AwsOperation, parameters: Request) -> Mapping[str, Any]:
        """Request one page.

        Raises Unreachable, Denied or Conflict if the request fails, depending on AWS's error.
        """
        from botocore import xform_name

        method = getattr(client, xform_name(operation.operation), None)
        if method is None:
            raise UsageError(operation.action, "the installed botocore does not support it", "update boto3")
        if operation.hides_managed:
            method = partial(with_managed_resources, method)
        with self._lock:
            self._calls += 1
        with aws_errors(operation.action):
            answer: Mapping[str, Any] = method(**parameters)
        return answer


def _kept_rows(answer: Mapping[str, Any], operation: AwsOperation) -> Iterator[JsonObject]:
    """Yield the rows of one page, reduced to the fields that `operation.kept` names, at any depth.

    `operation.rows` has the keys of the nested lists that lead to the rows, outermost first, such as `Reservations` and
    then `Instances`.
    """
    rows: list[Mapping[str, Any]] = [answer]
    for key in operation.rows:
        rows = [row for parent in rows for row in parent.get(key) or ()]
    for row in rows:
        kept_row = _kept_fields(row, operation.kept)
        if operation.operation == "DescribeNetworkInterfaces":
            kept_row |= _signs_of_use(row_of({"Description": "", **row}, operation.operation))
        if operation.operation == "DescribeClientVpnRoutes":
            kept_row.setdefault("RouteAction", "include")
        yield kept_row


def _signs_of_use(interface: Row) -> dict[str, object]:
    """Return what tells an interface's role. A description can hold secrets, so only AWS's own words are kept."""
    signs: dict[str, object] = {SERVICE_MARK: True} if is_of_service(interface) else {}
    description = interface.text("Description")
    if is_cni_description(description) or (signs and is_kms_description(description)):
        signs["Description"] = description
    elif words := service_description(interface):
        signs["Description"] = words
    return signs


def _kept_fields(row: Mapping[str, object], names: frozenset[str]) -> dict[str, object]:
    return {key: _kept_value(value, names) for key, value in row.items() if key in names}


def _kept_value(value: object, names: frozenset[str]) -> object:
    """Return the value as JSON, without fields that are not in `names`."""
    if isinstance(value, Mapping):
        return _kept_fields(value, names)
    if isinstance(value, list):
        return [_kept_value(inner, names) for inner in value]
    if isinstance(value, datetime):
        return value.isoformat()
    return value
