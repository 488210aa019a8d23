"""Resumed copies on tokens that do not keep unwrapped keys sensitive."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.changes.meanwhile import connect
from support.changes.ordinary_world import usable
from support.token.token_fake import FakeObjects
from support.world import FakeToken, FakeTokens, aes, connected

from hsmctl.base.errors import Conflict, DeviceError
from hsmctl.change.rules.operation import StepResults
from hsmctl.key.copying.copy import CopyKey, KeyCopy, copy_step
from hsmctl.key.rules.copy_rules import CopyEnd
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Key, Proof, ProofKind
from hsmctl.token.rules.key_data import Template
from hsmctl.token.rules.replica import Replica

pytest_plugins = ["support.changes.fixtures"]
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


def looked_for(tokens: FakeTokens) -> StepResults | None:
    """The result of resuming the key's copy."""
    tokens.replicate = False
    connection = connected(tokens=tokens)
    connection.replicas.planned = lambda name, *_: {"here": HERE, "there": THERE}[name]
    step = copy_step(WHOLE, "whole", CopyEnd(replica=HERE), CopyEnd(replica=THERE), {})
    return CopyKey.for_step(step, connection.use(KeyCopy)).look({})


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
    with pytest.raises(Conflict, match="still exists"):
        looked_for(tokens)
    assert tokens.held["there"] == [unknown]


def test_a_sensitive_copy_is_not_changed() -> None:
    tokens = FixedTokens({"here": [WHOLE], "there": [WHOLE]})
    assert looked_for(tokens)
    assert tokens.held == {"here": [WHOLE], "there": [WHOLE]}


def test_a_key_with_another_fingerprint_is_not_touched_although_it_cannot_answer() -> None:
    stranger = replace(OPEN, material=aes("other").material)
    tokens = FakeTokens({"here": [WHOLE], "there": [stranger]})
    tokens.answers["there", "data"] = Proof(ProofKind.NONE, reason="it cannot answer")
    with pytest.raises(Conflict, match="but another value"):
        looked_for(tokens)
    assert tokens.held["there"] == [stranger]


@pytest.mark.parametrize("known_by", ["fingerprint", "proof"])
def test_a_copy_of_another_length_is_deleted_if_one_thing_shows_that_it_is_ours(known_by: str) -> None:
    padded = replace(WHOLE, bits=320, material=WHOLE.material if known_by == "fingerprint" else None)
    tokens = FakeTokens({"here": [WHOLE], "there": [padded]})
    if known_by == "fingerprint":
        tokens.answers["there", "data"] = Proof(ProofKind.NONE, reason="it cannot answer")
    with pytest.raises(Conflict, match="320 bits instead of 256"):
        looked_for(tokens)
    assert tokens.held["there"] == []


@pytest.mark.parametrize(("here", "there"), [(None, 256), (256, None)])
def test_a_length_that_one_token_does_not_report_is_not_compared(here: int | None, there: int | None) -> None:
    assert looked_for(FakeTokens({"here": [replace(WHOLE, bits=here)], "there": [replace(WHOLE, bits=there)]}))


@pytest.mark.parametrize(
    ("here", "there"),
    [
        (Proof(ProofKind.NONE, reason="it cannot answer"), Proof(ProofKind.NONE, reason="it cannot answer")),
        (Proof(ProofKind.DIGEST, b"same", "encrypt"), Proof(ProofKind.DIGEST, b"same", "sign")),
    ],
    ids=["no answers", "two mechanisms"],
)
def test_a_copy_is_proved_only_by_two_answers_of_one_kind(here: Proof, there: Proof) -> None:
    tokens = FakeTokens({"here": [WHOLE], "there": [WHOLE]})
    tokens.answers = {("here", "data"): here, ("there", "data"): there}
    assert "not_proved" in (looked_for(tokens) or {})


@pytest.mark.parametrize(
    ("here", "why"),
    [([replace(WHOLE, material=aes("other").material)], "was replaced"), ([WHOLE, WHOLE], "2 objects match")],
)
def test_an_original_that_is_not_the_planned_one_stops_the_copy(here: list[Key], why: str) -> None:
    tokens = FakeTokens({"here": here, "there": [OPEN]})
    with pytest.raises(Conflict, match=why):
        looked_for(tokens)
    assert tokens.held["there"] == [OPEN]


@pytest.mark.extended
def test_a_dry_run_refuses_a_namesake_with_more_rights_although_it_cannot_compare_values(scene_world):
    target = SimpleNamespace(keys=[usable("data", "derive")], facts=SimpleNamespace(is_cloudhsm=False))
    with pytest.raises(Conflict, match="derive"):
        connect(scene_world).use(KeyCopy)._has_copy(None, replace(usable("data"), material=None), target, dry_run=True)
