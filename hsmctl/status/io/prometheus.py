"""Metrics in Prometheus exposition format; only this module imports prometheus-client."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.output_files import STANDARD_OUTPUT, FileKind, write_output
from hsmctl.base.text_file import LARGEST_DOCUMENT, read_text
from hsmctl.status.probes import WAITING, Probes
from hsmctl.status.rules.metrics import MetricFamily, apart_from

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry, Metric


METRICS_FILE = FileKind(earlier=rb"(#[^\n]*\n)*(# HELP )?hsmctl_", mode=0o644, failure=UsageError)
"""The file for the node exporter, which runs as another user."""


@contextmanager
def serving(
    address: str, port: int, read: Callable[[], Sequence[MetricFamily]], probes: Probes | None = None
) -> Iterator[tuple[str, int]]:
    """Serve metrics until the context ends; each scrape gets what `read` returns. Yields the address and port.

    Raises:
        Conflict: the address is in use, or this machine does not have it.
    """
    from prometheus_client import make_wsgi_app

    from hsmctl.status.io.metrics_server import ProbePages, metrics_server

    application = make_wsgi_app(_registry(read))
    if probes:
        application = ProbePages(probes, _exposition, application)
    try:
        server = metrics_server(address, port, application)
    except OSError as error:
        why = error.strerror or str(error)
        raise Conflict(f"{address}:{port}", why, "--listen 127.0.0.1:9555, or another port") from error
    if probes:
        server.connections += WAITING
    with server.running():
        yield str(server.server_address[0]), server.server_port


def write_file(path: Path, families: Sequence[MetricFamily]) -> int:
    """Write a file that everyone can read, in one step; returns the number of series.

    The node exporter serves a series only once, so those that other files in the folder could have get a label.

    Raises:
        UsageError: the file cannot be written.
    """
    if path != STANDARD_OUTPUT and (other_regions := list(_regions_beside(path))):
        families = apart_from(families, path.name, other_regions)
    write_output(path, METRICS_FILE, _exposition(families))
    return sum(len(family.samples) for family in families)


def _regions_beside(path: Path) -> Iterator[Mapping[str, str]]:
    """The labels of each region in the other metrics files of a folder."""
    from prometheus_client.parser import text_string_to_metric_families

    with suppress(OSError):
        for other in path.parent.glob("*.prom"):
            if other.name == path.name or not other.is_file():
                continue
            with suppress(OSError, UsageError, ValueError):  # the node exporter cannot read it either
                lines = re.findall(r"^hsmctl_place_read\{.*", read_text(other, LARGEST_DOCUMENT), re.MULTILINE)
                for family in text_string_to_metric_families("\n".join(lines)):
                    yield from (sample.labels for sample in family.samples)


class _Collector:
    """The collector that prometheus-client calls at each scrape."""

    def __init__(self, read: Callable[[], Sequence[MetricFamily]]) -> None:
        self._read = read

    def collect(self) -> Iterable[Metric]:
        """All metric families in the library's own type."""
        return map(_metric, self._read())

    def describe(self) -> Iterable[Metric]:
        """Nothing: the series are only known once they are read."""
        return ()


def _exposition(families: Sequence[MetricFamily]) -> bytes:
    from prometheus_client import generate_latest

    return generate_latest(_registry(lambda: families))


def _registry(read: Callable[[], Sequence[MetricFamily]]) -> CollectorRegistry:
    """A separate registry, without the library's metrics about this process."""
    from prometheus_client import CollectorRegistry

    registry = CollectorRegistry(auto_describe=False)
    registry.register(_Collector(read))
    return registry


def _metric(family: MetricFamily) -> Metric:
    from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

    kind = CounterMetricFamily if family.counts else GaugeMetricFamily
    names = list(dict.fromkeys(name for labels, _ in family.samples for name in labels))
    metric: Metric = kind(family.name, family.says, labels=names)
    for labels, value in family.samples:
        metric.add_metric([_encodable(labels.get(name, "")) for name in names], value)  # type: ignore[attr-defined]
    return metric


def _encodable(text: str) -> str:
    """The text without the surrogates that stand for bytes of another encoding; the format is UTF-8."""
    return text.encode(errors="backslashreplace").decode()
