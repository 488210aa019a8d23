"""Key names, purposes and named attributes."""

from dataclasses import replace
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.key.commands.key_table import key_rows
from hsmctl.token.rules.key import Identity, Key, KeyKind, Material, MaterialKind, ObjectClass
from hsmctl.token.rules.key_name import KeyName, choose
from hsmctl.token.rules.key_purpose import (
    Purpose,
    attribute_warnings,
    attributes_for,
    attributes_of_half,
    parse_attributes,
)
from hsmctl.token.rules.pkcs11_uri import uri_of

PRIVATE, PUBLIC, SECRET = ObjectClass.PRIVATE, ObjectClass.PUBLIC, ObjectClass.SECRET


def key(
    object_class: ObjectClass, label: bytes = b"tls", key_id: bytes = b"\x01", digest: bytes = b"\xaa\xbb\xcc"
) -> Key:
    material = Material(MaterialKind.CHECK_VALUE, digest)
    return Key(identity=Identity(object_class, key_id, label), key_type="EC", material=material)


PAIR = (key(PUBLIC), key(PRIVATE))
TWINS = (key(SECRET, b"twin"), key(SECRET, b"twin", digest=b"\xdd\xee\xff"))


@pytest.mark.parametrize(
    ("text", "classes", "found"),
    [
        ("tls", (PRIVATE, SECRET), PAIR[1]),
        ("tls", (PUBLIC,), PAIR[0]),
        ("pkcs11:id=%01;object=tls", (PRIVATE,), PAIR[1]),
        ("pkcs11:object=tls;type=public", (), PAIR[0]),
        ("fingerprint:ddee", (), TWINS[1]),
    ],
)
def test_a_name_matches_the_object_with_the_needed_class(
    text: str, classes: tuple[ObjectClass, ...], found: Key
) -> None:
    assert choose(KeyName.parse(text), (*PAIR, *TWINS), classes) is found


@pytest.mark.parametrize(
    ("text", "classes", "why"),
    [
        ("tls", (), "type=private"),
        ("id:01", (PRIVATE,), "4 objects match"),
        ("twin", (), "x-fingerprint=ddeeff"),
        ("nobody", (), "hsmctl key list|no such key is visible"),
        ("tls", (SECRET,), "name a secret-key|it is a private-key"),
    ],
)
def test_a_name_without_exactly_one_match_is_refused(text: str, classes: tuple[ObjectClass, ...], why: str) -> None:
    with pytest.raises(Conflict, match=why):
        choose(KeyName.parse(text), (*PAIR, *TWINS), classes)


@pytest.mark.parametrize(
    "text", ["", "id:", "id:0x", "fingerprint:", "id:xyz", "fingerprint:zz", "pkcs11:nonsense=1", "x" * 65_537]
)
def test_invalid_names_are_refused(text: str) -> None:
    with pytest.raises(UsageError):
        KeyName.parse(text)


@given(st.binary(min_size=1), st.binary())
def test_every_object_is_found_by_its_own_uri(label: bytes, key_id: bytes) -> None:
    wanted, other = key(SECRET, label, key_id), key(PRIVATE, label + b"x", key_id + b"x")
    assert choose(KeyName.parse(uri_of(wanted.identity)), (other, wanted)) is wanted
    assert set(KeyName.parse(uri_of(wanted.identity)).template) <= {"label", "id", "class"}


@pytest.mark.parametrize("purpose", Purpose)
@pytest.mark.parametrize("kind", KeyKind)
def test_no_purpose_combines_conflicting_uses(kind: KeyKind, purpose: Purpose) -> None:
    try:
        halves = attributes_for(kind, purpose)
    except UsageError:
        return
    for uses in halves.values():
        assert not {"wrap", "decrypt"} <= uses.keys()
        assert not {"unwrap", "encrypt"} <= uses.keys()
        assert not {"sign", "decrypt"} <= uses.keys()


def test_named_uses_replace_the_purposes_uses() -> None:
    named = parse_attributes(["CKA_DERIVE=true", "public.wrap=1", "extractable=false"])
    assert attributes_for(KeyKind.EC, Purpose.SIGN, named) == {
        "private": {"sign": True, "derive": True, "extractable": False},
        "public": {"verify": True, "wrap": True},
    }
    assert attributes_for(KeyKind.AES, None, {"sign": True}) == {"secret": {"sign": True}}
    assert attributes_for(KeyKind.AES) == {"secret": {"encrypt": True, "decrypt": True}}


def test_other_attributes_do_not_change_the_uses() -> None:
    assert attributes_for(KeyKind.AES, None, {"sensitive": False})["secret"] == {
        "encrypt": True,
        "decrypt": True,
        "sensitive": False,
    }


def test_attributes_of_the_other_half_are_refused_for_an_import() -> None:
    assert attributes_of_half("public", {"wrap": True, "public.verify": True}) == {
        "public.wrap": True,
        "public.verify": True,
    }
    for half, name in (("public", "private.sign"), ("public", "extractable"), ("secret", "public.verify")):
        with pytest.raises(UsageError, match=f"--attr {name}"):
            attributes_of_half(half, {name: True})


def test_ignored_attributes_and_readable_values_give_a_warning() -> None:
    pair = key(PRIVATE), key(PUBLIC)
    assert [*attribute_warnings({"extractable": False, "public.verify": False}, pair)] == []
    assert [*attribute_warnings({"public.verify": True}, pair)] == [
        "tls: the PKCS#11 library did not apply verify=true"
    ]
    (said,) = attribute_warnings({"sensitive": False}, pair)
    assert "read its value" in said


@pytest.mark.parametrize("word", ["trusted=true", "sing=true", "sign", "sign=maybe"])
def test_attributes_that_cannot_be_set_are_refused(word: str) -> None:
    with pytest.raises(UsageError):
        parse_attributes([word])


def test_attributes_of_a_missing_half_are_refused() -> None:
    with pytest.raises(UsageError, match="no public key"):
        attributes_for(KeyKind.AES, None, {"public.verify": True})


def many_objects(random: Random) -> list[Key]:
    """Objects that often share names, many of them empty, and sometimes fingerprints; some show none."""
    classes, names = (SECRET, PRIVATE, ObjectClass.PUBLIC, ObjectClass.OTHER), (b"", b"\x01", b"a;b?c&d", b"\xff\x00")
    values = (None, *(Material(MaterialKind.PUBLIC, random.randbytes(32)) for _ in range(8)))
    return [
        Key(
            identity=Identity(random.choice(classes), random.choice(names), random.choice(names)),
            key_type="AES",
            material=random.choice(values),
        )
        for _ in range(25)
    ]


@pytest.mark.parametrize("seed", range(20))
def test_a_printed_uri_finds_exactly_its_object_also_after_deletions(seed: int) -> None:
    random = Random(seed)
    keys = many_objects(random)
    printed = [(key, KeyName.parse(row.uri)) for key, row in zip(keys, key_rows(keys), strict=True)]
    assert sum(not name.uri.is_shared for _, name in printed) > 12
    for left in (keys, *(random.sample(keys, count) for count in (20, 12, 3))):
        for key, name in printed:
            if any(each is key for each in left) and not name.uri.is_shared:
                assert choose(name, left) is key
            else:
                with pytest.raises(Conflict):
                    choose(name, left)


def test_copies_of_a_key_have_a_uri_that_names_neither() -> None:
    twins = [key(SECRET, b"dup", b"\1", b"\xaa\xbb\xcc") for _ in range(2)]
    (uri,) = {row.uri for row in key_rows(twins)}
    assert uri == "pkcs11:id=%01;object=dup;type=secret-key?x-fingerprint=shared-aabbcc"
    with pytest.raises(Conflict, match="is ambiguous"):
        choose(KeyName.parse(uri), twins[:1])


@pytest.mark.parametrize(
    ("written", "spelling"),
    [
        ("pkcs11:id=7331;object=root", "'pkcs11:id=%73%31;object=root'"),
        ("pkcs11:token=ca;id=0x7331", "'pkcs11:token=ca;id=%73%31'"),
        ("pkcs11:id=73:31", "pkcs11:id=%73%31"),
        ("id=7331", "id:7331;"),
        ("73:31", "id:7331;"),
    ],
)
def test_an_id_as_other_programs_write_it_gets_its_spelling(written: str, spelling: str) -> None:
    with pytest.raises(Conflict) as refused:
        choose(KeyName.parse(written), [])
    assert f"write {spelling}" in refused.value.hint


@pytest.mark.parametrize("written", ["root", "id:7331", "pkcs11:id=%73%31", "pkcs11:object=7331", "0x7331"])
def test_other_names_get_no_spelling(written: str) -> None:
    with pytest.raises(Conflict) as refused:
        choose(KeyName.parse(written), [])
    assert refused.value.hint == "hsmctl key list"


STRANGER = key(PUBLIC, key_id=b"\x02", digest=b"\x11\x22\x33")


def test_the_public_key_of_another_user_does_not_hide_a_private_key() -> None:
    name = replace(KeyName.parse("tls"), belong_to_others=lambda keys: keys == [STRANGER])
    assert choose(name, (STRANGER, *PAIR), (PRIVATE,)) == PAIR[1]


@pytest.mark.parametrize(
    ("own_keys", "classes", "is_foreign"),
    [(PAIR, (PRIVATE,), False), (PAIR, (PUBLIC, PRIVATE), True), ((*PAIR, key(SECRET)), (PRIVATE,), True)],
)
def test_a_namesake_that_could_be_meant_stays_ambiguous(own_keys, classes, is_foreign) -> None:
    name = replace(KeyName.parse("tls"), belong_to_others=lambda _: is_foreign)
    with pytest.raises(Conflict, match="objects match"):
        choose(name, (STRANGER, *own_keys), classes)
