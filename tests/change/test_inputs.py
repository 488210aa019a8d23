"""Tests the typed inputs of steps."""

from dataclasses import dataclass, fields

import pytest

from hsmctl.access.password_change import RotationInputs
from hsmctl.access.user_inputs import CreationInputs
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Effect
from hsmctl.change.rules.precondition import CheckMarks
from hsmctl.change.rules.shared_inputs import StepAccess, StepDrill, StepHsm, StepUser
from hsmctl.cluster.rules.hsm_steps import HsmCreation, HsmDeletion
from hsmctl.host.approval import AdminAccess
from hsmctl.initialization.activation import CreateAdmin
from hsmctl.password.history import OldPassword
from hsmctl.recovery.drills import AdmitDrillClient
from hsmctl.recovery.rules.drill_steps import DrillInputs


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


def test_a_flag_is_stored_only_if_it_is_set():
    assert CheckMarks(by_hand=True, name_taken=False).stored() == {"by_hand": "yes"}
    assert CheckMarks.of({"by_hand": "yes", "name_taken": ""}) == CheckMarks(by_hand=True)


def test_a_suggested_command_stays_a_command():
    command = Command("status", cluster=None)
    assert CheckMarks.of(CheckMarks(ends_operation=command).stored()).ends_operation is command


@pytest.mark.parametrize(
    ("shared", "writers"),
    [
        (StepAccess, [AdminAccess]),
        (StepHsm, [HsmCreation, HsmDeletion]),
        (StepUser, [CreationInputs, RotationInputs, OldPassword, CreateAdmin]),
        (StepDrill, [DrillInputs, AdmitDrillClient]),
    ],
)
def test_shared_inputs_read_any_step_by_the_names_that_the_areas_store(shared, writers):
    stored_names = {field.name for writer in writers for field in fields(writer)}
    assert {field.name for field in fields(shared)} <= stored_names
    assert shared.of({"of_a_later_version": "1"}) == shared()


type Zones = tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class Aliased(Inputs):
    zones: Zones
    spare: Zones | None = None


def test_an_alias_is_read_as_its_type():
    assert Aliased.of({"zones": "a b", "spare": "c"}) == Aliased(zones=("a", "b"), spare=("c",))
