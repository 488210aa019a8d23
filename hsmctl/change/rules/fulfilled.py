"""The answer to a request with --if-missing whose object exists as requested."""

from collections.abc import Mapping
from dataclasses import dataclass

from hsmctl.change.rules.plan import Plan


@dataclass(frozen=True, slots=True)
class Fulfilled:
    """A plan without steps, and the results that creating the object would have given, such as its id."""

    plan: Plan
    results: Mapping[str, str]
