"""Whether two texts name one place of a password: a secret or a parameter has a name and an ARN."""

from __future__ import annotations

import re
from dataclasses import dataclass

from hsmctl.base.secret import Source, SourceKind, aws_source

_ARN = re.compile(r"arn:[^:]+:[^:]+:(?P<region>[^:]+):(?P<account>[^:]+):(?:secret:|parameter)(?P<name>.+)")
_RANDOM_END = re.compile(r"-[A-Za-z0-9]{6}$")
"""Secrets Manager adds this to the name in an ARN, and also takes an ARN without it."""


@dataclass(frozen=True, slots=True)
class Location:
    """Says where a secret is, or where a name is looked up. What is unknown is None."""

    region: str | None = None
    account: str | None = None

    def differs_from(self, other: Location) -> bool:
        """Return whether the two locations are known to differ."""
        pairs = ((self.region, other.region), (self.account, other.account))
        return any(ours and theirs and ours != theirs for ours, theirs in pairs)


def is_same_place(first: str, first_home: Location, second: str, second_home: Location) -> bool:
    """Compare two places in the form of --sink; a name without an ARN is looked up in its home."""
    first_source = aws_source(first)
    second_source = aws_source(second)
    if not (first_source and second_source):
        return first == second
    if first_source.kind is not second_source.kind or _field(first_source) != _field(second_source):
        return False
    first_location, first_names = _resolve(first_source, first_home)
    second_location, second_names = _resolve(second_source, second_home)
    has_same_name = first_names[0] in second_names or second_names[0] in first_names
    return has_same_name and not first_location.differs_from(second_location)


def _field(source: Source) -> str:
    return source.json_field or "password"


def _resolve(source: Source, home: Location) -> tuple[Location, tuple[str, ...]]:
    """Return where a source is and the names that it may have there, first the one that is written."""
    location = home
    name = source.aws_name
    if arn := _ARN.fullmatch(name):
        location = Location(arn["region"], arn["account"])
        name = arn["name"]
    if source.kind is not SourceKind.SECRETS_MANAGER:
        return location, (name.removeprefix("/"),)
    if arn:
        return location, (name, _RANDOM_END.sub("", name))
    return location, (name,)
