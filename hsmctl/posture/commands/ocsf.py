"""Writes the results of `posture check` for `-o ocsf`, as events of the Open Cybersecurity Schema Framework.

Each result of a rule becomes one event of the class Compliance Finding (2003) in schema 1.5. The numbers in this module
are the schema's ids.
"""

import json
from collections.abc import Mapping
from typing import Any

from hsmctl import __version__
from hsmctl.base.findings import RuleSeverity
from hsmctl.posture.commands.check_document import PostureRuleRow, PostureShown
from hsmctl.posture.rules.observation import PostureOutcome

_SCHEMA_VERSION = "1.5.0"
_CLASS_UID = 2003
_ACTIVITY_CREATE = 1
_AWS_ACCOUNT = 10
"""The `type_id` of an account in AWS."""
_SEVERITY_INFORMATIONAL = 1
_SEVERITIES = {
    RuleSeverity.LOW: 2,
    RuleSeverity.MEDIUM: 3,
    RuleSeverity.HIGH: 4,
    RuleSeverity.CRITICAL: 5,
}
_COMPLIANCE = {PostureOutcome.KEPT: 1, PostureOutcome.WAIVED: 2, PostureOutcome.BROKEN: 3, PostureOutcome.UNKNOWN: 0}
"""The compliance status of each outcome: Pass (1), Warning (2), Fail (3) or Unknown (0)."""
_STATUS_NEW = 1
_STATUS_SUPPRESSED = 3
_STATUS_RESOLVED = 4


def ocsf(shown: PostureShown) -> str:
    """Return an event for each rule that applies, as JSON Lines."""
    rows = (row for row in shown.rules if row.outcome != PostureOutcome.NOT_APPLICABLE)
    return "".join(f"{json.dumps(_event(row, shown), ensure_ascii=False)}\n" for row in rows)


def _event(row: PostureRuleRow, shown: PostureShown) -> Mapping[str, Any]:
    outcome = PostureOutcome(row.outcome)
    says = "; ".join(finding.says for finding in row.observations if finding.outcome == row.outcome)
    fixes = list(dict.fromkeys(finding.fix for finding in row.observations if finding.fix))
    severity = _SEVERITIES[RuleSeverity(row.severity)] if outcome is PostureOutcome.BROKEN else _SEVERITY_INFORMATIONAL
    time = int(shown.at.timestamp() * 1000)
    event = {
        "category_uid": _CLASS_UID // 1000,
        "class_uid": _CLASS_UID,
        "activity_id": _ACTIVITY_CREATE,
        "type_uid": _CLASS_UID * 100 + _ACTIVITY_CREATE,
        "time": time,
        "severity_id": severity,
        "status_id": {PostureOutcome.WAIVED: _STATUS_SUPPRESSED, PostureOutcome.KEPT: _STATUS_RESOLVED}.get(
            outcome, _STATUS_NEW
        ),
        "message": says,
        "metadata": {
            "version": _SCHEMA_VERSION,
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
