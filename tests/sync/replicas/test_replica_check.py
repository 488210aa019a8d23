"""Proves that a check confirms differences by a second reading, limits its reads, and keeps its deadline."""

import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from support import world
from support.world import HSMS, aes, seed_keys

from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.state.rules.observation import Memory
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.replicas.replica_check import MAX_READS, ReplicaChecks
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Key, Proof, ProofKind
from hsmctl.token.rules.replica import Replica

NEW = aes("new")
type Story = Mapping[str, Sequence[Sequence[Key] | HsmctlError]]


class Telling(world.FakeTokens):
    """Tokens that show the next keys of their story each time they are opened, and then repeat the last ones."""

    def __init__(self, story: Story) -> None:
        super().__init__(dict.fromkeys(HSMS, seed_keys()))
        self._story = story
        self.opened: list[str] = []
        self.stuck = threading.Event()
        """Blocks the opening of a replica with an empty story."""

    @contextmanager
    def open(self, replica: Replica, login: Login, deadline: float) -> Iterator[world.FakeToken]:
        self.opened.append(replica.name)
        told = self._story.get(replica.name, [seed_keys()])
        if not told:
            self.stuck.wait()
        now = told[min(self.opened.count(replica.name), len(told)) - 1]
        if isinstance(now, HsmctlError):
            raise now
        self.held[replica.name] = list(now)
        with super().open(replica, login, deadline) as token:
            yield token


def check(story: Story, *, deep: bool = False) -> tuple[Report, list[str]]:
    """Run a check; returns the report and the names of the replicas that were opened."""
    here = world.World()
    tokens = here.tokens = Telling(story)
    connection = here.hsmctl()
    nonce = connection.use(ReplicaChecks).nonce() if deep else None
    report = connection.use(ReplicaChecks).check(
        connection.replicas.of_cluster(connection.account.cluster_or_only(None)), Memory(), seconds=10, nonce=nonce
    )
    return report, tokens.opened


def test_replicas_that_agree_are_read_once() -> None:
    report, opened = check({})
    assert report.verdict is SyncVerdict.NO_DIFFERENCE_SEEN
    assert sorted(opened) == sorted(HSMS)
    assert report.reads == len(HSMS)


def test_a_key_that_arrives_while_replicas_are_read_is_nowhere_missing() -> None:
    keys = seed_keys()
    report, opened = check({HSMS[0]: [keys, [*keys, NEW]], HSMS[1]: [[*keys, NEW]], HSMS[2]: [[*keys, NEW]]})

    assert report.verdict is SyncVerdict.NO_DIFFERENCE_SEEN
    assert len(report.rows) == len(keys) + 1
    assert opened.count(HSMS[0]) == 2


def test_a_key_that_is_deleted_while_replicas_are_read_is_nowhere_missing() -> None:
    keys = seed_keys()
    report, _ = check({name: [[*keys, NEW], keys] for name in HSMS[1:]})

    assert report.verdict in (SyncVerdict.NO_DIFFERENCE_SEEN, SyncVerdict.INCOMPLETE)
    assert not report.differences


def test_what_is_missing_twice_is_missing() -> None:
    keys = seed_keys()
    report, opened = check({HSMS[1]: [keys[1:]]})

    assert report.verdict is SyncVerdict.NOT_IN_SYNC
    assert [row.cells for row in report.differences] == [(Cell.REPORTED, Cell.MISSING, Cell.REPORTED)]
    assert sorted(opened) == sorted([*HSMS, HSMS[1], HSMS[0]]), (
        "the replica with the difference and one other are read again"
    )


def test_a_replica_that_changes_with_every_reading_is_changing_and_is_left_alone_in_the_end() -> None:
    keys = seed_keys()
    report, opened = check({HSMS[1]: [keys[1:], [keys[0], *keys[2:]], [*keys[:2], *keys[3:]]]})

    assert report.verdict is SyncVerdict.INCOMPLETE
    assert report.words == "Incomplete: 1 key changing"
    assert not report.differences
    assert max(map(opened.count, HSMS)) == MAX_READS


def test_a_replica_that_dies_before_it_is_read_again_is_unreadable_and_misses_nothing() -> None:
    report, _ = check({HSMS[1]: [seed_keys()[1:], Unreachable(HSMS[1], "it is gone")]})

    assert report.words == "Incomplete: could not read 1 of 3 HSMs"
    assert not report.differences


def test_a_key_is_used_once_though_its_replica_is_read_again() -> None:
    here = world.World()
    here.tokens.answers[HSMS[1], "db-kek-002"] = Proof(ProofKind.DIGEST, b"of a twin", "encrypt")
    connection = here.hsmctl()
    report = connection.use(ReplicaChecks).check(
        connection.replicas.of_cluster(connection.account.cluster_or_only(None)),
        Memory(),
        seconds=10,
        nonce=connection.use(ReplicaChecks).nonce(),
    )

    assert [str(row.identity) for row in report.differences] == ["db-kek-002"]
    assert report.reads > len(HSMS)
    assert len(here.tokens.used) == len(set(here.tokens.used)) == len(here.keys) * len(HSMS) == report.uses


def test_the_others_are_judged_in_time_though_one_replica_never_answers() -> None:
    here = world.World()
    tokens = here.tokens = Telling({HSMS[0]: [], HSMS[1]: [seed_keys()[1:]]})
    connection = here.hsmctl()
    connection.clock = SystemClock()
    report = connection.use(ReplicaChecks).check(
        connection.replicas.of_cluster(connection.account.cluster_or_only(None)), Memory(), seconds=1.5
    )
    tokens.stuck.set()  # only now, so the report cannot have waited for it

    assert report.verdict is SyncVerdict.NOT_IN_SYNC
    assert report.differences[0].cells == (Cell.UNREADABLE, Cell.MISSING, Cell.REPORTED)
