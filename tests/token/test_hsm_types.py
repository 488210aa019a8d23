"""Tests what hsmctl expects of an HSM type that it does not know."""

import pytest

from hsmctl.base.findings import FindingLevel
from hsmctl.host.rules.client_check import judge_release
from hsmctl.token.rules.hsm_types import CURRENT_TYPE, type_named

UNKNOWN_TYPES = ("hsm1.large", "hsm2m.large", "hsm3.large", "")


@pytest.mark.parametrize("name", UNKNOWN_TYPES)
def test_an_unknown_type_has_the_limits_of_the_current_one(name):
    assert type_named(name).limits == CURRENT_TYPE.limits


@pytest.mark.parametrize("name", UNKNOWN_TYPES)
def test_an_unknown_type_is_credited_with_no_fips_certificate(name):
    assert not type_named(name).fips_certificate


@pytest.mark.parametrize(("name", "level"), [("hsm2m.large", FindingLevel.BAD), ("hsm3.large", FindingLevel.WARN)])
def test_the_oldest_sdk_is_known_only_for_the_current_generation(name, level):
    assert judge_release("5.8.0", name)[0] is level


@pytest.mark.parametrize(("name", "works"), [("hsm1.large", False), ("hsm2m.large", True), ("hsm3.large", True)])
def test_only_the_first_generation_lacks_the_openssl_provider(name, works):
    assert type_named(name).works_with_openssl_provider is works
