"""Checks answers against their JSON schemas."""

import json
from functools import cache

from jsonschema import Draft202012Validator

from hsmctl.app.commands.help import SCHEMAS


def validate(document, name):
    """Fail unless the document matches the schema of this name and has no field that it does not declare."""
    _validator(name).validate(document)


@cache
def _validator(name):
    schema = json.loads((SCHEMAS / f"{name}.json").read_text(), object_hook=_closed)
    Draft202012Validator.check_schema(schema)
    return Draft202012Validator(schema)


def _closed(schema):
    """The shipped schemas allow the fields of later versions; today's answers must have only today's."""
    if schema.get("type") == "object" and "properties" in schema:
        return schema | {"additionalProperties": False}
    return schema
