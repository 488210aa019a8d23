"""Reads screens of the terminal UI on a live lab. The UI runs in a child, so that its threads meet no later fork."""

import asyncio
import json
import sys
from typing import NamedTuple

from support.forked_runs import start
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
    """Start the UI in the environment's context, and open these screens one after the other."""

    def work() -> int:
        sys.stdout.write(json.dumps(asyncio.run(_visit(names, size))) + "\n")
        return 0

    ended = start(work)()
    assert ended.code == 0, ended.text
    return [SeenScreen(*screen) for screen in json.loads(ended.out)]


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
