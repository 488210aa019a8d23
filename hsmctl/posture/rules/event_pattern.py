"""Works out which deletions in CloudHSM an EventBridge pattern or a CloudWatch metric filter matches.

The posture rule LG-08 needs this to know whether a deletion sends a notification. Each pattern is tried on a sample
CloudTrail record of each deletion. A pattern must match whoever deletes, so the samples name no caller: a condition on
the caller matches nothing, and neither does a condition that is not understood.
"""

import json
import re
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

DELETIONS = frozenset({"DeleteBackup", "DeleteCluster", "DeleteHsm"})
_GLOB_BY_OPERATOR = {"prefix": "{}*", "suffix": "*{}", "wildcard": "{}"}
"""The glob pattern for each of EventBridge's operators on strings."""
_ERROR_FIELDS = ("errorCode", "errorMessage")
"""The only fields that are known to be absent from the record of a successful call."""
_COMPARISON = re.compile(r'\$\.([\w.\[\]]+)\s*(?:(!?=)\s*(?:"([^"]*)"|([^\s()&|]+))|(NOT EXISTS))')
"""One comparison of a JSON metric filter, such as `$.eventName = DeleteHsm`."""
_REDUCTIONS = (("[(]([01])[)]", r"\1"), ("1&&1", "1"), ("[01]&&[01]", "0"))
"""Replacements that evaluate parentheses and `&&` in an expression of 0 and 1."""
_OR = re.compile(r"(?<!&)[01](?:\|\|[01])+(?![&|])")
"""A run such as `0||1||0` with no `&&` next to it. One that touches `&&` must wait, because `&&` binds more tightly."""


def deletions_matched_by_rule(pattern: Mapping[str, Any], account: str, region: str) -> frozenset[str]:
    """Return the names of the deletions that an EventBridge event pattern matches."""
    envelope = {"source": "aws.cloudhsm", "detail-type": "AWS API Call via CloudTrail"}
    events = (
        {**envelope, "account": account, "region": region, "detail": record}
        for record in _sample_records(account, region)
    )
    return frozenset(
        name for name, event in zip(DELETIONS, events, strict=True) if pattern and _matches(pattern, event)
    )


def deletions_matched_by_filter(pattern: str, account: str, region: str) -> frozenset[str]:
    """Return the names of the deletions that a metric filter matches.

    An empty pattern counts every event, so it singles out no deletion.
    """
    pattern = pattern.strip()
    matches = _matches_json if pattern.startswith("{") else _matches_terms
    return frozenset(
        record["eventName"] for record in _sample_records(account, region) if pattern and matches(pattern, record)
    )


def _sample_records(account: str, region: str) -> list[Mapping[str, Any]]:
    """Return a CloudTrail record of each successful deletion, in the order of `DELETIONS`."""
    kind = {"eventType": "AwsApiCall", "eventCategory": "Management", "readOnly": False, "managementEvent": True}
    origin = {"eventSource": "cloudhsm.amazonaws.com", "awsRegion": region, "recipientAccountId": account}
    return [{**kind, **origin, "eventName": name} for name in DELETIONS]


def _matches(pattern: Mapping[str, Any] | Sequence[Any], value: object, field: str = "") -> bool:
    """Return whether a value matches part of an event pattern: an object of fields, or a list of alternatives."""
    if not isinstance(pattern, Mapping):
        return any(_matches_alternative(alternative, value, field) for alternative in pattern)
    if not isinstance(value, Mapping):
        return False
    for name, part in pattern.items():
        if name == "$or":
            is_match = any(_matches(alternative, value) for alternative in part)
        else:
            is_match = _matches(part, value.get(name), name)
        if not is_match:
            return False
    return True


def _matches_alternative(wanted: object, value: object, field: str) -> bool:
    """Return whether the value of a field matches one alternative, which is a literal or an operator.

    `value` is None if the sample record lacks the field. A real record may still have it, such as the caller, so even
    `{"exists": false}` then matches only for the error fields, which a successful call never has. Operators on strings
    are tried as glob patterns, and an unknown operator matches nothing.
    """
    match wanted:
        case {"exists": exists}:
            if value is None:
                return field in _ERROR_FIELDS and not exists
            return bool(exists)
        case {"anything-but": other}:
            return value is not None and not _matches(other if isinstance(other, list) else [other], value)
        case {"equals-ignore-case": str(text)}:
            return str(value).lower() == text.lower()
        case dict():
            globs = (_GLOB_BY_OPERATOR[form].format(text) for form, text in wanted.items() if form in _GLOB_BY_OPERATOR)
            return isinstance(value, str) and any(fnmatchcase(value, glob) for glob in globs)
        case _:
            return value is not None and wanted == value


def _matches_json(pattern: str, record: Mapping[str, Any]) -> bool:
    """Return whether a JSON metric filter matches the record.

    Each comparison is replaced by 0 or 1. A comparison about a field that the sample lacks is 0, and `NOT EXISTS` is 1
    only for the error fields. The expression is then reduced: parentheses first, and && before ||. For a DeleteHsm
    record, `{($.eventName = DeleteHsm) || ($.eventName = CreateHsm)}` becomes `(1)||(0)`, then `1||0`, then `1`. Syntax
    that is not understood stays in the text, so the filter does not match.
    """

    def evaluate_comparison(comparison: re.Match[str]) -> str:
        field, sign, quoted, bare, absent = comparison.groups()
        if absent or field not in record:
            return str(int(bool(absent) and field in _ERROR_FIELDS))
        return str(int(fnmatchcase(str(record[field]), quoted or bare or "") == (sign == "=")))

    text = "".join(_COMPARISON.sub(evaluate_comparison, pattern[1:-1]).split())
    before = ""
    while text != before:
        before = text
        for old, new in _REDUCTIONS:
            text = re.sub(old, new, text)
        text = _OR.sub(lambda alternatives: str(int("1" in alternatives[0])), text)
    return text == "1"


def _matches_terms(pattern: str, record: Mapping[str, Any]) -> bool:
    """Return whether a metric filter of plain terms matches the record.

    The record must have all plain terms and no term with `-`. Terms with `?` count only if there are no others, and
    then one of them is enough.
    """
    text = json.dumps(record)
    terms = [(sign, term.strip('"') in text) for sign, term in re.findall(r'([?-]?)("[^"]*"|\S+)', pattern)]
    needed = [is_present == (sign != "-") for sign, is_present in terms if sign != "?"]
    if needed:
        return all(needed)
    return any(is_present for _, is_present in terms)
