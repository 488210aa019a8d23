"""Two small types for results that are collected from many places.

A `Grade` says how a statement about keys is known. An `Outcome` is the answer or the error of one target, such as a
cluster or a host, when `fanout.py` runs the same work on many targets.
"""

from dataclasses import dataclass

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.scale import Scale


class Grade(Scale):
    """How reliable a statement is, best first."""

    PROVED = "proved", Mark.PROVED
    """The HSM or token proved it: it answered a cryptographic challenge, or returned the public key itself."""
    REPORTED = "reported", Mark.REPORTED
    """AWS or the HSM reports it, for example as key coverage or as attributes."""
    INFERRED = "inferred", Mark.INFERRED
    """Concluded from key counts or logs."""


@dataclass(frozen=True, slots=True)
class Ok[T]:
    """The answer of a target."""

    value: T


@dataclass(frozen=True, slots=True)
class Failed:
    """The error of a target that gave no answer."""

    error: HsmctlError


type Outcome[T] = Ok[T] | Failed
"""The outcome of one target of a fan-out; a failed target never hides the others."""


def value_or[T, Default](outcome: Outcome[T] | None, default: Default) -> T | Default:
    """Return the target's answer, or the default if it failed or was not asked."""
    if isinstance(outcome, Ok):
        return outcome.value
    return default
