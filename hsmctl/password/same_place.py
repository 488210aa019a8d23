"""Decides whether two texts name the same stored password.

A secret or an SSM parameter can be named by its ARN, or by a name that depends on the region and account in which it is
looked up, so equal places can be spelled differently. `PasswordPlaces` uses the comparison to find the clusters that
share a password.
"""

import re
from dataclasses import dataclass

from hsmctl.base.secret import Source, SourceKind, aws_source

_ARN = re.compile(r"arn:[^:]+:[^:]+:(?P<region>[^:]+):(?P<account>[^:]+):(?:secret:|parameter)(?P<name>.+)")
_RANDOM_END = re.compile(r"-[A-Za-z0-9]{6}$")
"""The suffix that Secrets Manager adds to the name in an ARN. It also accepts an ARN without it."""


@dataclass(frozen=True, slots=True)
class SecretLocation:
    """The region and account where a secret is, or where a name is looked up. None means unknown."""

    region: str | None = None
    account: str | None = None

    def differs_from(self, other: SecretLocation) -> bool:
        """Return whether the two locations are known to differ."""
        pairs = ((self.region, other.region), (self.account, other.account))
        return any(ours and theirs and ours != theirs for ours, theirs in pairs)


def is_same_place(first: str, first_home: SecretLocation, second: str, second_home: SecretLocation) -> bool:
    """Return whether two places are the same; an unknown region or account matches any.

    Args:
        first_home: Where a name without an ARN in `first` is looked up.
        second_home: The same for `second`.
    """
    first_source = aws_source(first)
    second_source = aws_source(second)
    if not (first_source and second_source):
        return first == second
    if first_source.kind is not second_source.kind or _json_field(first_source) != _json_field(second_source):
        return False
    first_location, first_names = _resolve(first_source, first_home)
    second_location, second_names = _resolve(second_source, second_home)
    # One name as written must be among the other's. Two ARNs with different random ends are different secrets.
    has_same_name = first_names[0] in second_names or second_names[0] in first_names
    return has_same_name and not first_location.differs_from(second_location)


def names_of_copies(source: Source, region: str) -> tuple[Source, ...]:
    """Return the names by which another region would have a copy of a password in this one; none if it is not here."""
    if not source.in_aws:
        return ()
    location, names = _resolve(source, SecretLocation(region))
    if location.region != region:
        return ()
    if source.kind is SourceKind.PARAMETER:
        names = tuple(f"/{name}" if "/" in name else name for name in names)
    return tuple(Source(source.kind, (name,)) for name in names)


def _json_field(source: Source) -> str:
    """Return the field of a JSON secret that holds the password."""
    return source.json_field or "password"


def _resolve(source: Source, home: SecretLocation) -> tuple[SecretLocation, tuple[str, ...]]:
    """Return where a source is, and the names that it may have there; the name as written comes first."""
    location = home
    name = source.aws_name
    if arn := _ARN.fullmatch(name):
        location = SecretLocation(arn["region"], arn["account"])
        name = arn["name"]
    if source.kind is not SourceKind.SECRETS_MANAGER:
        return location, (name.removeprefix("/"),)
    if arn:
        return location, (name, _RANDOM_END.sub("", name))
    return location, (name,)
