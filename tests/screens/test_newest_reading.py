"""Which listing of keys counts, and which settings an open UI follows."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.sync.applications import owned_key
from support.world import CLUSTER, HSMS, NOW, World, three_hsms

from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.screens.state.content.key_rows import key_rows, list_keys
from hsmctl.screens.state.content.present_keys import present_keys
from hsmctl.screens.state.facts.cli_listing import CliListing, listing_of_check
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.settings.followed_settings import FollowedSettings, adds_prompt, read_saved_context
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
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


OLD_REPORT = replace(REPORT, check_value="0x111111")
NEW_REPORT = owned_key(2, "tls", USER, check_value="0x222222")


def test_a_key_that_was_replaced_under_its_label_gives_way():
    (key,) = present(replace(as_key(OLD_REPORT), reference=""), listing=NOBODY.with_keys(USER, [NEW_REPORT]))
    assert key.material.digest.hex() == "222222"


@pytest.mark.parametrize(
    ("report", "status"),
    [
        (OLD_REPORT, "sync not checked"),
        (NEW_REPORT, "on all 3 HSMs"),
        (REPORT, "on all 3 HSMs"),
        (replace(OLD_REPORT, differing=("check-value",)), "different value"),
    ],
)
def test_a_key_does_not_inherit_the_tick_of_the_one_that_it_replaced(report, status):
    connection = World([replace(as_key(NEW_REPORT), reference="")]).hsmctl()
    listing = list_keys(connection, three_hsms(), SyncCheck())
    cli = NO_KEYS._replace(listing=NOBODY.with_keys(USER, [report]), at=NOW)
    (row,) = key_rows(connection, three_hsms(), listing, SyncCheck(), cli).rows
    assert row.sync.brief == status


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


@pytest.mark.parametrize(
    ("changes", "is_added"),
    [
        ({"password": None}, True),
        ({"password": Source(SourceKind.PROMPT)}, True),
        ({"passwords": {"bob": Source(SourceKind.KEYRING, ("hsmctl", "bob"))}}, True),
        ({"crypto_users": ("cy", "bob")}, True),
        ({"crypto_users": ("cy", "Bob"), "passwords": {"bob": Source(SourceKind.FILE, ("bob",))}}, False),
    ],
)
def test_which_settings_add_a_prompt(changes, is_added):
    context = Context(user="ann", password=Source(SourceKind.FILE, ("ann",)), crypto_users=("cy",))
    assert adds_prompt(replace(context, **changes), context) is is_added


@pytest.mark.parametrize("content", [b"", b'[context.prod]\nuser = "an', b"[context.prod]\nuse = 1", b"\xc3"])
def test_a_half_written_file_has_no_context(content, tmp_path):
    (tmp_path / "config.toml").write_bytes(content)
    assert read_saved_context(tmp_path / "config.toml", "prod") is None


def test_a_safety_switch_is_not_followed():
    assert context_after_saving(read_only=False).read_only


@pytest.mark.parametrize("name", ["account_id", "region", "profile", "endpoint_url", "clusters"])
def test_the_user_of_other_clusters_is_not_followed(name):
    assert context_after_saving(user="bob", **{name: "other"}).user == "ann"
