"""The bulk listing through several parallel sessions.

CloudHSM answers every C_GetAttributeValue with a request to an HSM and caches nothing: 16,000 keys mean 16,000 round
trips, one after the other in a single session. SoftHSM's sessions only wait for each other, so it gets one. Do not use
this in a process that lists many tokens. Standard library only: this file is sent to client hosts with inventory.py.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from hsmctl.agent.ckr import Refused
from hsmctl.agent.inventory import Listing, Module, ModuleSession
from hsmctl.agent.object_reader import ObjectReader, ReadPage
from hsmctl.agent.proof import prove

SESSIONS = 4
"""Kept small, because the HSM has other clients."""
_PAGE = 400
_FEW = 50
"""Objects read before a batch is sent, and objects that a single session reads alone."""
_ReadWith = Callable[[ObjectReader, list[int]], "list[dict[str, Any] | None]"]


def inventory(
    module: Module, session: ModuleSession, args: Mapping[str, Any], few: int = _FEW
) -> Iterator[list[dict[str, Any]]]:
    """Every token object as `Module.batches` lists it; no session reads while a batch is sent."""
    read_page = ObjectReader.readable_page if args.get("skip_unreadable") else ObjectReader.page
    if module.is_softhsm():
        yield from module.batches(session, _PAGE, partial(read_page, module.reader(session)))
        return
    with _parallel_reader(module, session, few, read_page) as read:
        yield from module.batches(session, _PAGE, read)


LISTINGS: Mapping[str, Listing] = {"inventory": inventory, "prove": prove}
"""The listings of a process that has its module for itself, by request name."""


@contextmanager
def _parallel_reader(module: Module, session: ModuleSession, few: int, read_page: _ReadWith) -> Iterator[ReadPage]:
    """Read pages in parallel. The additional sessions are opened for the first long page and closed at the end."""
    from concurrent.futures import ThreadPoolExecutor  # it imports logging, which SoftHSM's listing does not need

    readers = [module.reader(session)]
    others = list[ModuleSession]()

    def read(page: list[int]) -> list[dict[str, Any] | None]:
        if len(page) > few and len(readers) == 1:
            others.extend(_more_sessions(module, session.slot_id))
            readers.extend(module.reader(each) for each in others)
        whole = len(page)
        shares = len(readers)
        parts = [page[whole * index // shares : whole * (index + 1) // shares] for index in range(shares)]
        return [key for keys in pool.map(read_page, readers, parts) for key in keys]

    try:
        with ThreadPoolExecutor(SESSIONS) as pool:
            yield read
    finally:
        for each in others:
            with suppress(Refused):
                module.close(each)


def _more_sessions(module: Module, slot_id: int) -> list[ModuleSession]:
    """Open more sessions, as far as the token allows. They share the process's login."""
    sessions: list[ModuleSession] = []
    with suppress(Refused):
        while len(sessions) < SESSIONS - 1:
            sessions.append(module.open(slot_id))
    return sessions
