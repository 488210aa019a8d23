"""Sessions of a random user in worlds that fail and answer late. None may crash, hang or leave its folder."""

import asyncio
import errno
import os
import random
import socket
import subprocess
import traceback
from dataclasses import replace
from pathlib import Path

import pytest
from support.screens.contexts import configured
from support.screens.late_answers import LateAnswers
from support.screens.random_user import RandomUser
from support.screens.stage import staged
from support.screens.standstill import Standstill, standstill_watched
from support.screens.target_watch import WORKLOAD
from support.world import CLUSTER, World, aes, aws_context, lab_context
from support.world_faults import FAULTS, healthy
from textual.worker import WorkerFailed

from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.connection import Connection
from hsmctl.screens.app import HsmctlApp
from hsmctl.screens.widgets.wait_window import WaitWindow

_SESSION = 500
"""Events after which the UI is closed wherever it is, and opened on another world."""
_BURSTS_BETWEEN_FAULTS = 60
_PATIENCE = 0.5
"""Seconds that the user sometimes waits for a form or plan, which would otherwise mostly be cancelled unseen."""


def confine(monkeypatch: pytest.MonkeyPatch, folder: Path) -> None:
    """Whatever is typed as a file, host or program: write only in this folder, connect nowhere, start nothing."""
    open_file = os.open

    def open_inside(path, flags, *arguments, **options):
        writes = flags & (os.O_WRONLY | os.O_RDWR)
        if writes and not Path(os.fsdecode(path)).resolve().is_relative_to(folder.resolve()):
            _refuse()
        return open_file(path, flags, *arguments, **options)

    make_folder = os.mkdir

    def make_inside(path, *arguments, **options):
        if not Path(path).resolve().is_relative_to(folder.resolve()) and not Path(path).exists():
            _refuse()
        return make_folder(path, *arguments, **options)

    monkeypatch.chdir(folder)
    monkeypatch.setenv("HOME", str(folder))
    monkeypatch.setattr(os, "open", open_inside)
    monkeypatch.setattr(os, "mkdir", make_inside)
    monkeypatch.setattr(socket.socket, "connect", _refuse)
    monkeypatch.setattr(socket, "getaddrinfo", _refuse)
    monkeypatch.setattr(subprocess.Popen, "_execute_child", _refuse)


def _refuse(*_: object, **__: object) -> None:
    raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))


async def use_at_random(folder: Path, seed: int, count: int) -> RandomUser:
    """Send so many events, and return the user with what it saw."""
    user = RandomUser(seed)
    chance = random.Random(seed)
    while user.sent < count:
        session_folder = folder / f"from-{user.sent}"
        session_folder.mkdir()
        try:
            with standstill_watched() as standstill:
                await _session(user, chance, session_folder, min(count, user.sent + _SESSION), standstill)
        except BaseException as error:
            error.add_note("\n".join((f"seed {seed}, event {user.sent}; the last events:", *user.last_events)))
            if isinstance(error, WorkerFailed):
                error.add_note("".join(traceback.format_exception(error.error)))
            raise
    return user


async def _session(user: RandomUser, chance: random.Random, folder: Path, until: int, standstill: Standstill) -> None:
    answers = LateAnswers(chance.randrange(2**32))
    failing = healthy()
    lab = World(keys=(*World().keys, aes("鍵🔑-wide"), aes("[/bold]"), aes("\x1b[2J")))
    desk = World()
    _add_second_cluster(failing)
    _add_second_cluster(lab)
    connections = [answers.delay(connection) for connection in _connections(failing, lab, desk, folder)]
    other_contexts = configured(folder, *(each for each in connections if each.context.name != "lab"))
    chance.shuffle(connections)
    others = connections[1 : chance.choice((1, 1, 2))]
    options = {"every": 2.0, "others": others, "other_contexts": other_contexts, "start_on": "overview"}
    async with staged(connections[0], settled=False, **options) as stage:
        while user.sent < until and _is_open(stage.app):
            if chance.randrange(4) == 0:
                _make_and_delete_keys((failing, lab, desk), f"{user.sent}{WORKLOAD}")
                if stage.noun == "key" and stage.app.current_screen.is_mounted:
                    stage.app.current_screen.reload()
            await user.act(stage.app)
            standstill.note_progress()
            if isinstance(stage.app.screen, WaitWindow) and chance.randrange(2):
                await asyncio.sleep(_PATIENCE)
            if chance.randrange(_BURSTS_BETWEEN_FAULTS) == 0:
                _break(failing, chance)
    assert not answers.on_ui_thread


def _connections(failing: World, lab: World, desk: World, folder: Path) -> list[Connection]:
    """Clusters with a client host, the lab with odd labels, a region without clusters, and tokens without AWS."""
    empty = World()
    empty.plane.held = {}
    desk.tokens.held = {"dev": [aes("desk-key"), aes("both")], "spare": [aes("both")]}
    tokens = tuple(TokenEntry(name=name, module="libsofthsm2.so") for name in desk.tokens.held)
    return [
        desk.hsmctl(Context(name="desk", tokens=tokens), folder=folder),
        failing.hsmctl(failing.context, folder=folder),
        lab.hsmctl(lab_context(), folder=folder),
        empty.hsmctl(replace(aws_context(), name="new"), folder=folder),
    ]


def _add_second_cluster(world: World) -> None:
    first = world.plane.held[CLUSTER]
    hsm = replace(first.hsms[0], hsm_id="hsm-c2c3c4c5c6c", address="127.17.1.10")
    second = replace(first, cluster_id="cluster-c2c3c4c5c6c", hsms=(hsm,), tags={"Name": "second"})
    world.plane.held[second.cluster_id] = second


def _make_and_delete_keys(worlds: tuple[World, ...], label: str) -> None:
    """An application creates a key on every token, and keeps its three newest."""
    for world in worlds:
        for keys in list(world.tokens.held.values()):
            own_keys = [key for key in keys if str(key.identity).endswith(WORKLOAD)]
            keys[:] = [*(key for key in keys if key not in own_keys[:-2]), aes(label)]


def _break(world: World, chance: random.Random) -> None:
    """Add a fault, unless an earlier one or the user has removed what it needs."""
    fault = FAULTS[chance.choice(sorted(FAULTS))]
    cluster = world.plane.held.get(CLUSTER)
    if cluster and cluster.hsms == healthy().plane.held[CLUSTER].hsms:
        try:
            fault(world)
        except KeyError:
            return


def _is_open(app: HsmctlApp) -> bool:
    return app.is_running and not app._exit and app.bug is None and bool(app.screen_stack)
