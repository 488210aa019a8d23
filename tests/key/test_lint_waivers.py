"""Waivers and keys of unknown age, which `key lint` and `posture check` judge alike."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.command_run import hsmctl
from support.sync.applications import context_with_passwords, hold_keys, owned_key
from support.world import CLUSTER, NOW, World

from hsmctl.base.errors import ExitCode
from hsmctl.base.waiver import Waiver
from hsmctl.sync.rules.listing.hsm_listings import as_key

OWN = owned_key(1, "tls", "crypto_user", attributes={"local": True})
CARDS = owned_key(2, "cards", "payments", attributes={"extractable": True, "local": True})
PINS = replace(CARDS, reference="0x03", label="pins")


def waiver(rule, about="*", days=1):
    return Waiver(rule=rule, about=about, reason="ticket 4711", until=(NOW + timedelta(days=days)).date())


@pytest.fixture(params=["key lint", "posture check"])
def audit(request, tmp_path):
    def run(rule, *waivers, users=("payments",), last_key=PINS, **cluster):
        world = World()
        world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], tags={"Name": "orders"}, **cluster)
        hold_keys(world, OWN, CARDS, last_key)
        world.tokens.held[CLUSTER] = [as_key(OWN)]
        world.tokens.hidden = 2
        context = context_with_passwords(tmp_path, *users, waivers=waivers)
        return hsmctl(world, *request.param.split(), "--rule", rule, context=context)

    return run


@pytest.mark.parametrize(
    "waivers",
    [
        [waiver("*", "orders")],
        [waiver("KY-01", CLUSTER)],
        [waiver("KY-01", "cards"), waiver("KY-01", "pin?")],
        [waiver("KY-01", days=-1), waiver("KY-01")],
    ],
)
def test_a_waiver_takes_patterns_clusters_and_labels(audit, waivers):
    ran = audit("KY-01", *waivers)
    assert ran.code == ExitCode.OK
    assert "waived" in ran.out
    assert "no effect" not in ran.err


@pytest.mark.parametrize(
    ("partial", "says"),
    [
        (waiver("KY-01", "cards"), "pins of payments"),
        (waiver("KY-01", days=-1), "expired on"),
        (waiver("KY-1"), "matches no rule"),
        (waiver("KY-01", "ordres"), "ordres matches no finding"),
    ],
)
def test_what_a_waiver_does_not_cover_still_fails(audit, partial, says):
    ran = audit("KY-01", partial)
    assert ran.code == ExitCode.NO
    assert says in " ".join((ran.out + ran.err).split())


def test_an_unlisted_user_can_be_accepted_or_waived(audit):
    assert "config set count_only_users payments --add" in audit("KY-01", users=()).out
    assert audit("KY-01", waiver("KY-*", "payments"), users=()).code == ExitCode.OK


def test_no_key_that_a_young_cluster_generated_is_too_old(audit):
    assert audit("KY-07").code == ExitCode.OK


@pytest.mark.parametrize(
    "shape",
    [
        {"created": NOW - timedelta(days=2000)},
        {"source_backup_id": "backup-q2w3e4r5t6y"},
        {"last_key": replace(PINS, attributes={})},
    ],
)
def test_keys_that_may_be_older_are_unknown_until_they_are_accepted(audit, shape):
    ran = audit("KY-07", **shape)
    assert ran.code == ExitCode.PARTIAL
    assert "config set waivers.KY-07.about unknown-age" in ran.out
    assert audit("KY-07", waiver("KY-07", "unknown-age"), **shape).code == ExitCode.OK


def test_the_waiver_of_unknown_ages_accepts_no_violation(audit):
    assert audit("KY-01", waiver("KY-*", "unknown-age")).code == ExitCode.NO


@pytest.mark.parametrize(("about", "label"), [("orders", "orders"), ("ord*", "orders-legacy")])
def test_the_waiver_of_a_key_does_not_cover_a_cluster_that_is_named_like_it(audit, about, label):
    assert audit("KY-01", waiver("KY-01", about), last_key=replace(PINS, label=label)).code == ExitCode.NO


def test_the_waiver_of_a_key_that_passes_covers_no_other_key(audit):
    namesake = replace(PINS, label="orders", attributes=OWN.attributes)
    assert audit("KY-01", waiver("KY-*", "orders"), last_key=namesake).code == ExitCode.NO


@pytest.mark.parametrize("about", ["orders", "ord*", "cl*"])
def test_the_waiver_of_deleted_keys_does_not_pass_to_a_cluster_that_is_named_like_them(audit, about):
    ran = audit("KY-01", waiver("KY-01", about))
    assert ran.code == ExitCode.NO
    assert "set about to its id" in " ".join((ran.out + ran.err).split())


@pytest.mark.parametrize("rule", ["*", "K*"])
def test_a_pattern_for_labels_covers_no_cluster_when_the_rule_is_a_pattern_too(audit, rule):
    assert audit("KY-01", waiver(rule, "cl*")).code == ExitCode.NO
