"""A copy or a new key never has more rights than it should."""

from dataclasses import replace

import pytest
from support.world import aes

from hsmctl.key.rules.copy_rules import copy_template
from hsmctl.key.rules.rights import excess_rights, restrictions_of

UNRESTRICTED = frozenset({"sensitive", "private", "copyable", "destroyable", "modifiable"})
RESTRICTIONS = [
    ("wrap_with_trusted", True),
    ("always_authenticate", True),
    ("copyable", False),
    ("destroyable", False),
    ("modifiable", False),
]


def key(attributes=UNRESTRICTED, unknown=()):
    return replace(aes("data"), attributes=frozenset(attributes), unknown=frozenset(unknown))


@pytest.mark.parametrize(("name", "value"), RESTRICTIONS)
def test_a_copy_keeps_each_restriction(name, value):
    restricted = key(UNRESTRICTED ^ {name})
    assert restrictions_of(restricted) == {name: value}
    assert copy_template(restricted)[name] is value
    assert name not in copy_template(key())


def test_a_restriction_that_the_token_does_not_report_is_not_invented():
    assert restrictions_of(key(UNRESTRICTED - {"destroyable"}, unknown={"destroyable"})) == {}


@pytest.mark.parametrize(("name", "value"), [*RESTRICTIONS, ("sensitive", True), ("private", True), ("sign", False)])
def test_a_right_that_was_not_asked_for_is_taken_away(name, value):
    too_wide = key(() if value else {name})
    assert excess_rights(too_wide, {name: value}) == {name: value}
    assert excess_rights(too_wide, {name: not value}) == {}
    assert excess_rights(key({name} if value else ()), {name: value}) == {}


def test_a_new_key_is_never_trusted():
    assert excess_rights(key({"trusted"}), {"trusted": True}) == {"trusted": False}


def test_an_unreported_protection_is_missing_and_an_unreported_use_does_not_exist():
    silent = key((), unknown={"extractable", "derive", "trusted"})
    assert excess_rights(silent, {"extractable": False, "derive": False}) == {"extractable": False}
