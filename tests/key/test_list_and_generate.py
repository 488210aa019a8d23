"""Listing and creating keys on several replicas."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import pytest
from support import world
from support.changes.meanwhile import connect
from support.world import CLUSTER

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import Conflict, Denied, DeviceError, HsmctlError, Unreachable, UsageError
from hsmctl.key.creating.generate import NewKeys
from hsmctl.key.creating.if_missing import ExistingKeys
from hsmctl.key.finding.listing import Keys, ReplicaListing
from hsmctl.key.rules.key_access import KeyAccess
from hsmctl.state.rules.observation import Memory
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.replicas.replica_check import ReplicaChecks
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.login import Login
from hsmctl.token.rules.key import KeyKind, KeySpec
from hsmctl.token.rules.replica import Replica

pytest_plugins = ["support.changes.fixtures"]
SPEC = KeySpec(kind=KeyKind.EC, size="P-256", label=b"jwt-sign", key_id=b"\x99")
AES_SPEC = KeySpec(kind=KeyKind.AES, size="256", label=b"new", key_id=b"1")


def test_readings_keep_the_requested_order() -> None:
    here = world.World()
    here.tokens.errors[world.HSMS[1]] = Unreachable("hsm-b", "frozen")
    hsmctl = here.hsmctl()
    report = hsmctl.use(ReplicaChecks).check(
        hsmctl.replicas.of_cluster(hsmctl.account.cluster_or_only(None)), Memory(), seconds=10
    )

    assert [reading.replica.name for reading in report.readings] == list(world.HSMS)
    assert report.verdict is SyncVerdict.INCOMPLETE
    assert {row.cells[1] for row in report.rows} == {Cell.UNREADABLE}


def test_an_hsm_being_created_is_reported() -> None:
    here = world.World()
    hsmctl = here.hsmctl()
    cluster = world.three_hsms()
    joining = replace(cluster.hsms[0], state=HsmState.CREATE_IN_PROGRESS)
    report = hsmctl.use(ReplicaChecks).check(
        hsmctl.replicas.of_cluster(replace(cluster, hsms=(joining, *cluster.hsms[1:]))), Memory(), seconds=10
    )

    assert report.verdict is SyncVerdict.INCOMPLETE
    assert [str(reading.outcome) for reading in report.unreadable] == [
        f"Failed(error=Unreachable('{world.HSMS[0]}: it is create_in_progress'))"
    ]


def test_the_keys_of_the_first_answering_replica_are_listed() -> None:
    here = world.World()
    here.tokens.errors[world.HSMS[0]] = Unreachable("hsm-a", "down")
    hsmctl = here.hsmctl()
    listing = hsmctl.use(Keys).list(hsmctl.replicas.of_cluster(hsmctl.account.cluster_or_only(None)), seconds=10)

    assert listing.replica.name == world.HSMS[1]
    assert len(listing.inventory.keys) == len(here.keys)


def test_listing_fails_with_the_last_error() -> None:
    here = world.World()
    here.tokens.errors = {name: Unreachable(name, "down") for name in world.HSMS}
    hsmctl = here.hsmctl()
    with pytest.raises(Unreachable, match=world.HSMS[2]):
        hsmctl.use(Keys).list(hsmctl.replicas.of_cluster(hsmctl.account.cluster_or_only(None)), seconds=10)
    with pytest.raises(Conflict):
        hsmctl.use(Keys).list((), seconds=10)


def test_a_refused_pin_is_not_tried_on_the_next_replica() -> None:
    here = world.World()
    here.tokens.errors = {name: Denied(name, "PIN refused") for name in world.HSMS}
    hsmctl = here.hsmctl()
    with pytest.raises(Denied, match=world.HSMS[0]):
        hsmctl.use(Keys).list(hsmctl.replicas.of_cluster(hsmctl.account.cluster_or_only(None)), seconds=10)


def test_a_used_label_on_any_replica_is_found_first() -> None:
    here = world.World()
    here.tokens.held[world.HSMS[2]].append(world.aes("twin"))
    spec = KeySpec(kind=KeyKind.AES, size="256", label=b"twin", key_id=b"\x99")
    hsmctl = here.hsmctl()
    with pytest.raises(Conflict, match=world.HSMS[2]):
        hsmctl.use(NewKeys).generate(hsmctl.replicas.of_cluster(hsmctl.account.cluster_or_only(None)), spec, seconds=3)
    assert [record["kind"] for record in here.journal.records()] == []


def test_a_new_key_is_checked_on_every_replica() -> None:
    hsmctl = world.hsmctl()
    made = hsmctl.use(NewKeys).generate(
        hsmctl.replicas.of_cluster(hsmctl.account.cluster_or_only(None)), SPEC, seconds=10
    )

    assert made.made_on == world.HSMS[0]
    assert made.seen_on == world.HSMS
    assert made.missing_on == ()
    assert [str(key.identity.object_class) for key in made.keys] == ["private-key", "public-key"]


def test_replicas_without_the_new_key_are_named() -> None:
    here = world.World()
    here.tokens.replicate = False
    hsmctl = here.hsmctl()
    made = hsmctl.use(NewKeys).generate(
        hsmctl.replicas.of_cluster(hsmctl.account.cluster_or_only(None)), SPEC, seconds=3
    )

    assert made.seen_on == world.HSMS[:1]
    assert made.missing_on == world.HSMS[1:]


@pytest.mark.parametrize(
    "spec",
    [
        KeySpec(kind=KeyKind.AES, size="256", label=b"db-kek-000", key_id=b"\x99"),
        KeySpec(kind=KeyKind.AES, size="256", label=b"new", key_id=(3).to_bytes(4, "big")),
    ],
)
def test_a_used_label_or_id_is_refused(spec: KeySpec) -> None:
    here = world.World()
    hsmctl = here.hsmctl()
    with pytest.raises(Conflict, match="is already in use"):
        hsmctl.use(NewKeys).generate(hsmctl.replicas.of_cluster(hsmctl.account.cluster_or_only(None)), spec, seconds=3)
    assert len(here.tokens.held[world.HSMS[0]]) == len(here.keys)


class Losing(world.FakeTokens):
    """Loses the given number of sessions, and records the deadline of each opening."""

    def __init__(self, losses: int, error: HsmctlError) -> None:
        super().__init__(dict.fromkeys(world.HSMS, world.seed_keys()))
        self.losses, self.error = losses, error
        self.opened: list[tuple[str, float]] = []

    @contextmanager
    def open(self, replica: Replica, login: Login, deadline: float) -> Iterator[world.FakeToken]:
        self.opened.append((replica.name, deadline))
        if len(self.opened) <= self.losses:
            raise self.error
        with super().open(replica, login, deadline) as token:
            yield token


def listed(tokens: Losing, *, seconds: float = 30) -> ReplicaListing:
    here = world.World()
    here.tokens = tokens
    hsmctl = here.hsmctl()
    return hsmctl.use(Keys).list(hsmctl.replicas.of_cluster(hsmctl.account.cluster_or_only(None)), seconds=seconds)


def test_a_lost_session_is_opened_again_once() -> None:
    lost = DeviceError("hsm-a refused", "C_GetAttributeValue failed", ckr="CKR_DEVICE_REMOVED")
    first, second, _ = world.HSMS
    assert listed(once := Losing(1, lost)).replica.name == first
    assert [name for name, _ in once.opened] == [first, first]
    assert listed(twice := Losing(2, lost)).replica.name == second
    assert [name for name, _ in twice.opened] == [first, first, second]
    with pytest.raises(Unreachable, match=r"it lost two sessions in a row \(CKR_DEVICE_REMOVED"):
        listed(Losing(100, lost))


def test_a_refused_request_is_not_repeated() -> None:
    refusing = Losing(100, DeviceError("refused", ckr="CKR_DEVICE_ERROR"))
    with pytest.raises(DeviceError):
        listed(refusing)
    assert [name for name, _ in refusing.opened] == list(world.HSMS)


def test_a_hanging_hsm_leaves_time_for_the_others() -> None:
    frozen = Losing(2, Unreachable("hsm-a", "timed out"))
    assert listed(frozen, seconds=30).replica.name == world.HSMS[2]
    now = world.FakeClock().monotonic()
    assert [until - now for _, until in frozen.opened] == pytest.approx([15, 15, 30])


@pytest.fixture
def replica(scene_world):
    return connect(scene_world).replicas.for_keys(scene_world.plane.held[CLUSTER])[0]


@pytest.mark.extended
def test_no_key_is_generated_in_a_wrong_size_or_without_an_hsm(scene_world, replica):
    new_keys = connect(scene_world).use(NewKeys)
    with pytest.raises(UsageError, match="invalid size"):
        new_keys.generate([replica], replace(AES_SPEC, size="100"), seconds=60)
    with pytest.raises(HsmctlError, match="HSM"):
        new_keys.generate([], AES_SPEC, seconds=60)
    with pytest.raises(Unreachable, match="being created"):
        new_keys.generate([replace(replica, absent="being created")], AES_SPEC, seconds=60)


@pytest.mark.extended
def test_an_empty_label_finds_no_existing_key(scene_world, replica):
    with pytest.raises(UsageError, match="the label is empty"):
        connect(scene_world).use(ExistingKeys).find_generated(
            [replica], replace(AES_SPEC, label=b""), KeyAccess(), with_id=False
        )
