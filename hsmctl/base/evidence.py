"""Grades of evidence, and the outcome of one target of a fan-out."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Generic, TypeVar

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.scale import Scale

T = TypeVar("T")
Default = TypeVar("Default")


class Grade(Scale):
    """How reliable a statement is, best first."""

    PROVED = "proved", Mark.PROVED
    """The replica proved it: it answered a challenge, or returned the public key itself."""
    REPORTED = "reported", Mark.REPORTED
    """AWS or the HSM reports it, for example as key coverage or as attributes."""
    INFERRED = "inferred", Mark.INFERRED
    """Concluded from key counts or logs."""


@dataclass(frozen=True, slots=True)
class Ok(Generic[T]):
    """The answer of a target."""

    value: T


@dataclass(frozen=True, slots=True)
class Failed:
    """A target without an answer, and the error."""

    error: HsmctlError


Outcome = Ok[T] | Failed
"""The outcome of one target of a fan-out; a failed target never hides the others."""


def value_or(outcome: Outcome[T] | None, default: Default) -> T | Default:
    """The answer, or the default if the target failed or was not asked."""
    if isinstance(outcome, Ok):
        return outcome.value
    return default
