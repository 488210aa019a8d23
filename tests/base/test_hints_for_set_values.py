"""Tests that a hint does not advise a setting that the context has."""

from hsmctl.base.errors import Conflict, NoCustomerCa, OtherCa
from hsmctl.base.settings.repairs import customer_ca_hint, stored_login_hint


def test_customer_ca_is_advised_only_if_none_is_named():
    errors = (NoCustomerCa("none"), OtherCa("another"), Conflict("unreadable"))
    assert ["set customer_ca " in customer_ca_hint(error) for error in errors] == [True, False, False]


def test_a_user_is_advised_only_if_there_is_none():
    assert "set user " in stored_login_hint(has_user=False)
    assert "set user " not in stored_login_hint(has_user=True)
