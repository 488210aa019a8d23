"""Which deletions in CloudHSM a pattern of EventBridge or of a metric filter matches.

It must match whoever deletes: a condition on the caller, or one that is not understood, matches nothing.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

DELETIONS = frozenset({"DeleteBackup", "DeleteCluster", "DeleteHsm"})
_FORMS = {"prefix": "{}*", "suffix": "*{}", "wildcard": "{}"}
_ERRORS = ("errorCode", "errorMessage")
_COMPARISON = re.compile(r'\$\.([\w.\[\]]+)\s*(?:(!?=)\s*(?:"([^"]*)"|([^\s()&|]+))|(NOT EXISTS))')
_REDUCTIONS = (("[(]([01])[)]", r"\1"), ("1&&1", "1"), ("[01]&&[01]", "0"))
_OR = re.compile(r"(?<!&)[01](?:\|\|[01])+(?![&|])")


def matched_by_rule(pattern: Mapping[str, Any], account: str, region: str) -> frozenset[str]:
    """The deletions that an event pattern matches."""
    envelope = {"source": "aws.cloudhsm", "detail-type": "AWS API Call via CloudTrail"}
    events = ({**envelope, "account": account, "region": region, "detail": each} for each in _records(account, region))
    return frozenset(
        name for name, event in zip(DELETIONS, events, strict=True) if pattern and _matches(pattern, event)
    )


def matched_by_filter(pattern: str, account: str, region: str) -> frozenset[str]:
    """The deletions that a metric filter matches; an empty one counts every event, and so reports nothing."""
    pattern = pattern.strip()
    matches = _matches_json if pattern.startswith("{") else _matches_terms
    return frozenset(each["eventName"] for each in _records(account, region) if pattern and matches(pattern, each))


def _records(account: str, region: str) -> list[Mapping[str, Any]]:
    """CloudTrail's records of deletions that succeeded."""
    kind = {"eventType": "AwsApiCall", "eventCategory": "Management", "readOnly": False, "managementEvent": True}
    place = {"eventSource": "cloudhsm.amazonaws.com", "awsRegion": region, "recipientAccountId": account}
    return [{**kind, **place, "eventName": name} for name in DELETIONS]


def _matches(pattern: Mapping[str, Any] | Sequence[Any], value: object, field: str = "") -> bool:
    if not isinstance(pattern, Mapping):
        return any(_is(each, value, field) for each in pattern)
    return isinstance(value, Mapping) and all(
        any(_matches(each, value) for each in part) if name == "$or" else _matches(part, value.get(name), name)
        for name, part in pattern.items()
    )


def _is(wanted: object, value: object, field: str) -> bool:
    match wanted:
        case {"exists": exists}:
            if value is None:
                return field in _ERRORS and not exists
            return bool(exists)
        case {"anything-but": other}:
            return value is not None and not _matches(other if isinstance(other, list) else [other], value)
        case {"equals-ignore-case": str(text)}:
            return str(value).lower() == text.lower()
        case dict():
            forms = (_FORMS[form].format(text) for form, text in wanted.items() if form in _FORMS)
            return isinstance(value, str) and any(fnmatchcase(value, each) for each in forms)
        case _:
            return value is not None and wanted == value


def _matches_json(pattern: str, record: Mapping[str, Any]) -> bool:
    """Replace each comparison by 0 or 1, then reduce the expression: parentheses first, && before ||."""

    def compared(found: re.Match[str]) -> str:
        field, sign, quoted, bare, absent = found.groups()
        if absent or field not in record:
            return str(int(bool(absent) and field in _ERRORS))
        return str(int(fnmatchcase(str(record[field]), quoted or bare or "") == (sign == "=")))

    text = "".join(_COMPARISON.sub(compared, pattern[1:-1]).split())
    before = ""
    while text != before:
        before = text
        for old, new in _REDUCTIONS:
            text = re.sub(old, new, text)
        text = _OR.sub(lambda found: str(int("1" in found[0])), text)
    return text == "1"


def _matches_terms(pattern: str, record: Mapping[str, Any]) -> bool:
    """All plain terms and none with `-`; those with `?` count only if there are no others."""
    text = json.dumps(record)
    terms = [(sign, term.strip('"') in text) for sign, term in re.findall(r'([?-]?)("[^"]*"|\S+)', pattern)]
    needed = [found == (sign != "-") for sign, found in terms if sign != "?"]
    if needed:
        return all(needed)
    return any(found for _, found in terms)
