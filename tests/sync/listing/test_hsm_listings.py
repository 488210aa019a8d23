"""Listings of single HSMs count only if they agree with that of the whole cluster."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.world import World

from hsmctl.base.errors import ExitCode
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.sync.rules.listing.hsm_listings import (
    ReportedListing,
    drop_changing_keys,
    find_contradiction,
    hsms_with_unknown_keys,
    keys_by_hsm,
)

KEY = ReportedKey(
    reference="0x01",
    label="kek",
    key_type="aes",
    object_class="secret-key",
    check_value="0xa1b2c3",
    coverage="full",
    attributes={"id": "0x0a", "key-length-bytes": 32, "wrap-with-trusted": True, "sign": False},
)
LOST, SPLIT = replace(KEY, coverage="inconsistent"), replace(KEY, differing=("check-value",))
BRIEF, OTHER = ReportedKey(reference="0x01", label="kek"), replace(KEY, check_value="0xffffff")


def listing(serials: str, key: ReportedKey | None) -> ReportedListing:
    return ReportedListing(tuple(serials), {key.reference: key} if key else {})


@pytest.mark.parametrize(
    ("whole", "first", "second", "why"),
    [
        (KEY, BRIEF, BRIEF, ""),
        (LOST, BRIEF, None, ""),
        (SPLIT, KEY, OTHER, ""),
        (KEY, BRIEF, None, "coverage full, but 1 of 2"),
        (LOST, BRIEF, BRIEF, "coverage inconsistent, but 2 of 2"),
        (LOST, None, None, "but 0 of 2"),
        (replace(KEY, coverage="unknown"), BRIEF, None, "coverage unknown"),
        (None, BRIEF, None, "not in the listing of the cluster"),
        (SPLIT, KEY, KEY, "do not show where"),
        (KEY, BRIEF, replace(BRIEF, label="other"), "a different label"),
    ],
)
def test_keys_must_agree(whole: ReportedKey, first: ReportedKey, second: ReportedKey, why: str) -> None:
    found = find_contradiction(listing("ab", whole), [listing("a", first), listing("b", second)])
    assert why in found
    assert bool(found) == bool(why)


def test_serial_numbers_must_agree_and_may_repeat() -> None:
    twice = [listing("a", BRIEF)] * 2
    assert "serial numbers" in find_contradiction(listing("ab", KEY), twice)
    assert not find_contradiction(listing("aa", KEY), twice)


def test_equal_attributes_come_from_the_cluster_and_others_from_each_hsm() -> None:
    (key,), none = keys_by_hsm(listing("ab", LOST), [listing("a", BRIEF), listing("b", None)])
    assert (key.algorithm, key.identity.key_id, key.attributes, none) == ("AES-256", b"\n", {"wrap_with_trusted"}, ())
    (first,), (second,) = keys_by_hsm(listing("ab", SPLIT), [listing("a", KEY), listing("b", OTHER)])
    assert first.material != second.material


def test_options_of_replicas_are_refused() -> None:
    assert hsmctl(World(), "sync", "check", "--via", "each-hsm", "--deep").code == ExitCode.USAGE


@pytest.mark.parametrize(
    ("before", "readings", "after", "remains", "why"),
    [
        (None, (BRIEF, None, None), KEY, False, ""),
        (KEY, (BRIEF, None, None), None, False, ""),
        (LOST, (BRIEF, None, BRIEF), KEY, False, ""),
        (None, (None, BRIEF, None), None, False, ""),
        (LOST, (BRIEF, None, None), LOST, True, ""),
        (KEY, (BRIEF, None, BRIEF), KEY, True, ""),
        (KEY, (BRIEF, None, None), KEY, True, "coverage full, but 1 of 2"),
        (None, (None, BRIEF, BRIEF), None, False, "not in the listing of the cluster"),
    ],
    ids=["made", "deleted", "copied", "came and went", "lost", "listed late", "contradicted", "only an HSM lists it"],
)
def test_keys_that_come_and_go_are_left_out(before, readings, after, remains, why) -> None:
    """The readings are that of HSM a, and two of HSM b."""
    of_a, of_b, of_b_again = readings
    hsms = [listing("a", of_a), listing("b", of_b)]
    cluster, hsms = drop_changing_keys(listing("ab", before), listing("ab", after), hsms, {1: listing("b", of_b_again)})
    reason = find_contradiction(cluster, hsms)
    assert bool(cluster.keys) == remains
    assert why in reason
    assert bool(reason) == bool(why)


def test_an_hsm_with_a_key_that_the_cluster_did_not_list_is_read_again() -> None:
    assert hsms_with_unknown_keys(listing("ab", None), [listing("a", None), listing("b", BRIEF)]) == {1}
