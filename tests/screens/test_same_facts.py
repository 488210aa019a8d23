"""After a routine job elsewhere and the next check, an open UI shows the same facts as one that has just started.

The slow form has every job.
"""

from contextlib import asynccontextmanager
from dataclasses import replace
from difflib import unified_diff

import pytest
from support.changes import scenes
from support.changes.scenes import KMS_KEY
from support.model.timeline import HOUR
from support.routine.jobs import JOBS, Job, application_creates_key, key_of_ann, perform
from support.screens.contexts import configured
from support.screens.stage import NEVER, staged
from support.world import HSMS
from textual.geometry import Size

from hsmctl.screens.frame.ageing import HISTORY
from hsmctl.screens.frame.registry import commands_by_screen, screen_class
from hsmctl.screens.frame.session_app import AWS_EVERY
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.widgets.table import Table

pytestmark = pytest.mark.extended

NOUNS = sorted({noun for noun, _ in commands_by_screen()} - {"lab"})
"""An ordinary context has no lab."""
SHORT_FORM = ("create keys", "create a user", "a key store comes")
CHECK_INTERVAL = 100


@asynccontextmanager
async def open_ui(world, size=(80, 24)):
    other_contexts = configured(world.folder.parent)
    other_contexts.command.environ["HSMCTL_CONFIG"] = str(world.folder / "config.toml")
    connection = world.hsmctl(folder=world.folder / "monitor")
    async with staged(connection, size, other_contexts=other_contexts, every=NEVER) as stage:
        await visit(stage, world, "overview")
        await check_remaining_clusters(stage)
        for _ in range(2):  # the second notices the connection tests of the first check
            await refresh(stage)
        yield stage


async def check_remaining_clusters(stage):
    """A cluster that is parked, or not in sight, gets no first check by itself."""
    for cluster in stage.app.session.fleet.clusters:
        if cluster.name != "orders" or not cluster.hsms:
            stage.app.check_everything(cluster)
            await stage.settle()
            await refresh(stage)


async def refresh(stage):
    stage.app.refresh_automatically()
    await stage.settle()


async def next_check(stage, world):
    world.clock.sleep(CHECK_INTERVAL)
    await refresh(stage)
    stage.app.current_screen.tick()
    await stage.settle()


async def visit(stage, world, noun):
    stage.app.go(noun, stage.app.session.fleet.cluster("orders"), HSMS[1] if noun == "hsm" else "")
    await stage.shows(noun)
    await stage.settle()
    return stage.app.current_screen


def text_of(spans) -> str:
    return " ".join("".join(text for text, _ in spans).split())


async def shown_facts(stage, world) -> list[str]:
    """The banner and all rows of each screen, also the columns and rows that are out of sight."""
    world.tokens.hidden = len(world.contents.other_keys)  # a token counts the keys of all users
    lines = []
    for noun in NOUNS:
        screen = await visit(stage, world, noun)
        lines += (f"{noun}: {text_of(line)}" for line in screen.verdict._lines(Size(200, 10)))
        for table in screen.query(Table):
            for row in table.rows.items:
                lines.append(f"{noun}: " + " | ".join(text_of(column.spans(row)) for column in table.rows.columns))
    return lines


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "team").mkdir()
    return tmp_path / "team"


@pytest.mark.parametrize(
    "job", [pytest.param(job, id=job.name, marks=() if job.name in SHORT_FORM else pytest.mark.slow) for job in JOBS]
)
async def test_an_open_ui_shows_the_same_facts_as_a_new_one(job, folder):
    world = job.prepare(folder)
    async with open_ui(world) as stage:
        await shown_facts(stage, world)
        job.do(world)
        await next_check(stage, world)
        await check_remaining_clusters(stage)
        stage.app.every = AWS_EVERY  # the screens' own intervals apply, but no timer runs
        in_open_ui = await shown_facts(stage, world)
    async with open_ui(world) as stage:
        in_new_ui = await shown_facts(stage, world)
    differences = list(unified_diff(in_open_ui, in_new_ui, "open", "new", n=0, lineterm=""))
    assert not differences, "\n".join(differences)


async def test_a_check_covers_an_hsm_that_was_listed_after_the_check_fell_due(folder):
    world = Job("nothing", ()).prepare(folder)
    session = ContextSession(world.hsmctl(folder=world.folder / "monitor"), lambda _: None)
    await session.look()
    due_cluster = session.fleet.cluster("orders")
    perform(world, "cluster up orders --hsms 4 --confirm orders")
    await session.look()
    await session.check(due_cluster)
    assert len(session.fleet.check(due_cluster).hsm_ids) == 4


async def test_every_tick_ages(folder):
    world = Job("nothing", (), KMS_KEY).prepare(folder)
    nouns = [noun for noun in NOUNS if not screen_class(noun).shows_history]
    async with open_ui(world, (160, 50)) as stage:
        stage.app.refresh_every(0)
        old_ticks = []
        for noun in nouns:
            screen = await visit(stage, world, noun)
            assert stage.text  # its lines are cached now
            world.clock.sleep(HOUR)
            screen.query(f".{HISTORY}").set(visible=False)
            screen.tick()
            await stage.settle()
            old_ticks += (f"{noun}: {line}" for line in stage.text.splitlines() if "✓" in line)
            stage.app.check_everything(world.orders)
            await stage.settle()
        assert not old_ticks, "\n".join(old_ticks)


async def test_keys_follows_a_check_without_a_login_of_its_own(folder, monkeypatch):
    world = Job("nothing", (), (key_of_ann,)).prepare(folder)
    async with open_ui(world) as stage:
        screen = await visit(stage, world, "key")
        await stage.sees("cards", "data")
        await stage.press("end")
        selected = screen.selected_id
        world.contents.other_keys = ()
        del world.contents.token[0]
        application_creates_key(world)
        world.tokens.logins.clear()
        ends = []
        monkeypatch.setattr(screen.table, "set_timer", lambda _, end: ends.append(end))
        await next_check(stage, world)
        assert {str(row.key.identity) for row in screen.table.rows.items} == {"kek", "ledger", "order-1"}
        assert world.tokens.logins == []
        assert screen.selected_id == selected
        assert "+" in stage.line("order-1")
        assert "+" not in stage.line("kek")
        ends.pop()()
        assert "+" not in stage.line("order-1")


async def test_keys_opens_with_the_listing_of_the_last_check(folder):
    world = Job("nothing", ()).prepare(folder)
    async with open_ui(world) as stage:
        await next_check(stage, world)
        listings = stage.app.session.fleet.key_listings
        await visit(stage, world, "key")
        assert stage.app.session.fleet.key_listings is listings


async def test_a_check_elsewhere_renews_no_tick_of_an_old_listing(folder):
    world = Job("nothing", (), (key_of_ann,)).prepare(folder)
    async with open_ui(world) as stage:
        screen = await visit(stage, world, "key")
        await stage.press("r")
        await stage.settle()
        stage.app.session.has_focus = False
        world.clock.sleep(HOUR)
        perform(world, "sync check")
        await next_check(stage, world)
        assert stage.app.session.fleet.is_checked(world.orders)
        assert {row.sync.mark.glyph for row in screen.table.rows.items} == {"?"}


async def test_a_password_that_must_be_typed_is_followed_only_when_the_operator_checks(folder):
    world = Job("nothing", ()).prepare(folder)
    async with open_ui(world) as stage:
        connection = stage.app.session.connection
        with (world.folder / "config.toml").open("a") as config:
            config.write('cluster.orders.crypto_users = ["bea"]\n')
        await next_check(stage, world)
        await stage.app.check_without_prompt(world.orders).wait()
        assert "bea" not in connection.context_of(world.orders).crypto_users
        await stage.press("c")
        assert "bea" in connection.context_of(world.orders).crypto_users


async def test_an_audit_opens_no_dialog_of_a_keyring_by_itself(folder):
    world = Job("nothing", ()).prepare(folder)
    async with open_ui(world) as stage:
        screen = await visit(stage, world, "posture")
        read_at = screen.data_time
        await visit(stage, world, "overview")
        application_creates_key(world)
        await next_check(stage, world)
        stage.app.session.connection.logins.asking_clusters.add(world.orders.cluster_id)
        await visit(stage, world, "posture")
        assert screen.data_time == read_at


async def test_a_list_that_cannot_be_read_again_has_no_tick(folder):
    world = Job("nothing", ()).prepare(folder)
    async with open_ui(world) as stage:
        await visit(stage, world, "user")
        assert "✓ ann" in stage.text
        world.clients.hosts = dict.fromkeys(world.clients.hosts, ("127.16.9.9",))
        await stage.press("r")
        await stage.sees("may be outdated", "? ann")


def rename_a_host(world):
    config = world.folder / "config.toml"
    config.write_text(config.read_text().replace('name = "app2"', 'name = "till"'))


def create_user_by_hand(world):
    world.contents.each(lambda users: users.update(bea=replace(users["admin"])))


@pytest.mark.parametrize(
    ("noun", "before", "action", "text"),
    [
        ("user", (), create_user_by_hand, "bea"),
        ("backups", (), scenes.second_backup, "2 rows"),
        ("kms", KMS_KEY, "kms key disable data", "disabled"),
        ("clients", (), rename_a_host, "till"),
    ],
)
async def test_the_list_in_sight_follows_before_its_own_interval(noun, before, action, text, folder):
    world = Job("nothing", (), before).prepare(folder)
    async with open_ui(world) as stage:
        await visit(stage, world, noun)
        assert text not in stage.text.lower()
        perform(world, action)
        await next_check(stage, world)
        assert text in stage.text.lower()


async def test_key_sync_has_no_tick_while_a_crypto_user_is_locked(folder):
    world = Job("nothing", ()).prepare(folder)
    async with open_ui(world) as stage:
        await stage.sees("✓ Key sync")
        for name in ("crypto_user", "ann"):
            for users in world.contents.users.values():
                users[name] = replace(users[name], failures=5)
            await next_check(stage, world)
            assert "? Key sync" in stage.text
