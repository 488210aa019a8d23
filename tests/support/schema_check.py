"""Checks answers against their JSON schemas."""

import json
import re
from datetime import datetime
from functools import cache

import pytest
from jsonschema import Draft202012Validator, FormatChecker

from hsmctl.app.commands.help import SCHEMAS

_FORMATS = FormatChecker(())
_RFC_3339 = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)")


def validate(document, name):
    """Fail unless the document matches the schema of this name and has no field that it does not declare."""
    _validator(name).validate(document)


def validate_cyclonedx(text):
    from cyclonedx.schema import SchemaVersion
    from cyclonedx.validation.json import JsonStrictValidator

    error = JsonStrictValidator(SchemaVersion.V1_6).validate_str(text)
    assert error is None, error


def validate_ocsf(event):
    """The models drop a field that they do not know, so the event must come out of them as it went in."""
    pytest.importorskip("py_ocsf_models", reason="py-ocsf-models is not installed; it has no release for Python 3.15")
    from py_ocsf_models.events.findings.compliance_finding import ComplianceFinding
    from py_ocsf_models.objects.cloud import Cloud

    finding = dict(event)
    cloud = finding.pop("cloud")  # of the profile cloud, which the model of the class leaves out
    read_cloud = Cloud(**cloud).model_dump(mode="json", exclude_none=True)
    assert read_cloud == cloud, read_cloud
    read_finding = ComplianceFinding(**finding).model_dump(mode="json", exclude_unset=True)
    assert read_finding | {"category_uid": 2, "class_uid": 2003} == finding, read_finding


@_FORMATS.checks("date-time", raises=ValueError)
def _is_time(value):
    """Without a further package, jsonschema lets every text pass as a time."""
    return not isinstance(value, str) or bool(_RFC_3339.fullmatch(value) and datetime.fromisoformat(value))


@cache
def _validator(name):
    schema = json.loads((SCHEMAS / f"{name}.json").read_text(), object_hook=_closed)
    Draft202012Validator.check_schema(schema)
    return Draft202012Validator(schema, format_checker=_FORMATS)


def _closed(schema):
    """The shipped schemas allow the fields of later versions; today's answers must have only today's."""
    if schema.get("type") == "object" and "properties" in schema:
        return schema | {"additionalProperties": False}
    return schema
