"""The Grafana dashboard for hsmctl's metrics: problems first, then what is running out, then the exporters."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

_Json = dict[str, Any]
_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
_PLACE = '{context=~"$context",region=~"$region"}'
_CHOSEN = '{context=~"$context",region=~"$region",cluster=~"$cluster"}'
_LEVELS = {2: ("critical", "red"), 1: ("warning", "orange"), 3: ("unknown", "purple"), 0: ("ok", "green")}
_GRAPHS = (
    ("Fewest active HSMs", f'bottomk(10, hsmctl_cluster_hsms{_CHOSEN[:-1]},state="active"}})', "{{cluster}}", "none"),
    ("Most used limits", f"topk(10, hsmctl_limit_used_ratio{_CHOSEN})", "{{cluster}} {{limit}}", "percentunit"),
    ("Keys on each HSM", f"hsmctl_hsm_token_keys{_CHOSEN}", "{{cluster}} {{hsm}}", "none"),
    (
        "Longest without sync check",
        f"topk(10, time() - hsmctl_last_sync_check_time_seconds{_CHOSEN})",
        "{{cluster}}",
        "s",
    ),
    (
        "Longest without listed keys",
        f"topk(10, time() - hsmctl_last_key_check_time_seconds{_CHOSEN})",
        "{{cluster}}",
        "s",
    ),
    ("Longest without backup", f"topk(10, time() - hsmctl_newest_backup_time_seconds{_CHOSEN})", "{{cluster}}", "s"),
    (
        "Next certificates to expire",
        f"bottomk(10, hsmctl_certificate_expiry_time_seconds{_CHOSEN} - time())",
        "{{cluster}}",
        "s",
    ),
    ("Requests to AWS", "sum by (service) (rate(hsmctl_aws_requests_total[5m]))", "{{service}}", "reqps"),
)
"""Title, query, legend and unit."""


def dashboard() -> _Json:
    """The dashboard in Grafana's JSON model; its data source is a variable."""
    panels = (*_numbers(), _problems(), *_graphs())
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
    series = {"context": "hsmctl_place_read", "region": "hsmctl_place_read", "cluster": f"hsmctl_cluster_level{_PLACE}"}
    for name, metric in series.items():
        query = f"label_values({metric}, {name})"
        yield {
            "name": name,
            "type": "query",
            "datasource": _SOURCE,
            "query": query,
            "refresh": 2,
            "sort": 1,
            **all_selected,
        }


def _numbers() -> Iterator[_Json]:
    """Without data a number stays empty; it does not become 0."""
    numbers = [
        *(
            (f"Clusters {word}", f"sum(hsmctl_cluster_level{_CHOSEN} == bool {level})", colour, 1, "none")
            for level, (word, colour) in _LEVELS.items()
        ),
        (
            "Not read",
            f"sum((hsmctl_probe_success{_PLACE} or hsmctl_place_read{_PLACE}) == bool 0)",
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


def _problems() -> _Json:
    query = f"max by (context, region, cluster, name, topic, about) (hsmctl_finding_level{_CHOSEN} > 0)"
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


def _graphs() -> Iterator[_Json]:
    for position, (title, query, legend, unit) in enumerate(_GRAPHS):
        box = 8 * (position % 3), 13 + 8 * (position // 3), 8, 8
        yield _panel("timeseries", title, {"expr": query, "legendFormat": legend}, box, {"unit": unit})


def _panel(kind: str, title: str, target: _Json, box: tuple[int, int, int, int], defaults: _Json) -> _Json:
    return {
        "type": kind,
        "title": title,
        "datasource": _SOURCE,
        "gridPos": dict(zip("xywh", box, strict=True)),
        "targets": [{"refId": "A", **target}],
        "fieldConfig": {"defaults": defaults, "overrides": []},
    }
