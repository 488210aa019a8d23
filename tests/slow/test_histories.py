"""Plays every history of at most two events around a failure, with no check between, and then repairs the HSM.

The rules on the history of counts are frozen. This counts what they miss, and what they keep for nothing; `-s` prints
each such history. A --scale below 1 plays a share of them, which --seed chooses.
"""

import math
from collections import Counter
from itertools import product
from random import Random

import pytest
from support.model.faulty_hsm import is_dead
from support.model.harm import Harm
from support.model.last_copies import (
    PAUSE,
    UNLISTED_KEYS,
    all_delete,
    alone_has,
    falls_silent,
    gets_new_key,
    is_checked,
    lacks,
    others_delete,
    others_get_new_key,
    playing,
)

from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.slow

LABELS = {"plain": ("kek-1", "kek-2"), "unlisted user": UNLISTED_KEYS}
"""By setting, the keys that are lost or deleted."""
MOST_LOSSES = {"plain": 36, "unlisted user": 34}
"""These figures may never rise."""


def all_get_new_key(scene):
    scene.cluster.repair(others_get_new_key(scene))


EVENTS = {
    "all get a key": lambda _: all_get_new_key,
    "only it gets a key": lambda _: gets_new_key,
    "only the others get a key": lambda _: others_get_new_key,
    "all delete a key": all_delete,
    "only the others delete a key": others_delete,
    "it loses a key": lacks,
    "the others lose a key": alone_has,
}
"""Each takes the label of a key."""
WITHOUT_IT = ("only the others get a key", "only the others delete a key", "the others lose a key")
FAILURES = {"it dies": (is_dead, WITHOUT_IT), "it is cut off": (falls_silent, tuple(EVENTS))}
"""How the HSM fails, and what can still happen afterwards."""


def histories():
    for failure, (_, later_events) in FAILURES.items():
        for before, after in ((0, 0), (1, 0), (0, 1), (2, 0), (1, 1), (0, 2)):
            for earlier, later in product(product(EVENTS, repeat=before), product(later_events, repeat=after)):
                yield *earlier, failure, *later


def may_lose_a_key(history):
    """Whether the page `limits` declares this loss: the counts are equal, or the others lose a key after its death."""
    has_more = not {"only it gets a key", "the others lose a key"}.isdisjoint(history)
    has_less = not {"only the others get a key", "it loses a key"}.isdisjoint(history)
    after_death = history[history.index("it dies") :] if "it dies" in history else ()
    return (has_more and has_less) or "the others lose a key" in after_death


def outcome(setting, history):
    labels = iter(LABELS[setting])
    events = [FAILURES[name][0] if name in FAILURES else EVENTS[name](next(labels)) for name in history]
    with playing(setting, is_checked, *(step for event in events for step in (PAUSE, event))) as scene:
        scene.cloud.harms.exempt.add(Harm.LAST_COPY)  # these are counted here
        is_at_risk = bool(scene.cluster.last_copies(scene.faulty))
        ran = scene.run(f"{scene.repair_line} --confirm 4d5e6f")
        is_deleted = scene.faulty not in scene.cluster.hsms
        assert is_deleted or ran.code == ExitCode.CONFLICT, (history, ran.err)
    if is_at_risk:
        return "loses a key" if is_deleted else "saves a key"
    return "repairs" if is_deleted else "keeps a harmless HSM"


@pytest.mark.parametrize("setting", LABELS)
def test_no_more_histories_lose_a_key(setting, scale, seed):
    every_history = list(histories())
    played = Random(seed).sample(every_history, math.ceil(min(scale, 1) * len(every_history)))
    outcomes = {history: outcome(setting, history) for history in played}
    for history, result in sorted(outcomes.items(), key=lambda pair: pair[::-1]):
        if result in ("loses a key", "keeps a harmless HSM"):
            print(f"{result}: {', '.join(history)}")  # noqa: T201 - the kinds in the manual
    counts = Counter(outcomes.values())
    print(len(outcomes), "histories:", dict(counts))  # noqa: T201 - the figures of the manual
    assert counts["saves a key"]
    assert counts["repairs"]
    assert counts["loses a key"] <= MOST_LOSSES[setting]
    losses = [history for history in played if outcomes[history] == "loses a key"]
    assert [history for history in losses if not may_lose_a_key(history)] == []
