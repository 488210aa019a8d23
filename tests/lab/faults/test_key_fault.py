"""Proves that a check reports exactly the keys and HSMs that faults change, for single faults and all pairs."""

from itertools import product

import pytest
from support.lab.key_faults import CUT, KINDS, LABELS, LATE, TOKEN_KEY, Bend, base, expected, named, readings

from hsmctl.base.errors import Conflict
from hsmctl.lab.faults.key import apply_object_edit, compute_key_edits, objects_with_label
from hsmctl.lab.hsm.key_value import decrypt_attribute
from hsmctl.lab.hsm.object_file import CKA_MODULUS, CKA_VALUE, Attribute, AttributeEncoding, StoredObject
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.sync.rules.verdict import SyncVerdict

pytestmark = pytest.mark.extended

HSMS = ("a", "b", "c", "d", "e")
BENDS = [Bend(*bend) for bend in (*product(KINDS, LABELS, (0, 1)), *product([CUT], [LATE], (0, 1)))]


def test_without_faults_nothing_differs() -> None:
    assert compare(list(readings([], HSMS))).verdict is SyncVerdict.NO_DIFFERENCE_SEEN


@pytest.mark.parametrize(
    ("bend", "cells"),
    [
        (Bend("key-missing", "aes", 1), {("aes", "secret-key"): {"b": Cell.MISSING}}),
        (
            Bend("key-different", "rsa", 1),
            {("rsa", "private-key"): {"b": Cell.DIFFERENT}, ("rsa", "public-key"): {"b": Cell.DIFFERENT}},
        ),
        (Bend("key-different", "ec", 1), {("ec", "public-key"): {"b": Cell.DIFFERENT}}),
        (Bend("key-attribute", "ec", 0), {("ec", "private-key"): {"a": Cell.ATTRIBUTES}}),
        (Bend(CUT, LATE, 2), {(LATE, "secret-key"): {"c": Cell.MISSING}}),
        (Bend(CUT, LATE, 0), {(LATE, "secret-key"): dict.fromkeys("bcde", Cell.MISSING)}),
        (Bend("key-sole", "aes", 4), {("aes", "secret-key"): dict.fromkeys("abcd", Cell.MISSING)}),
    ],
)
def test_each_fault_causes_its_findings(bend: Bend, cells: dict[tuple[str, str], dict[str, Cell]]) -> None:
    assert expected([bend], HSMS) == cells
    assert named(compare(list(readings([bend], HSMS)))) == cells


@pytest.mark.parametrize("first", BENDS, ids=lambda bend: f"{bend.fault} {bend.label} {bend.hsm}")
def test_every_pair_is_named_exactly(first: Bend) -> None:
    for second in BENDS:
        assert named(compare(list(readings([first, second], HSMS)))) == expected([first, second], HSMS), second


def test_a_new_key_value_is_different_each_time_and_matches_its_public_key() -> None:
    pair = objects_with_label(base(), "rsa", TOKEN_KEY)
    one, two = compute_key_edits("key-different", pair, TOKEN_KEY), compute_key_edits("key-different", pair, TOKEN_KEY)
    changed = [apply_object_edit(pair["rsa-public.object"], made["rsa-public.object"]) for made in (one, two)]
    assert changed[0] != changed[1]
    halves = [apply_object_edit(stored, one[name]) for name, stored in pair.items()]
    assert len({decrypt_attribute(half, CKA_MODULUS, TOKEN_KEY) for half in halves if half}) == 1


def test_objects_that_are_not_keys_cannot_be_replaced() -> None:
    data = {
        "data.object": StoredObject(
            1, {0: Attribute(AttributeEncoding.ULONG, bytes(8)), CKA_VALUE: Attribute(AttributeEncoding.BYTES, b"x")}
        )
    }
    for fault in ("key-different", "key-attribute"):
        with pytest.raises(Conflict):
            compute_key_edits(fault, data, TOKEN_KEY)
    assert compute_key_edits("key-missing", data, TOKEN_KEY) == {"data.object": None}
