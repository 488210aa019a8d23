"""Which deletions in CloudHSM a pattern of EventBridge or of a metric filter matches."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

from hsmctl.posture.rules.log_rules import DELETIONS

_FORMS = {"prefix": "{}*", "suffix": "*{}", "wildcard": "{}"}


def matched_by_rule(pattern: Mapping[str, Any]) -> frozenset[str]:
    """The deletions that an event pattern matches; one with conditions on other fields counts as matching none."""
    return frozenset(name for name in DELETIONS if pattern and _matches(pattern, _event(name)))


def matched_by_filter(pattern: str) -> frozenset[str]:
    """The deletions that a metric filter names, unless it names only other services."""
    sources, names = (re.findall(rf'\$\.{field}\s*=\s*"?([\w.*]+)', pattern) for field in ("eventSource", "eventName"))
    if not (sources or names) or not any(fnmatchcase("cloudhsm.amazonaws.com", each) for each in sources or ["*"]):
        return frozenset()
    return frozenset(name for name in DELETIONS if any(fnmatchcase(name, each) for each in names or ["*"]))


def _event(name: str) -> Mapping[str, Any]:
    detail = {"eventSource": "cloudhsm.amazonaws.com", "eventName": name}
    return {"source": "aws.cloudhsm", "detail-type": "AWS API Call via CloudTrail", "detail": detail}


def _matches(pattern: Mapping[str, Any] | Sequence[Any], value: object) -> bool:
    if isinstance(pattern, Mapping):
        return isinstance(value, Mapping) and all(_matches(part, value.get(name)) for name, part in pattern.items())
    forms = (pair for each in pattern if isinstance(each, Mapping) for pair in each.items())
    wildcards = [_FORMS[form].format(text) for form, text in forms if form in _FORMS]
    return isinstance(value, str) and (value in pattern or any(fnmatchcase(value, each) for each in wildcards))
