"""The results as OCSF events, one a line: class Compliance Finding (2003) of schema 1.5."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from hsmctl import __version__
from hsmctl.base.findings import Severity
from hsmctl.posture.commands.check_document import PostureRuleRow, PostureShown
from hsmctl.posture.rules.observation import PostureOutcome

_SCHEMA = "1.5.0"
_CLASS = 2003
_CREATED = 1
_AWS_ACCOUNT = 10
"""The type of an account object."""
_INFORMATIONAL = 1
_SEVERITIES = {
    Severity.LOW: 2,
    Severity.MEDIUM: 3,
    Severity.HIGH: 4,
    Severity.CRITICAL: 5,
}
_COMPLIANCE = {PostureOutcome.KEPT: 1, PostureOutcome.WAIVED: 2, PostureOutcome.BROKEN: 3, PostureOutcome.UNKNOWN: 0}
"""Pass, Warning, Fail, Unknown."""
_NEW = 1
_SUPPRESSED = 3
_RESOLVED = 4


def ocsf(shown: PostureShown) -> str:
    """An event for each rule that applies, as JSON Lines."""
    rows = (row for row in shown.rules if row.outcome != PostureOutcome.NOT_APPLICABLE)
    return "".join(f"{json.dumps(_event(row, shown), ensure_ascii=False)}\n" for row in rows)


def _event(row: PostureRuleRow, shown: PostureShown) -> Mapping[str, Any]:
    outcome = PostureOutcome(row.outcome)
    says = "; ".join(each.says for each in row.observations if each.outcome == row.outcome)
    fixes = list(dict.fromkeys(each.fix for each in row.observations if each.fix))
    severity = _SEVERITIES[Severity(row.severity)] if outcome is PostureOutcome.BROKEN else _INFORMATIONAL
    time = int(shown.at.timestamp() * 1000)
    event = {
        "category_uid": _CLASS // 1000,
        "class_uid": _CLASS,
        "activity_id": _CREATED,
        "type_uid": _CLASS * 100 + _CREATED,
        "time": time,
        "severity_id": severity,
        "status_id": {PostureOutcome.WAIVED: _SUPPRESSED, PostureOutcome.KEPT: _RESOLVED}.get(outcome, _NEW),
        "message": says,
        "metadata": {
            "version": _SCHEMA,
            "profiles": ["cloud"],
            "product": {"name": "hsmctl", "vendor_name": "hsmctl", "version": __version__},
        },
        "cloud": {
            "provider": "AWS",
            "region": shown.region,
            "account": {"uid": shown.account, "name": shown.account, "type_id": _AWS_ACCOUNT},
        },
        "finding_info": {
            "uid": f"hsmctl-{row.rule}-{row.scope}{'' if row.scope in shown.clusters else f'-{shown.region}'}",
            "title": f"{row.rule}: {row.says}",
            "desc": row.why,
            "created_time": time,
        },
        "compliance": {
            "control": row.rule,
            "desc": row.says,
            "standards": row.basis.split("; "),
            "status_id": _COMPLIANCE[outcome],
        },
        "resources": [{"uid": row.scope, "name": shown.clusters.get(row.scope) or row.scope, "region": shown.region}],
    }
    if fixes:
        return {**event, "remediation": {"desc": "; ".join(fixes)}}
    return event
