"""PKCS#11 URIs."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hsmctl.base.errors import UsageError
from hsmctl.token.rules.key import Identity, ObjectClass
from hsmctl.token.rules.pkcs11_uri import Uri, uri_of

CLASSES = st.sampled_from([each for each in ObjectClass if each is not ObjectClass.OTHER])


@given(CLASSES, st.binary(min_size=1), st.binary(min_size=1), st.text(min_size=1))
def test_a_uri_can_be_parsed_again(object_class: ObjectClass, key_id: bytes, label: bytes, token: str) -> None:
    uri = Uri.parse(uri_of(Identity(object_class, key_id, label), token))

    assert (uri.object_class, uri.key_id, uri.label, uri.token) == (object_class, key_id, label, token.encode())
    assert str(uri).isascii()
    assert str(uri).isprintable()
    assert Uri.parse(str(uri)) == uri


def test_a_uri_has_the_usual_form() -> None:
    identity = Identity(ObjectClass.PRIVATE, b"\x0a\x01", "prüf [/x]".encode())
    assert uri_of(identity, "hsm1") == "pkcs11:token=hsm1;id=%0A%01;object=pr%C3%BCf%20[%2Fx];type=private"


def test_the_examples_of_rfc_7512_are_parsed() -> None:
    uri = Uri.parse(
        "pkcs11:token=Software%20PKCS%2311%20softtoken;manufacturer=Snake%20Oil,%20Inc.;object=x?module-path=/p.so"
    )
    assert (uri.token, uri.manufacturer) == (b"Software PKCS#11 softtoken", b"Snake Oil, Inc.")
    assert (uri.label, uri.module_path, uri.slot_id) == (b"x", b"/p.so", None)
    assert Uri.parse("pkcs11:slot-id=327").slot_id == 327
    assert not Uri.parse("pkcs11:").names_token


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("object=x", "begin"),
        ("pkcs11:object=a;object=b", "twice"),
        ("pkcs11:colour=red", "not a PKCS#11 URI attribute"),
        ("pkcs11:object", "not a PKCS#11 URI attribute"),
        ("pkcs11:type=key", "its type is unknown"),
        ("pkcs11:slot-id=x", "must be a number"),
        ("pkcs11:token=a?pin-value=1234", "written to logs"),
    ],
)
def test_an_invalid_uri_is_refused_with_a_reason(text: str, why: str) -> None:
    with pytest.raises(UsageError, match=why) as caught:
        Uri.parse(text)
    assert "1234" not in str(caught.value)
