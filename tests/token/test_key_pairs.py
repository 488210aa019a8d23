"""Joining the halves of key pairs from a listing."""

from dataclasses import replace

import pytest

from hsmctl.base.errors import Conflict
from hsmctl.token.rules.key import Identity, Key, Material, MaterialKind, ObjectClass
from hsmctl.token.rules.key_name import KeyName, choose
from hsmctl.token.rules.key_pairs import JoinedBy, KeyGroup, group_pairs


def private(label: str, check_value: bytes = b"", point: bytes = b"", key_id: bytes = b"") -> Key:
    material = Material(MaterialKind.CHECK_VALUE, check_value) if check_value else None
    identity = Identity(ObjectClass.PRIVATE, key_id, label.encode())
    return Key(identity=identity, key_type="EC", curve="P-256", material=material, pair_hint=point)


def public(label: str, check_value: bytes = b"", point: bytes = b"point", key_id: bytes = b"") -> Key:
    identity, material = Identity(ObjectClass.PUBLIC, key_id, label.encode()), Material(MaterialKind.PUBLIC, point)
    return Key(identity=identity, key_type="EC", curve="P-256", material=material, pair_hint=check_value)


@pytest.mark.parametrize(
    ("one", "other", "joined_by"),
    [
        (private("a", point=b"point"), public("b"), JoinedBy.PUBLIC_VALUE),
        (private("a", b"123"), public("b", b"123"), JoinedBy.CHECK_VALUE),
        (private("a", key_id=b"1"), public("b", key_id=b"1"), JoinedBy.ID),
        (private("tls:Private"), public("tls:Public"), JoinedBy.LABEL),
        (private("tls"), public("tls_pub"), JoinedBy.LABEL),
        (private("tls-private", b"123"), public("tls-public", b"123"), JoinedBy.CHECK_VALUE),
    ],
)
def test_a_pair_is_one_group(one: Key, other: Key, joined_by: JoinedBy) -> None:
    assert group_pairs([other, one]) == [KeyGroup(one, (other,), joined_by)]


@pytest.mark.parametrize(
    "keys",
    [
        [private("a"), public("b")],
        [private(""), public("")],
        [private("tls", b"123"), public("tls", b"456")],
        [private("tls", point=b"another"), public("tls")],
        [private("tls"), replace(public("tls"), curve="P-384")],
        [private("a", b"123"), private("b", b"123"), public("c", b"123")],
    ],
)
def test_keys_stay_apart_if_nothing_joins_them_or_a_value_contradicts(keys: list[Key]) -> None:
    assert group_pairs(keys) == [KeyGroup(key) for key in keys]


def test_the_public_key_of_another_user_with_the_same_label_is_left_alone() -> None:
    own, foreign = public("tls", b"123"), public("tls", b"456", b"another")
    assert [each.public for each in group_pairs([private("tls", b"123"), foreign, own])] == [(own,), ()]


def test_either_label_names_the_half_that_is_needed() -> None:
    keys = [private("a", b"123"), public("b", b"123")]
    assert choose(KeyName.parse("b"), keys, (ObjectClass.PRIVATE,)) == keys[0]
    assert choose(KeyName.parse("a"), keys, (ObjectClass.SECRET, ObjectClass.PUBLIC)) == keys[1]
    assert choose(KeyName.parse("b"), keys) == keys[1]
    with pytest.raises(Conflict, match="it is a public-key"):
        choose(KeyName.parse("pkcs11:object=b;type=public"), keys, (ObjectClass.PRIVATE,))
