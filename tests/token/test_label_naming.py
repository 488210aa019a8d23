"""When a label is enough to name a key."""

import pytest

from hsmctl.token.rules.key import Identity, Key, ObjectClass
from hsmctl.token.rules.key_name import name_in_result, unique_label


def _key(object_class=ObjectClass.PRIVATE, key_id=b"1", label=b"tls"):
    return Key(identity=Identity(object_class, key_id, label), key_type="EC")


@pytest.mark.parametrize(
    ("key", "others", "name"),
    [
        (_key(), [_key(ObjectClass.PUBLIC), _key(ObjectClass.CERTIFICATE), _key(label=b"other")], "tls"),
        (_key(), [_key()], ""),
        (_key(), [_key(ObjectClass.PUBLIC, b"2")], ""),
        (_key(), [_key(ObjectClass.SECRET)], ""),
        (_key(ObjectClass.CERTIFICATE), [_key()], ""),
    ],
)
def test_a_label_names_a_key_only_if_no_other_could_be_meant(key, others, name):
    assert unique_label(key, [key, *others]) == name


@pytest.mark.parametrize("label", [b"", b"id:01", b"pkcs11:", b"0x1c", b"-a", b"a\n", b"\xff", b"a" * 128])
def test_a_label_that_cannot_be_typed_or_means_something_else_names_no_key(label):
    assert not unique_label(_key(label=label), [_key(label=label)])


@pytest.mark.parametrize(
    ("name", "shown"),
    [("pkcs11:object=web%20tls;id=%31", "web tls"), ("pkcs11:id=%31", "pkcs11:id=%31"), ("id:31", "id:31")],
)
def test_a_result_calls_a_key_by_its_label(name, shown):
    assert name_in_result(name) == shown
