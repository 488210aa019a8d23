"""Builds the Grafana dashboard that `metrics dashboard` prints, from the metrics and the series of `recordings.py`.

The top row says whether all is well. Below it are the problems in words, a row for each cluster and for each HSM, and
graphs of what is running out. Variables select the data source, context, region and cluster.

Green always needs data. What is unknown is purple, and so is a panel whose query has no result.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from hsmctl.status.rules.recordings import (
    CLUSTER_LEVEL,
    EMPTIED_PLACE,
    HSM_LEVEL,
    PLACE,
    PODLESS_JOB,
    PROBLEM,
    SEEN_CONDITION,
    SILENT_CLUSTER,
    STALE_SECONDS,
    UNCHECKED,
)

type _Json = dict[str, Any]
type _Words = Mapping[int, tuple[str, str]]
"""The word and the colour for each value."""
_DATA_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
_REGIONS = 'context=~"$context",region=~"$region"'
"""The PromQL matchers for the contexts and regions that are chosen in the dashboard."""
_CLUSTERS = _REGIONS + ',cluster=~"$cluster"'
_UNKNOWN = "purple"
_LEVELS: _Words = {2: ("critical", "red"), 1: ("warning", "orange"), 3: ("unknown", _UNKNOWN), 0: ("ok", "green")}
_VERDICTS: _Words = {
    0: ("All is well", "green"),
    1: ("Warning", "orange"),
    2: ("Unknown", _UNKNOWN),
    3: ("Critical", "red"),
}
"""The values of the first panel. Unlike levels they are in order, so the highest is the worst."""
_HOUR = 3600

_CLUSTER_LEVELS = f"({CLUSTER_LEVEL}{{{_CLUSTERS}}} or hsmctl_cluster_level{{{_CLUSTERS}}})"
_SILENT = f"{SILENT_CLUSTER}{{{_CLUSTERS}}}"
_PROBLEMS = f"{PROBLEM}{{{_CLUSTERS}}}"
_PLACES_READ = (
    f"({EMPTIED_PLACE}{{{_REGIONS}}} == 1"
    f" or on {PLACE} (hsmctl_probe_success{{{_REGIONS}}} or hsmctl_place_read{{{_REGIONS}}}))"
)
"""A place whose clusters were deleted counts as read."""
_EXPORTERS_UP = (
    'min by (exporter) (up{job=~"hsmctl.*",exporter!=""}'
    ' or label_replace(up{job=~"hsmctl.*",exporter=""}, "exporter", "$1", "instance", "(.+)")'
    f' or label_replace({PODLESS_JOB}, "exporter", "$1", "job", "(.+)"))'
)
_DATA_AGE = "time() - min(hsmctl_collection_time_seconds)"
_UNSEEN = f"{_PLACES_READ} == 0 or {_EXPORTERS_UP} == 0 or {_DATA_AGE} > {STALE_SECONDS}"
_VERDICT = " or ".join(
    (
        f"3 * group({_CLUSTER_LEVELS} == 2)",
        f'2 * group({_CLUSTER_LEVELS} == 3 or {PROBLEM}{{{_CLUSTERS},level="unknown"}} or {_UNSEEN})',
        f"group({_CLUSTER_LEVELS} == 1 or {_PROBLEMS})",
        f"0 * group({_SILENT})",
        "vector(2)",
    )
)


@dataclass(frozen=True, slots=True)
class _Number:
    """A number in the top row, which takes its colour from `limit` up."""

    title: str
    query: str
    colour: str
    limit: int = 1
    unit: str = "none"


_NUMBERS = (
    *(
        _Number(f"Clusters {word}", f"sum({_CLUSTER_LEVELS} == bool {level})", colour)
        for level, (word, colour) in _LEVELS.items()
    ),
    _Number("Clusters not reporting", f"sum({_SILENT})", _UNKNOWN),
    _Number("Exporters down", f"sum({_EXPORTERS_UP} == bool 0) or 0 * group(hsmctl_place_read)", "red"),
    _Number("Not read", f"sum({_PLACES_READ} == bool 0)", _UNKNOWN),
    _Number("Oldest data", _DATA_AGE, "orange", STALE_SECONDS, "s"),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Graph:
    """A graph, with a line at each of its `thresholds`."""

    title: str
    query: str
    legend: str = "{{title}}"
    unit: str = "none"
    thresholds: Sequence[tuple[float | None, str]] = ((None, "text"),)
    """The value from which each colour applies; None for the lowest."""
    decimals: int | None = 0


def _titled(query: str) -> str:
    """Add the label `title` to a query's series: the cluster's name, or its id if it has none."""
    with_id = f'label_replace({query}, "title", "$1", "cluster", "(.+)")'
    return f'label_replace({with_id}, "title", "$1", "name", "(.+)")'


def _longest_since(title: str, metric: str, limit: int) -> _Graph:
    query = _titled(f"topk(10, time() - {metric}{{{_CLUSTERS}}})")
    return _Graph(title=title, query=query, unit="s", thresholds=((None, "green"), (limit, "red")), decimals=None)


_HEALTHY_HSMS = f"sum without (hsm, zone, state) (hsmctl_hsm_level{{{_CLUSTERS}}} == bool 0)"
_GRAPHS = (
    _Graph(
        title="Fewest healthy HSMs",
        query=_titled(f"bottomk(10, {_HEALTHY_HSMS})"),
        thresholds=((None, "red"), (2, "green")),
    ),
    _Graph(
        title="Most used limits",
        query=_titled(f"topk(10, hsmctl_limit_used_ratio{{{_CLUSTERS}}})"),
        legend="{{title}} {{limit}}",
        unit="percentunit",
        thresholds=((None, "green"), (0.8, "orange"), (0.95, "red")),
    ),
    _Graph(
        title="Keys that an HSM lacks, by count",
        query=_titled(
            f"topk(10, max without (hsm, zone) (hsmctl_hsm_token_keys{{{_CLUSTERS}}})"
            " - ignoring (hsm, zone) group_right hsmctl_hsm_token_keys)"
        ),
        legend="{{title}} {{hsm}}",
        thresholds=((None, "green"), (1, "orange")),
    ),
    _longest_since("Longest without sync check", "hsmctl_last_sync_check_time_seconds", _HOUR),
    _longest_since("Longest without listed keys", "hsmctl_last_key_check_time_seconds", _HOUR),
    _longest_since("Longest without backup", "hsmctl_newest_backup_time_seconds", 26 * _HOUR),
    _Graph(
        title="Requests to AWS",
        query="sum by (service) (rate(hsmctl_aws_requests_total[5m]))",
        legend="{{service}}",
        unit="reqps",
        decimals=None,
    ),
)


def dashboard() -> _Json:
    """Return the dashboard in Grafana's JSON model."""
    panels = (*_top_row(), _problem_table(), _cluster_table(), _hsm_table(), *_graphs(), _certificate_table())
    return {
        "uid": "hsmctl",
        "title": "CloudHSM",
        "description": "Needs the recording rules that hsmctl prints with its alert rules.",
        "tags": ["hsmctl"],
        "schemaVersion": 39,
        "refresh": "1m",
        "time": {"from": "now-6h", "to": "now"},
        "templating": {"list": [*_variables()]},
        "panels": [{"id": number, **panel} for number, panel in enumerate(panels, 1)],
    }


def _variables() -> Iterator[_Json]:
    yield {"name": "datasource", "type": "datasource", "query": "prometheus"}
    all_selected = {"multi": True, "includeAll": True, "allValue": ".*", "current": {"text": "All", "value": "$__all"}}
    series = {
        "context": "hsmctl_place_read",
        "region": "hsmctl_place_read",
        "cluster": f"hsmctl_cluster_level{{{_REGIONS}}}",
    }
    for name, metric in series.items():
        query = f"label_values({metric}, {name})"
        yield {
            "name": name,
            "type": "query",
            "datasource": _DATA_SOURCE,
            "query": query,
            "refresh": 2,
            "sort": 1,
            **all_selected,
        }


def _top_row() -> Iterator[_Json]:
    steps = [(value or None, colour) for value, (_, colour) in _VERDICTS.items()]
    defaults = {"thresholds": _thresholds(steps), "mappings": _mappings(_VERDICTS)}
    verdict = _panel("stat", "Is all well?", [{"expr": _VERDICT, "instant": True}], (0, 0, 8, 4), defaults)
    yield {**verdict, "options": {"colorMode": "background", "graphMode": "none"}}
    for position, number in enumerate(_NUMBERS):
        thresholds = _thresholds(((None, "text"), (number.limit, number.colour)))
        defaults = {"unit": number.unit, "noValue": "unknown", "thresholds": thresholds, "mappings": _mappings({})}
        yield _panel(
            "stat", number.title, [{"expr": number.query, "instant": True}], (8 + 2 * position, 0, 2, 4), defaults
        )


def _with_labels(query: str, **labels: str) -> str:
    for name, value in labels.items():
        query = f'label_replace({query}, "{name}", "{value}", "", "")'
    return query


def _problem_table() -> _Json:
    """Return the table of problems. It is never empty, but says that there are none, or that nothing is known."""
    unseen = f'label_replace({_PROBLEMS} unless hsmctl_problem_info, "what", "Not seen now: $1", "what", "(.*)")'
    down = f'label_replace({_EXPORTERS_UP} == 0, "what", "The exporter $1 does not answer", "exporter", "(.*)")'
    unchecked = f'{SEEN_CONDITION}{{{_CLUSTERS},cause="{UNCHECKED}"}}'
    rows = (
        f"hsmctl_problem_info{{{_CLUSTERS}}}",
        unseen,
        _with_labels(f"{_SILENT} == 1", level="unknown", what="There are no current metrics of this cluster"),
        _with_labels(
            f"{_PLACES_READ} == 0", level="unknown", what="AWS cannot be read, or lacks the cluster; see the log"
        ),
        _with_labels(down, level="unknown"),
        _with_labels(unchecked, level="unknown", what="No recent check has listed its keys; see the log"),
    )
    no_problems = _with_labels(f"({_VERDICT}) == 0", level="ok", what="No problems")
    no_metrics = _with_labels("vector(0)", level="unknown", what="No metrics of a cluster, or no recording rules")
    problems = f"max by (level, title, region, what, next) ({_titled(' or '.join(rows))})"
    query = f"{problems} or on () {no_problems} or on () {no_metrics}"
    columns = {"level": "Level", "title": "Cluster", "region": "Region", "what": "Problem", "next": "Next"}
    words = {word: {"text": word, "color": colour} for word, colour in _LEVELS.values()}
    wrapped = {"custom.cellOptions": {"type": "auto", "wrapText": True}, "custom.inspect": True}
    styles: dict[str, _Json] = {
        "Level": {**_coloured([{"type": "value", "options": words}]), "custom.width": 100},
        "Cluster": {"custom.width": 180},
        "Region": {"custom.width": 140},
        "Problem": wrapped,
        "Next": wrapped,
    }
    return _table("Problems", [query], (0, 4, 24, 8), columns, styles)


def _cluster_table() -> _Json:
    values = {
        "Level": _CLUSTER_LEVELS,
        "Healthy HSMs": _HEALTHY_HSMS,
        "Keys": f"hsmctl_hsm_token_keys{{{_CLUSTERS}}}",
        "Keys listed": f"time() - hsmctl_last_key_check_time_seconds{{{_CLUSTERS}}}",
        "Newest backup": f"time() - hsmctl_newest_backup_time_seconds{{{_CLUSTERS}}}",
    }
    columns = {"name": "Cluster", "cluster": "Id", "context": "Context", "region": "Region"}
    styles = {
        "Level": _coloured(_mappings(_LEVELS)),
        "Healthy HSMs": _coloured(_mappings({}), ((None, "red"), (1, "text"))),
        "Keys": _coloured(_mappings({})),
        "Keys listed": {**_coloured(_mappings({}), ((None, "text"), (_HOUR, "orange"))), "unit": "s"},
        "Newest backup": {**_coloured(_mappings({}), ((None, "text"), (26 * _HOUR, "red"))), "unit": "s"},
    }
    return _value_table("Clusters", (0, 12, 24, 7), columns, values, styles)


def _hsm_table() -> _Json:
    values = {
        "Health": f"({HSM_LEVEL}{{{_CLUSTERS}}} or hsmctl_hsm_level{{{_CLUSTERS}}})",
        "Keys": f"hsmctl_hsm_token_keys{{{_CLUSTERS}}}",
        "Users": f"hsmctl_hsm_users{{{_CLUSTERS}}}",
    }
    columns = {"name": "Cluster", "cluster": "Id", "hsm": "HSM", "zone": "AZ"}
    styles = {
        "Health": _coloured(_mappings(_LEVELS)),
        "Keys": _coloured(_mappings({})),
        "Users": _coloured(_mappings({})),
    }
    return _value_table("HSMs", (0, 19, 24, 8), columns, values, styles)


def _certificate_table() -> _Json:
    days = _titled(f"bottomk(10, (hsmctl_certificate_end_time_seconds{{{_CLUSTERS}}} - time()) / {24 * _HOUR})")
    styles = {"Days left": {**_coloured([], ((None, "red"), (0, "orange"), (30, "green"))), "decimals": 0}}
    columns = {"title": "Cluster", "about": "Certificate", "Value": "Days left"}
    return _table("Next certificates to expire", [days], (8, 43, 16, 8), columns, styles)


def _graphs() -> Iterator[_Json]:
    for position, graph in enumerate(_GRAPHS):
        box = 8 * (position % 3), 27 + 8 * (position // 3), 8, 8
        defaults = {
            "unit": graph.unit,
            "decimals": graph.decimals,
            "min": 0,
            "noValue": "unknown",
            "color": {"mode": "palette-classic"},
            "thresholds": _thresholds(graph.thresholds),
            "custom": {"thresholdsStyle": {"mode": "dashed"}, "axisSoftMax": graph.thresholds[-1][0]},
        }
        yield _panel("timeseries", graph.title, [{"expr": graph.query, "legendFormat": graph.legend}], box, defaults)


def _thresholds(steps: Sequence[tuple[float | None, str]]) -> _Json:
    return {"mode": "absolute", "steps": [{"color": colour, "value": value} for value, colour in steps]}


def _mappings(words: _Words) -> list[_Json]:
    """Return the value mappings for these words, and one that shows a missing value as unknown."""
    options = {str(value): {"text": word, "color": colour} for value, (word, colour) in words.items()}
    missing = {"match": "null+nan", "result": {"text": "unknown", "color": _UNKNOWN}}
    return [{"type": "value", "options": options}, {"type": "special", "options": missing}]


def _coloured(mappings: list[_Json], steps: Sequence[tuple[float | None, str]] = ((None, "text"),)) -> _Json:
    """Return the style of a column whose text takes its colour from mappings or thresholds."""
    return {"mappings": mappings, "thresholds": _thresholds(steps), "custom.cellOptions": {"type": "color-text"}}


def _value_table(
    title: str,
    box: tuple[int, int, int, int],
    label_columns: Mapping[str, str],
    values: Mapping[str, str],
    styles: Mapping[str, _Json],
) -> _Json:
    """Return a table with a row for each set of labels, and a column for each query in `values`, by its heading."""
    queries = [f"max by ({', '.join(label_columns)}) ({query})" for query in values.values()]
    value_columns = {f"Value #{_query_id(position)}": heading for position, heading in enumerate(values)}
    return _table(title, queries, box, {**label_columns, **value_columns}, styles)


def _table(
    title: str,
    queries: Sequence[str],
    box: tuple[int, int, int, int],
    columns: Mapping[str, str],
    styles: Mapping[str, _Json],
) -> _Json:
    """Return a table.

    Args:
        columns: The heading of each field that is shown, in order.
        styles: The properties of columns, by heading.
    """
    targets = [{"expr": query, "instant": True, "format": "table"} for query in queries]
    panel = _panel("table", title, targets, box, {"custom": {"filterable": True}})
    for heading, style in styles.items():
        properties = [{"id": name, "value": value} for name, value in style.items()]
        panel["fieldConfig"]["overrides"].append(
            {"matcher": {"id": "byName", "options": heading}, "properties": properties}
        )
    order = {name: position for position, name in enumerate(columns)}
    panel["transformations"] = [
        {"id": "merge", "options": {}},
        {"id": "filterFieldsByName", "options": {"include": {"names": [*columns]}}},
        {"id": "organize", "options": {"renameByName": columns, "indexByName": order}},
    ]
    return panel


def _query_id(position: int) -> str:
    return chr(ord("A") + position)


def _panel(kind: str, title: str, targets: Sequence[_Json], box: tuple[int, int, int, int], defaults: _Json) -> _Json:
    """Return one panel.

    Args:
        targets: The panel's queries.
        box: Its x, y, width and height in Grafana's grid.
        defaults: The default configuration of its fields, such as the unit.
    """
    return {
        "type": kind,
        "title": title,
        "datasource": _DATA_SOURCE,
        "gridPos": dict(zip("xywh", box, strict=True)),
        "targets": [{"refId": _query_id(position), **target} for position, target in enumerate(targets)],
        "fieldConfig": {"defaults": defaults, "overrides": []},
    }
