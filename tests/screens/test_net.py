"""The net screen shows all clients and HSMs, the path between them, and how to fix it."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from support.net.connectivity import scenario
from support.net.network_world import SnapshotNetwork, cluster_of
from support.screens.stage import staged
from support.world import World, lab_context

from hsmctl.base.settings_entries import ClientEntry
from hsmctl.connection import Connection
from hsmctl.net.explain import load
from hsmctl.net.rules.endpoint import Client


def prepared(name: str) -> tuple[World, Connection, dict[str, Any]]:
    """The network of a test case, with its only client registered as app1."""
    document = scenario(name)
    world = World()
    cluster = replace(cluster_of(document), tags={"Name": "lab"})
    world.plane.held = {cluster.cluster_id: cluster}
    world.network = SnapshotNetwork(document["snapshot"])
    entry = ClientEntry(name="app1", source=_source(load(document).clients[0]))
    return world, world.hsmctl(replace(lab_context(), clients=(entry,))), document


async def test_a_way_that_is_open_is_drawn_hop_by_hop() -> None:
    _, connection, document = prepared("same-vpc")
    async with staged(connection, (120, 40)) as stage:
        await stage.press("n")
        await stage.settle()
        hsm = document["hsm"]["HsmId"]
        await stage.sees_line(f"app1 → {hsm}", "tcp/2223", "REACHABLE")
        await stage.sees_line(" there ")
        await stage.sees_line(" back ")
        await stage.sees_line("✓ 3 of 3 pairs reachable · from AWS's configuration, not tested; c tests it")


async def test_what_blocks_is_named_with_what_mends_it_and_the_fix_is_copied() -> None:
    _, connection, _ = prepared("client-without-the-group")
    async with staged(connection, (120, 40)) as stage:
        await stage.press("n")
        await stage.settle()
        await stage.sees_line("app1 →", "BLOCKED")
        await stage.sees_line(" fix ", "aws ec2")
        await stage.press("f")
        assert stage.app.clipboard.startswith("aws ")


async def test_the_worst_way_is_drawn_first_and_the_others_are_named() -> None:
    _, connection, _ = prepared("closed-acl-in-one-subnet")
    async with staged(connection, (120, 80)) as stage:
        await stage.press("n")
        await stage.settle()
        await stage.sees_line("× app1", "‹×›", "2 of 3: NACL_FWD_EGRESS_DENY")
        await stage.sees_line("app1 → hsm-2", "BLOCKED")
        await stage.sees_line("× BLOCKED NACL_FWD_EGRESS_DENY", "hsm-3")
        await stage.sees_line("✓ REACHABLE", "hsm-1")
        await stage.press("h", "h")
        await stage.sees_line("app1 → hsm-1", "REACHABLE")


async def test_ways_that_are_alike_are_drawn_once() -> None:
    _, connection, _ = prepared("same-vpc")
    async with staged(connection, (120, 40)) as stage:
        await stage.press("n")
        await stage.settle()
        await stage.sees_line(" also  hsm-2, hsm-3")


async def test_a_low_screen_counts_the_stations_of_a_sound_direction_before_it_drops_the_fix() -> None:
    _, connection, _ = prepared("transit-zone")
    async with staged(connection, (80, 34)) as stage:
        await stage.press("n")
        await stage.settle()
        await stage.sees("hops OK", "TGW_AZ_NOT_ATTACHED:", " fix ")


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
        await stage.sees_line(" there ")


async def test_without_a_client_host_there_is_nobody_to_probe_from() -> None:
    _, connection, _ = prepared("same-vpc")
    async with staged(connection) as stage:
        await stage.press("n", "c")
        await stage.sees("has no client host")


def _source(client: Client) -> str:
    return str(client.address or client.cidr or client.name)
