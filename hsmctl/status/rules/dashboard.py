"""Builds the Grafana dashboard that `metrics dashboard` prints, from the metrics that `metrics.py` defines.

The top row counts the clusters by severity. Below it is a table of problems, then graphs of what is running out
(limits, certificates, time since the last check), and last the exporters' requests. Variables select the data source,
context, region and cluster.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

_Json = dict[str, Any]
_DATA_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
_REGION_SELECTOR = '{context=~"$context",region=~"$region"}'
"""The PromQL selector for the contexts and regions that are chosen in the dashboard."""
_CLUSTER_SELECTOR = '{context=~"$context",region=~"$region",cluster=~"$cluster"}'
"""The PromQL selector for the clusters that are chosen in the dashboard."""
_LEVELS = {2: ("critical", "red"), 1: ("warning", "orange"), 3: ("unknown", "purple"), 0: ("ok", "green")}
_GRAPHS = (
    (
        "Fewest active HSMs",
        f'bottomk(10, hsmctl_cluster_hsms{_CLUSTER_SELECTOR[:-1]},state="active"}})',
        "{{cluster}}",
        "none",
    ),
    (
        "Most used limits",
        f"topk(10, hsmctl_limit_used_ratio{_CLUSTER_SELECTOR})",
        "{{cluster}} {{limit}}",
        "percentunit",
    ),
    ("Keys on each HSM", f"hsmctl_hsm_token_keys{_CLUSTER_SELECTOR}", "{{cluster}} {{hsm}}", "none"),
    (
        "Longest without sync check",
        f"topk(10, time() - hsmctl_last_sync_check_time_seconds{_CLUSTER_SELECTOR})",
        "{{cluster}}",
        "s",
    ),
    (
        "Longest without listed keys",
        f"topk(10, time() - hsmctl_last_key_check_time_seconds{_CLUSTER_SELECTOR})",
        "{{cluster}}",
        "s",
    ),
    (
        "Longest without backup",
        f"topk(10, time() - hsmctl_newest_backup_time_seconds{_CLUSTER_SELECTOR})",
        "{{cluster}}",
        "s",
    ),
    (
        "Next certificates to expire",
        f"bottomk(10, hsmctl_certificate_expiry_time_seconds{_CLUSTER_SELECTOR} - time())",
        "{{cluster}}",
        "s",
    ),
    ("Requests to AWS", "sum by (service) (rate(hsmctl_aws_requests_total[5m]))", "{{service}}", "reqps"),
)
"""The title, query, legend and unit of each graph."""


def dashboard() -> _Json:
    """Return the dashboard in Grafana's JSON model."""
    panels = (*_stat_panels(), _problems_panel(), *_graph_panels())
    return {
        "uid": "hsmctl",
        "title": "CloudHSM",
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
        "cluster": f"hsmctl_cluster_level{_REGION_SELECTOR}",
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


def _stat_panels() -> Iterator[_Json]:
    """Yield the panels of the top row. Without data a number stays empty, because 0 would look like good news."""
    numbers = [
        *(
            (f"Clusters {word}", f"sum(hsmctl_cluster_level{_CLUSTER_SELECTOR} == bool {level})", colour, 1, "none")
            for level, (word, colour) in _LEVELS.items()
        ),
        (
            "Not read",
            f"sum((hsmctl_probe_success{_REGION_SELECTOR} or hsmctl_place_read{_REGION_SELECTOR}) == bool 0)",
            "purple",
            1,
            "none",
        ),
        ("Oldest data", "time() - min(hsmctl_collection_time_seconds)", "orange", 900, "s"),
    ]
    for position, (title, query, colour, limit, unit) in enumerate(numbers):
        steps = [{"color": "text", "value": None}, {"color": colour, "value": limit}]
        defaults = {"unit": unit, "thresholds": {"mode": "absolute", "steps": steps}}
        yield _panel("stat", title, {"expr": query, "instant": True}, (4 * position, 0, 4, 4), defaults)


def _problems_panel() -> _Json:
    query = f"max by (context, region, cluster, name, topic, about) (hsmctl_finding_level{_CLUSTER_SELECTOR} > 0)"
    words = {str(level): {"text": word, "color": colour} for level, (word, colour) in _LEVELS.items()}
    target = {"expr": query, "instant": True, "format": "table"}
    defaults = {"custom": {"filterable": True}}
    panel = _panel("table", "Problems", target, (0, 4, 24, 9), defaults)
    level = [
        {"id": "mappings", "value": [{"type": "value", "options": words}]},
        {"id": "custom.cellOptions", "value": {"type": "color-text"}},
    ]
    panel["fieldConfig"]["overrides"] = [{"matcher": {"id": "byName", "options": "level"}, "properties": level}]
    order = {name: position for position, name in enumerate(("Value", "cluster", "name", "topic", "about", "region"))}
    columns = {"excludeByName": {"Time": True}, "renameByName": {"Value": "level"}, "indexByName": order}
    return {**panel, "transformations": [{"id": "organize", "options": columns}]}


def _graph_panels() -> Iterator[_Json]:
    for position, (title, query, legend, unit) in enumerate(_GRAPHS):
        box = 8 * (position % 3), 13 + 8 * (position // 3), 8, 8
        yield _panel("timeseries", title, {"expr": query, "legendFormat": legend}, box, {"unit": unit})


def _panel(kind: str, title: str, target: _Json, box: tuple[int, int, int, int], defaults: _Json) -> _Json:
    """Return one panel.

    Args:
        target: The panel's query.
        box: Its x, y, width and height in Grafana's grid.
        defaults: The default configuration of its fields, such as the unit.
    """
    return {
        "type": kind,
        "title": title,
        "datasource": _DATA_SOURCE,
        "gridPos": dict(zip("xywh", box, strict=True)),
        "targets": [{"refId": "A", **target}],
        "fieldConfig": {"defaults": defaults, "overrides": []},
    }
