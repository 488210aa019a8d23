"""Which listing of keys counts, and which settings an open UI follows."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.sync.applications import owned_key
from support.world import CLUSTER, HSMS, NOW, World, three_hsms

from hsmctl.base.settings import Context
from hsmctl.screens.state.content.key_rows import list_keys
from hsmctl.screens.state.content.present_keys import present_keys
from hsmctl.screens.state.facts.cli_listing import CliListing, listing_of_check
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.settings.followed_settings import FollowedSettings
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.key_listing import ClusterKeyListing
from hsmctl.sync.rules.replicas.hsm_listings import as_key
from hsmctl.token.rules.key import Key, ObjectClass

pytestmark = pytest.mark.extended

USER = "crypto_user"
REPORT = owned_key(1, "tls", USER, attributes={"encrypt": True})
KEY = replace(as_key(REPORT), reference="")
NOBODY = ClusterKeyListing()
NO_KEYS = CliListing(NOBODY.with_keys(USER, []), 3, NOW + timedelta(minutes=1), hsm_ids=frozenset(HSMS))


def present(key, **changes):
    listing = list_keys(World([key]).hsmctl(), three_hsms(), SyncCheck())
    return present_keys(listing, NO_KEYS._replace(**changes)).inventory.keys


def test_a_newer_listing_takes_a_key_away():
    assert present(KEY) == ()


@pytest.mark.parametrize(
    "changes",
    [
        {"at": NOW},
        {"connected": 2},
        {"hsm_ids": frozenset()},
        {"listing": NOBODY.with_keys("billing", [])},
        {"listing": NOBODY.with_keys(USER, [], missed_keys=1)},
    ],
)
def test_a_listing_that_may_have_missed_the_key_leaves_it(changes):
    assert present(KEY, **changes) == (KEY,)


def test_a_certificate_stays():
    certificate = Key(identity=KEY.identity._replace(object_class=ObjectClass.CERTIFICATE), key_type="")
    assert present(certificate) == (certificate,)


def test_a_key_gets_its_newer_uses():
    changed = replace(REPORT, attributes={**REPORT.attributes, "encrypt": False, "sign": True})
    (key,) = present(KEY, listing=NOBODY.with_keys(USER, [changed]))
    assert key.attributes == {"sign"}


def test_a_shared_key_stands_once_whoever_has_listed_first():
    listing = NOBODY.with_keys("billing", [REPORT]).with_keys(USER, [REPORT])
    assert len(present(KEY, listing=listing, at=NOW)) == 1


def test_a_check_that_ran_out_of_time_replaces_no_listing():
    unlisted = NOBODY.with_keys(USER, [REPORT], missed_keys=1).unlisted
    evidence = ClusterEvidence(cluster_id=CLUSTER, active=tuple(HSMS), keys=(REPORT,), unlisted=unlisted)
    assert listing_of_check(evidence, NOW) is None


def test_a_slow_listing_does_not_replace_one_that_began_later():
    session = ContextSession(World().hsmctl(), lambda _: None)
    session.share_keys(CLUSTER, NO_KEYS)
    session.share_keys(CLUSTER, NO_KEYS._replace(at=NOW))
    assert session.fleet.key_listings[CLUSTER] is NO_KEYS


def context_after_saving(**changes):
    context = Context(name="prod", user="ann", read_only=True)
    followed = FollowedSettings()
    followed.apply_changes(context, context)
    return followed.apply_changes(replace(context, **changes), context)


def test_a_saved_user_is_followed():
    assert context_after_saving(user="bob").user == "bob"


def test_a_safety_switch_is_not_followed():
    assert context_after_saving(read_only=False).read_only


@pytest.mark.parametrize("name", ["account_id", "region", "profile", "endpoint_url", "clusters"])
def test_the_user_of_other_clusters_is_not_followed(name):
    assert context_after_saving(user="bob", **{name: "other"}).user == "ann"
