"""Reads screens of the terminal UI on a live lab. The UI runs in a child, so that its threads meet no later fork."""

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from support.screens.stage import NEVER, staged

from hsmctl.base.errors import UsageError
from hsmctl.base.secret import Prompt, Secret
from hsmctl.base.settings import Flags
from hsmctl.base.settings.loader import load
from hsmctl.connection import Connection


class SeenScreen(NamedTuple):
    """What a screen shows once its data has arrived."""

    text: str
    headline: str
    """The banner's first line, from its sign on."""
    step: str
    """What `f` opens; empty if nothing."""


def seen_screens(*names: str, size: tuple[int, int] = (120, 40)) -> list[SeenScreen]:
    """Start the UI in the environment's context, and open these screens one after the other.

    It gets a new process, because a fork would inherit the thread pools of earlier tests without their threads.
    """
    command = [sys.executable, "-m", __name__, json.dumps([names, size])]
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[2])}
    ended = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return [SeenScreen(*screen) for screen in json.loads(ended.stdout)]


async def _visit(names: tuple[str, ...], size: tuple[int, int]) -> list[SeenScreen]:
    seen = []
    async with staged(Connection(load(Flags()), _refuse), size, every=NEVER) as stage:
        for name in names:
            await stage.enter(name)
            await stage.shows(name)
            await stage.settle()
            await stage.misses("CHECKING")
            screen = stage.app.current_screen
            headline = stage.text.splitlines()[screen.verdict.content_region.y].lstrip(" ▐│")
            seen.append(SeenScreen(stage.text, headline, str(screen.selected_fix)))
    return seen


def _refuse(prompt: Prompt) -> Secret:
    raise UsageError(str(prompt), "looking at a screen needs no password")


if __name__ == "__main__":
    screen_names, screen_size = json.loads(sys.argv[1])
    sys.stdout.write(json.dumps(asyncio.run(_visit(tuple(screen_names), tuple(screen_size)))))
