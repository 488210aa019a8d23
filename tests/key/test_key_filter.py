"""Filters select keys by what they are, never by what is unknown; a plan for many keys is a summary."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.command_run import hsmctl
from support.world import NOW, World, aes

from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.base.row_filter import FilterTerm
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.rules.key_age import KeyOrigin, ages_of
from hsmctl.key.rules.key_conditions import KeyAge, KeyFacts, parse_condition
from hsmctl.token.rules.key import ObjectClass

LABELS = ("db:prod", "leaves", "stays", "unread")


def report_of(key, **changes):
    label = key.identity.label.decode()
    attributes = {"class": "secret-key", "label": label, "id": f"0x{key.identity.key_id.hex()}"}
    report = ReportedKey(
        reference=f"0x{key.identity.label.hex()}",
        label=label,
        object_class="secret-key",
        coverage="full",
        owners={"crypto_user": "full"},
        use_quorum=0,
        attributes=attributes,
    )
    return replace(report, **changes)


def cluster():
    """Nothing is known about `unread`: not whether it is extractable, and cloudhsm-cli does not list it."""
    prod, leaves, stays, unread = (replace(aes(label), attributes=frozenset({"encrypt"})) for label in LABELS)
    leaves = replace(leaves, attributes=frozenset({"encrypt", "extractable"}))
    world = World([prod, leaves, stays, replace(unread, unknown=frozenset({"extractable"}), material=None)])
    world.consoles.cluster.keys = (
        report_of(prod, owners={"app2": "full"}, shared={"bob": "inconsistent"}),
        report_of(leaves, owners={"app": "full"}, shared={"bob": "full"}, use_quorum=2, manage_quorum=2),
        report_of(stays),
    )
    return world


def deletion(world, terms, *more):
    return hsmctl(world, "key", "delete", "--filter", terms, "--now", "test", "--dry-run", *more)


def deleted(terms):
    plan = deletion(cluster(), terms, "-o", "json").document["data"]
    return [step["says"].removeprefix("delete secret-key ") for step in plan["steps"]]


@pytest.mark.parametrize(
    ("terms", "labels"),
    [
        ("extractable:true", ["leaves"]),
        ("extractable:false", ["db:prod", "stays"]),
        ("!extractable:true", ["db:prod", "stays"]),
        ("owner:app", ["leaves"]),
        ("owner:app*", ["db:prod", "leaves"]),
        ("!owner:app", ["db:prod", "stays"]),
        ("shared:bob", ["leaves"]),
        ("!shared:bob", ["stays"]),
        ("shared:false", ["stays"]),
        ("quorum:true", ["leaves"]),
        ("quorum:false st", ["stays"]),
        ("db:prod", ["db:prod"]),
    ],
)
def test_lists_and_changes_select_the_keys_that_are_known_to_match(terms, labels):
    assert hsmctl(cluster(), "key", "list", "--filter", terms, "-o", "name").out.split() == labels
    assert deleted(terms) == labels


@pytest.mark.parametrize("terms", ["!extractable", "!attributes:extractable", "!fingerprint:zz !leaves"])
def test_text_that_is_missing_because_it_is_unknown_selects_no_key_for_a_change(terms):
    assert deleted(terms) == ["db:prod", "stays"]


def test_keys_that_are_left_out_as_unknown_are_named():
    assert "owner is unknown for 1 key" in deletion(cluster(), "!owner:app").out
    assert "owner is unknown for 1 key" in hsmctl(cluster(), "key", "list", "--filter", "!owner:app").err
    assert hsmctl(cluster(), "key", "find", "!age:<1d").code == ExitCode.PARTIAL
    assert hsmctl(cluster(), "key", "list", "--filter", "age:<1d").code == ExitCode.PARTIAL
    assert "age is unknown for 4 keys" in " ".join(deletion(cluster(), "!age:<1d").err.split())


@pytest.mark.parametrize("terms", ["colour:red", "!ownr:app", "!age>90d", "sign=true", "sign:maybe", "age:9", "owner:"])
def test_a_term_that_is_not_understood_is_an_error(terms):
    assert hsmctl(cluster(), "key", "list", "--filter", terms).code == ExitCode.USAGE
    assert deletion(cluster(), terms).code == ExitCode.USAGE


def test_a_term_without_a_value_does_not_widen_a_change():
    assert deletion(cluster(), "secret label:").code == ExitCode.USAGE


def test_quoted_text_is_no_column():
    assert hsmctl(cluster(), "key", "find", '"db:test"').code == ExitCode.NO


def test_cloudhsm_cli_is_asked_only_for_owners_and_its_failure_is_no_empty_list():
    world = cluster()
    world.consoles.cluster.down["app1"] = Unreachable("app1", "timed out", "")
    assert hsmctl(world, "key", "list", "--filter", "extractable:true").code == 0
    assert hsmctl(world, "key", "list", "--filter", "!owner:app").code == ExitCode.CONFLICT


@pytest.mark.parametrize(
    ("value", "days", "exact", "holds"),
    [
        (">90d", 91, False, True),
        (">90d", 89, False, None),
        (">90d", 89, True, False),
        ("<1y", 89, False, None),
        ("<1y", 89, True, True),
        ("<2w", 15, False, False),
    ],
)
def test_a_minimum_age_decides_only_what_it_proves(value, days, exact, holds):
    facts = KeyFacts([aes("key")], age=KeyAge(timedelta(days=days), exact))
    assert parse_condition(FilterTerm("age", value, wanted=True)).holds(facts) is holds


def test_keys_with_one_name_have_no_age():
    key = aes("key")
    origins = {key.identity: KeyOrigin(at=NOW, made=True, source="")}
    assert ages_of([key], origins, NOW) == {key: KeyAge(timedelta(), exact=True)}
    assert ages_of([key, replace(key, material=None)], origins, NOW) == {}


@pytest.mark.parametrize("wanted", [True, False])
def test_a_public_key_is_not_selected_by_an_attribute_of_private_keys(wanted):
    key = aes("key")
    public = replace(key, identity=key.identity._replace(object_class=ObjectClass.PUBLIC))
    assert parse_condition(FilterTerm("sign", "false", wanted)).holds(KeyFacts([public])) is False


def test_a_plan_for_500_keys_is_a_summary_and_json_and_wide_have_every_key():
    world = World([aes(f"tmp-{number:03}") for number in reversed(range(500))])
    words = ("key", "delete", "--filter", "tmp-*", "--dry-run")
    text = hsmctl(world, *words).out
    assert len(text.splitlines()) < 15
    first = "(500 keys): tmp-000, tmp-001, tmp-002, tmp-003, tmp-004 and 495 more"
    assert f"must be disabled for 7 days first {first}" in " ".join(text.split())
    allowed = hsmctl(world, *words, "--now", "a test").out
    assert f"delete AES-256 secret-key {first}" in " ".join(allowed.split())
    assert "hsm-" not in text
    assert "delete secret-key tmp-499" in hsmctl(world, *words, "-o", "wide").out
    assert len(hsmctl(world, *words, "-o", "json").document["data"]["steps"]) == 500
