"""Proves on random replicas that the comparison finds what a naive one finds, in any order."""

from random import Random

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from support.sync.readings import answer, key, reading, silence, unreadable

from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.replicas.compared_key import ERRORS
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.token.rules.key import Identity, Key, MaterialKind, ProofKind
from hsmctl.token.rules.replica import Reading

KEYS = st.builds(
    key,
    st.sampled_from(["a", "b"]),
    digest=st.sampled_from([None, b"x", b"y"]),
    kind=st.sampled_from([MaterialKind.CHECK_VALUE, MaterialKind.PUBLIC]),
    by=st.sampled_from(["", "vendor"]),
    bits=st.sampled_from([None, 128, 256]),
    proof=st.sampled_from([None, silence(), answer(), answer(b"else"), answer(how="sign")]),
    attributes=st.sampled_from(["token", "token sign", "token wrap"]),
    unknown=st.sampled_from(["", "sign", "derive"]),
)
REPLICAS = st.lists(st.one_of(st.none(), st.lists(KEYS, max_size=4)), min_size=1, max_size=5)
SINGLE = st.lists(st.one_of(st.none(), st.lists(KEYS, max_size=4, unique_by=lambda one: one.identity)), min_size=1)


def read(held: list[list[Key] | None]) -> list[Reading]:
    names = map(str, range(len(held)))
    return [unreadable(name) if keys is None else reading(name, *keys) for name, keys in zip(names, held, strict=True)]


def odd_one(value: object, said: list[object]) -> bool:
    """Whether another value is at least as common; None is not a value."""
    told = [each for each in said if each is not None]
    return value is not None and any(told.count(each) >= told.count(value) for each in told if each != value)


def naive(name: Identity, held: list[list[Key] | None]) -> list[str]:
    """The state of one key on each replica, by a simple and slow comparison. Keys must not share a name."""
    copies = [[one for one in keys or () if one.identity == name] for keys in held]
    there = [found[0] for found in copies if found]

    def lane(one: Key) -> tuple[object, ...]:
        return (one.material.kind, one.material.by) if one.material else ()

    def way(one: Key) -> str:
        return one.proof.how if one.proof and one.proof.kind is ProofKind.DIGEST else ""

    def has(one: Key, attribute: str) -> bool | None:
        return None if attribute in one.unknown else attribute in one.attributes

    def wrong(one: Key) -> str:
        digests: list[object] = [
            other.material and other.material.digest for other in there if lane(other) == lane(one)
        ]
        proofs: list[object] = [other.proof and other.proof.value for other in there if way(other) == way(one)]
        if (
            odd_one(one.bits, [other.bits for other in there])
            or odd_one(one.material and one.material.digest, digests)
            or (way(one) and odd_one(one.proof and one.proof.value, proofs))
        ):
            return "different"
        names = ("sign", "wrap", "derive", "token")
        odd = any(odd_one(has(one, each), [has(other, each) for other in there]) for each in names)
        return "attributes" if odd else "fine"

    return [
        "unreadable" if keys is None else wrong(found[0]) if found else "missing"
        for keys, found in zip(held, copies, strict=True)
    ]


UNHURRIED = settings(suppress_health_check=[HealthCheck.too_slow], deadline=None)
"""Slow runs on a loaded machine are not a failure."""


@UNHURRIED
@given(SINGLE)
def test_what_is_wrong_is_what_a_naive_reading_finds(held: list[list[Key] | None]) -> None:
    report = compare(read(held))

    for row in report.rows:
        said = [str(cell) if cell in ERRORS or cell is Cell.UNREADABLE else "fine" for cell in row.cells]
        assert said == naive(row.identity, held)
    assert {row.identity for row in report.rows} == {one.identity for keys in held if keys for one in keys}


@UNHURRIED
@given(REPLICAS)
def test_missing_is_said_exactly_where_a_naive_reading_misses_the_identity(held: list[list[Key] | None]) -> None:
    for row in compare(read(held)).rows:
        for keys, cell in zip(held, row.cells, strict=True):
            there = keys is not None and any(one.identity == row.identity for one in keys)
            assert (cell is Cell.UNREADABLE) == (keys is None)
            assert (cell is Cell.MISSING) == (keys is not None and not there)


@UNHURRIED
@given(st.lists(KEYS, max_size=6), st.integers(2, 5), st.randoms())
def test_copies_of_one_replica_never_differ(keys: list[Key], count: int, chance: Random) -> None:
    shuffled = [chance.sample(keys, len(keys)) for _ in range(count)]
    assert compare([reading(str(place), *held) for place, held in enumerate(shuffled)]).differences == ()


@UNHURRIED
@given(REPLICAS)
def test_the_order_of_replicas_changes_nothing_but_the_columns(held: list[list[Key] | None]) -> None:
    forwards, backwards = compare(read(held)), compare(read(held[::-1]))

    assert forwards.verdict == backwards.verdict
    assert {row.identity: row.cells for row in forwards.rows} == {
        row.identity: row.cells[::-1] for row in backwards.rows
    }
