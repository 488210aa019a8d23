"""Beside a crypto user whose password is not stored, the screens say so in whole, and offer each way on."""

import pytest
from support.screens.cut_text import cut_beside_empty_rows
from support.screens.stage import opened
from support.sync.applications import context_with_passwords, hold_keys, owned_key
from support.world import CLUSTER, World

from hsmctl.screens.state.facts.sync_check import CheckOptions
from hsmctl.sync.rules.listing.hsm_listings import as_key

pytestmark = [pytest.mark.extended, pytest.mark.parametrize("size", [(80, 24), (120, 40)])]

USER = "settlement_batch"
OWN = owned_key(1, "tls", "crypto_user", attributes={"encrypt": True})
OTHER = owned_key(2, "ledger", USER, attributes={"encrypt": True})


def world_with_other_owner():
    world = World()
    hold_keys(world, OWN, OTHER)
    world.tokens.held[CLUSTER] = [as_key(OWN)]
    world.tokens.hidden = 1
    return world


async def test_the_ways_to_list_its_keys_are_alternatives_with_names(size, tmp_path):
    async with opened(world_with_other_owner(), context_with_passwords(tmp_path), size) as stage:
        await stage.press("s")
        stage.app.check(stage.app.current_screen.cluster, CheckOptions().after_declining())
        await stage.settle()
        await stage.sees("? Key listing", "● Say where the password of", "f Say where")
        await stage.press("d")
        await stage.sees("Instead: Type the password", "Instead: Accept a comparison")
        assert "step 1 of" not in stage.text


async def test_the_note_on_its_keys_is_not_cut(size, tmp_path):
    async with opened(world_with_other_owner(), context_with_passwords(tmp_path), size) as stage:
        await stage.press("K")
        await stage.settle()
        await stage.sees("Covers", USER)
        assert not cut_beside_empty_rows(stage)


async def test_the_refusal_to_delete_an_owner_leads_to_the_keys(size, tmp_path):
    async with opened(world_with_other_owner(), context_with_passwords(tmp_path, USER), size) as stage:
        stage.app.session.arming.arm()
        await stage.press("u")
        await stage.enter(f"user delete {USER}")
        await stage.sees("owns keys", "Open Keys")
        await stage.press("f")
        await stage.shows("key")
        await stage.settle()
        await stage.sees_line("ledger", USER)
        assert not stage.app.screen.is_modal
