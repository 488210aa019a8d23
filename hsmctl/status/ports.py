"""Publish metrics over HTTP for Prometheus, or as a file for the node exporter's textfile collector."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from hsmctl.status.probes import Probes
    from hsmctl.status.rules.metrics import MetricFamily
    from hsmctl.status.rules.timeline import CloudTrailEvent


class Exporter(Protocol):
    """Writes metrics in Prometheus's exposition format."""

    def serve(
        self, address: str, port: int, read: Callable[[], Sequence[MetricFamily]], probes: Probes | None = None
    ) -> AbstractContextManager[tuple[str, int]]:
        """Serve metrics until the context ends; each scrape gets what `read` returns. Yields the address and port.

        Raises:
            Conflict: the address is in use, or this machine does not have it.
        """
        ...

    def write(self, path: Path, families: Sequence[MetricFamily]) -> int:
        """Write a file that everyone can read, in one step; returns the number of series.

        Raises:
            UsageError: the file cannot be written.
        """
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class CloudTrailEvents:
    """The events that a source returned."""

    events: Sequence[CloudTrailEvent]
    cut: bool = False
    """Whether there were more events than the limit, so that the oldest are missing."""


class CloudTrail(Protocol):
    """CloudTrail's event history of a region, which goes back 90 days."""

    def of_service(self, since: datetime, until: datetime) -> CloudTrailEvents:
        """The events of CloudHSM itself.

        Raises:
            Denied: IAM does not allow cloudtrail:LookupEvents.
            Unreachable: CloudTrail did not answer.
        """
        ...

    def of_kms(self, since: datetime, until: datetime) -> CloudTrailEvents:
        """The events of KMS."""
        ...

    def of_resource(self, name: str, since: datetime, until: datetime) -> CloudTrailEvents:
        """The events that name a resource, such as an interface or a security group.

        Raises:
            Denied: as for `of_service`.
            Unreachable: as for `of_service`.
        """
        ...
