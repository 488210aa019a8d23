"""Writes the result of a check in Prometheus's text format (`-o prometheus`), for a textfile collector.

The format is described at prometheus.io under "Exposition formats". The official library is not used, because the
format is simple and a single run needs no registry.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import datetime

from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import printable
from hsmctl.cli.view import AnswerOrigin, MonitoringResult

_LEVELS = "0 ok, 1 warning, 2 critical, 3 unknown"
_BEST_FIRST = (NagiosState.OK, NagiosState.WARNING, NagiosState.UNKNOWN, NagiosState.CRITICAL)

_Samples = Mapping[tuple[tuple[str, str], ...], float]
"""The values of one metric by their escaped labels, so that each series occurs once."""


def exposition(name: str, check: MonitoringResult, origin: AnswerOrigin, now: datetime) -> Iterator[str]:
    """Yield the metrics of a check: its level, its figures, each case's level and durations, and the time.

    A case's `seconds` has its measured durations by name; each name becomes a metric.

    Args:
        name: The name of the check, such as `sync.check`.
        origin: The environment (AWS or hsmctl's emulation), account and region that were checked; they become labels.
    """
    prefix = f"hsmctl_{name.replace('.', '_')}"
    origin_labels = {"environment": origin.environment, "account": origin.account or "", "region": origin.region or ""}
    common_labels = {label: value for label, value in origin_labels.items() if value}
    yield from _metric_lines(
        f"{prefix}_level", f"State of the check: {_LEVELS}.", {_label_pairs(common_labels): check.level}
    )
    for figure, value in check.figures.items():
        yield from _metric_lines(
            f"{prefix}_{figure}", f"Number of {figure.replace('_', ' ')}.", {_label_pairs(common_labels): value}
        )
    yield from _metric_lines(
        f"{prefix}_case_level", f"State of each case: {_LEVELS}.", _case_levels(check, common_labels)
    )
    for measure in dict.fromkeys(measure for case in check.cases for measure in case.seconds):
        durations = {
            _label_pairs({**common_labels, **case.labels}): case.seconds[measure]
            for case in check.cases
            if measure in case.seconds
        }
        yield from _metric_lines(f"{prefix}_{measure}_seconds", f"Seconds of {measure.replace('_', ' ')}.", durations)
    yield from _metric_lines(f"{prefix}_time_seconds", "Time of the check, in Unix time.", {(): now.timestamp()})


def _case_levels(check: MonitoringResult, common_labels: Mapping[str, str]) -> _Samples:
    """Return the level of each case; of two cases with the same labels, the worse one counts."""
    levels: dict[tuple[tuple[str, str], ...], float] = {}
    for case in sorted(check.cases, key=lambda case: _BEST_FIRST.index(case.level)):
        levels[_label_pairs({**common_labels, **case.labels})] = case.level
    return levels


def _metric_lines(name: str, help_text: str, samples: _Samples) -> Iterator[str]:
    """Yield the HELP and TYPE lines of a gauge and its samples; nothing if it has no samples."""
    if samples:
        yield f"# HELP {name} {help_text}"
        yield f"# TYPE {name} gauge"
    for labels, value in samples.items():
        pairs = ",".join(f'{label}="{text}"' for label, text in labels)
        if pairs:
            yield f"{name}{{{pairs}}} {value:.15g}"
        else:
            yield f"{name} {value:.15g}"


def _label_pairs(labels: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    return tuple((label, _escape_label_value(text)) for label, text in labels.items())


def _escape_label_value(text: str) -> str:
    """Escape a label's value. The format has only three escapes, so other control characters become text."""
    lines = (printable(line.expandtabs()) for line in text.split("\n"))
    return r"\n".join(line.replace("\\", r"\\").replace('"', r"\"") for line in lines)
