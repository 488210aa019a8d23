"""Plays every history of at most two events around a failure, with no check between, and then repairs the HSM.

No history may lose a key, not even if the HSM returns and the operator follows every printed step. A --scale below 1
plays a share of them, which --seed chooses.
"""

import math
import re
from collections import Counter
from itertools import product
from random import Random

import pytest
from support.model.faulty_hsm import is_dead, is_degraded
from support.model.harm import Harm
from support.model.last_copies import (
    CONFIRM,
    HALF_HOUR,
    UNLISTED_KEYS,
    all_delete,
    alone_has,
    dismiss,
    falls_silent,
    gets_new_key,
    is_checked,
    lacks,
    others_delete,
    others_get_new_key,
    playing,
    waits,
)
from support.model.timeline import HOUR

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.slow

LABELS = {"plain": ("kek-1", "kek-2"), "unlisted user": UNLISTED_KEYS}
"""By setting, the keys that are lost or deleted."""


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
FAILURES = {
    "it dies": (is_dead, WITHOUT_IT),
    "it is cut off": (falls_silent, tuple(EVENTS)),
    "it is degraded": (is_degraded, tuple(EVENTS)),
}
"""How the HSM fails, and what can still happen afterwards."""


def is_dismissed(scene):
    dismiss(scene)
    scene.dismissed_at = scene.cloud.timeline.now


DISMISSAL = "it is dismissed"
STEPS = {DISMISSAL: is_dismissed} | {name: fail for name, (fail, _) in FAILURES.items()}


def histories():
    for failure, (_, later_events) in FAILURES.items():
        for before, after in ((0, 0), (1, 0), (0, 1), (2, 0), (1, 1), (0, 2)):
            for earlier, later in product(product(EVENTS, repeat=before), product(later_events, repeat=after)):
                yield *earlier, failure, *later


def return_and_follow_the_steps(scene):
    """The operator pastes every change and check that `status` prints, except a dismissal."""
    scene.cluster.hsms[scene.faulty].is_cut_off = False
    scene.cluster.set_dead(scene.faulty, is_dead=False)
    scene.cloud.set_state(scene.cluster.cluster_id, scene.faulty, HsmState.ACTIVE)
    pasted = set()
    while True:
        waits(HOUR)(scene)
        steps = re.findall(r"next: hsmctl ((?:hsm|sync check|sync hold) .*)", scene.run("status orders").out)
        line = next((line for line in steps if line not in pasted), None)
        if line is None:
            return
        pasted.add(line)
        line = line.replace("REASON", "accepted")
        scene.run(f"{line} {CONFIRM}" if line.startswith(("hsm re", "hsm add")) else line)


def events_of(setting, history):
    """Each lasts for longer than a copy may take."""
    labels = iter(LABELS[setting])
    events = [STEPS[name] if name in STEPS else EVENTS[name](next(labels)) for name in history]
    return [is_checked, *(step for event in events for step in (HALF_HOUR, event))]


def outcome(setting, history):
    """The model fails the test if a deletion destroys a last copy."""
    with playing(setting, *events_of(setting, history), is_noisy=True) as scene:
        last_copies = scene.cluster.last_copies(scene.faulty)
        ran = scene.run(f"{scene.repair_line} {CONFIRM}")
        is_deleted = scene.faulty not in scene.cluster.hsms
        assert is_deleted or ran.code in (ExitCode.CONFLICT, ExitCode.PARTIAL), (history, ran.err)
        assert len(scene.cloud.purchases) == 1, history
        if not is_deleted:
            return_and_follow_the_steps(scene)
        assert all(map(scene.cluster.copies, last_copies)), history
    if last_copies:
        return "saves a key"
    return "repairs" if is_deleted else "keeps a harmless HSM"


def outcome_of_dismissal(setting, history):
    """The HSM is dismissed right after its failure. It may take only unlisted keys that were at risk by then."""
    position = next(position for position, name in enumerate(history, 1) if name in FAILURES)
    with playing(setting, *events_of(setting, (*history[:position], DISMISSAL, *history[position:]))) as scene:
        scene.cloud.harms.exempt.add(Harm.LAST_COPY)
        last_copies = scene.cluster.last_copies(scene.faulty)
        scene.run(f"{scene.repair_line} {CONFIRM}")
        lost = [name for name in last_copies if not scene.cluster.copies(name)]
        if any(name in LABELS["plain"] for name in lost):
            return f"loses a listed key: {history}"
        if any(scene.cluster.harmed_at[name] >= scene.dismissed_at for name in lost):
            return f"loses a key of a later fault: {history}"
    return "loses an accepted key" if lost else "keeps it" if scene.faulty in scene.cluster.hsms else "repairs"


def played(scale, seed):
    """Every share has the failures by themselves."""
    with_events = [history for history in histories() if len(history) > 1]
    share = Random(seed).sample(with_events, math.ceil(min(scale, 1) * len(with_events)))
    return [*((failure,) for failure in FAILURES), *share]


@pytest.mark.parametrize("setting", LABELS)
def test_no_history_loses_a_key(setting, scale, seed):
    counts = Counter(outcome(setting, history) for history in played(scale, seed))
    print(counts.total(), "histories:", dict(counts))  # noqa: T201 - the figures of the manual
    assert counts["saves a key"]
    assert bool(counts["repairs"]) is (setting == "plain")


@pytest.mark.parametrize("setting", LABELS)
def test_a_dismissal_loses_no_listed_key_and_none_of_a_later_fault(setting, scale, seed):
    counts = Counter(outcome_of_dismissal(setting, history) for history in played(scale, seed))
    print(counts.total(), "histories:", dict(counts))  # noqa: T201 - the figures of the manual
    assert counts["repairs"]
    assert counts.keys() <= {"repairs", "keeps it", "loses an accepted key"}
