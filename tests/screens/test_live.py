"""With the UI already open, it follows every fault of the lab as `status --all` does, and at a stated cost."""

import asyncio
import re
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.net.probing_host import ProbingHost
from support.screens.stage import NEVER, staged
from support.state.remembered import keep, said
from support.sync.applications import owned_key
from support.world import CLUSTER, HSMS
from support.world_faults import FAULTS, KEY, SICK, USER, healthy
from textual.events import AppBlur, AppFocus

from hsmctl.base.errors import UsageError
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.host.rules.probe import ProbeAnswer
from hsmctl.net.io.aws_network import AwsNetwork
from hsmctl.screens.frame.session_app import AWS_EVERY
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.facts.sync_check import CheckOptions
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_verdict import area_marks, cluster_verdict
from hsmctl.status.rules.problem import Cause
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.io.pin_breaker import FileBreaker

pytestmark = pytest.mark.extended

ALL_TABS = ("overview", "cluster", "key", "sync", "net", "user", "backups", "clients", "kms", "fleet")
TABS_BY_TOPIC = {
    "keys": {"key", "sync"},
    "users": {"user", "sync"},
    "reach": {"net", "clients"},
    "backup": {"backups"},
    "kms": {"kms"},
}
IN_PROGRESS = ("hsm-replaced", "hsm-maintenance", "hsm-stuck")
TABS_BY_CAUSE = {
    Cause.NOT_CONNECTED: {"net", "sync"},
    Cause.LOGIN_REFUSED: {"user", "sync"},
    Cause.CLIENT_SETUP: {"clients"},
}
REPEATED = (
    "cloud-failing",
    "region-down",
    "replication-cut",
    "certificate-wrong",
    "certificate-expired",
)
DISTINCT_FAULTS = list({fault: name for name, fault in FAULTS.items() if name not in REPEATED}.values())
"""One name for each thing that the lab's faults do to the world."""
SHOWN_IN_TABS = ("node-frozen", "key-missing", "user-password", "net-zone-detached")
"""The faults for which the short form also visits tabs; otherwise it reads only the overview."""
PASS = re.compile(r"^[ ▐]+✓ [A-Z]{2}[A-Z ]+  ", re.MULTILINE)


def world_with_key():
    world = healthy()
    world.prober = ProbingHost()
    world.prober.answer = ProbeAnswer.OPEN_TLS_SERVER
    cluster = world.plane.held[CLUSTER]
    world.plane.held[CLUSTER] = replace(cluster, subnets={hsm.zone: hsm.subnet_id for hsm in cluster.hsms})
    key = owned_key(1, KEY, USER, attributes={"encrypt": True, "never-extractable": True, "sensitive": True})
    world.consoles.cluster.keys = (key,)
    world.tokens.held[CLUSTER] = [as_key(key)]
    return world


def ordinary(world, folder=None):
    """Return the context of a real cluster. With a folder, its password is stored there; otherwise it is typed."""
    context = replace(world.context, kind=ContextKind.AWS)
    if folder is None:
        return context
    path = folder / "password"
    path.touch(0o600)
    path.write_text("correct horse")
    return replace(context, password=Source(SourceKind.FILE, (str(path),)))


async def trigger_check(stage, key):
    """Press the key; without one, let the refresh come."""
    if key:
        await stage.press(key)
    else:
        stage.app.refresh_automatically()
    await stage.settle()


@asynccontextmanager
async def open_after_a_pass(world, folder, size=(80, 24), key="c"):
    connection = world.hsmctl(ordinary(world, folder), folder=folder)
    async with staged(connection, size, start_on="overview", every=NEVER) as stage:
        await trigger_check(stage, key)
        await stage.sees("✓ HEALTHY")
        await stage.settle()
        stage.app.look()  # notices the tests of the check, which would have the next refresh read everything
        await stage.settle()
        yield stage


async def visit(stage, noun):
    stage.app.go(noun, stage.app.session.fleet.cluster(CLUSTER))
    await stage.shows(noun)
    await stage.settle()


def inject(fault, world, connection):
    """A fault of the network also moves the client, so the connection gets that network and that client."""
    FAULTS[fault](world)
    connection.use(AwsNetwork).__dict__.update(vars(world.network))
    object.__setattr__(connection.context.clients[0], "source", world.source)


def status_in_a_shell(fault, folder):
    """Return what `status --all` prints after the same history. It begins with the sign of its level."""
    world = world_with_key()
    hsmctl(world, "status", "--all", context=ordinary(world, folder))
    world.clock.sleep(100)
    FAULTS[fault](world)
    answer = hsmctl(world, "status", "--all", context=ordinary(world, folder))
    return " ".join((answer.out + answer.err).split())


def troubled_tabs(problems):
    tabs = {"overview", "fleet"} if problems else set()
    for problem in problems:
        tabs |= TABS_BY_CAUSE.get(problem.cause) or TABS_BY_TOPIC.get(problem.topic, {"cluster"})
    return tabs


def assert_no_tick_on_a_subject(stage):
    problems = [part for problem in stage.app.sessions.problems for part in (problem, *problem.consequences)]
    text = stage.text
    for problem in problems:
        for name in filter(None, (*problem.hsms, problem.client, problem.about)):
            assert not re.search(rf"✓ {re.escape(name)}(?![\w-])", text), text
    if stage.noun in troubled_tabs(stage.app.sessions.problems):
        assert not PASS.search(text), text


def assert_f_is_printed(stage, printed):
    """On Network, the step `net explain` has been taken, and `f` is the fix that this command prints."""
    fix = stage.app.current_screen.selected_fix
    if stage.noun == "overview":
        assert bool(fix) == ("next:" in printed), printed
    if stage.noun != "net" and "next:" in printed:
        step = " ".join(str(fix.command or fix.says).split())
        words = (word for word in step.split() if word != CLUSTER)  # a step that only reads is printed with the name
        assert all(word in printed for word in words), f"{stage.text}\n{step}\n{printed}"


@pytest.mark.parametrize(
    ("trigger", "every_tab"),
    [("c", False), pytest.param("c", True, marks=pytest.mark.slow), pytest.param("", True, marks=pytest.mark.slow)],
    ids=["c", "c-every-tab", "no-key-every-tab"],
)
@pytest.mark.parametrize("fault", DISTINCT_FAULTS)
async def test_the_open_ui_follows_every_fault(fault, trigger, every_tab, tmp_path):
    printed = status_in_a_shell(fault, tmp_path)
    world = world_with_key()
    async with open_after_a_pass(world, tmp_path, key=trigger) as stage:
        world.clock.sleep(100)
        inject(fault, world, stage.app.session.connection)
        await trigger_check(stage, trigger)
        header = stage.text.splitlines()[0]
        state = "work in progress" if fault in IN_PROGRESS else r"(\d+|no) problem"
        assert re.search(rf"{re.escape(printed[0])} {state}", header), stage.text + printed
        tabs = {"overview"}
        if every_tab and stage.app.sessions.problems:
            tabs = set(ALL_TABS)
        elif fault in SHOWN_IN_TABS:
            tabs = troubled_tabs(stage.app.sessions.problems) - {"fleet"}
        for noun in filter(tabs.__contains__, ALL_TABS):
            await visit(stage, noun)
            assert_no_tick_on_a_subject(stage)
            assert_f_is_printed(stage, printed)


async def test_a_client_that_lacks_an_unhealthy_hsm_offers_the_step_for_that_hsm(tmp_path):
    printed = status_in_a_shell("node-killed", tmp_path)
    world = world_with_key()
    async with open_after_a_pass(world, tmp_path, key="c") as stage:
        world.clock.sleep(100)
        inject("node-killed", world, stage.app.session.connection)
        await trigger_check(stage, "c")
        await visit(stage, "clients")
        await stage.sees("connected to 2 of 3")
        assert_f_is_printed(stage, printed)


async def test_an_old_status_leaves_no_tick_on_any_subject(tmp_path):
    """A view that drew a tick without `sign_of` would keep it."""
    world = world_with_key()
    async with open_after_a_pass(world, tmp_path, (120, 40)) as stage:
        stage.app.refresh_every(0)
        world.clock.sleep(601)
        await stage.sees("? outdated", "? OUTDATED")
        assert "✓" not in stage.text.partition("Recent events")[0]
        for noun in ALL_TABS[1:]:
            await visit(stage, noun)
            assert not re.search(rf"✓ ({'|'.join((*HSMS, KEY, USER, 'app1', 'lab'))})", stage.text), stage.text
            assert not PASS.search(stage.text), stage.text
        await visit(stage, "user")
        await stage.press("r")
        await stage.sees("✓ PASSED")


@pytest.mark.parametrize("noun", ["key", "sync"])
async def test_an_old_check_leaves_no_tick_on_keys_although_the_status_is_current(tmp_path, noun):
    world = world_with_key()
    async with open_after_a_pass(world, tmp_path, (120, 40)) as stage:
        await visit(stage, noun)
        await stage.until(lambda: PASS.search(stage.text), "a pass")
        stage.app.session.has_focus = False
        world.clock.sleep(601)
        await stage.app.session.refresh_status()
        await stage.until(lambda: not PASS.search(stage.text), "no pass")
        await stage.misses(f"✓ {KEY}")
        await stage.press("c")
        await stage.until(lambda: PASS.search(stage.text), "a new pass")


async def test_what_a_shell_finds_has_the_status_read_at_once(tmp_path):
    world = world_with_key()
    async with open_after_a_pass(world, tmp_path) as stage:
        world.clock.sleep(1)
        world.estate.sick.add(SICK)
        keep(world, said("addresses", "app1", "app1 has an old address"))
        stage.app.look()
        await stage.sees(f"× {SICK}")


async def test_metrics_are_read_less_often_without_the_focus(tmp_path):
    world = world_with_key()
    async with open_after_a_pass(world, tmp_path) as stage:
        stage.app.post_message(AppBlur())
        await stage.settle()
        world.estate.sick.add(SICK)
        world.clock.sleep(4 * AWS_EVERY)
        stage.app.refresh_automatically()
        await stage.settle()
        assert f"✓ {SICK}" in stage.text, stage.text
        stage.app.post_message(AppFocus())
        await stage.sees(f"× {SICK}")


async def test_c_checks_keys_and_hosts_in_every_tab(tmp_path):
    world = world_with_key()
    async with open_after_a_pass(world, tmp_path) as stage:
        for noun in (*ALL_TABS, "timeline"):
            await visit(stage, noun)
            world.clock.sleep(1)
            pressed_at = world.clock.now()
            await trigger_check(stage, "c")
            assert stage.app.session.fleet.checks[CLUSTER].ended >= pressed_at, noun


@pytest.mark.parametrize("noun", ["net", "clients"])
async def test_a_test_of_the_hosts_asks_for_no_password_and_claims_no_keys(noun, tmp_path):
    world = world_with_key()
    async with staged(world.hsmctl(ordinary(world), folder=tmp_path), every=NEVER) as stage:
        await visit(stage, noun)
        await trigger_check(stage, "c")
        assert world.consoles.cluster.attempts == []
        assert "? keys not checked" in stage.text


async def test_a_sync_check_alone_does_not_give_no_problems(tmp_path):
    world = world_with_key()
    async with staged(world.hsmctl(ordinary(world), folder=tmp_path), every=NEVER) as stage:
        await stage.enter("check --via login")
        await stage.sees("? hosts not checked")
        await stage.press("c")
        await stage.sees("✓ no problems")


async def test_a_host_with_another_ca_is_one_problem_and_its_cell_follows_an_unhealthy_hsm(tmp_path):
    world = world_with_key()
    async with open_after_a_pass(world, tmp_path, (120, 40)) as stage:
        world.clock.sleep(100)
        FAULTS["client-ca"](world)
        await trigger_check(stage, "c")
        assert [problem.cause for problem in stage.app.sessions.problems] == [Cause.CLIENT_SETUP]
        world.estate.sick.add(SICK)
        await visit(stage, "net")
        await trigger_check(stage, "c")
        await stage.sees_line("app1", "× unhealthy")


async def read_session(world, context=None):
    session = ContextSession(world.hsmctl(context or ordinary(world)), lambda _: None)
    await session.look()
    await session.refresh_status()
    return session


async def test_with_many_clusters_only_the_metrics_are_read_in_between():
    world = world_with_key()
    for letter in "bcdefghijklm":
        cluster_id = f"cluster-{letter * 11}"
        world.plane.held[cluster_id] = replace(world.plane.held[CLUSTER], cluster_id=cluster_id, hsms=())
    session = await read_session(world)
    before = session.fleet.statuses[CLUSTER].facts
    world.estate.sick.add(SICK)
    world.clock.sleep(4 * AWS_EVERY)
    await session.refresh_status()
    after = session.fleet.statuses[CLUSTER].facts
    assert after.is_unhealthy(SICK)
    assert after.reach is before.reach
    assert after.backups is before.backups
    world.clock.sleep(4 * AWS_EVERY)
    await session.refresh_status()
    assert session.fleet.statuses[CLUSTER].facts.reach is not before.reach


@pytest.mark.parametrize("obstacle", ["", "never asked", "no focus", "too soon", "refused password", "cancelled"])
async def test_when_a_check_is_repeated_unasked(obstacle):
    world = world_with_key()
    session = await read_session(world)
    cluster = session.fleet.cluster(CLUSTER)

    def cancel(_):
        raise UsageError("no password", "it was not entered")

    if obstacle == "refused password":
        FAULTS["user-password"](world)
    if obstacle == "cancelled":
        session = ContextSession(world.hsmctl(ordinary(world), ask=cancel), lambda _: None)
        await session.look()
    if obstacle != "never asked":
        await session.check_everything(cluster)
    session.has_focus = obstacle != "no focus"
    world.clock.sleep(60 if obstacle == "too soon" else 4 * AWS_EVERY)
    assert session.clusters_due_for_full_check(None) == ([] if obstacle else [cluster])


TYPED = Source(SourceKind.PROMPT)
KEYRING = Source(SourceKind.KEYRING, ("hsm", USER))
COMMAND = Source(SourceKind.COMMAND, ("pass",))
NEEDS_A_KEY = {
    "protected": {"protect": True},
    "no host": {"clients": ()},
    "typed password": {"password": TYPED},
    "further user without a password": {"crypto_users": ("batch",)},
    "token without a PIN": {"tokens": (TokenEntry(name="spare", module="/lib/p11.so"),)},
    "keyring": {"password": KEYRING},
    "command of a further user": {"passwords": {"batch": COMMAND}},
    "command of a token": {"tokens": (TokenEntry(name="spare", module="/lib/p11.so", password=COMMAND),)},
}


@pytest.mark.parametrize("settings", NEEDS_A_KEY.values(), ids=NEEDS_A_KEY)
async def test_these_settings_allow_no_first_check_without_a_key(settings, tmp_path):
    world = world_with_key()
    session = await read_session(world, replace(ordinary(world, tmp_path), **settings))
    assert session.clusters_due_for_full_check(session.fleet.cluster(CLUSTER)) == []


async def test_only_the_shown_cluster_gets_a_first_check_and_a_refused_password_is_tried_once(tmp_path):
    world = world_with_key()
    FAULTS["user-password"](world)
    session = await read_session(world, ordinary(world, tmp_path))
    cluster = session.fleet.cluster(CLUSTER)
    assert session.clusters_due_for_full_check(None) == []
    assert session.clusters_due_for_full_check(cluster) == [cluster]
    world.consoles.cluster.gate = FileBreaker(tmp_path, world.clock).gate
    await session.check_everything(cluster)
    world.clock.sleep(3600)
    assert session.clusters_due_for_full_check(cluster) == [cluster]  # the file may have been corrected
    await session.check_everything(cluster)
    assert world.consoles.cluster.attempts == [USER]


async def test_checks_stop_after_a_typed_password_is_refused_and_start_again_after_a_pass():
    world = world_with_key()
    healthy_users = dict(world.consoles.cluster.users[SICK])
    FAULTS["user-password"](world)
    session = await read_session(world)
    cluster = session.fleet.cluster(CLUSTER)
    await session.check_everything(cluster)
    world.clock.sleep(200)
    assert session.checks_state == "stopped"
    assert session.clusters_due_for_full_check(cluster) == []
    world.consoles.cluster.users[SICK] = healthy_users
    await session.check(cluster)
    assert session.checks_state == ""
    assert session.clusters_due_for_full_check(cluster) == [session.fleet.cluster(CLUSTER)]


async def test_the_ticks_of_paused_checks_age():
    world = world_with_key()
    session = await read_session(world)
    cluster = session.fleet.cluster(CLUSTER)
    await session.check_everything(cluster)
    session.has_focus = False
    assert session.checks_state == "paused"
    assert cluster_verdict(cluster, session.fleet).word == "healthy"
    world.clock.sleep(601)
    await session.refresh_status()
    assert cluster_verdict(cluster, session.fleet).word == "checked earlier"
    doubtful_areas = [title for mark, title in area_marks(cluster, session.fleet) if mark.glyph == "?"]
    assert doubtful_areas == ["Key sync", "Users"]


async def test_a_read_that_is_stopped_leaves_an_old_status_old():
    world = world_with_key()
    session = await read_session(world)
    world.clock.sleep(601)
    reading = asyncio.create_task(session.refresh_status())
    await asyncio.sleep(0)
    reading.cancel()
    await asyncio.wait([reading])
    session.notice_age()
    assert session.fleet.old_statuses == {CLUSTER}


async def test_the_time_at_a_prompt_does_not_put_off_the_next_check():
    world = world_with_key()

    def type_slowly(_):
        world.clock.sleep(600)
        return Secret("correct horse")

    session = ContextSession(world.hsmctl(ordinary(world), ask=type_slowly), lambda _: None)
    await session.look()
    cluster = session.fleet.cluster(CLUSTER)
    await session.check_everything(cluster)
    world.clock.sleep(4 * AWS_EVERY)
    assert session.clusters_due_for_full_check(None) == [session.fleet.cluster(CLUSTER)]


@pytest.mark.parametrize("is_suspended", [True, False])
async def test_a_long_check_puts_off_the_next_unless_this_machine_was_suspended(is_suspended, tmp_path):
    world = world_with_key()
    session = await read_session(world, ordinary(world, tmp_path))
    checking = asyncio.create_task(session.check_everything(session.fleet.cluster(CLUSTER)))
    await asyncio.sleep(0)
    if is_suspended:
        world.clock.monotonic = lambda: 0.0
    world.clock.sleep(600)
    await checking
    world.clock.sleep(4 * AWS_EVERY)
    assert bool(session.clusters_due_for_full_check(None)) is is_suspended


async def test_a_check_gives_no_tick_to_an_hsm_that_has_joined_since():
    world = world_with_key()
    session = await read_session(world)
    cluster = session.fleet.cluster(CLUSTER)
    await session.check_everything(cluster)
    assert session.fleet.is_checked(cluster)
    world.clock.sleep(30)
    successor = replace(cluster.hsms[0], hsm_id="hsm-successor22")
    cluster = replace(cluster, hsms=(successor, *cluster.hsms[1:]))
    world.plane.held[CLUSTER] = cluster
    await session.look()
    await session.refresh_status()
    assert not session.fleet.is_checked(cluster)


async def test_a_check_without_keys_gives_no_tick_and_the_next_one_is_whole():
    session = await read_session(world_with_key())
    cluster = session.fleet.cluster(CLUSTER)
    await session.check(cluster, CheckOptions(via="control"))
    assert cluster_verdict(cluster, session.fleet).word == "not checked"
    await session.check_everything(cluster)
    assert session.fleet.check(cluster).coverage.evidence.keys
    assert cluster_verdict(cluster, session.fleet).word == "healthy"


async def test_a_first_check_is_not_begun_twice_or_during_a_change(tmp_path):
    world = world_with_key()
    session = await read_session(world, ordinary(world, tmp_path))
    cluster = session.fleet.cluster(CLUSTER)
    new_cluster = RunningChange(plan=session.connection.plan("cluster up", "", None, ()), began=world.clock.now())
    session.fleet = session.fleet._replace(runs=(new_cluster,))
    assert session.clusters_due_for_full_check(cluster) == []
    session.fleet = session.fleet._replace(runs=())
    await session.check_everything(cluster)
    assert session.clusters_due_for_full_check(cluster) == []
