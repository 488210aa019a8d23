"""A check beside an operation that has set a password but not stored it, or has created a user on only some HSMs."""

from contextlib import ExitStack, contextmanager
from functools import partial
from types import SimpleNamespace

import pytest
from support.healthy.checks import CRON_LINE
from support.host.memory_clients import MemoryConsole
from support.routine.world import RoutineWorld
from support.world import CLUSTER, HSMS

from hsmctl.access.actions import AccessAction
from hsmctl.host.rules.user import HsmUser, Role
from hsmctl.password.passwords import Passwords
from hsmctl.sync.listing.running_changes import await_rotation, settled_users

pytestmark = pytest.mark.extended

EACH_HSM_CHECK = "sync check orders --via each-hsm"


@pytest.fixture
def world(tmp_path):
    return RoutineWorld(tmp_path)


def during_rotation(world, look):
    """Return what `look` finds just before the new password of crypto_user is stored."""
    results = []

    def look_once():
        (operation,) = world.hsmctl().operations.current()
        if not results and operation.left[0].step.action == AccessAction.PROMOTE_PASSWORD:
            results.append(look())

    world.meanwhile = look_once
    world.type(f"user change-password crypto_user --confirm {CLUSTER[-6:]}")
    return results[0]


def check_while_it_is_stored(world, line=CRON_LINE):
    storage = world.hsmctl().use(Passwords).storage("secretsmanager:hsm/crypto_user", "crypto_user")
    world.plane.timeline.later(5, lambda: storage.replace(storage.pending().read()))
    return world.type(line, "monitor")


def seconds_of_wait(world, cluster_id=CLUSTER, user="crypto_user", seconds_left=3600):
    began = world.clock.monotonic()
    await_rotation(world.hsmctl(folder=world.folder / "monitor"), cluster_id, user, began + seconds_left)
    return world.clock.monotonic() - began


def test_the_check_passes_with_the_new_password(world):
    assert during_rotation(world, lambda: check_while_it_is_stored(world)).code == 0


def test_so_does_one_that_may_no_longer_try_the_old_password(world):
    def check_after_colleague():
        world.type(CRON_LINE, "colleague")
        return check_while_it_is_stored(world)

    assert during_rotation(world, check_after_colleague).code == 0


@pytest.fixture
def isolating_hosts(monkeypatch):
    """The client hosts can read the HSMs one by one."""

    @contextmanager
    def open_session(console, hsm_id, *_):
        with ExitStack() as stack:
            sessions = []
            yield SimpleNamespace(
                serials=(hsm_id,) if hsm_id else HSMS,
                log_in=lambda login: sessions.append(stack.enter_context(console.login(login, Role.CRYPTO_USER))),
                keys=lambda **_: sessions[0].keys()[0],
            )

    monkeypatch.setattr(
        MemoryConsole, "isolated", lambda console, _: SimpleNamespace(open=partial(open_session, console))
    )


@pytest.mark.usefixtures("isolating_hosts")
def test_each_hsm_is_read_with_the_new_password(world):
    ran = during_rotation(world, lambda: check_while_it_is_stored(world, f"{EACH_HSM_CHECK} -o json"))
    assert ran.code == 0
    assert ran.document["data"]["differences"] == []


@pytest.mark.usefixtures("isolating_hosts")
def test_a_check_of_each_hsm_sends_a_password_that_stays_wrong_once(world):
    def count_logins():
        world.contents.attempts.clear()
        world.type(EACH_HSM_CHECK, "monitor")
        return world.contents.attempts.count("crypto_user")

    assert during_rotation(world, count_logins) == 1


def test_the_refusal_stands_if_the_password_is_not_stored_soon(world):
    assert "was refused" in during_rotation(world, lambda: world.type(CRON_LINE, "monitor")).out


@pytest.mark.parametrize(
    ("check", "seconds"),
    [({}, 30), ({"seconds_left": 10}, 5), ({"user": "ann"}, 0), ({"cluster_id": "cluster-zzzzzzzzzzz"}, 0)],
)
def test_the_wait_is_short_and_only_for_that_password(world, check, seconds):
    assert during_rotation(world, lambda: seconds_of_wait(world, **check)) == pytest.approx(seconds)


def test_nobody_waits_for_a_rotation_that_has_stopped(world):
    class Killed(BaseException):
        pass

    def kill():
        raise Killed

    with pytest.raises(Killed):
        during_rotation(world, kill)
    world.meanwhile = None
    assert seconds_of_wait(world) == 0


CREATION = "user create billing --role crypto-user --sink secretsmanager:hsm/billing"


@pytest.mark.parametrize(("arrives", "code"), [(True, 0), (False, 1)])
def test_a_new_user_gets_a_moment_to_reach_the_last_hsm(world, arrives, code):
    *_, users = world.consoles.cluster.users.values()
    checks = []

    def check_once():
        if "billing" in users and not checks:
            billing = users.pop("billing")
            if arrives:
                world.plane.timeline.later(5, lambda: users.update(billing=billing))
            checks.append(world.type("status --host", "monitor"))
            users.update(billing=billing)

    world.meanwhile = check_once
    world.type(CREATION)
    assert checks[0].code == code, checks[0].out


@pytest.mark.parametrize(
    ("job", "seconds_ago", "cluster_id", "coverage", "count"),
    [
        (CREATION, 0, CLUSTER, "inconsistent", 2),
        (CREATION, 0, CLUSTER, "full", 1),
        (CREATION, 60, CLUSTER, "inconsistent", 1),
        (CREATION, 0, "cluster-zzzzzzzzzzz", "inconsistent", 1),
        (f"cluster tag {CLUSTER} owner=me", 0, CLUSTER, "inconsistent", 1),
    ],
)
def test_users_are_listed_again_only_beside_a_change_of_one(world, job, seconds_ago, cluster_id, coverage, count):
    assert world.type(job).code == 0
    world.clock.sleep(seconds_ago)
    listings = [(HsmUser(name="billing", role=Role.CRYPTO_USER, locked="false", coverage=coverage),)] * 2
    settled_users(world.hsmctl(), cluster_id, SimpleNamespace(users=listings.pop))
    assert 2 - len(listings) == count


def test_the_wait_for_a_user_ends_before_the_deadline(world):
    users = (HsmUser(name="billing", role=Role.CRYPTO_USER, locked="false", coverage="inconsistent"),)

    def seconds_of_listing():
        began = world.clock.monotonic()
        connection = world.hsmctl(folder=world.folder / "monitor")
        settled_users(connection, CLUSTER, SimpleNamespace(users=lambda: users), began + 10)
        return world.clock.monotonic() - began

    assert during_rotation(world, seconds_of_listing) == pytest.approx(5)
