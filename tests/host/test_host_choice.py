"""One bad client host stops nothing, stays a problem, and makes hsmctl repeat no login."""

import threading
from contextlib import ExitStack, contextmanager
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import SHAPES
from support.host.memory_clients import MemoryConsoles
from support.screens.stage import opened
from support.world import CLUSTER, FakeClock, World, aws_context, three_hsms

from hsmctl.base.errors import Denied, ExitCode, Interrupted, PinRefused, Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.base.secret import Secret
from hsmctl.base.settings.entries import ClientEntry, TokenEntry
from hsmctl.base.time_limit import TimeLimit, apply_limit
from hsmctl.host.host_choice import HEAD_START_SECONDS, HostChoice, HostSearch
from hsmctl.host.rules.client_check import DamagedConfiguration
from hsmctl.host.rules.skipped_hosts import HostDown, Overtaken, skipped_host
from hsmctl.host.rules.user import Role
from hsmctl.host.skip_notices import SkipNotices
from hsmctl.lab.slow_profile import TUNNEL_ROUND_TRIP_SECONDS, TUNNEL_START_SECONDS
from hsmctl.state.recall import recall_if_readable
from hsmctl.status.rules.facts import ClientReach, Facts
from hsmctl.status.rules.problem import Cause
from hsmctl.status.rules.status import cluster_status
from hsmctl.token.login import Login
from hsmctl.token.rules.library_setup import NotInitialized

HOSTS = ("app1", "app2")
CONTEXT = replace(aws_context(), clients=tuple(ClientEntry(name=name, exec=("false",)) for name in HOSTS))
ENTRIES = tuple(TokenEntry(name=f"on-{host}", module="/lib/proxy.so", host=host, cluster=CLUSTER) for host in HOSTS)
CUT_OFF = "app1 did not connect to the HSMs"


class BlockedConsoles(MemoryConsoles):
    """Hosts that answer; those in `blocked` fail after five seconds to reach an HSM."""

    def __init__(self, world: World) -> None:
        super().__init__(world.consoles.cluster, *HOSTS)
        self._clock = world.clock
        self.blocked = {"app1"}
        self.opened: list[str] = []

    @contextmanager
    def open(self, host, cluster_id, config=""):
        self.opened.append(host)
        with super().open(host, cluster_id) as console:
            if host in self.blocked:
                console.users = self._fail
                console.hsms = self._fail
            yield console

    def _fail(self):
        self._clock.sleep(5)
        raise Unreachable("cloudhsm-cli", "HSM is disconnected")


@pytest.fixture
def world():
    world = World()
    world.consoles = BlockedConsoles(world)
    return world


def run(world, line, context=CONTEXT):
    return hsmctl(world, *line.split(), context=context)


@pytest.mark.parametrize(
    "line", ["user list", "user list -o json", "sync check --via host", "user create ann --role crypto-user --dry-run"]
)
def test_the_next_host_is_used_and_both_are_named(world, line):
    ran = run(world, line)
    assert ran.code == ExitCode.OK, ran.err
    assert CUT_OFF in ran.out + ran.err
    assert "app2" in ran.out + ran.err


async def test_the_terminal_ui_names_both(world):
    async with opened(world, CONTEXT) as stage:
        await stage.enter("user")
        await stage.sees("crypto_user", f"used app2, because {CUT_OFF}")


@pytest.mark.parametrize("look", ["client check app1", "sync check --via host"])
def test_the_host_stays_a_problem_until_it_connects(world, look):
    run(world, "user list")
    run(world, "sync check --via host --client app2")
    assert CUT_OFF in run(world, "status --no-reach").out
    world.consoles.blocked.clear()
    run(world, look)
    assert CUT_OFF not in run(world, "status --no-reach").out


def test_what_client_check_has_found_is_not_stored_twice(world):
    run(world, "client check app1")
    run(world, "user list")
    (cluster,) = run(world, "status --no-reach -o json").document["data"]["clusters"]
    about_connection = [finding for finding in cluster["findings"] if "HSM is disconnected" in finding["says"]]
    assert [finding["severity"] for finding in about_connection] == ["critical"]


def test_a_blocked_path_is_the_only_problem_of_its_host(world):
    run(world, "user list")
    now = world.clock.now()
    memory = recall_if_readable(world.history, CLUSTER, now)
    reach = ClientReach(verdicts={"app1": "blocked"})
    facts = Facts(cluster=three_hsms(), at=now, clients=frozenset(HOSTS), memory=Ok(memory), reach=Ok(reach))
    assert [problem.cause for problem in cluster_status(facts).problems if problem.client] == [Cause.PATH]


def test_a_stopped_host_is_named_and_raises_no_alarm(world):
    world.consoles.cluster.down["app1"] = Unreachable("app1", "no answer")
    assert "used app2, because app1" in run(world, "user list").err
    assert "client app1" not in run(world, "status --no-reach").out


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (HostDown("app1", "connection refused"), ExitCode.OK),
        (Unreachable("app1", "it trusts another CA"), ExitCode.PARTIAL),
        (Overtaken("no answer within 6 s"), ExitCode.OK),
        (Denied("app1", "the host key has changed"), ExitCode.PARTIAL),
    ],
)
def test_status_passes_through_the_next_host_only_if_the_first_may_be_stopped(tmp_path, error, code):
    world = ShapedWorld(SHAPES["stopped-host"], tmp_path)
    world.contents.down["app1"] = error
    ran = world.run("status", "--host")
    assert ran.code == code
    assert error.why in " ".join(ran.out.split())
    assert "used app2" in " ".join(ran.out.split())


def test_a_host_that_answers_but_waits_for_the_hsms_is_not_taken_for_stopped():
    host = skipped_host("app1", CLUSTER, Overtaken("no answer"), serves=True, has_other_hosts=True)
    assert not host.may_be_stopped


def test_if_no_host_connects_all_are_named_and_none_is_blamed(world):
    world.consoles.blocked.add("app2")
    assert "app1: HSM is disconnected; app2: HSM is disconnected" in run(world, "user list").err
    assert CUT_OFF not in run(world, "status --no-reach").out


def test_a_restore_test_gets_a_host_although_the_cluster_is_down(world):
    world.consoles.blocked.add("app2")
    assert world.hsmctl().console.serving_host(CLUSTER) == "app1"


def test_a_host_with_an_untrusted_key_is_skipped_and_named(world):
    world.consoles.cluster.down["app1"] = Denied("app1", "the host key has changed")
    ran = run(world, "user list")
    assert ran.code == ExitCode.OK
    assert "used app2, because app1 could not be asked (app1: the host key has changed)" in ran.err


def test_a_refusal_is_the_error_if_no_other_host_answers(world):
    world.consoles.cluster.down = {"app1": Denied("app1", "login refused"), "app2": Unreachable("app2", "no answer")}
    assert run(world, "user list").code == ExitCode.DENIED


@pytest.mark.parametrize("line", ["user list", "sync check --via host", "quorum status"])
@pytest.mark.parametrize("kind", [HostDown, Denied])
def test_if_no_host_answers_each_is_named_with_its_cause(world, line, kind):
    world.consoles.cluster.down = {"app1": kind("SSH", "first cause"), "app2": Unreachable("SSH", "second cause")}
    ran = run(world, line)
    assert "app1: SSH: first cause; app2: SSH: second cause" in " ".join((ran.out + ran.err).split())


def test_damaged_configurations_on_all_hosts_are_each_named(world):
    world.consoles.cluster.down = {
        host: DamagedConfiguration.in_file(f"{host}: cli.cfg", "cut") for host in ("app1", "app2")
    }
    ran = run(world, "user list")
    assert ran.code == ExitCode.CONFLICT
    assert f"{CLUSTER}: app1: cli.cfg: cut; app2: cli.cfg: cut" in " ".join(ran.err.split())


def test_a_refused_ssh_login_is_not_repeated_for_each_session(world):
    world.consoles.cluster.down["app1"] = Denied("app1", "login refused")
    console = world.hsmctl().console
    console.chosen_host(CLUSTER)
    console.chosen_host(CLUSTER)
    assert world.consoles.opened.count("app1") == 1


def test_ctrl_c_at_a_prompt_ends_the_search(world):
    world.consoles.cluster.down["app1"] = Interrupted("interrupted")
    assert run(world, "user list").code == ExitCode.INTERRUPTED


def test_a_refused_password_goes_to_no_other_host(world):
    world.consoles.blocked.clear()
    login = Login("crypto_user", Secret("not the password"))
    with (
        pytest.raises(PinRefused),
        world.hsmctl().console.open(CLUSTER) as console,
        console.login(login, Role.CRYPTO_USER),
    ):
        pass
    assert world.consoles.opened == ["app1"]


def test_a_costly_host_is_tried_again_only_after_a_while(world):
    console = world.hsmctl().console
    console.chosen_host(CLUSTER)
    world.consoles.blocked.clear()
    assert console.chosen_host(CLUSTER) == "app2"
    world.clock.sleep(31)
    assert console.chosen_host(CLUSTER) == "app1"


def choose(prepare, remember=lambda *_: None, head_start=0.01):
    choice = HostChoice(FakeClock(), SkipNotices(), remember, head_start=head_start)
    search = HostSearch(cluster_id=CLUSTER, hosts=HOSTS, prepare=prepare, none_serves=lambda errors: errors["app2"])
    return choice.start(search, ExitStack())


@pytest.mark.parametrize(("fails", "cut_off"), [(False, []), (True, ["app1"])])
def test_an_overtaken_host_is_closed_later_and_is_a_problem_only_if_it_fails(fails, cut_off):
    released = threading.Event()
    closed = threading.Event()
    remembered = []

    def connect_slowly():
        released.wait()
        if fails:
            raise Unreachable("cloudhsm-cli", "HSM is disconnected")
        return "app1"

    def prepare(host, resources):
        if host == "app1":
            resources.callback(closed.set)
            return connect_slowly
        return lambda: host

    assert choose(prepare, lambda _, host, __: remembered.append(host)) == "app2"
    released.set()
    assert closed.wait(60)
    assert remembered == cut_off


def test_a_slow_host_is_used_if_the_next_one_fails():
    next_was_tried = threading.Event()

    def prepare(host, _):
        if host == "app2":
            next_was_tried.set()
            raise Denied(host, "refused")
        next_was_tried.wait()
        return lambda: host

    assert choose(prepare) == "app1"


def test_a_healthy_session_manager_tunnel_fits_into_the_head_start():
    round_trips = 25  # an estimate for the SSH handshake, the login, and reading the client's files
    seconds = TUNNEL_START_SECONDS + round_trips * TUNNEL_ROUND_TRIP_SECONDS
    assert seconds < HEAD_START_SECONDS


def test_a_short_time_limit_leaves_time_for_the_next_host():
    released = threading.Event()

    def prepare(host, _):
        if host == "app1":
            released.wait()
        return lambda: host

    with apply_limit(TimeLimit(typed=0.02)):
        chosen = choose(prepare, head_start=86_400)
    released.set()
    assert chosen == "app2"


def test_a_key_command_asks_only_the_named_host(world):
    run(world, "key list --all-users --client app2")
    assert set(world.consoles.opened) == {"app2"}


def test_the_named_host_selects_its_entry(world):
    assert "through on-app2" in run(world, "key list --client app2", replace(CONTEXT, tokens=ENTRIES)).err


@pytest.mark.parametrize(
    ("words", "why"),
    [("--client app3", "no client host app3"), ("--client app2 --on on-app1", "on-app1 is not on that host")],
)
def test_a_host_that_does_not_fit_is_refused(world, words, why):
    assert why in run(world, f"key list {words}", replace(CONTEXT, tokens=ENTRIES)).err


def test_the_next_entry_is_used_if_a_library_reaches_no_hsm(world):
    world.tokens.errors["on-app1"] = NotInitialized("on-app1 refused", "CKR_GENERAL_ERROR")
    connection = world.hsmctl(replace(CONTEXT, tokens=ENTRIES))
    assert connection.token_opener.change(connection.replicas.tokens(), 30, lambda token, _: token.name) == "on-app2"
