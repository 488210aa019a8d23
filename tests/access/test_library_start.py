"""A library that cannot start is the host's fault, unless the cluster explains it or hsmctl cannot test it."""

import json
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, World

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import Denied, ExitCode, TimedOut, Unreachable
from hsmctl.host.library_check import LibraryNotFound
from hsmctl.host.rules.client_check import TlsPair
from hsmctl.host.rules.skipped_hosts import ConnectionLost, HostDown, is_cut_short
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.rules.observation import Whose
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.token.rules.agent_host import NoPython
from hsmctl.token.rules.library_setup import NotInitialized

pytestmark = pytest.mark.extended

FAILURE = NotInitialized("could not use app1", "C_Initialize failed", ckr="CKR_GENERAL_ERROR")
NO_PYTHON = NoPython("Python on app1 is missing", "it has no python3")
SAYS = "the PKCS#11 library does not start: C_Initialize failed"


@pytest.fixture
def world() -> World:
    world = World()
    world.tokens.errors["app1"] = FAILURE
    return world


def change_state(world, **changes):
    inspect = world.clients.inspect
    world.clients.inspect = lambda host: replace(inspect(host), **changes)


def library_row(world):
    findings = json.loads(hsmctl(world, "client", "check", "app1", "-o", "json").out)["data"]["findings"]
    return next((row["level"], row["says"]) for row in findings if row["what"] == "library")


@pytest.mark.parametrize(
    "error",
    [FAILURE, Unreachable("no answer from app1", "Segmentation fault"), TimedOut("no answer", "silent for 30 s")],
    ids=["refuses", "crashes", "hangs"],
)
def test_a_library_that_does_not_start_fails_the_check(world, error):
    world.tokens.errors["app1"] = error
    assert hsmctl(world, "client", "check", "app1").code == ExitCode.NO


@pytest.mark.parametrize(
    "error",
    [
        NO_PYTHON,
        LibraryNotFound("cannot load it", "app1 has no such file"),
        Denied("app1", "the SSH key was refused"),
        NotInitialized("could not use app1", "/opt/cloudhsm/etc/client.key: Permission denied"),
    ],
    ids=lambda error: error.why,
)
def test_what_cannot_be_tested_is_a_note(world, error):
    world.tokens.errors["app1"] = error
    ran = hsmctl(world, "client", "check", "app1")
    assert ran.code == ExitCode.OK
    assert f"On app1, not tested whether the PKCS#11 library starts: {error.why}" in ran.out.splitlines()


@pytest.mark.parametrize("why", ["cloudhsm-pkcs11.log: Permission denied", "no appender: Permission denied"])
def test_a_log_that_cannot_be_written_does_not_explain_a_failed_start(world, why):
    world.tokens.errors["app1"] = NotInitialized("could not use app1", why)
    assert hsmctl(world, "client", "check", "app1").code == ExitCode.NO


def test_a_start_that_the_time_limit_has_ended_is_a_note(world):
    def use_all_the_time(_, deadline):
        world.clock.sleep(deadline - world.clock.monotonic())
        raise TimedOut("no answer", "the time is up")

    world.tokens.load = use_all_the_time
    assert library_row(world) == ("ok", "not tested whether the PKCS#11 library starts: the time is up")


def test_a_library_is_not_blamed_for_a_file_that_only_applications_can_read(world):
    world.clients.components = ("pkcs11",)
    change_state(world, unreadable=frozenset({"/ca"}), ca_files={"/ca": ""})
    ran = hsmctl(world, "client", "check", "app1")
    assert ran.code == ExitCode.OK
    assert "On app1, not tested whether the PKCS#11 library starts: the login cannot read /ca" in ran.out


def close_configuration(world, name):
    components = [
        replace(each, configuration=None, problem="this user cannot read it") if each.name == name else each
        for each in world.clients.inspect("app1").components
    ]
    change_state(world, components=tuple(components))


def test_a_configuration_that_only_applications_can_read_is_a_note(world):
    close_configuration(world, "pkcs11")
    ran = hsmctl(world, "client", "check", "app1")
    assert ran.code == ExitCode.OK
    assert "On app1, not tested whether pkcs11 is set up: the login cannot read" in ran.out


def test_posture_does_not_pass_a_configuration_that_was_not_read(world):
    close_configuration(world, "pkcs11")
    assert "not tested whether pkcs11" in hsmctl(world, "posture", "check", "--rule", "AV-09", "-o", "json").out


def test_a_configuration_that_the_login_cannot_read_is_still_written(world):
    close_configuration(world, "pkcs11")
    assert "configure-pkcs11" in hsmctl(world, "client", "fix", "app1", "--dry-run").out


@pytest.mark.parametrize(
    ("state", "is_stored"), [("modify_in_progress", False), ("update_in_progress", False), ("initialized", True)]
)
def test_a_changing_cluster_explains_a_failed_connection(world, state, is_stored):
    world.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli", "HSM is disconnected")
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], state=ClusterState(state))
    ran = hsmctl(world, "client", "check", "app1")
    assert ran.code == ExitCode.NO
    assert ("the cluster is" in ran.out) is not is_stored
    memory = recall_if_readable(world.history, CLUSTER, world.clock.now())
    assert bool(unclosed_problems(memory.observations)) is is_stored


def stored_owners(world):
    memory = recall_if_readable(world.history, CLUSTER, world.clock.now())
    return sorted(problem.finding.whose for problem in unclosed_problems(memory.observations))


def end_connection_test(world, error, after_seconds):
    """Only the first connection takes time. A second one would use up the command's limit, while a thread reads it."""
    end = world.clock.monotonic() + after_seconds

    def wait_and_fail(*_, **__):
        world.clock.sleep(max(0, end - world.clock.monotonic()))
        raise error

    world.consoles.open = wait_and_fail


@pytest.mark.parametrize(
    ("error", "seconds", "whose"),
    [
        (TimedOut("no answer", "timed out"), 1850, Whose.OBSERVER),
        (TimedOut("no answer", "timed out after 150 s of silence"), 150, Whose.HOST),
        (Unreachable("cloudhsm-cli", "HSM is disconnected"), 1600, Whose.HOST),
    ],
    ids=["time is up", "hangs", "fails late"],
)
def test_a_connection_test_that_was_cut_short_is_a_problem_of_this_machine(world, error, seconds, whose):
    end_connection_test(world, error, seconds)
    assert hsmctl(world, "client", "check", "app1", "--timeout", "2000s").code == ExitCode.NO
    assert stored_owners(world) == [whose]


def test_a_failure_that_arrives_as_the_time_is_up_was_not_cut_short():
    assert not is_cut_short(Unreachable("cloudhsm-cli", "HSM is disconnected"), has_time_left=False)


def test_a_connection_test_that_was_cut_short_closes_no_problem_of_the_host(world):
    world.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli", "HSM is disconnected")
    hsmctl(world, "client", "check", "app1")
    end_connection_test(world, ConnectionLost("app1", "the connection has ended"), 0)
    hsmctl(world, "client", "check", "app1")
    assert stored_owners(world) == [Whose.HOST]


@pytest.mark.parametrize("error", [ConnectionLost("app1", "it has ended"), HostDown("app1", "no route")])
@pytest.mark.parametrize("during", ["connection test", "start of the library"])
def test_a_lost_session_is_unknown_and_stores_nothing(world, error, during):
    if during == "connection test":
        end_connection_test(world, error, 0)
    else:
        world.tokens.errors["app1"] = error
    assert hsmctl(world, "client", "check", "app1").code == ExitCode.UNKNOWN
    assert stored_owners(world) == []


def test_a_configuration_that_the_login_needs_is_a_problem_of_this_machine(world):
    del world.tokens.errors["app1"]
    close_configuration(world, "cli")
    assert hsmctl(world, "client", "check", "app1").code == ExitCode.NO
    assert stored_owners(world) == [Whose.OBSERVER]


def test_only_the_cause_of_a_failed_start_is_reported(world):
    world.clients.shown["app1"] = "/app.crt"
    change_state(world, unusable={TlsPair("/app.crt", ""): "/app.key is empty"})
    out = hsmctl(world, "client", "check", "app1").out
    assert "/app.key is empty" in out
    assert SAYS not in out


def test_cloudhsm_cli_with_the_wrong_key_does_not_blame_the_hsms(world):
    world.clients.shown["app1"] = "/app.crt"
    change_state(world, unusable={TlsPair("/app.crt", ""): "/app.key is empty"})
    world.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli", "HSM is disconnected")
    assert "cloudhsm-cli cannot connect: /app.key is empty" in hsmctl(world, "client", "check", "app1").out


def test_a_library_is_not_blamed_if_nothing_on_the_host_reaches_an_hsm(world):
    world.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli", "HSM is disconnected")
    assert library_row(world) == ("ok", "not tested whether the PKCS#11 library starts: cloudhsm-cli reaches no HSM")


@pytest.mark.parametrize(("components", "level"), [(("pkcs11",), "ok"), (("cli", "pkcs11"), "bad")])
def test_a_changing_cluster_explains_a_failed_start_unless_cloudhsm_cli_connects(world, components, level):
    world.clients.components = components
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], state=ClusterState.MODIFY_IN_PROGRESS)
    assert library_row(world)[0] == level


@pytest.mark.parametrize(("failed", "level"), [(HSMS, "ok"), (HSMS[1:], "bad")])
def test_only_the_failure_of_every_hsm_explains_a_failed_start(world, failed, level):
    world.clients.components = ("pkcs11",)
    world.estate.sick.update(failed)
    assert library_row(world)[0] == level


@pytest.mark.parametrize(
    "changes", [{"hsms": ()}, {"state": ClusterState.INITIALIZED}], ids=["no HSM", "not activated"]
)
def test_a_cluster_that_serves_no_application_blames_no_library(world, changes):
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], **changes)
    assert SAYS not in hsmctl(world, "client", "check", "app1").out


@pytest.mark.parametrize(("components", "step"), [(("pkcs11",), "net probe"), (("cli", "pkcs11"), "client check app1")])
def test_the_network_is_suspected_unless_cloudhsm_cli_has_connected(world, components, step):
    world.clients.components = components
    assert f"hsmctl {step}" in hsmctl(world, "client", "check", "app1").out


def test_the_library_is_started_once(world):
    started = []
    world.tokens.load = lambda replica, _: started.append(replica.name)
    hsmctl(world, "client", "check", "app1")
    assert started == ["app1"]


def test_status_only_notes_a_library_that_cannot_be_tested(world):
    del world.tokens.errors["app1"]
    healthy = hsmctl(world, "status", "--all")
    world.tokens.errors["app1"] = NO_PYTHON
    ran = hsmctl(world, "status", "--all", "-o", "wide")
    assert ran.code == healthy.code
    assert "it has no python3" in ran.out


def test_status_knows_it_until_the_library_has_been_seen_to_start(world):
    assert SAYS in hsmctl(world, "status", "--all").out
    world.tokens.errors["app1"] = NO_PYTHON
    assert SAYS in hsmctl(world, "status", "--all").out
    assert SAYS in hsmctl(world, "status").out
    del world.tokens.errors["app1"]
    hsmctl(world, "client", "check")
    assert SAYS not in hsmctl(world, "status").out


def test_a_check_that_cannot_try_the_library_does_not_say_that_it_has_seen_it_fail(world):
    hsmctl(world, "client", "check", "app1")
    world.tokens.errors["app1"] = NO_PYTHON
    world.clock.sleep(3 * 3600)
    hsmctl(world, "client", "check", "app1")
    assert "last seen 3 h ago" in " ".join(hsmctl(world, "status", "-o", "wide").out.split())


def test_a_check_that_cannot_try_the_library_closes_the_other_problems_of_its_host(world):
    hsmctl(world, "client", "check", "app1")
    world.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli", "HSM is disconnected")
    hsmctl(world, "client", "check", "app1")
    del world.consoles.cluster.down["app1"]
    world.tokens.errors["app1"] = NO_PYTHON
    hsmctl(world, "client", "check", "app1")
    assert stored_owners(world) == [Whose.HOST]
