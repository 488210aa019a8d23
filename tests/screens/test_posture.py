"""The posture screen shows broken rules first, each with what was seen, why it matters and the next step."""

import pytest
from support.screens.stage import opened
from support.world import World

from hsmctl.base.command import Command
from hsmctl.base.errors import Denied
from hsmctl.posture.rules.identity import PolicyStatement

pytestmark = pytest.mark.extended


async def test_broken_rules_are_first_with_why_and_the_next_step() -> None:
    world = World()
    world.account.policies["user/dev"] = (PolicyStatement(allows=True, actions=("*",)),)
    async with opened(world, size=(140, 50)) as stage:
        await stage.press("A")
        await stage.sees("× FAILED", "IA-04", "user/dev can destroy")
        await stage.press("slash", *"IA-04", "enter", "d")
        await stage.sees("user/dev can destroy", "One stolen session", "DeleteBackup-needs-mfa")


async def test_what_could_not_be_read_is_unknown() -> None:
    world = World()
    world.account.iam_error = Denied(
        "iam:GetAccountSummary denied", "no policy", Command("iam policy", "auditor", cluster=None)
    )
    async with opened(world, size=(140, 50)) as stage:
        await stage.press("A")
        await stage.press("slash", *"IA-01", "enter")
        await stage.sees_line("IA-01", "unknown")


async def test_the_menu_is_named_after_a_rule_whose_fix_is_a_sentence() -> None:
    world = World()
    world.account.policies["user/dev"] = (PolicyStatement(allows=True, actions=("*",)),)
    async with opened(world, size=(140, 50)) as stage:
        await stage.press("A")
        await stage.sees("IA-02")
        await stage.press("slash", *"IA-02", "enter", "full_stop")
        await stage.sees("Actions · IA-02")
