"""The UI offers the dismissal of an HSM with the caution of the command line."""

from dataclasses import replace

import pytest
from support.answers.situations import SECOND, TWO_HOSTS, Situation, check_keys, miss_counted_key
from support.screens.stage import NEVER, staged

from hsmctl.sync.rules.removing.hsm_dismissal import ACCEPTED_LOSS

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("form_commands")]
KEY_STORE = replace(TWO_HOSTS, has_key_store=True)


def words(stage):
    return " ".join(stage.text.replace("│", " ").replace("┃", " ").split())


async def test_a_refused_plan_offers_it_and_is_checked_again(tmp_path):
    world = Situation("", (miss_counted_key, check_keys), KEY_STORE, most_words=0).world(tmp_path)
    async with staged(
        world.hsmctl(world.context, folder=tmp_path / "state"), every=NEVER, start_on="overview"
    ) as stage:
        await stage.enter(f"hsm remove {SECOND}")
        await stage.sees("Allow changes")
        await stage.pilot.press("ctrl+j")
        await stage.sees("last copy", " d ")
        assert ACCEPTED_LOSS in words(stage)
        await stage.pilot.press("d")
        await stage.sees(ACCEPTED_LOSS, "Reason")
        await stage.pilot.press(*"gone", "ctrl+j")
        await stage.sees("Dismissed")
        await stage.pilot.press("escape")
        await stage.sees("Checked again: 1 check still failed")
        assert "last copy" not in stage.text
