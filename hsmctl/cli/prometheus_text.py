"""A check in the text format of Prometheus (prometheus.io, "Exposition formats"), as a textfile collector reads it.

Written without the official library: the format is simple, and a single run needs no registry.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import datetime

from hsmctl.base.text_format import printable
from hsmctl.cli.view import Check, Level, Origin

_LEVELS = "0 ok, 1 warning, 2 critical, 3 unknown"
_BEST_FIRST = (Level.OK, Level.WARNING, Level.UNKNOWN, Level.CRITICAL)

_Samples = Mapping[tuple[tuple[str, str], ...], float]
"""Escaped labels to value; each series occurs once."""


def exposition(name: str, check: Check, origin: Origin, now: datetime) -> Iterator[str]:
    """The lines of the check `noun.verb`: its level, its figures, each case, and the time of the check."""
    prefix = f"hsmctl_{name.replace('.', '_')}"
    origin_labels = {"environment": origin.environment, "account": origin.account or "", "region": origin.region or ""}
    common_labels = {label: value for label, value in origin_labels.items() if value}
    yield from _family(f"{prefix}_level", f"State of the check: {_LEVELS}.", {_key(common_labels): check.level})
    for figure, value in check.figures.items():
        yield from _family(f"{prefix}_{figure}", f"Number of {figure.replace('_', ' ')}.", {_key(common_labels): value})
    yield from _family(f"{prefix}_case_level", f"State of each case: {_LEVELS}.", _levels(check, common_labels))
    for measure in dict.fromkeys(measure for case in check.cases for measure in case.seconds):
        measured = {
            _key({**common_labels, **case.labels}): case.seconds[measure]
            for case in check.cases
            if measure in case.seconds
        }
        yield from _family(f"{prefix}_{measure}_seconds", f"Seconds of {measure.replace('_', ' ')}.", measured)
    yield from _family(f"{prefix}_time_seconds", "Time of the check, in Unix time.", {(): now.timestamp()})


def _levels(check: Check, common_labels: Mapping[str, str]) -> _Samples:
    """The level of each case; of two cases with the same labels, the worse one."""
    levels: dict[tuple[tuple[str, str], ...], float] = {}
    for case in sorted(check.cases, key=lambda case: _BEST_FIRST.index(case.level)):
        levels[_key({**common_labels, **case.labels})] = case.level
    return levels


def _family(name: str, says: str, samples: _Samples) -> Iterator[str]:
    if samples:
        yield f"# HELP {name} {says}"
        yield f"# TYPE {name} gauge"
    for labels, value in samples.items():
        pairs = ",".join(f'{label}="{text}"' for label, text in labels)
        if pairs:
            yield f"{name}{{{pairs}}} {value:.15g}"
        else:
            yield f"{name} {value:.15g}"


def _key(labels: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    return tuple((label, _escaped(text)) for label, text in labels.items())


def _escaped(text: str) -> str:
    """A label's value. The format has only three escapes, so other control characters are first written as text."""
    lines = (printable(line.expandtabs()) for line in text.split("\n"))
    return r"\n".join(line.replace("\\", r"\\").replace('"', r"\"") for line in lines)
