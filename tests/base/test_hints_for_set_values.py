"""Tests that a hint does not advise a setting that the context has."""

from dataclasses import replace

import pytest
from support.world import CLUSTER, aws_context, hsmctl

from hsmctl.base.errors import Conflict, NoCustomerCa, OtherCa
from hsmctl.base.settings.repairs import customer_ca_hint
from hsmctl.password.places import PasswordPlaces


def test_customer_ca_is_advised_only_if_none_is_named():
    errors = (NoCustomerCa("none"), OtherCa("another"), Conflict("unreadable"))
    assert ["set customer_ca " in customer_ca_hint(error) for error in errors] == [True, False, False]


@pytest.mark.parametrize("user", ["", "app"])
def test_a_user_is_advised_only_if_there_is_none(user):
    places = hsmctl(context=replace(aws_context(), user=user, clusters=(CLUSTER,))).use(PasswordPlaces)
    assert ("set user " in places.missing_login_hint(CLUSTER)) is (not user)
