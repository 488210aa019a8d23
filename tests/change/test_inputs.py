"""Tests the typed inputs of steps."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from hsmctl.base.errors import Conflict
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Effect


@dataclass(frozen=True, kw_only=True)
class Sample(Inputs):
    zone: str
    keep: int
    hsms: tuple[str, ...] = ()
    effect: Effect = Effect.WAIT
    days: int | None = None


def test_values_are_stored_as_text_and_read_again():
    sample = Sample(zone="a", keep=2, hsms=("x", "y"))
    assert sample.stored() == {"zone": "a", "keep": "2", "hsms": "x y", "effect": "wait"}
    assert Sample.of(sample.stored()) == sample


def test_older_and_newer_plans_are_read():
    assert Sample.of({"zone": "a", "keep": "0", "days": "7", "later": "x"}) == Sample(zone="a", keep=0, days=7)


@pytest.mark.parametrize(("stored", "why"), [({"zone": "a"}, "no keep"), ({"zone": "a", "keep": "x"}, "keep is 'x'")])
def test_a_damaged_step_is_refused_with_its_cause(stored, why):
    with pytest.raises(Conflict, match=why):
        Sample.of(stored)
