"""`hsmctl net ...` over a connectivity scenario, either as a file or as an AWS account that answers the collector."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from support.command_run import Ran, hsmctl
from support.net.network_world import SnapshotNetwork, cluster_of
from support.world import ACCOUNT, FakePlane, World

from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry


def written(folder: Path, document: Mapping[str, Any]) -> str:
    """The path of a file with the document."""
    path = folder / "snapshot.json"
    path.write_text(json.dumps(document))
    return str(path)


def world_of(document: Mapping[str, Any]) -> World:
    """A world whose AWS account has the scenario's network."""
    world = World(plane=FakePlane(cluster_of(document)))
    world.network = SnapshotNetwork(document["snapshot"])
    world.consoles.cluster.addresses = tuple(hsm.address for hsm in cluster_of(document).hsms)
    return world


def net(world: World, folder: Path, *arguments: str, clients: tuple[ClientEntry, ...] = (), **more: Any) -> Ran:
    """Run `hsmctl net ARGUMENTS` in a context that registers these clients."""
    context = Context(name="prod", account_id=ACCOUNT, region="us-east-1", clients=clients)
    return hsmctl(world, "net", *arguments, context=context, folder=folder, **more)


def data_of(document: Mapping[str, Any], verb: str, *clients: str) -> dict[str, Any]:
    """The JSON result of `hsmctl net VERB` for these clients, read from an account with the scenario's network."""
    context = Context(name="prod", account_id=ACCOUNT, region="us-east-1")
    options = [word for client in clients for word in ("--client", client)]
    return hsmctl(world_of(document), "net", verb, *options, "-o", "json", context=context).document["data"]
