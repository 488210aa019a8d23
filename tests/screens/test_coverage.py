"""The sync screen of a real cluster shows what the cluster reports, with grade and scope, but no cells for HSMs."""

from __future__ import annotations

from dataclasses import replace

from hsmctl.screens.views.sync_coverage import CoverageScreen
from support.screens.stage import opened
from support.world import HSMS, World

from hsmctl.base.errors import Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings_entries import ClientEntry
from hsmctl.host.rules.reported import ReportedKey

PROD = Context(
    name="prod",
    clients=(ClientEntry(name="app1", host="app1.internal"),),
    user="crypto_user",
    password=Source(SourceKind.PROMPT),
)


def world(count: int = 5) -> World:
    """A cluster whose HSMs count five token keys; the crypto user sees some of them."""
    made = World()
    made.consoles.cluster.keys = tuple(
        ReportedKey(
            reference=f"0x{number:016x}", label=f"key-{number}", coverage="full", owners={"crypto_user": "full"}
        )
        for number in range(count)
    )
    return made


async def test_what_agrees_is_reported_with_its_scope() -> None:
    async with opened(world(2), PROD, (120, 40)) as stage:
        await stage.press("s")
        await stage.sees("This cluster was not checked yet.")
        await stage.press("c")
        await stage.sees_line("✓ No differences found in 2 keys")
        await stage.sees("compared by count only", "PER HSM inferred")
        await stage.sees_line("token keys", "5")
        await stage.sees_line("free users", "1,020")
        await stage.press("minus")
        await stage.sees_line("ACTIVE", "no difference seen")


async def test_drift_is_named_with_its_repair_and_reaches_the_fleet() -> None:
    made = world()
    del made.consoles.cluster.users[HSMS[0]]["app_user"]
    made.consoles.cluster.keys = (
        replace(made.consoles.cluster.keys[0], coverage="inconsistent"),
        *made.consoles.cluster.keys[1:],
    )
    made.estate.keys = {HSMS[0]: [5.0, 5.0], HSMS[1]: [4.0, 4.0], HSMS[2]: [5.0, 5.0]}
    async with opened(made, PROD, (120, 40)) as stage:
        await stage.press("c", "s")
        await stage.sees_line("× User app_user is missing on some HSM (and 1 more problem)")
        await stage.sees_line("× app_user", "user", "missing on some HSM", "reported")
        await stage.sees_line("key-0", f"is missing, probably on {HSMS[1]}")
        assert isinstance(stage.app.screen, CoverageScreen)
        names = [finding.name for finding in stage.app.screen.findings.rows.shown]
        await stage.press(*["down"] * names.index("app_user"))
        await stage.sees("hsmctl user repair app_user")
        await stage.press("d")
        await stage.sees("repair")
        await stage.press("escape", "minus")
        await stage.sees_line("× lab", "User app_user is missing on some HSM")
        assert [each.hsms for each in stage.app.sessions.problems if each.details] == [(), (HSMS[1],)]


async def test_a_client_host_that_is_gone_is_unknown_and_the_counts_stay() -> None:
    made = world()
    made.consoles.cluster.down["app1"] = Unreachable("app1", "no answer", "")
    async with opened(made, PROD, (120, 40)) as stage:
        await stage.press("c", "s")
        await stage.sees_line("? connection host: app1: no answer")
        await stage.sees_line("token keys", "5")
        await stage.misses("no difference")
