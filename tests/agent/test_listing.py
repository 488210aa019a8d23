"""Listings with several parallel sessions."""

import threading
from collections.abc import Callable

import pytest
from support.token.agent_conversation import Asking
from support.token.softhsm_token import MODULE

from hsmctl.agent import listing
from hsmctl.agent.ckr import Refused
from hsmctl.agent.inventory import Module, ModuleSession


class Waiting(Module):
    """A module that reads objects only while `sessions` sessions ask at the same time."""

    vendor = "Marvell"

    def __init__(self, sessions: int) -> None:
        super().__init__(MODULE)
        self.opened: list[ModuleSession] = []
        self.closed: list[ModuleSession] = []
        self._get = self.functions["C_GetAttributeValue"]
        self._together = threading.Barrier(sessions, timeout=20)
        self.functions["C_GetAttributeValue"] = self._read
        self.asked: set[int] = set()

    def manufacturer(self) -> str:
        return self.vendor

    def _read(self, session: int, handle: int, template: object, count: int) -> int:
        if session not in self.asked:
            self.asked.add(session)
            self._together.wait()
        return self._get(session, handle, template, count)

    def open(self, slot_id: int) -> ModuleSession:
        self.opened.append(super().open(slot_id))
        return self.opened[-1]

    def close(self, session: ModuleSession) -> None:
        super().close(session)
        self.closed.append(session)


class Full(Waiting):
    """A token that allows only `room` more sessions."""

    room = 2

    def open(self, slot_id: int) -> ModuleSession:
        if len(self.opened) == self.room:
            raise Refused("CKR_SESSION_COUNT", "C_OpenSession failed")
        return super().open(slot_id)


@pytest.fixture
def first(asking: Asking, module: Module) -> ModuleSession:
    """A session on a token with enough objects for several sessions."""
    for label in ("6c31", "6c32"):
        asking.ok("generate", kind="ec", size="P-256", label=label, id="", extractable=False, attributes={})
    return module.open(next(slot.slot_id for slot in module.slots() if slot.label == "replica"))


@pytest.mark.parametrize(("made", "sessions"), [(Waiting, listing.SESSIONS), (Full, Full.room + 1)])
def test_parallel_sessions_list_the_same_as_one(
    module: Module, first: ModuleSession, made: Callable[[int], Waiting], sessions: int
) -> None:
    expected = [key for batch in module.batches(first) for key in batch]
    watched = made(sessions)

    found = [key for batch in listing.inventory(watched, first, {}, few=1) for key in batch]

    assert found == expected
    assert len(watched.asked) == sessions
    assert watched.opened == watched.closed


def test_few_objects_are_read_in_one_session(module: Module, first: ModuleSession) -> None:
    watched = Waiting(1)

    assert list(listing.inventory(watched, first, {}, few=1000)) == list(module.batches(first, 400))
    assert watched.opened == []


def test_softhsm_is_read_in_one_session(module: Module, first: ModuleSession) -> None:
    watched = Waiting(1)
    watched.vendor = module.manufacturer()

    assert list(listing.inventory(watched, first, {}, few=1)) == list(module.batches(first, 400))
    assert watched.opened == []


class Losing(Waiting):
    """A module that loses its first session while the others read."""

    def _read(self, session: int, handle: int, template: object, count: int) -> int:
        value = super()._read(session, handle, template, count)
        lost = session not in [each.handle for each in self.opened]
        return _SESSION_HANDLE_INVALID if lost else value


_SESSION_HANDLE_INVALID = 0x0B3


def test_a_lost_session_ends_the_listing_and_closes_the_others(first: ModuleSession) -> None:
    watched = Losing(listing.SESSIONS)

    with pytest.raises(Refused, match="C_GetAttributeValue"):
        list(listing.inventory(watched, first, {}, few=1))

    assert len(watched.opened) == listing.SESSIONS - 1
    assert watched.opened == watched.closed
