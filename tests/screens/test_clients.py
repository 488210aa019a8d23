"""The Clients screen checks each host for the clusters that it serves, and passes only what it has seen."""

from dataclasses import replace
from threading import Event

import pytest
from support.screens.stage import opened
from support.state.remembered import keep
from support.world import CLUSTER, HSMS, NOW, FakePlane, World, aws_context, three_hsms

from hsmctl.app import forms
from hsmctl.base.errors import Unreachable
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.marks import Mark
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry
from hsmctl.host.rules.client_check import UNCONFIGURED
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import PastProbe
from hsmctl.screens.state.content.client_rows import (
    ClientRow,
    clients_verdict,
    clusters_assigned_to,
    path_problems,
    read_host,
    read_probes,
)
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic

pytestmark = pytest.mark.extended

APP1 = ClientEntry(name="app1", host="app1")
APP2 = ClientEntry(name="app2", host="app2")
CONTEXT = replace(aws_context(), clients=(APP1, APP2))
COPY = "cluster-c2c3c4c5c6c"
DOWN = Unreachable("cannot reach app2", "connection refused", "check that sshd runs")


def with_restored_copy() -> World:
    """app1 serves the original, app2 the copy."""
    original = three_hsms()
    hsm = replace(original.hsms[0], hsm_id="hsm-c2c3c4c5c6c", address="127.17.1.10")
    world = World(plane=FakePlane(original, replace(original, cluster_id=COPY, hsms=(hsm,), tags={"Name": "copy"})))
    world.clients.hosts["app2"] = (hsm.address,)
    world.clients.components = ("pkcs11",)
    return world


def row_of(world: World, entry: ClientEntry, context=CONTEXT) -> ClientRow:
    connection = world.hsmctl(context).for_one_reading()
    given = clusters_assigned_to(connection, connection.account.clusters(), entry.name)
    return ClientRow(entry, given, Ok(read_host(connection, entry.name)))


def test_each_host_is_checked_for_the_cluster_that_it_serves() -> None:
    world = with_restored_copy()
    rows = [row_of(world, APP1), row_of(world, APP2)]
    assert [row.cluster.cluster_id for row in rows] == [CLUSTER, COPY]
    assert [row.configuration for row in rows] == [
        (Mark.REPORTED, "passed; connection not tested"),
        (Mark.BAD, "refuses keys with one HSM"),
    ]


def test_a_host_that_serves_another_cluster_than_the_context_says_fails_and_is_not_switched() -> None:
    context = replace(CONTEXT, cluster={CLUSTER: ClusterEntry(clients=("app1", "app2"))})
    row = row_of(with_restored_copy(), APP2, context)
    assert row.configuration == (Mark.BAD, f"serves {COPY}, not {CLUSTER}")
    assert not row.fix.command


def test_no_cluster_is_guessed_for_a_host_that_was_never_configured() -> None:
    world = with_restored_copy()
    world.clients.hosts["app2"] = (UNCONFIGURED,)
    row = row_of(world, APP2)
    assert (row.mark, row.cluster, row.fix.command) == (Mark.ATTENTION, None, "hsmctl client add app2")


def test_an_outdated_address_has_a_fix_for_its_own_cluster() -> None:
    world = with_restored_copy()
    world.clients.hosts["app2"] += ("127.17.9.9",)
    assert row_of(world, APP2).fix.command == f"hsmctl client fix app2 --cluster {COPY}"


def test_aws_is_asked_the_same_for_one_host_as_for_all() -> None:
    world = with_restored_copy()
    asked = []
    clusters = world.plane.clusters
    world.plane.clusters = lambda ids=(): (asked.append(ids), clusters(ids))[1]
    connection = world.hsmctl(CONTEXT)
    reading = connection.for_one_reading()
    for host in ("app1", "app2"):
        read_host(reading, host)
    assert len(asked) == 1
    connection.account.clusters()
    assert len(asked) == 2


def test_the_verdict_passes_only_what_was_seen() -> None:
    good = row_of(with_restored_copy(), APP1)
    address_only = ClientRow(ClientEntry(name="pods", source="10.0.0.0/24"), ())
    assert clients_verdict([good, ClientRow(APP2, ())])[1:] == ("checking", "Waiting for app2")
    assert clients_verdict([good, ClientRow(APP2, (), Failed(DOWN))])[1] == "unknown"
    assert clients_verdict([address_only])[1] == "not checked"
    assert clients_verdict([good, address_only])[2].endswith("; 1 without an SSH host not checked")


def test_a_host_behind_a_tunnel_does_not_count_as_passed() -> None:
    world = with_restored_copy()
    world.clients.hosts["app2"] = ("127.0.0.1",)
    tunnelled = row_of(world, APP2)
    assert clients_verdict([tunnelled])[1] == "not checked"
    summary = clients_verdict([row_of(world, APP1), tunnelled])[2]
    assert summary == "No problems found on 1 client; 1 behind a tunnel not checked"


def test_a_failed_test_counts_until_its_hsm_is_gone() -> None:
    world = with_restored_copy()
    hsm = three_hsms().hsms[0]
    blocked = PastProbe(
        client="app1",
        hsm_id=HSMS[0],
        address=hsm.address,
        at=NOW,
        verdict=NetVerdict.BLOCKED,
        answer="timed out",
        why="",
    )
    gone = replace(blocked, address="127.16.9.9")
    keep(world, blocked.to_observation(), gone.to_observation())
    probes = read_probes(world.hsmctl(CONTEXT), [three_hsms()])[CLUSTER]
    row = row_of(world, APP1)._replace(probes=probes)
    assert probes == [blocked]
    assert (row.mark, row.fix.command) == (Mark.BAD, "hsmctl net explain --client app1")


def test_a_blocked_path_shows_in_the_row_of_a_client_that_cannot_be_checked() -> None:
    blocked = Problem(
        topic=StatusTopic.REACH, severity=StatusSeverity.CRITICAL, brief="blocked", says="", client="pods"
    )
    others = [replace(blocked, client="app1"), replace(blocked, cause=Cause.CLIENT_SETUP)]
    problems = path_problems([*others, blocked], "pods")
    row = ClientRow(ClientEntry(name="pods", source="10.0.0.0/24"), (), path_problems=problems)
    assert problems == [blocked]
    assert row.configuration == (Mark.BAD, "network: blocked")
    assert row.fix.command == "hsmctl net explain --client pods"


async def test_a_slow_host_delays_only_its_own_row_and_then_says_why_it_is_unknown() -> None:
    world = World()
    answered = Event()
    look = world.clients.inspect
    async with opened(world, CONTEXT, (120, 40)) as stage:
        world.clients.errors["app2"] = DOWN
        world.clients.inspect = lambda host: (host == "app1" or answered.wait(30), look(host))[1]
        await stage.pilot.press("at")
        await stage.sees_line("app1", "passed and connected", "✓ 3/3")
        await stage.sees_line("app2", "checking", "no result")
        screen = stage.app.current_screen
        assert screen.form_values(forms.form(("client", "remove"))) == {"host": ("app1",), "cluster": (CLUSTER,)}
        assert "host" not in screen.form_values(forms.form(("client", "add")))
        answered.set()
        await stage.sees_line("app2", "UNKNOWN: connection refused")
        await stage.settle()
        await stage.sees_line("app1", "3/3 0 s ago")
        world.clock.sleep(7)
        screen.tick()
        assert "3/3 7 s ago" in stage.text
