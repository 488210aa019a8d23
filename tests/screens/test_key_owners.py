"""The key screen on a cluster whose applications have their own crypto users."""

from dataclasses import replace

import pytest
from support.screens.stage import opened
from support.sync.applications import context_with_passwords, hold_keys, owned_key
from support.world import CLUSTER, NOW, World, three_hsms

from hsmctl.app import forms
from hsmctl.screens.state.content.key_rows import key_rows, list_keys
from hsmctl.screens.state.facts.cli_listing import CliListing
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing

pytestmark = pytest.mark.extended

SHARED = owned_key(1, "invoices", "billing", shared={"crypto_user": "full"}, attributes={"encrypt": True})
LEDGER = owned_key(2, "ledger", "billing", attributes={"encrypt": True})
OWN = owned_key(3, "tls", "crypto_user", attributes={"encrypt": True})


def cluster(*other_keys):
    world = World()
    hold_keys(world, SHARED, OWN, *other_keys)
    world.tokens.held[CLUSTER] = [as_key(SHARED), as_key(OWN)]
    world.tokens.hidden = len(other_keys)
    return world


def acting_user(stage, verb):
    values = stage.app.current_screen.form_values(forms.form(("key", verb)))
    return values and values.get("crypto_user", ("its own",))[0]


async def test_a_small_terminal_shows_twelve_keys_with_their_owners_and_commands_act_as_the_owner(tmp_path):
    more = [replace(LEDGER, reference=f"0x{number:x}", label=f"wage-{number}") for number in range(10, 22)]
    async with opened(cluster(LEDGER, *more), context_with_passwords(tmp_path, "billing")) as stage:
        await stage.press("K")
        await stage.sees("Keys of 2 crypto users", "Covers all 15 keys of 2 crypto users", "wage-18")
        await stage.sees_line("ledger", "billing")
        await stage.sees_line("tls", "crypto_user")

        assert (acting_user(stage, "encrypt"), acting_user(stage, "delete")) == ("its own", "billing")  # shared
        await stage.press("space")
        assert acting_user(stage, "delete") == "billing"
        await stage.press("space", "space")
        assert acting_user(stage, "delete") is None
        await stage.sees("different owners")


async def test_the_fix_of_another_users_key_leaves_an_own_key_of_that_name_alone(tmp_path):
    attributes = {"encrypt": True, "extractable": True, "modifiable": True}
    namesake = replace(OWN, reference="0x4", owners={"billing": "full"}, attributes=attributes)
    world = cluster(namesake)
    async with opened(world, context_with_passwords(tmp_path, "billing"), size=(120, 40)) as stage:
        await stage.press("K")
        await stage.sees_line("tls", "billing", "extractable")
        await stage.press("home")
        assert acting_user(stage, "encrypt") == "billing"
        await stage.enter("arm")
        world.tokens.held[CLUSTER] = [as_key(namesake)]  # as billing sees the token
        await stage.pilot.press("f")
        await stage.sees("Change tls as billing")
        await stage.press("escape")


def test_a_new_key_is_not_taken_for_the_older_namesake_of_another_user(tmp_path):
    connection = cluster().hsmctl(context_with_passwords(tmp_path))
    listing = list_keys(connection, three_hsms(), SyncCheck())
    earlier = (
        ClusterKeyListing().with_keys("crypto_user", [SHARED]).with_keys("billing", [replace(LEDGER, label="tls")])
    )
    rows = key_rows(connection, three_hsms(), listing, SyncCheck(), CliListing(earlier, 3, NOW)).rows
    namesakes = {(row.owner, row.is_foreign) for row in rows if row.key.identity.label == b"tls"}
    assert namesakes == {("", False), ("billing", True)}


async def test_the_owner_of_one_key_among_hundreds_is_not_cut(tmp_path):
    more = [replace(OWN, reference=f"0x{number:x}", label=f"web-{number}") for number in range(10, 1000)]
    world = World()
    rare = owned_key(2, "urgent", "billing_service", attributes={"encrypt": True})
    hold_keys(world, OWN, rare, *more)
    world.tokens.held[CLUSTER] = [as_key(key) for key in (OWN, *more)]
    world.tokens.hidden = 1
    async with opened(world, context_with_passwords(tmp_path, "billing_service"), (120, 40)) as stage:
        await stage.press("K")
        await stage.sees("Keys of 2 crypto users")
        await stage.sees_line("urgent", "billing_service")
