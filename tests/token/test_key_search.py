"""A search gives the answers of a listing, and reads only the keys that it needs."""

from random import Random

import pytest

from hsmctl.token.key_search import MOST_SEARCHES, KeySearch
from hsmctl.token.rules.key import CLASS_NUMBERS, Identity, Key, Material, MaterialKind, ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_pairs import check_value, group_of, with_unknown_half

NAMES = {"class", "label", "id", "key_type"}


class Source:
    """Keys in memory. Attributes that are not `searchable` are refused, or with `is_silent` match nothing."""

    def __init__(self, keys, searchable=(*NAMES, "check_value", "unwrap"), *, is_silent=False):
        self.keys = list(keys)
        self.searchable = set(searchable)
        self.is_silent = is_silent
        self.read = set()
        self.searches = 0

    def find(self, template, most=None):
        self.searches += 1
        if not template.keys() <= self.searchable:
            return [] if self.is_silent else None
        matches = [key for key in self.keys if template.items() <= attributes_of(key).items()][:most]
        self.read.update(matches)
        return matches

    def public_values(self, key):
        return {}

    def list_all(self):
        self.read.update(self.keys)
        return self.keys


def attributes_of(key):
    object_class, key_id, label = key.identity
    return {
        "class": CLASS_NUMBERS[object_class],
        "id": key_id,
        "label": label,
        "key_type": 3 if key.key_type == "EC" else 0x1F,
        "check_value": check_value(key),
        "unwrap": "unwrap" in key.attributes,
    }


def secret(label, *uses):
    identity = Identity(ObjectClass.SECRET, label.encode(), label.encode())
    return Key(identity=identity, key_type="AES", attributes=frozenset(uses))


def half(object_class, label, key_id=b"", value=b""):
    material = Material(MaterialKind.CHECK_VALUE, value, "") if value else None
    return Key(identity=Identity(object_class, key_id, label.encode()), key_type="EC", curve="P-256", material=material)


def pair(private_label, public_label, key_id=b"", value=b""):
    private = half(ObjectClass.PRIVATE, private_label, key_id, value)
    return private, half(ObjectClass.PUBLIC, public_label, key_id, value)


SECRETS = [secret(f"kek-{number}", "unwrap") for number in range(100)]
OTHER_PAIR = pair("other", "other", b"o", b"ooo")


def related(source, name):
    search = KeySearch(source)
    search.find_candidates([KeyName.parse(name)])
    return search


@pytest.mark.parametrize(
    "halves",
    [pair("tls", "tls", b"1"), pair("tls", "unlike", b"1"), pair("tls", "tls"), pair("tls", "unlike", value=b"abc")],
    ids=["both names", "id", "label", "check value"],
)
def test_the_other_half_is_found_without_reading_other_keys(halves):
    source = Source([*SECRETS, *OTHER_PAIR, *halves])
    assert set(related(source, "tls").keys) == set(halves)
    assert source.read == set(halves)


def test_a_search_by_value_that_finds_only_the_key_shows_that_it_is_alone():
    private, _ = pair("tls", "tls", value=b"abc")
    source = Source([*SECRETS, *OTHER_PAIR, private])
    related(source, "tls")
    assert source.read == {private}


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_library_that_cannot_search_by_value_reads_the_pairs_but_no_secret_keys(is_silent):
    private, public = pair("tls", "unlike", value=b"abc")
    source = Source([*SECRETS, *OTHER_PAIR, private, public], NAMES, is_silent=is_silent)
    assert group_of(private, related(source, "tls").keys).public == (public,)
    assert source.read.isdisjoint(SECRETS)


@pytest.mark.parametrize(("searchable", "reads"), [({*NAMES, "check_value"}, 1), (NAMES, 2)])
@pytest.mark.parametrize("is_silent", [False, True])
def test_a_key_without_label_and_id_is_found_again_by_its_check_value(searchable, reads, is_silent):
    private, public = pair("", "", value=b"abc")
    source = Source([*SECRETS, *OTHER_PAIR, private, public], searchable, is_silent=is_silent)
    assert KeySearch(source).find_again([private]) == [private]
    assert len(source.read) == reads


def test_equal_objects_stay_two():
    twin = secret("twin")
    assert related(Source([twin, twin]), "twin").keys == (twin, twin)


def test_a_name_without_label_and_id_needs_a_listing():
    private, _ = OTHER_PAIR
    source = Source([*SECRETS, private])
    assert KeySearch(source).find_named([KeyName.parse(f"fingerprint:{private.material.digest.hex()}")]) == [private]


def test_many_names_are_looked_up_in_one_listing():
    source = Source(SECRETS)
    named = KeySearch(source).find_named(KeyName.parse(f"kek-{number}") for number in range(MOST_SEARCHES + 1))
    assert len(named) == MOST_SEARCHES + 1
    assert source.searches == 0


@pytest.mark.parametrize("searchable", [NAMES, {*NAMES, "unwrap"}])
def test_a_second_key_that_can_unwrap_is_found(searchable):
    search = related(Source(SECRETS, searchable), "kek-0")
    search.find_one_more("unwrap")
    assert SECRETS[1] in search.keys


def test_only_one_more_key_that_can_unwrap_is_read():
    source = Source(SECRETS)
    related(source, "kek-0").find_one_more("unwrap")
    assert len(source.read) == 2


@pytest.mark.parametrize("shows_values", [False, True])
def test_pairs_are_those_of_a_listing(shows_values):
    random = Random(89)
    labels = ("a", "b", "c", "a:private", "a:public", "B-pub", "")
    ids = (b"", b"", b"1", b"2")
    for _ in range(300):
        keys = []
        for number in range(4):
            value = bytes([number] * 3) if shows_values else b""
            classes = random.sample((ObjectClass.PRIVATE, ObjectClass.PUBLIC), random.choice((1, 2, 2)))
            keys += (half(object_class, random.choice(labels), random.choice(ids), value) for object_class in classes)
        key = random.choice(keys)
        if keys.count(key) > 1:
            continue
        search = KeySearch(Source(keys))
        search.find_related([key])
        searched = group_of(key, search.keys)
        listed = group_of(key, keys)
        assert {searched.key, *searched.public} == {listed.key, *listed.public}, keys
        assert set(with_unknown_half([key], search.keys)) == set(with_unknown_half([key], keys)), keys
