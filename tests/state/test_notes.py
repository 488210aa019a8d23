"""The list of notes: their stored form, their lifetimes, and the notes of every release."""

import json
import shutil
import sqlite3
from contextlib import closing
from dataclasses import replace
from datetime import timedelta

import pytest
from recorded.stored_copy import stored_since
from support.sample_cluster import CLUSTER, NOW
from support.state.remembered import damaged

from hsmctl.state.rules import notes
from hsmctl.state.rules.certificates import CertificateKind
from hsmctl.state.rules.memory_file import unpack_memory
from hsmctl.state.rules.note_values import (
    HsmDismissal,
    KeyCheck,
    LastCounts,
    MaterialExpiries,
    MaterialExpiry,
    MissedDeletions,
    MissingTimes,
    OutOfStep,
    OwnedKeys,
    OwnerListing,
    StoredCertificates,
    StoredKeyDigests,
    StoredProbe,
)
from hsmctl.state.rules.notes import EVERY_NOTE, HOSTS_OF, Note, Unreadable, notes_in, stored_names
from hsmctl.state.rules.observation import Memory, Observation, Scope, Subject, Topic
from hsmctl.state.rules.open_problems import compact
from hsmctl.state.rules.roster import Roster

TIME = NOW.isoformat().replace("+00:00", "Z")
EMPTY = Observation(at=NOW, position=NOW, scope=Scope(subjects=frozenset({Subject(Topic.USERS)})))
PROBE = {"client": "app1", "hsm": "x", "address": "10.0.0.1", "verdict": "blocked", "answer": "", "why": "lost"}
EXAMPLES = {
    notes.KEY_DIGESTS: (
        StoredKeyDigests(
            at=NOW,
            users=frozenset("u"),
            hsms=frozenset("x"),
            complete=frozenset("ba"),
            others={"c": None},
            handles=frozenset({26, 2}),
        ),
        {
            "inventory": {
                "at": TIME,
                "users": ["u"],
                "hsms": ["x"],
                "complete": "a b",
                "others": {"c": None},
                "members": [],
                "handles": "2 1a",
                "user_names": [],
            }
        },
    ),
    notes.MISSING_TIMES: (MissingTimes(keys="ab", times=(NOW,)), {"listing": {"keys": "ab", "times": [TIME]}}),
    notes.OWNED_KEYS: (
        OwnedKeys(listings={"u": OwnerListing(check=KeyCheck(began=NOW, ended=NOW, hsms=("x",)), lines="0x1")}),
        {
            "owned_keys": {
                "hsm_type": "",
                "listings": {"u": {"check": {"began": TIME, "ended": TIME, "hsms": ["x"]}, "lines": "0x1"}},
                "absences": [],
                "recognized": 0,
                "unexplained": 0,
                "known_handles": [],
            }
        },
    ),
    notes.BEFORE_FAILURE: (("x",), {"hsms_before_failure": ["x"]}),
    notes.ACCEPTED_HSMS: (("x",), {"accepted_hsms": ["x"]}),
    notes.MISSED_DELETIONS: (
        {"x": MissedDeletions(keys=(NOW,))},
        {"missed_deletions": {"x": {"keys": [TIME], "users": []}}},
    ),
    notes.UNLISTED_OWNERS: (("bob",), {"unlisted_owners": ["bob"]}),
    notes.BARRED_OWNERS: (("bob",), {"barred_owners": ["bob"]}),
    notes.ROSTER: (
        Roster(read_at=NOW),
        {"roster": {"hsms": [], "read_at": TIME, "empty_at": None, "outline": None, "deleted_in": ""}},
    ),
    notes.LAST_COUNTS: (
        LastCounts(own_keys=39.0, extra_keys=1),
        {
            "last_counts:x": {
                "own_keys": 39.0,
                "extra_keys": 1,
                "extra_users": 0,
                "deleted_keys": 0,
                "deleted_users": 0,
                "is_at_risk": False,
            }
        },
    ),
    notes.HIDDEN_SURPLUS: (True, {"last_counts:beside a missing key:x": True}),
    notes.OUT_OF_STEP: (
        OutOfStep(hsm_id="a", other_id="b", until=NOW),
        {"out_of_step:x": {"hsm_id": "a", "other_id": "b", "since": None, "until": TIME, "was_away": False}},
    ),
    notes.HSM_DISMISSAL: (
        HsmDismissal(at=NOW, lacked=("id",), gap=-1),
        {
            "dismissed_hsm:x": {
                "at": TIME,
                "has_failed": False,
                "is_degraded": False,
                "others_keys": 0,
                "lacked": ["id"],
                "gap": -1,
                "has_gap_narrowed": False,
                "covers_repair": False,
            }
        },
    ),
    notes.CERTIFICATES: (
        StoredCertificates(kind=CertificateKind.CLIENT, host="x", complete=True, certificates=()),
        {"certificates of x": {"kind": "client", "host": "x", "complete": True, "certificates": []}},
    ),
    notes.ACCEPTED_CERTIFICATES: ({}, {"certificates of the cluster, accepted": {}}),
    notes.KMS_EXPIRIES: (
        MaterialExpiries(keys=(MaterialExpiry(key_id="k", name="n", expires=NOW),)),
        {
            "certificates of KMS, imported key material": {
                "keys": [
                    {
                        "key_id": "k",
                        "name": "n",
                        "expires": NOW.isoformat(),
                        "source": "",
                        "source_cluster": "",
                        "is_dismissed": False,
                    }
                ]
            }
        },
    ),
    notes.PROBE: (StoredProbe(**PROBE), PROBE),
    notes.HOST_TARGETS: ({"roster": ("10.0.0.1",)}, {"roster": ["10.0.0.1"]}),
    notes.UNTESTED: (("id",), {"untested:x": ["id"]}),
    notes.EVIDENCE_SAVED: ("/case.json", {"evidence_saved": "/case.json"}),
    notes.READING_FAILED: ("no python3", {"reading_failed": "no python3"}),
}
"""A value of each note, and its `details` if it is about "x". A host may have the name of a note."""
_DIGESTS, _STORED_DIGESTS = EXAMPLES[notes.KEY_DIGESTS]
EXAMPLES[notes.WORKING_KEY_DIGESTS] = (_DIGESTS, {"inventory of working HSMs": _STORED_DIGESTS["inventory"]})
LASTING = {
    notes.BEFORE_FAILURE,
    notes.ACCEPTED_HSMS,
    notes.LAST_COUNTS,
    notes.HIDDEN_SURPLUS,
    notes.OUT_OF_STEP,
    notes.HSM_DISMISSAL,
    notes.CERTIFICATES,
    notes.ACCEPTED_CERTIFICATES,
    notes.KMS_EXPIRIES,
}
RETIRED = ("former_hsms ",)
"""The beginnings of names that an earlier release wrote, and that nothing reads."""
NAMES = {note: name for name, note in vars(notes).items() if isinstance(note, Note)}
every_note = pytest.mark.parametrize("note", EVERY_NOTE, ids=NAMES.get)


def example(note):
    observation = replace(EMPTY, scope=Scope(subjects=frozenset({Subject(note.topic)}))) if note.topic else EMPTY
    return note.added_to(observation, EXAMPLES[note][0], "x")


def cluster_of(note):
    return HOSTS_OF + "prod" if note is notes.HOST_TARGETS else CLUSTER


def is_kept(observation, days, cluster_id=CLUSTER):
    later = NOW + timedelta(days=days)
    memory = Memory(observations=(observation, Observation(at=later, position=later, scope=Scope())))
    return observation in compact(memory, cluster_id).observations


def test_the_list_has_every_note():
    assert set(EVERY_NOTE) == set(NAMES) == set(EXAMPLES)


@every_note
def test_a_note_keeps_its_stored_form(note):
    value, details = EXAMPLES[note]
    assert json.dumps(example(note).details) == json.dumps(details)
    assert note.read(example(note), "x") == value
    assert notes_in(example(note), cluster_of(note)) == [note]


@pytest.mark.parametrize(
    "note", [note for note in EVERY_NOTE if note is not notes.ACCEPTED_CERTIFICATES], ids=NAMES.get
)
def test_an_unknown_shape_is_unreadable_and_not_absent(note):
    assert note.newest([example(note), damaged(example(note), note, "x")], "x") == Unreadable()
    assert note.read(EMPTY, "x") is None


@every_note
def test_a_note_is_kept_for_its_lifetime(note):
    assert is_kept(example(note), 30, cluster_of(note))
    assert is_kept(example(note), 31, cluster_of(note)) == (note in LASTING)


@pytest.mark.parametrize(
    ("name", "lasts"), [("new", False), ("last_counts:new:x", True), ("certificates of new", True)]
)
def test_a_note_of_a_later_release_expires_as_in_0_12_0(name, lasts):
    observation = replace(EMPTY, details={name: 1})
    assert is_kept(observation, 30)
    assert is_kept(observation, 31) == lasts


def stored_memories(folder, tmp_path):
    """Yield each memory of a release, in state folders and in the bucket, with its cluster's id."""
    for path in folder.rglob("observations/*.json.gz"):
        yield path.name.removesuffix(".json.gz"), unpack_memory(path.read_bytes())
    for path in folder.rglob("history.sqlite"):
        with closing(sqlite3.connect(shutil.copy(path, tmp_path))) as database:
            if database.execute("SELECT 1 FROM sqlite_master WHERE name = 'observations'").fetchone():
                for cluster_id, body in database.execute("SELECT * FROM observations").fetchall():
                    yield cluster_id, unpack_memory(body)


@pytest.mark.parametrize("folder", stored_since("0.2.0"), ids=lambda path: path.name)
def test_every_stored_note_is_declared_and_readable(folder, tmp_path):
    values = []
    for cluster_id, memory in stored_memories(folder, tmp_path):
        for observation in memory.observations:
            if any(name.startswith(RETIRED) for name in stored_names(observation)):
                continue
            for note in notes_in(observation, cluster_id):
                assert note, stored_names(observation)
                values += [(NAMES[note], note.read(observation, about)) for about in note.abouts(observation) or [""]]
    assert values
    assert [name for name, value in values if value in (None, Unreadable())] == []
