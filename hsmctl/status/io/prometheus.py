"""Serves metrics over HTTP, or writes them to a file, in Prometheus's exposition format.

`metrics serve` and `metrics write` pass in the `MetricFamily` values that `rules/metrics.py` computes. Only this module
imports prometheus-client, and only inside its functions, so that other commands start without it.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.output_files import STANDARD_OUTPUT, FileKind, write_output
from hsmctl.base.redaction import redacted
from hsmctl.base.text_file import LARGEST_DOCUMENT, read_text
from hsmctl.status.probes import WAITING, Probes
from hsmctl.status.rules.metrics import MetricFamily, add_file_label

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry, Metric


METRICS_FILE = FileKind(earlier=rb"(#[^\n]*\n)*(# HELP )?hsmctl_", mode=0o644, failure=UsageError)
"""The kind of file for the node exporter, which runs as another user. Only a file of metrics is replaced."""


@contextmanager
def serve_in_background(
    address: str, port: int, read: Callable[[], Sequence[MetricFamily]], probes: Probes | None = None
) -> Iterator[tuple[str, int]]:
    """Serve metrics until the context ends; each scrape gets what `read` returns. Yields the address and port.

    Raises Conflict if the address is in use, or this machine does not have it.

    Args:
        probes: If given, the server also answers `/probe` with the metrics of one cluster or region, `/targets` for
            service discovery, and `/runbook`. Up to `WAITING` such requests can wait for data, so the server allows
            that many further connections.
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
    """Write metrics atomically to a file that everyone can read, and return the number of series.

    The node exporter merges all `.prom` files of a folder, and serves a series only once. So if other files of hsmctl
    are there, the series that they could have too get the label `file`.

    Raises UsageError if the file cannot be written.
    """
    if path != STANDARD_OUTPUT and (other_regions := list(_regions_in_other_files(path))):
        families = add_file_label(families, path.name, other_regions)
    write_output(path, METRICS_FILE, _exposition(families))
    return sum(len(family.samples) for family in families)


def _regions_in_other_files(path: Path) -> Iterator[Mapping[str, str]]:
    """Yield the labels of each region in hsmctl's other metrics files in the same folder.

    They are taken from the metric `hsmctl_place_read`, which has a series for each region of a file.
    """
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
        """Return all metric families, converted to the library's type."""
        return map(_to_library_metric, self._read())

    def describe(self) -> Iterable[Metric]:
        """Return nothing, because the series are known only once they are read."""
        return ()


def _exposition(families: Sequence[MetricFamily]) -> bytes:
    from prometheus_client import generate_latest

    return generate_latest(_registry(lambda: families))


def _registry(read: Callable[[], Sequence[MetricFamily]]) -> CollectorRegistry:
    """Return a registry for these metrics alone, without the library's metrics about this process."""
    from prometheus_client import CollectorRegistry

    registry = CollectorRegistry(auto_describe=False)
    registry.register(_Collector(read))
    return registry


def _to_library_metric(family: MetricFamily) -> Metric:
    """Convert a family to a counter if `counts` is true, or else to a gauge. A label that a series lacks is empty."""
    from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

    kind = CounterMetricFamily if family.counts else GaugeMetricFamily
    names = list(dict.fromkeys(name for labels, _ in family.samples for name in labels))
    metric: Metric = kind(family.name, family.says, labels=names)
    for labels, value in family.samples:
        metric.add_metric([_label_text(name, labels.get(name, "")) for name in names], value)  # type: ignore[attr-defined]
    return metric


def _label_text(name: str, text: str) -> str:
    """Escape the surrogates that stand for bytes of another encoding, because the format is UTF-8.

    A problem's sentence can quote another program's error, so it is redacted like the log.
    """
    if name == "what":
        text = redacted(text)
    return text.encode(errors="backslashreplace").decode()
