"""Writes the result of a check in Prometheus's text format (`-o prometheus`), for a textfile collector."""

from collections.abc import Iterator, Mapping
from datetime import datetime

from prometheus_client import Metric, generate_latest

from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import printable
from hsmctl.cli.view import AnswerOrigin, MonitoringResult

_LEVELS = "0 ok, 1 warning, 2 critical, 3 unknown"
_BEST_FIRST = (NagiosState.OK, NagiosState.WARNING, NagiosState.UNKNOWN, NagiosState.CRITICAL)


def exposition(name: str, check: MonitoringResult, origin: AnswerOrigin, now: datetime) -> str:
    """Return the metrics of a check: its level, its figures, each case's level and durations, and the time.

    A case's `seconds` has its measured durations by name; each name becomes a metric.

    Args:
        name: The name of the check, such as `sync.check`.
        origin: The environment (AWS or hsmctl's emulation), account and region that were checked; they become labels.
    """
    prefix = f"hsmctl_{name.replace('.', '_')}"
    origin_labels = {"environment": origin.environment, "account": origin.account or "", "region": origin.region or ""}
    common_labels = {label: value for label, value in origin_labels.items() if value}
    gauges = _Gauges()
    gauges.set(f"{prefix}_level", f"State of the check: {_LEVELS}.", common_labels, check.level)
    for figure, value in check.figures.items():
        gauges.set(f"{prefix}_{figure}", f"Number of {figure.replace('_', ' ')}.", common_labels, value)
    # Of two cases with the same labels, the worse one counts.
    for case in sorted(check.cases, key=lambda case: _BEST_FIRST.index(case.level)):
        labels = {**common_labels, **case.labels}
        gauges.set(f"{prefix}_case_level", f"State of each case: {_LEVELS}.", labels, case.level)
    for case in check.cases:
        labels = {**common_labels, **case.labels}
        for measure, seconds in case.seconds.items():
            gauges.set(f"{prefix}_{measure}_seconds", f"Seconds of {measure.replace('_', ' ')}.", labels, seconds)
    gauges.set(f"{prefix}_time_seconds", "Time of the check, in Unix time.", {}, now.timestamp())
    return generate_latest(gauges).decode().removesuffix("\n")


class _Gauges:
    """Gauges whose series need not have the same labels, which the library's own do."""

    def __init__(self) -> None:
        self._series: dict[tuple[str, str], dict[tuple[tuple[str, str], ...], float]] = {}

    def set(self, name: str, help_text: str, labels: Mapping[str, str], value: float) -> None:
        """Set the value of a series."""
        self._series.setdefault((name, help_text), {})[tuple(labels.items())] = value

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics, for the library."""
        for (name, help_text), series in self._series.items():
            metric = Metric(name, help_text, "gauge")
            for labels, value in series.items():
                metric.add_sample(name, {label: _printable_lines(text) for label, text in labels}, value)
            yield metric


def _printable_lines(text: str) -> str:
    """The format has an escape for a newline, but none for other control characters, so those become text."""
    return "\n".join(printable(line.expandtabs()) for line in text.split("\n"))
