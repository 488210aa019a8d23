"""Spaces the requests of an exporter, because AWS limits them for each account, region and service."""

from __future__ import annotations

from collections import Counter, defaultdict
from threading import Lock
from typing import NamedTuple

from hsmctl.base.ports import Clock
from hsmctl.status.rules.metrics import MetricFamily


class RequestQuota(NamedTuple):
    """What AWS counts requests by."""

    account: str
    region: str
    service: str


class Pacing:
    """Lets `rate` requests a second pass for each quota; any thread may use it."""

    def __init__(self, clock: Clock, rate: float) -> None:
        self._clock = clock
        self._gap = 1 / rate
        self._lock = Lock()
        self._free_at: dict[RequestQuota, float] = {}
        self._sent: Counter[RequestQuota] = Counter()
        self._waited: dict[RequestQuota, float] = defaultdict(float)

    def wait(self, quota: RequestQuota) -> None:
        """Return when the next request may be sent. S3 allows thousands a second and is only counted."""
        with self._lock:
            now = self._clock.monotonic()
            pause = 0.0 if quota.service == "s3" else max(0.0, self._free_at.get(quota, now) - now)
            self._free_at[quota] = now + pause + self._gap
            self._sent[quota] += 1
            self._waited[quota] += pause
        self._clock.sleep(pause)

    def families(self) -> tuple[MetricFamily, ...]:
        """The requests so far, and how long they waited."""
        with self._lock:
            sent = tuple((quota._asdict(), number) for quota, number in self._sent.items())
            waited = tuple((quota._asdict(), seconds) for quota, seconds in self._waited.items())
        return (
            MetricFamily("hsmctl_aws_requests", "Requests to AWS for probes and discovery.", sent, counts=True),
            MetricFamily("hsmctl_aws_pacing_seconds", "Time that requests waited for --rate.", waited, counts=True),
        )
