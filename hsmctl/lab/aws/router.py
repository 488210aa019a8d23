"""Routes each request to the lab's emulated AWS to the code that answers it.

A service that the lab emulates itself comes first. Next is a "gap": a handler for a single operation that the library
moto lacks or gets wrong. moto gets the rest. A hook before each request applies the injected faults, and a hook after
it records the result for CloudTrail.
"""

import threading
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Protocol

from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse, AwsService, not_implemented

type Gap = Callable[[AwsRequest], AwsResponse]
"""Answers one operation that moto lacks or answers wrongly; raises AwsError to refuse."""

type Before = Callable[[str, str, str], None]
"""Called with service, operation and region before each request; may raise AwsError instead of an answer."""


class Rest(AwsService, Protocol):
    """The fallback service (moto), which answers all requests that the lab does not answer itself."""

    def issued(self, access_key_id: str) -> bool:
        """Return whether this service created the access key."""
        ...


type After = Callable[[AwsRequest, AwsResponse | AwsError], None]
"""Called with each request and its answer or error."""


def accept_all(service: str, operation: str, region: str) -> None:
    """Accept every request."""


def record_nothing(call: AwsRequest, outcome: AwsResponse | AwsError) -> None:
    """Record nothing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Router:
    """Routes the requests of one endpoint."""

    services: Mapping[str, AwsService] = field(default_factory=dict)
    """The lab's own services, by signing name."""
    gaps: Mapping[tuple[str, str], Gap] = field(default_factory=dict)
    """Handlers for single operations, by signing name and operation."""
    rest: Rest | None = None
    """The fallback service. Without one, other requests are refused as not emulated."""
    before: Before = accept_all
    after: After = record_nothing
    asked: Counter[str] = field(default_factory=Counter)
    """The number of requests received so far, by `signing name:operation`."""
    _counting: threading.Lock = field(default_factory=threading.Lock, repr=False)

    def issued(self, call: AwsRequest) -> bool:
        """Return whether the access key of a request was created in the emulated IAM or STS."""
        return self.rest is not None and self.rest.issued(call.access_key_id)

    def answer(self, call: AwsRequest) -> AwsResponse:
        """Answer a request.

        Raises:
            AwsError: it is refused, or not emulated.
        """
        with self._counting:
            self.asked[f"{call.service}:{call.operation}"] += 1
        try:
            answer = self._dispatch(call)
        except AwsError as error:
            self.after(call, error)
            raise
        self.after(call, answer)
        return answer

    def _dispatch(self, call: AwsRequest) -> AwsResponse:
        self.before(call.service, call.operation, call.region)
        if service := self.services.get(call.service):
            return service.answer(call)
        if gap := self.gaps.get((call.service, call.operation)):
            return gap(call)
        if self.rest is None:
            raise not_implemented(f"The service {call.service}")
        return self.rest.answer(call)
