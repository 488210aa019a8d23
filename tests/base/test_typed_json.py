"""Stored JSON is read by its types, and an error names the place of the damage."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

import pytest

from hsmctl.base.command import Command
from hsmctl.base.typed_json import JsonMismatch, StoredForm, read_as, read_member
from hsmctl.token.rules.key import Identity, ObjectClass


@dataclass(frozen=True)
class Sample:
    name: str
    at: datetime | None = None
    usual: timedelta | None = None
    keys: tuple[Identity, ...] = ()
    counts: Mapping[str, int] = field(default_factory=dict)


def test_each_field_gets_its_type():
    stored = {
        "name": "a",
        "at": "2026-01-01T01:00+01:00",
        "usual": 60,
        "keys": [["data", "01", ""]],
        "counts": {"b": 1},
    }
    key = Identity(ObjectClass.DATA, b"\x01", b"")
    assert read_as(Sample, stored) == Sample(
        "a", datetime(2026, 1, 1, tzinfo=UTC), timedelta(minutes=1), (key,), {"b": 1}
    )


@pytest.mark.parametrize("members", [{}, {"keys": None}, {"added_later": 1}])
def test_a_document_of_another_release_opens(members):
    assert read_as(Sample, {"name": "a", **members}) == Sample("a")


def test_a_text_keeps_its_commands():
    command = Command("doctor", cluster=None)
    assert read_as(Sample, {"name": command}).name is command


@pytest.mark.parametrize(
    ("members", "message"),
    [
        ({"name": None}, "'data.name' is not text"),
        ({"at": 1}, "'data.at' is not a time"),
        ({"at": "0001-01-01T00:00+01:00"}, "'data.at' is not a time"),
        ({"keys": "secret"}, "'data.keys' is not a list"),
        ({"keys": [["data"]]}, "'data.keys[0]' is not a list of 3 values"),
        ({"keys": [["secret", "", ""]]}, "'data.keys[0][0]' is not a known word"),
        ({"keys": [["data", "secret", ""]]}, "'data.keys[0][1]' is not hex"),
        ({"counts": []}, "'data.counts' is not an object"),
        ({"counts": {"a\nb": "1"}}, r"'data.counts.a\x0ab' is not a whole number"),
    ],
)
def test_damage_is_one_line_with_the_place_and_without_the_value(members, message):
    with pytest.raises(JsonMismatch) as raised:
        read_member({"data": {"name": "a", **members}}, "data", Sample)
    assert str(raised.value) == f"the field {message}"


@pytest.mark.parametrize(
    ("form", "message"),
    [
        (StoredForm(Sample, names={"name": "id"}), "'id' is missing"),
        (StoredForm(Sample, required=["at"]), "'at' is missing"),
        (StoredForm(Sample, is_closed=True), "'other' is unknown"),
        (StoredForm(Sample, is_list=True), "the document is not a list"),
    ],
)
def test_a_stored_form_decides_what_is_damage(form, message):
    with pytest.raises(JsonMismatch, match=message):
        read_as(Sample, {"name": "a", "other": 1}, form)


def test_only_a_member_with_a_default_may_be_absent():
    assert read_member({}, "v", int, default=0) == 0
    assert read_member({"v": 1}, "v", int, default=0) == 1
    with pytest.raises(JsonMismatch, match="'v' is missing"):
        read_member({}, "v", int)


type Times = tuple[datetime, ...]


def test_an_alias_is_read_as_its_type():
    assert read_as(Times | None, ["2026-01-01T00:00Z"]) == (datetime(2026, 1, 1, tzinfo=UTC),)
