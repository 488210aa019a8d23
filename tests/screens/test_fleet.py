"""The fleet screen shows problems first, with their cause, and claims nothing that is not known."""

from dataclasses import replace
from threading import Event

import pytest
from support.screens.stage import opened, staged
from support.world import CLUSTER, HSMS, FakePlane, World, lab_context, three_hsms

from hsmctl.aws.cluster import Cluster, ClusterState, HsmState
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.base.settings import Context, ContextKind
from hsmctl.base.settings.entries import TokenEntry

pytestmark = pytest.mark.extended

AWS = Context(
    name="prod",
    kind=ContextKind.AWS,
    region="eu-central-1",
    tokens=(TokenEntry(name="token-a", module="/usr/lib/p11.so", cluster=CLUSTER),),
)


def missing() -> World:
    """A lab in which one HSM lacks a key."""
    world = World()
    world.tokens.held[HSMS[1]].pop(3)
    return world


async def test_a_healthy_cluster_asks_for_no_attention() -> None:
    async with opened() as stage:
        await stage.sees("No problems found in 1 cluster")
        await stage.misses("ATTENTION")
        await stage.sees_line("lab", "ACTIVE", "3/3", "no differences")
        await stage.sees(*HSMS)


async def test_a_missing_key_and_its_hsm_are_named_on_top() -> None:
    async with opened(missing()) as stage:
        await stage.sees_line("× lab", f"{HSMS[1]} lacks key db-kek-003")
        assert "NOT IN SYNC" in stage.text.splitlines()[1]
        await stage.sees(f"× {HSMS[1]}", "Key missing")


async def test_nothing_is_called_good_before_the_status_is_read() -> None:
    world, go = World(), Event()
    connection, now = world.hsmctl(), world.estate.now
    world.estate.now = lambda: (go.wait(10), now())[1]
    async with staged(connection, settled=False) as stage:
        await stage.sees("Reading metrics, keys, users and the network of 1 cluster")
        await stage.sees_line("● lab", "ACTIVE")
        go.set()
        await stage.sees("No problems found in 1 cluster")


async def test_a_replica_that_does_not_answer_is_loud_and_never_counted_as_agreeing() -> None:
    world = World()
    world.tokens.errors[HSMS[2]] = Unreachable(HSMS[2], "no answer in 20 s", "hsmctl lab status")
    async with opened(world) as stage:
        await stage.sees_line("? lab", f"{HSMS[2]} is unreadable: no answer in 20 s")
        await stage.sees_line("ACTIVE", "2 of 3 readable")
        await stage.misses("No problems found in")


async def test_the_worst_cluster_is_first_and_under_the_cursor() -> None:
    world = missing()
    own = tuple(replace(hsm, hsm_id=f"hsm-{zone * 11}") for zone, hsm in zip("xyz", three_hsms().hsms, strict=True))
    healthy = replace(three_hsms(), cluster_id="cluster-aaaaaaaaaaa", tags={"Name": "a-healthy"}, hsms=own)
    unclaimed = replace(healthy, cluster_id="cluster-bbbbbbbbbbb", tags={"Name": "b"}, state=ClusterState.INITIALIZED)
    world.plane.held = {cluster.cluster_id: cluster for cluster in (healthy, unclaimed, three_hsms())}
    ready = world.plane.backup_list[0]
    world.plane.backup_list = (ready, replace(ready, cluster_id=healthy.cluster_id))
    async with opened(world, size=(120, 40)) as stage:
        await stage.sees_line("lab", "1 missing")
        await stage.sees_line("b  ", "not activated")
        rows = [line.split()[2] for line in stage.text.splitlines() if "  3/3 " in line]
        assert rows == ["b", "lab", "a-healthy"]
        await stage.press("enter")
        await stage.sees("› b ")


async def test_degraded_hsms_and_lonely_ones_are_told() -> None:
    world = World()
    first, second, third = three_hsms().hsms
    bad = replace(second, state=HsmState.DEGRADED, message="hardware failure")
    going = replace(third, state=HsmState.DELETE_IN_PROGRESS)
    world.plane.held = {CLUSTER: replace(three_hsms(), hsms=(first, bad, going))}
    async with opened(world, size=(120, 40)) as stage:
        await stage.sees(f"{HSMS[1]} is degraded: hardware failure")
        await stage.sees_line("ACTIVE", "1/3")
        await stage.press("exclamation_mark")
        await stage.sees("× 1 problem", f"Also, only {HSMS[0]} is active")


async def test_words_of_aws_are_neither_markup_nor_terminal_codes() -> None:
    world = World()
    cluster = replace(three_hsms(), tags={"Name": "[/x]"}, state=ClusterState.DEGRADED, message="\x1b[2J[bold]gone")
    world.plane.held = {CLUSTER: cluster}
    async with opened(world) as stage:
        await stage.sees_line("× [/x]", "The cluster is degraded: \\x1b[2J[bold]gone")
        await stage.press("d")
        await stage.sees("\\x1b[2J[bold]gone")


async def test_the_first_frame_waits_for_nobody_and_keys_are_answered_meanwhile() -> None:
    world, answer = World(), Event()
    world.plane = world.aws.plane = SlowPlane(answer, three_hsms())
    async with opened(world, settled=False) as stage:
        await stage.pilot.pause()
        await stage.sees("Asking AWS for the clusters")
        await stage.pilot.press("question_mark")
        await stage.pilot.pause()
        await stage.sees("This screen")
        await stage.pilot.press("escape")
        answer.set()
        await stage.settle()
        await stage.sees("ACTIVE")


async def test_what_status_finds_has_its_columns_and_asks_for_attention() -> None:
    world = World()
    world.plane.backup_list = ()
    async with opened(world) as stage:
        await stage.sees("Users", "KMS", "Reach", "Backup")
        await stage.sees_line("× lab", "There is no READY backup")
        await stage.sees_line("ACTIVE", "✓ 4", "×")
        await stage.misses("No problems found in")


async def test_each_denied_source_is_a_problem_as_in_status() -> None:
    world = World()
    world.estate.sick_error = world.estate.stores_error = Denied("every call denied", "no policy", "have it allowed")
    async with opened(world, size=(120, 40)) as stage:
        for source in ("health", "KMS stores", "sessions"):
            await stage.sees_line("? lab", f"{source}: every call denied: no policy")


async def test_a_source_that_is_denied_is_unknown_and_hides_nothing() -> None:
    world = World()
    world.estate.stores_error = Denied("kms:DescribeCustomKeyStores denied", "no policy", "have it allowed")
    async with opened(world, size=(120, 40)) as stage:
        await stage.sees_line("? lab", "KMS stores")
        await stage.sees_line("ACTIVE", "?", "✓ 4 h")


async def test_an_error_is_one_line_and_enter_tells_it_whole() -> None:
    world = World()
    world.plane.error = Unreachable("DescribeClusters", "throttled", "try again in a minute")
    async with opened(world) as stage:
        await stage.sees_line("? DescribeClusters: throttled")
        await stage.sees("hsmctl lab up  ")
        await stage.press("enter")
        await stage.sees("try again in a minute", "esc closes")


async def test_a_failed_refresh_blanks_nothing() -> None:
    world = World()
    async with opened(world) as stage:
        world.plane.error = Unreachable("DescribeClusters", "throttled", "try again in a minute")
        world.clock.sleep(42)
        await stage.press("r")
        await stage.sees("DescribeClusters: throttled", "Could not read AWS")
        await stage.sees_line("ACTIVE", "no differences")
        await stage.sees_line("42 s")


async def test_an_empty_fleet_teaches() -> None:
    world = World()
    world.plane.held.clear()
    async with opened(world) as stage:
        await stage.sees("No cluster")
        await stage.sees_line("+ ", "create a cluster")
        await stage.sees_line("+ New cluster  r Refresh")


async def test_only_a_lab_is_checked_without_being_asked() -> None:
    world = World()
    world.tokens.held["token-a"] = list(world.keys)
    async with opened(world, AWS) as stage:
        await stage.sees_line("ACTIVE", "not checked")
        await stage.sees_line("read-only")
        await stage.press("c")
        await stage.sees_line("ACTIVE", "no differences")


async def test_a_context_without_tokens_or_hosts_compares_the_counts() -> None:
    async with opened(World(), replace(AWS, tokens=())) as stage:
        await stage.press("c")
        await stage.sees_line("ACTIVE", "no differences")
        await stage.sees("users were not checked")


async def test_a_refused_password_is_not_tried_again_by_itself() -> None:
    world = World()
    world.tokens.errors = {name: Denied(name, "CKR_PIN_INCORRECT", "hsmctl login reset") for name in HSMS}
    async with opened(world) as stage:
        world.clock.sleep(600)
        assert stage.app.session.due_checks() == ()
        world.tokens.errors.clear()
        await stage.press("c")
        await stage.sees_line("ACTIVE", "no differences")


async def test_a_lab_check_is_due_again_after_a_minute_or_when_hsms_changed() -> None:
    world = World()
    async with opened(world) as stage:
        assert stage.app.session.due_checks() == ()
        world.clock.sleep(61)
        assert [cluster.cluster_id for cluster in stage.app.session.due_checks()] == [CLUSTER]
        await stage.press("c")
        world.plane.held = {CLUSTER: replace(three_hsms(), hsms=three_hsms().hsms[:2])}
        await stage.press("r")
        await stage.sees_line("ACTIVE", "2/2")
        await stage.misses(HSMS[2])


async def test_a_wrong_account_shows_no_clusters() -> None:
    world = World()
    world.aws.account = "999999999999"
    async with opened(world, lab_context()) as stage:
        await stage.sees("account 999999999999")
        await stage.misses("ACTIVE")


class SlowPlane(FakePlane):
    """An emulated AWS that answers only after a signal."""

    def __init__(self, answer: Event, *clusters: Cluster) -> None:
        super().__init__(*clusters)
        self._answer = answer

    def clusters(self, ids: object = ()) -> tuple[Cluster, ...]:
        self._answer.wait(10)
        return super().clusters()


async def test_counts_that_differ_are_explained_by_a_check_of_every_hsm_and_by_no_other() -> None:
    for unread, told in ((False, 0), (True, 1)):
        world = missing()
        world.estate.keys = {HSMS[0]: [5.0, 5.0], HSMS[1]: [4.0, 4.0], HSMS[2]: [5.0, 5.0]}
        if unread:
            world.tokens.errors[HSMS[2]] = Unreachable(HSMS[2], "no answer in 20 s")
        async with opened(world, size=(160, 40)) as stage:
            await stage.sees_line("× lab", f"{HSMS[1]} lacks key db-kek-003")
            await stage.sees_line("ACTIVE", "✓ 4 h")
            assert sum(each.sync_finding is not None for each in stage.app.sessions.problems) == told, stage.text
