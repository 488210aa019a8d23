"""Replays scrapes through the printed rules in promtool, and returns what queries and alerts then say.

promtool only compares with expectations. So it is told to expect nothing, and its complaints have the results.
"""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from support.command_run import hsmctl
from support.judges import metric_families, rule_mismatches
from support.world import NOW, World

DEAD = "dead"
"""In place of a scrape: the exporter does not answer."""
REMOVED = "removed"
"""In place of a scrape: Prometheus has no such target."""
_QUOTED = r'"(?:[^"\\]|\\.)*"'
_LABELS = rf"\{{((?:\w+={_QUOTED}(?:, )?)*)\}}"


class Sample(NamedTuple):
    labels: Mapping[str, str]
    value: float


@dataclass
class Results:
    samples: dict[tuple[str, int], list[Sample]] = field(default_factory=lambda: defaultdict(list))
    """By query and minute."""
    pages: dict[tuple[str, int], list[Mapping[str, str]]] = field(default_factory=lambda: defaultdict(list))
    """The labels and annotations of what fires, by the alert's name and minute."""


def target(scrapes: Sequence[str], step: int = 1, **labels: str) -> dict[str, str]:
    """The series that Prometheus stores for one scrape in each step of minutes, with `up` and `honor_labels`.

    promtool's time begins in 1970, so each time in a scrape is moved to keep its age.
    """
    values: dict[str, dict[int, float]] = defaultdict(dict)
    parsed = {scrape: _samples(scrape) for scrape in {*scrapes} - {DEAD, REMOVED}}
    for position, scrape in enumerate(scrapes):
        if scrape != REMOVED:
            values[_series("up", labels)][position] = float(scrape != DEAD)
        for sample in parsed.get(scrape, ()):
            shift = 60 * step * position - NOW.timestamp() if sample.name.endswith("_time_seconds") else 0
            values[_series(sample.name, {**labels, **sample.labels})][position] = sample.value + shift
    return {
        name: " ".join(_value_at(row, position) for position in range(len(scrapes))) for name, row in values.items()
    }


def _samples(scrape: str) -> list:
    return [sample for family in metric_families(scrape) for sample in family.samples]


def _series(name: str, labels: Mapping[str, str]) -> str:
    pairs = (f"{label}={json.dumps(value, ensure_ascii=False)}" for label, value in sorted(labels.items()) if value)
    return f"{name}{{{','.join(pairs)}}}"


def _value_at(row: Mapping[int, float], position: int) -> str:
    if position in row:
        return f"{row[position]:.3f}"
    return "stale" if position - 1 in row else "_"


def scrape_before_rule(position: int, rules: str) -> str:
    """Move the rules before this position to the end, so that the others see each scrape first."""
    head, *entries = re.split(r"(?m)^(?=      - (?:record|alert): )", rules)
    return "".join((head, *entries[position:], *entries[:position]))


def in_fresh_prometheus(rules: str) -> str:
    """Hide `ALERTS` from the first three evaluations. Prometheus writes it only from the third, unlike promtool."""
    return re.sub(r"ALERTS\{[^}]*\}", r"(\g<0> and on () vector(time()) > 120)", rules)


def replay(
    folder: Path,
    series: Mapping[str, str],
    queries: Iterable[tuple[str, int]] = (),
    alerts: Iterable[tuple[str, int]] = (),
    step: int = 1,
    *,
    edit_rules: Callable[[str], str] = str,
) -> Results:
    """Evaluate the rules in each step of minutes, and these queries and alerts at their minutes."""
    rules = edit_rules(hsmctl(World(), "metrics", "rules").out)
    (folder / "rules.yml").write_text(rules)
    queries = list(queries)
    test = {
        "interval": f"{step}m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [{"expr": query, "eval_time": f"{minute}m"} for query, minute in queries],
        "alert_rule_test": [{"alertname": name, "eval_time": f"{minute}m"} for name, minute in alerts],
    }
    document = {"rule_files": ["rules.yml"], "evaluation_interval": f"{step}m", "tests": [test]}
    (folder / "test.yml").write_text(json.dumps(document, ensure_ascii=False))
    output = rule_mismatches(folder / "test.yml")
    results = Results()
    for query, time, got in re.findall(rf"expr: ({_QUOTED}), time: (\w+),\s+exp: nil\s+got: (.*)", output):
        samples = [Sample(_labels(labels), float(value)) for labels, value in re.findall(rf"{_LABELS} ([^\s,]+)", got)]
        results.samples[json.loads(query), _minutes(time)] = samples
    for name, time, got in re.findall(r"(?s)alertname: (\w+), time: (\w+),\s+exp:\[\],\s+got:\[(.*?)\n\s+\]", output):
        for labels, notes in re.findall(rf"Labels:{_LABELS}\s+Annotations:{_LABELS}", got):
            results.pages[name, _minutes(time)].append({**_labels(labels), **_labels(notes)})
    return results


def _labels(text: str) -> dict[str, str]:
    return {name: json.loads(value) for name, value in re.findall(rf"(\w+)=({_QUOTED})", text)}


def _minutes(duration: str) -> int:
    units = {"d": 24 * 60, "h": 60, "m": 1, "s": 0}
    return sum(int(number) * units[unit] for number, unit in re.findall(r"(\d+)(\w)", duration))
