"""Explanations of PKCS#11 return values."""

import pytest

from hsmctl.agent.ckr import RETURN_VALUES, ckr_name
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.return_values import CATALOGUE, Ckr, explain
from hsmctl.token.rules.token_errors import token_error


@pytest.mark.parametrize(("name", "number"), RETURN_VALUES.items())
def test_every_return_value_of_the_agent_is_explained(name: str, number: int) -> None:
    known = explain(number)
    assert known
    assert known.name == f"CKR_{name}" == ckr_name(number)
    assert explain(known.name) == explain(hex(number)) == explain(str(number)) == known


@pytest.mark.parametrize("known", CATALOGUE.values(), ids=lambda known: known.name)
def test_every_explanation_is_complete(known: Ckr) -> None:
    assert known.says.endswith(".")
    assert known.cause.endswith(".")
    assert known.next_step
    assert not known.next_step.endswith(".")


def test_a_busy_hsm_is_explained_by_name_and_number() -> None:
    assert explain("0xBB") == explain("CKR_0x000000BB")
    assert "busy" in str(explain("CKR_FUNCTION_FAILED"))


def test_unknown_return_values_are_not_explained() -> None:
    assert explain("CKR_NONSENSE") is explain("CKR_0Xzz") is explain(0x7FFFFFFF) is None


def test_a_decimal_number_may_have_leading_zeros():
    assert explain("00160").name == "CKR_PIN_INCORRECT"


def test_a_cluster_that_cannot_be_reached_is_not_said_to_refuse() -> None:
    error = token_error(Replica(name="orders"), "app", "CKR_GENERAL_ERROR", "C_Initialize failed")
    assert str(error).startswith("could not use orders: C_Initialize failed")
