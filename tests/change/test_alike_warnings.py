"""Warnings that differ only in a name are one line, which hides no name and no other difference."""

import pytest

from hsmctl.base.command import Command, commands_in
from hsmctl.change.rules.alike_warnings import fold_alike_warnings


def left_out(host):
    return f"{host} is not set up; later: " + Command("client fix", host, cluster="orders")


def test_the_first_names_the_others_and_keeps_its_command():
    folded, other = fold_alike_warnings([left_out("app2"), "keys will be absent", left_out("db.1"), left_out("app4")])
    assert folded.startswith("app2 (and likewise db.1 and app4) is not set up; later: ")
    assert commands_in(folded) == commands_in(left_out("app2"))
    assert other == "keys will be absent"


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("{} is down", ("web", "db")),
        ("the user {} has no MFA", ("ann", "bob")),
        ("it keeps {}", ("10.0.0.1", "10.0.0.2")),
    ],
)
def test_a_name_is_known_by_its_place_or_its_shape(text, names):
    assert fold_alike_warnings(map(text.format, names)) == (text.format("{} (and likewise {})".format(*names)),)


def test_a_repeated_warning_stands_once():
    assert fold_alike_warnings(["app1 is down", "app1 is down"]) == ("app1 is down",)


@pytest.mark.parametrize(
    "warnings",
    [
        ("app1 serves orders", "app2 serves billing"),
        ("the key is enabled", "the key is disabled"),
        ("3 keys will be lost", "40 keys will be lost"),
        ("app1 is down", "app2 is down again"),
        ("app1 copies from app1", "app2 copies from app1"),
        tuple("later: " + Command("client fix", host, cluster="orders") for host in ("app1", "app2")),
    ],
)
def test_warnings_that_differ_in_more_stay_apart(warnings):
    assert fold_alike_warnings(warnings) == warnings


def test_one_line_folds_only_one_name():
    folded = fold_alike_warnings(["app1 lacks kek1", "app2 lacks kek1", "app1 lacks kek2"])
    assert folded == ("app1 (and likewise app2) lacks kek1", "app1 lacks kek2")
