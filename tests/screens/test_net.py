"""The net screen shows all clients and HSMs, the path between them, and how to fix it."""

from dataclasses import replace
from threading import Event
from typing import Any

import pytest
from support.net.connectivity import row, scenario
from support.net.network_world import SnapshotNetwork, cluster_of
from support.net.probing_host import ProbingHost
from support.screens.stage import NEVER, staged
from support.world import World, lab_context
from support.world_faults import FAULTS, healthy

from hsmctl.base.errors import Unreachable
from hsmctl.base.fix import Fix
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.connection import Connection
from hsmctl.host.rules.probe import ProbeAnswer
from hsmctl.net.explain import load
from hsmctl.net.rules.endpoint import Client


def prepared(name: str) -> tuple[World, Connection, dict[str, Any]]:
    """The network of a test case, with its only client registered as app1."""
    document = scenario(name)
    world = World()
    cluster = replace(cluster_of(document), tags={"Name": "lab"})
    world.plane.held = {cluster.cluster_id: cluster}
    world.consoles.cluster.addresses = tuple(hsm.address for hsm in cluster.hsms)
    world.network = SnapshotNetwork(document["snapshot"])
    entry = ClientEntry(name="app1", source=_source(load(document).clients[0]))
    return world, world.hsmctl(replace(lab_context(), clients=(entry,))), document


async def test_a_way_that_is_open_is_drawn_hop_by_hop() -> None:
    _, connection, document = prepared("same-vpc")
    async with staged(connection, (120, 40)) as stage:
        await stage.press("n")
        await stage.settle()
        hsm = document["hsm"]["HsmId"]
        await stage.sees(f"Path app1 → {hsm}", "3 of 3 paths allowed by the AWS configuration; not tested.")
        await stage.sees_line("✓ ALLOWED", "lets app1 reach all 3 HSMs", "TCP 2223")
        await stage.sees_line("✓ app1", "same VPC", "✓ allowed")
        await stage.sees_line("Security group", "✓ allows", "✓ stateful")


@pytest.mark.parametrize("checked_count", [0, 1])
async def test_a_client_without_a_source_is_named(checked_count) -> None:
    world, connection, _ = prepared("same-vpc")
    clients = (*connection.context.clients[:checked_count], ClientEntry(name="app2", host="app2"))
    async with staged(world.hsmctl(replace(connection.context, clients=clients)), (120, 40)) as stage:
        await stage.press("n")
        await stage.sees("Did not check app2")


async def test_a_range_without_hosts_is_called_that() -> None:
    world, connection, document = prepared("same-vpc")
    network = cluster_of(document).hsms[0].address.rpartition(".")[0]
    clients = (ClientEntry(name="app1", source=f"{network}.240/30"),)
    async with staged(world.hsmctl(replace(connection.context, clients=clients)), (120, 40)) as stage:
        await stage.press("n")
        await stage.sees("? no hosts", "3 unknown.")


async def test_plus_opens_the_form_for_a_client_host() -> None:
    _, connection, _ = prepared("same-vpc")
    async with staged(connection) as stage:
        await stage.press("n")
        await stage.sees("+ Add client")
        await stage.pilot.press("plus", "ctrl+j")
        await stage.sees("Allows the host in the security group")


async def test_what_blocks_is_named_with_what_mends_it_and_the_fix_is_copied() -> None:
    _, connection, _ = prepared("client-without-the-group")
    async with staged(connection, (120, 40)) as stage:
        await stage.press("n")
        await stage.sees_line("× BLOCKED", "app1 cannot reach any of the 3 HSMs")
        await stage.sees_line("× app1", "same VPC")
        await stage.sees_line("Security group", "× no inbound rule")
        await stage.sees_line("Client", "✓ to port 2223", "– not reached")
        await stage.sees_line(" Fix ", "aws ec2")
        await stage.press("f")
        assert stage.app.clipboard.startswith("aws ")


async def test_prose_is_shown_but_not_copied(monkeypatch) -> None:
    _, connection, _ = prepared("same-vpc")
    async with staged(connection) as stage:
        await stage.press("n")
        monkeypatch.setattr(type(stage.app.current_screen), "selected_fix", Fix(says="ask the network's owner"))
        await stage.press("f")
        await stage.sees("Ask the network's owner")
        assert not stage.app.clipboard


async def test_the_worst_way_is_drawn_first_and_the_others_follow() -> None:
    _, connection, _ = prepared("closed-acl-in-one-subnet")
    async with staged(connection, (120, 40)) as stage:
        await stage.press("n")
        await stage.sees("app1 cannot reach 2 of 3 HSMs", "Path app1 → hsm-2")
        assert "NACL_" not in stage.text
        await stage.press("d")
        await stage.sees("NACL_FWD_EGRESS_DENY")
        await stage.press("escape", "h", "h")
        await stage.sees("Path app1 → hsm-1", "›✓ allowed")


async def test_all_commands_are_copied_and_an_allowed_path_offers_none() -> None:
    _, connection, _ = prepared("closed-acl-in-one-subnet")
    async with staged(connection) as stage:
        await stage.press("n")
        await stage.sees("Cause and fix for app1", "Show and copy all 6 commands", "Copy fix")
        assert "more line" not in stage.text
        await stage.press("f")
        await stage.sees("Next step", *stage.app.clipboard.splitlines()[0].split())
        assert [line.split()[2] for line in stage.app.clipboard.splitlines()] == ["create-network-acl-entry"] * 6
        await stage.press("escape", "h", "h")
        await stage.sees("Path app1 → hsm-1")
        assert "Copy fix" not in stage.text


async def test_the_fix_of_a_new_problem_is_not_taken_from_an_older_reading() -> None:
    world, connection, document = prepared("closed-acl-in-one-subnet")
    async with staged(connection, start_on="overview", every=NEVER) as stage:
        await stage.sees("app1: blocked by a network ACL")
        assert stage.app.current_screen.table.select(stage.app.sessions.problems[0].identity)
        await stage.press("f")
        await stage.sees("denies outbound")
        await stage.press("1")
        calls = world.network.calls
        await stage.press("f", "f")
        assert "--egress" in stage.app.clipboard.splitlines()[0]
        assert world.network.calls == calls
        outbound = {"RuleNumber": 1, "Egress": True, "RuleAction": "allow", "Protocol": "-1", "CidrBlock": "0.0.0.0/0"}
        row(document, "NetworkAcls", "acl-h")["Entries"].append(outbound)
        await stage.press("escape", "1", "r")
        await stage.settle()
        stage.app.go("net", stage.app.last_cluster)
        assert stage.app.current_screen.pair is None
        screen = stage.app.current_screen
        await stage.until(lambda: screen.pair and screen.pair.primary.code == "NACL_FWD_INGRESS_DENY", "the new cause")
        await stage.press("f")
        assert "--egress" not in stage.app.clipboard
        assert "--ingress" in stage.app.clipboard


@pytest.mark.parametrize("is_saved", [True, False])
async def test_f_sets_the_links_where_the_command_line_advises_it(is_saved, tmp_path, monkeypatch) -> None:
    world, connection, _ = prepared("transit-vpn")
    client = replace(connection.context.clients[0], links=("vpn-0dead",))
    file = tmp_path / "config.toml"
    if is_saved:
        file.write_text(f'[[context.prod.clients]]\nname = "app1"\nsource = "{client.source}"\nlinks = ["vpn-0dead"]')
    monkeypatch.setenv("HSMCTL_CONFIG", str(file))
    async with staged(world.hsmctl(replace(connection.context, name="prod", clients=(client,)))) as stage:
        await stage.press("n")
        await stage.sees("clients.app1.links")
        await stage.pilot.press("f")
        if is_saved:
            await stage.sees('[ ] "Links of app1" to vpn-1')
            await stage.press("space", "ctrl+j")
            await stage.misses("clients.app1.links")
            assert 'links = ["vpn-1"]' in file.read_text()
        else:
            await stage.sees("Next step")
            await stage.until(lambda: stage.app.clipboard, "the copied command")
            assert stage.app.clipboard == "hsmctl config set clients.app1.links vpn-1 --lab"


async def test_a_blocked_path_is_fixed_before_its_links_are_named() -> None:
    world, connection, _ = prepared("vpn-without-tunnels")
    client = replace(connection.context.clients[0], links=("vpn-0dead",))
    async with staged(world.hsmctl(replace(connection.context, clients=(client,))), (200, 55)) as stage:
        await stage.press("n")
        await stage.sees("clients.app1.links")
        await stage.press("f")
        assert stage.app.clipboard.startswith("aws ec2 ")


async def test_a_small_screen_keeps_the_failed_hop_and_the_fix() -> None:
    _, connection, _ = prepared("transit-zone")
    async with staged(connection) as stage:
        await stage.press("n")
        await stage.sees_line("Transit gateway", "×")
        await stage.sees("other hops", "az not attached", " Fix ")


@pytest.mark.parametrize("key", ["f", "enter"])
async def test_a_problem_leads_to_the_worst_path_of_its_own_client(key: str) -> None:
    world, connection, _ = prepared("closed-acl-in-one-subnet")
    (app1,) = connection.context.clients
    app2 = ClientEntry(name="app2", source="192.0.2.7")
    connection = world.hsmctl(replace(connection.context, clients=(app1, app2)))
    async with staged(connection, (120, 40)) as stage:
        await stage.press("n")
        await stage.sees("Path app")
        net = stage.app.current_screen
        await stage.press("h", "h")
        net.matrix.select_when_listed("app2")
        await stage.press("exclamation_mark")
        problem = next(problem for problem in stage.app.sessions.problems if problem.client == "app1")
        assert stage.app.current_screen.table.select(problem.identity)
        await stage.press(key)
        await stage.sees("Path app1 → hsm-2")


async def test_a_client_is_asked_about_by_hand_and_nonsense_is_refused() -> None:
    _, connection, document = prepared("same-vpc")
    connection.settings = replace(connection.settings, context=replace(connection.context, clients=()))
    async with staged(connection, (120, 40)) as stage:
        await stage.press("n")
        await stage.sees("This context has no clients.")
        await stage.enter("client nonsense")
        await stage.sees("nonsense is not an instance")
        await stage.enter(f"client {_source(load(document).clients[0])}")
        await stage.settle()
        await stage.sees("Request ↓")


async def test_without_a_client_host_there_is_nobody_to_probe_from() -> None:
    _, connection, _ = prepared("same-vpc")
    async with staged(connection) as stage:
        await stage.press("n", "c")
        await stage.sees("has no client host")


@pytest.mark.parametrize("is_blocked_in_aws", [True, False])
async def test_a_blocked_path_stays_blocked_when_its_test_fails(is_blocked_in_aws: bool, tmp_path) -> None:
    world = healthy()
    world.prober = ProbingHost()
    world.consoles.cluster.down["app1"] = Unreachable("cloudhsm-cli on app1", "no answer")
    if is_blocked_in_aws:
        FAULTS["net-group"](world)
    async with staged(world.hsmctl(world.context, folder=tmp_path), every=NEVER) as stage:
        await stage.press("n")
        await stage.sees("Path app1")
        for answer in (ProbeAnswer.TIMED_OUT, ProbeAnswer.FAILED, None):
            world.prober.answer = answer
            world.clock.sleep(60)
            await stage.press("c")
            await stage.settle()
            assert "app1 cannot reach any of the 3 HSMs" in stage.line("× BLOCKED"), stage.text


async def test_a_failed_probe_outlasts_the_check_of_hosts_that_runs_beside_it(tmp_path) -> None:
    world = healthy()
    world.prober = ProbingHost()
    world.prober.answer = ProbeAnswer.TIMED_OUT
    async with staged(world.hsmctl(world.context, folder=tmp_path), every=NEVER) as stage:
        await stage.press("n")
        await stage.sees("Path app1")
        await stage.press("c")
        await stage.settle()
        await stage.misses("no problems")
        await stage.sees("problem")


async def test_a_failed_probe_outlasts_a_check_that_ends_after_the_network_was_read_again(tmp_path) -> None:
    world = healthy()
    world.prober = ProbingHost()
    may_answer = Event()
    inspect = world.clients.inspect

    def inspect_late(host):
        may_answer.wait()
        return inspect(host)

    async with staged(world.hsmctl(world.context, folder=tmp_path), every=NEVER) as stage:
        await stage.press("n")
        await stage.sees("Path app1")
        await stage.settle()
        screen = stage.app.current_screen
        world.clients.inspect = inspect_late
        try:
            await stage.pilot.press("c")
            await stage.sees("× BLOCKED", "1 problem")
            screen.session.epoch += 1
            await screen.read().wait()
        finally:
            may_answer.set()
        await stage.settle()
        await stage.sees("× BLOCKED", "1 problem")


async def test_a_client_without_a_login_is_named_as_not_tested(tmp_path) -> None:
    world = healthy()
    world.prober = ProbingHost()
    world.prober.answer = ProbeAnswer.OPEN_TLS_SERVER
    host = world.context.clients[0]
    context = replace(world.context, clients=(host, ClientEntry(name="batch", source=host.source)))
    async with staged(world.hsmctl(context, folder=tmp_path), (120, 40), every=NEVER) as stage:
        await stage.press("n")
        await stage.sees("Path ")
        await stage.press("c")
        await stage.settle()
        assert "REACHED" not in stage.text
        await stage.sees("Did not test batch")


def _source(client: Client) -> str:
    return str(client.address or client.cidr or client.name)


async def test_a_small_screen_fills_the_path_with_hops_that_pass() -> None:
    _, connection, _ = prepared("transit-vpn")
    async with staged(connection, (80, 22)) as stage:
        await stage.press("n")
        await stage.sees("other hops", "Transit route")


async def test_a_fault_of_the_client_is_shown_although_its_path_is_open() -> None:
    world, connection, _ = prepared("same-vpc")
    world.consoles.cluster.addresses = ("10.9.9.9",)
    async with staged(connection, (120, 40)) as stage:
        await stage.press("n")
        await stage.sees_line("× CLIENT FAULT", "app1: its configuration needs a change, but the path is open")
        await stage.sees_line("Cause", "app1 is configured for 10.9.9.9")
        await stage.sees_line("Next", "hsmctl client configure app1")
        await stage.sees_line("Client", "× has a fault")
        await stage.sees("f Configure client")
