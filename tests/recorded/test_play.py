"""What counts as a difference from a recorded answer."""

import pytest
from recorded import play

pytestmark = pytest.mark.extended


def seen(then: object, now: object, **more: object) -> list[str]:
    """The paths of what a program that read the answer then would miss."""
    first = play.Entry("hsmctl", ended="exit 0, stdout", answer=then, **more)  # type: ignore[arg-type]
    return list(play.differences(first, play.Entry("hsmctl", ended="exit 0, stdout", answer=now)))


@pytest.mark.parametrize(
    ("then", "now"),
    [
        ({"a": 1}, {"a": 1, "b": 2}),
        ({"a": {"says": "one thing"}}, {"a": {"says": "another thing"}}),
        ({"a": "<varies>"}, {"a": None}),
        (
            [{"hsm": "$HSMA", "keys": 3}, {"hsm": "$HSMB", "keys": 4}],
            [{"hsm": "$HSMB", "keys": 4}, {"hsm": "$HSMA", "keys": 3}],
        ),
    ],
    ids=["a field more", "text for people", "what varies", "order of invented ids"],
)
def test_no_program_would_notice(then: object, now: object) -> None:
    assert not seen(then, now)


@pytest.mark.parametrize(
    ("then", "now", "where"),
    [
        ({"a": {"b": 1}}, {"a": {}}, "a.b"),
        ({"a": 1}, {"a": 2}, "a"),
        ({"data": {"verdict": "in sync"}}, {"data": {"verdict": "all is well"}}, "data.verdict"),
        ({"a": [1, 2]}, {"a": [1, 2, 3]}, "a"),
        ({"line": "LAB SYNC OK"}, {"line": "LAB SYNC WARNING"}, "line"),
    ],
    ids=["a field gone", "another value", "a verdict's words", "a longer list", "a monitoring line"],
)
def test_a_program_would_notice(then: object, now: object, where: str) -> None:
    assert seen(then, now) == [where]


def test_a_catalogue_may_grow_and_a_corrected_value_may_differ() -> None:
    assert not seen({"kinds": ["a", "b"]}, {"kinds": ["a", "c", "b"]}, grows=["kinds"])
    assert seen({"kinds": ["a", "b"]}, {"kinds": ["a", "c"]}, grows=["kinds"]) == ["kinds[1]"]
    assert not seen({"data": {"age": 1}}, {"data": {"age": 2}}, corrected={"data.age": "it was in minutes"})


def test_an_answer_is_still_compared_if_only_its_streams_were_corrected() -> None:
    then = play.Entry("hsmctl", ended="exit 0, stdout", answer={"a": 1}, corrected={"exit 0, stdout": "it warns"})
    now = play.Entry("hsmctl", ended="exit 0, stdout and stderr", answer={"a": 2})
    assert list(play.differences(then, now)) == ["a"]


def test_a_count_that_may_grow_must_not_fall() -> None:
    assert not seen({"series": 35}, {"series": 41}, grows=["series"])
    assert seen({"series": 35}, {"series": 34}, grows=["series"]) == ["series"]
    assert seen({"series": 35}, {"series": None}, grows=["series"]) == ["series"]
    assert seen({"series": None}, {"series": 35}, grows=["series"]) == ["series"]


def test_variables_stand_before_the_program() -> None:
    entry = play.Entry("NAME=$(STATE=s3://hsmctl-lab/team hsmctl cluster tag lab owner=a -o name)")
    assert entry.variables == {"STATE": "s3://hsmctl-lab/team"}
    assert entry.command == ("cluster tag lab owner=a -o name", "NAME")


@pytest.mark.parametrize("name", play.RECORDS)
def test_a_record_is_read_as_it_is_written(name, tmp_path) -> None:
    entries = play.read(play.LAST_RELEASE / name)
    play.write(entries, tmp_path / "again.txt")
    assert play.read(tmp_path / "again.txt") == entries
