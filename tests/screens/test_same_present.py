"""What one view finds or repairs is in every other view at once, also where nothing is read automatically."""

from dataclasses import replace

import pytest
from support.net.connectivity import scenario
from support.net.network_world import SnapshotNetwork, cluster_of
from support.screens.stage import NEVER, opened, staged
from support.state.remembered import keep, said
from support.world import HSMS, NOW, World, three_hsms

from hsmctl.app import forms
from hsmctl.base.asking import Asking, asking
from hsmctl.base.errors import Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.net.explain import load
from hsmctl.net.probe import NetProbes
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import PastProbe
from hsmctl.screens.frame.fix import FixAction, open_fix
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.state.recall import recall
from hsmctl.state.remember import remember, store
from hsmctl.state.rules.observation import Observation, Scope, Sighting
from hsmctl.status.rules.own_check import with_cluster
from hsmctl.status.rules.problem import StatusSeverity
from hsmctl.status.rules.status import cluster_status
from hsmctl.status.status import StatusChecks, StatusOptions
from hsmctl.sync.checking.check_sources import default_levels
from hsmctl.sync.checking.checks import SyncChecks

pytestmark = pytest.mark.extended

APP1 = ClientEntry(name="app1", host="app1.internal")
PROD = Context(name="prod", clients=(APP1,), user="crypto_user", password=Source(SourceKind.PROMPT))
SIZE = (120, 40)


def with_one_host():
    """A world whose only client host is that of the context, so that a check of the hosts passes."""
    world = World()
    del world.clients.hosts["app2"]
    return world


def with_network():
    document = scenario("same-vpc")
    world = with_one_host()
    cluster = cluster_of(document)
    world.clients.hosts["app1"] = tuple(hsm.address for hsm in cluster.hsms)
    world.plane.held = {cluster.cluster_id: cluster}
    world.network = SnapshotNetwork(document["snapshot"])
    client = replace(APP1, source=load(document).clients[0].name)
    return world, cluster, world.hsmctl(replace(PROD, clients=(client,)))


async def test_the_overview_follows_the_network_view():
    world, _, connection = with_network()
    async with staged(connection, SIZE, every=NEVER) as stage:
        await stage.press("v")
        await stage.sees("✓ Network")
        for name, word, sign in (("client-without-the-group", "BLOCKED", "×"), ("same-vpc", "ALLOWED", "✓")):
            vars(world.network).update(vars(SnapshotNetwork(scenario(name)["snapshot"])))
            await stage.press("5", "r")
            await stage.sees(word)
            assert ("hsmctl client add app1" in stage.text) == (word == "BLOCKED")
            await stage.press("1")
            await stage.sees(f"{sign} Network", f"{sign} app1")


@pytest.mark.parametrize("is_put_down_to_hsm", [False, True])
async def test_a_client_whose_test_failed_at_an_unhealthy_hsm_has_no_tick(is_put_down_to_hsm):
    world, cluster, connection = with_network()
    hsm = cluster.hsms[0]
    world.estate.sick = {hsm.hsm_id}
    probe = PastProbe(
        client="app1", hsm_id=hsm.hsm_id, address=hsm.address, at=NOW, verdict=NetVerdict.BLOCKED, answer="", why="lost"
    )
    store(world.history, cluster.cluster_id, [probe.to_observation()])
    if is_put_down_to_hsm:
        ending = Observation(at=NOW, scope=Scope(), sightings={" ".join(probe.subject): Sighting.DELETED})
        remember(world.history, cluster.cluster_id, recall(world.history, cluster.cluster_id, NOW), [ending])
    async with staged(connection, SIZE, every=NEVER) as stage:
        await stage.press("v")
        await stage.sees("unhealthy", "× Network")
        await stage.sees_line("× app1", "test failed")
        await stage.press("5")
        await stage.sees("× app1", "UTC, failed: lost")
        await stage.press("@")
        await stage.sees(f"did not reach {hsm.hsm_id}")


async def test_a_host_on_which_cloudhsm_cli_has_just_connected_is_tested():
    _, cluster, connection = with_network()
    connection.use(NetProbes).remember_connection(cluster, "app1", [cluster.hsms[0].address])
    async with staged(connection, SIZE, every=NEVER) as stage:
        await stage.press("v", "5")
        await stage.sees("REACHED", "tested 0 s ago")
        assert "not tested" not in stage.text.lower()


async def test_overview_and_sync_follow_the_users_view():
    world = with_one_host()
    users = world.consoles.cluster.users[HSMS[0]]
    async with opened(world, PROD, SIZE) as stage:
        await stage.press("c", "s")
        await stage.sees("PASSED")
        user = users.pop("app_user")
        await stage.press("u")
        await stage.sees("1 user with problems", "× 1 problem")
        await stage.press("s")
        await stage.sees("UNRESOLVED", "User app_user is missing")
        await stage.press("c")
        await stage.sees("NOT IN SYNC")
        users["app_user"] = user
        await stage.press("u", "r")
        await stage.sees("the same on every HSM")
        await stage.press("v")
        await stage.sees("✓ Users")
        await stage.press("s")
        await stage.misses("NOT IN SYNC")


async def test_what_a_shell_has_stored_is_shown_at_the_next_refresh_and_f_opens_its_host():
    world = World()
    async with opened(world, PROD, SIZE) as stage:
        await stage.press("v")
        await stage.sees("✓ Users")
        keep(world, said("client", "app1", "app1 trusts another CA"))
        stage.app.look()
        await stage.sees("app1 trusts another CA")
        await stage.press("f")
        await stage.shows("clients")


async def test_a_check_that_passes_elsewhere_while_the_ui_is_open_counts():
    world = World()
    async with opened(world, PROD, SIZE) as stage:
        await stage.press("v")
        await stage.sees("NOT CHECKED")
        world.clock.sleep(1)
        with asking(Asking.CHECK):
            world.hsmctl(PROD).use(SyncChecks).check_cluster(three_hsms(), default_levels(PROD), None, None)
        stage.app.look()
        await stage.sees("✓ HEALTHY", "✓ Key sync", "? hosts not checked")
        await stage.press("s")
        await stage.sees("✓ PASSED")
        await stage.press("0")
        await stage.sees("✓ no differences")


def test_facts_from_before_a_replacement_make_no_problem_of_either_hsm():
    world = World()
    world.estate.keys = {HSMS[0]: [5.0] * 20, HSMS[1]: [5.0] * 20, HSMS[2]: [4.0] * 20}
    (status,) = world.hsmctl(PROD).use(StatusChecks).read_statuses(StatusOptions())
    assert status.severity is StatusSeverity.CRITICAL
    *others, faulty = status.cluster.hsms
    replaced = replace(status.cluster, hsms=(*others, replace(faulty, hsm_id="hsm-new00000001")))
    assert cluster_status(with_cluster(status.facts, replaced)).severity is StatusSeverity.PENDING


async def test_f_reads_each_hsm_once_and_stays_in_the_view():
    async with opened(World(), PROD, SIZE) as stage:
        await stage.press("v")
        screen = stage.app.current_screen
        await open_fix(screen, screen.runner, FixAction("Read each HSM", "check --via each-hsm"))
        await stage.until(lambda: screen.check.ended, "the check")
        assert screen.check.through_host or screen.check.not_read
        assert screen.check.options is None
        assert stage.app.current_screen is screen


async def test_f_buys_no_hsm_while_an_operation_runs_on_the_cluster():
    async with opened(World(), PROD, SIZE) as stage:
        await stage.press("v")
        screen = stage.app.current_screen
        plan = forms.fill(screen.session.connection, forms.form(("hsm", "add")), {}).plan
        screen.session.fleet = screen.session.fleet._replace(runs=(RunningChange(plan=plan, began=NOW),))
        await open_fix(screen, screen.runner, FixAction("Add", "hsm add"))
        await stage.sees("The next step is due when this has ended")


async def test_a_blocked_path_takes_the_place_of_the_check_that_could_not_connect():
    world, _, connection = with_network()
    world.consoles.cluster.down["app1"] = Unreachable("app1", "HSM is disconnected", "")
    async with staged(connection, SIZE, every=NEVER) as stage:
        await stage.press("v", "c")
        await stage.sees("HSM is disconnected")
        await stage.press("g")
        vars(world.network).update(vars(SnapshotNetwork(scenario("client-without-the-group")["snapshot"])))
        await stage.press("r")
        await stage.sees("f  Show the blocked hop")


async def test_a_repair_outdates_the_check_in_every_view_and_only_an_own_one_repeats_it():
    world = with_one_host()
    users = world.consoles.cluster.users[HSMS[0]]
    user = users.pop("app_user")
    async with opened(world, PROD, SIZE) as stage:
        await stage.press("c")
        await stage.sees("× not in sync")
        users["app_user"] = user
        await stage.press("u")
        await stage.sees("the same on every HSM")
        await stage.press("v")
        await stage.sees("? Key sync", "NOT CHECKED")
        await stage.press("0")
        await stage.sees("? not checked")
        session = stage.app.session
        assert not session.due_checks()
        world.clock.sleep(1)
        plan = forms.fill(session.connection, forms.form(("hsm", "add")), {}).plan
        session.fleet = session.fleet._replace(runs=(RunningChange(plan=plan, began=NOW, ended=world.clock.now()),))
        stage.app.look()
        await stage.sees("✓ no differences", "HEALTHY")
