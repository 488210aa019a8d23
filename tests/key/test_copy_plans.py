"""Resumed copies on tokens that do not keep unwrapped keys sensitive."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace

import pytest
from token_fake import FakeObjects
from world import FakeClock, FakeToken, FakeTokens, MemoryJournal, aes

from hsmctl.base.errors import Conflict, DeviceError
from hsmctl.base.secret import Secret
from hsmctl.change.rules.operation import Found
from hsmctl.change.rules.plan import Action
from hsmctl.key.copy_plans import KeyCopy
from hsmctl.key.planned_tokens import PlannedTokens
from hsmctl.key.rules.copy_rules import CopyEnd, copy_step
from hsmctl.key.transport_keys import KeyTransport
from hsmctl.token.io.ecdsa import CryptographyVerifier
from hsmctl.token.ports import Login, Template
from hsmctl.token.rules.key import Key, Proof, ProofKind
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import TokenOpener

HERE, THERE = (Replica(name=name, address=f"module:/lib/{name}.so") for name in ("here", "there"))
WHOLE = aes("data", extractable=True)
OPEN = replace(WHOLE, attributes=WHOLE.attributes - {"sensitive"})


class FixedObjects(FakeObjects):
    """An object store that changes no attribute."""

    def change(self, key: Key, template: Template) -> Key:
        raise DeviceError("the token refused", ckr="CKR_FUNCTION_NOT_SUPPORTED")


class FixedTokens(FakeTokens):
    """Tokens with these objects."""

    @contextmanager
    def open(self, replica: Replica, login: Login, deadline: float) -> Iterator[FakeToken]:
        with super().open(replica, login, deadline) as token:
            token.objects = FixedObjects(self.held[replica.name], lambda: [self.held[replica.name]])
            yield token


def looked_for(tokens: FakeTokens) -> Found | None:
    """The result of resuming the key's copy."""
    tokens.replicate = False
    clock = FakeClock()
    door = TokenOpener(clock=clock, tokens=tokens, login=lambda _: Login("user", Secret("pin")))
    copy = KeyCopy(
        clock=clock,
        door=door,
        transport=KeyTransport(journal=MemoryJournal(), claim=lambda _: nullcontext(enter_result=True), user=str),
        verifier=CryptographyVerifier,
        planned=PlannedTokens(door=door, place=lambda name, _: {"here": HERE, "there": THERE}[name]),
    )
    look = copy.runners[Action.COPY_KEY].look
    assert look is not None
    return look(copy_step(WHOLE, CopyEnd(replica=HERE), CopyEnd(replica=THERE), {}), {})


def test_a_resumed_copy_is_made_sensitive() -> None:
    tokens = FakeTokens({"here": [WHOLE], "there": [OPEN]})
    assert looked_for(tokens) == {"proved": "both keys gave the same answer to one challenge"}
    (copy,) = tokens.held["there"]
    assert "sensitive" in copy.attributes


def test_a_copy_that_cannot_be_made_sensitive_is_deleted() -> None:
    tokens = FixedTokens({"here": [WHOLE], "there": [OPEN]})
    with pytest.raises(Conflict, match="does not apply sensitive=true; the new object was deleted"):
        looked_for(tokens)
    assert tokens.held == {"here": [WHOLE], "there": []}


def test_another_key_of_the_same_name_is_not_touched() -> None:
    tokens = FakeTokens({"here": [WHOLE], "there": [OPEN]})
    tokens.answers["there", "data"] = Proof(ProofKind.DIGEST, b"another", "encrypt")
    with pytest.raises(Conflict, match="but another value"):
        looked_for(tokens)
    assert tokens.held["there"] == [OPEN]


def test_a_key_that_is_not_known_to_be_the_copy_is_not_deleted() -> None:
    unknown = replace(OPEN, material=None)
    tokens = FixedTokens({"here": [WHOLE], "there": [unknown]})
    tokens.answers["there", "data"] = Proof(ProofKind.NONE, reason="it cannot answer")
    with pytest.raises(Conflict, match="still on the token"):
        looked_for(tokens)
    assert tokens.held["there"] == [unknown]


def test_a_sensitive_copy_is_not_changed() -> None:
    tokens = FixedTokens({"here": [WHOLE], "there": [WHOLE]})
    assert looked_for(tokens)
    assert tokens.held == {"here": [WHOLE], "there": [WHOLE]}
