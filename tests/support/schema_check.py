"""Checks answers against their JSON schemas."""

import json
from functools import cache

from jsonschema import Draft202012Validator

from hsmctl.app.commands.help import SCHEMAS


def validate(document, name):
    """Fail unless the document matches the schema of this name."""
    _validator(name).validate(document)


@cache
def _validator(name):
    schema = json.loads((SCHEMAS / f"{name}.json").read_text())
    Draft202012Validator.check_schema(schema)
    return Draft202012Validator(schema)
