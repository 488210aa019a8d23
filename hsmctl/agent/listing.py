"""Lists all objects of a token through several parallel sessions.

CloudHSM answers every C_GetAttributeValue with a request to an HSM and caches nothing, so 16,000 keys in one session
mean 16,000 round trips in a row. SoftHSM's sessions would only wait for each other, so it is read with one.

This listing is meant for an agent that serves a single connection. Do not use it in a process that lists many tokens;
the lab's HSM processes take their listings from `proof.py` instead.

Python 3.9 and the standard library only: this file is sent to client hosts.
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
"""The number of parallel sessions. It is small, because the HSM has other clients."""
_PAGE = 400
"""The number of objects that are read before a batch is sent."""
_FEW = 50
"""The number of objects up to which a single session is enough."""
_ReadWith = Callable[[ObjectReader, list[int]], "list[dict[str, Any] | None]"]
"""A method of `ObjectReader` that reads the objects for a page of handles; None for one that is gone."""


def inventory(
    module: Module, session: ModuleSession, args: Mapping[str, Any], few: int = _FEW
) -> Iterator[list[dict[str, Any]]]:
    """Yield every token object, as `Module.batches` does. No session reads while a batch is being sent.

    A batch is a list with one dictionary for each object, ready to be sent to hsmctl as JSON.

    Args:
        module: The loaded PKCS#11 library.
        session: An open session of the token.
        args: The arguments of the request. With `skip_unreadable`, an object that cannot be read is reported as such
            instead of ending the listing.
        few: The number of objects up to which no further sessions are opened.
    """
    read_page = ObjectReader.readable_page if args.get("skip_unreadable") else ObjectReader.page
    if module.is_softhsm():
        yield from module.batches(session, _PAGE, partial(read_page, module.reader(session)))
        return
    with _parallel_reader(module, session, few, read_page) as read:
        yield from module.batches(session, _PAGE, read)


LISTINGS: Mapping[str, Listing] = {"inventory": inventory, "prove": prove}
"""The listings, by request name, of an agent that does not share its library with other connections. `prove` also uses
each key on a challenge, so that its value can be compared across HSMs."""


@contextmanager
def _parallel_reader(module: Module, session: ModuleSession, few: int, read_page: _ReadWith) -> Iterator[ReadPage]:
    """Provide a function that reads a page of handles, divided among several sessions.

    Each session reads one consecutive part in its own thread, so the results keep the order of the handles. The
    additional sessions are opened for the first page with more than `few` handles, and closed at the end.
    """
    from concurrent.futures import ThreadPoolExecutor  # it imports logging, which SoftHSM's listing does not need

    readers = [module.reader(session)]
    extra_sessions = list[ModuleSession]()

    def read(page: list[int]) -> list[dict[str, Any] | None]:
        if len(page) > few and len(readers) == 1:
            extra_sessions.extend(_more_sessions(module, session.slot_id))
            readers.extend(module.reader(extra_session) for extra_session in extra_sessions)
        page_size = len(page)
        reader_count = len(readers)
        parts = [
            page[page_size * index // reader_count : page_size * (index + 1) // reader_count]
            for index in range(reader_count)
        ]
        return [key for keys in pool.map(read_page, readers, parts) for key in keys]

    try:
        with ThreadPoolExecutor(SESSIONS) as pool:
            yield read
    finally:
        for extra_session in extra_sessions:
            with suppress(Refused):
                module.close(extra_session)


def _more_sessions(module: Module, slot_id: int) -> list[ModuleSession]:
    """Open more sessions, as far as the token allows. They share the process's login."""
    sessions: list[ModuleSession] = []
    with suppress(Refused):
        while len(sessions) < SESSIONS - 1:
            sessions.append(module.open(slot_id))
    return sessions
