"""Proves that the HSM which lacks a key is named where the evidence allows it, and never wrongly as certain."""

import random
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import timedelta

import pytest
from support.world import NOW

from hsmctl.aws.metrics import Sample
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.cluster.rules.count_gaps import latest_hsm_counts
from hsmctl.cluster.rules.lasting_gaps import GapTrend, LastingGap
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    Certainty,
    ClusterEvidence,
    EvidenceKind,
    KeyPast,
    SyncFinding,
)
from hsmctl.sync.rules.evidence.cluster_verdict import judge
from hsmctl.sync.rules.evidence.count_history import CountHistory
from hsmctl.sync.rules.evidence.key_location import KeyLocator

MINUTE = timedelta(minutes=1)
GENERATE, INSERT, DELETE = "CN_GENERATE_KEY", "CN_INSERT_MASKED_OBJECT_USER", "CN_TOMBSTONE_OBJECT"
OPS, OTHER = (HsmUser(name=name, role="crypto-user", locked="false", coverage="full") for name in ("ops", "other"))
EARLIER = (NOW - 16 * MINUTE,)
ANN = HsmUser(name="ann", role="crypto-user", locked="false", coverage="full")
WITH_UNLISTED_USER = (ANN, replace(ANN, name="bob"))


def key(number: int, coverage: str = "inconsistent") -> ReportedKey:
    return ReportedKey(reference=f"0x{number:016x}", label=f"key-{number}", coverage=coverage, owners={"ops": coverage})


def log(*events: tuple[str, int]) -> list[AuditEntry]:
    """Entries about key 1, each with its age in minutes."""
    return [
        AuditEntry(at=NOW - age * MINUTE, sequence=number, opcode=opcode, code=0, response="", handles=(1,))
        for number, (opcode, age) in enumerate(events)
    ]


def evidence(counts: Sequence[int], *, minutes: int = 20, missing: int = 1, before: int = 9) -> ClusterEvidence:
    """HSMs a, b and c, whose counts were equal until some minutes ago."""
    series = {
        name: [Sample(NOW - age * MINUTE, count if age <= minutes else before) for age in range(60, 0, -1)]
        for name, count in zip("abc", counts, strict=True)
    }
    return ClusterEvidence(
        cluster_id="cluster-a",
        active=tuple("abc"),
        at=NOW,
        counts={KEY_METRIC: latest_hsm_counts(series)},
        series={KEY_METRIC: series},
        connected=3,
        users=(OPS,),
        as_user="ops",
        keys=tuple(key(number + 1) for number in range(missing)),
    )


def found(seen: ClusterEvidence) -> SyncFinding:
    return next(each for each in judge(seen).findings if each.kind is EvidenceKind.KEY)


ONE_FEWER, EQUAL = evidence([9, 8, 9]), evidence([9, 9, 9])
LOGGED = {"a": log((GENERATE, 300)), "b": log((INSERT, 300)), "c": []}


@pytest.mark.parametrize(
    ("seen", "says"),
    [
        (ONE_FEWER, "is missing, probably on b"),
        (replace(ONE_FEWER, listed_at=EARLIER), "is missing on b"),
        (replace(ONE_FEWER, listed_at=EARLIER, users=(OPS, OTHER)), "is missing, probably on b"),
        (replace(ONE_FEWER, listed_at=EARLIER, users=(OPS, OTHER), other_users=("other",)), "is missing on b"),
        (evidence([9, 8, 9], minutes=3), "is missing, probably on b; AWS may still be copying it"),
        (evidence([9, 8, 8]), "is missing, probably on b, c"),
        (evidence([9, 7, 9], missing=2), "is missing, probably on b"),
        (evidence([9, 8, 8], missing=2), "is not on every HSM (candidates: b, c)"),
        (replace(ONE_FEWER, connected=2), "is not on every HSM (candidates: b)"),
        (replace(ONE_FEWER, moving=("d",)), "is not on every HSM (candidates: b)"),
        (replace(EQUAL, logs=LOGGED, listed_at=EARLIER), "is missing, probably on c"),
        (replace(ONE_FEWER, logs=LOGGED, users=(OPS, OTHER)), "is not on every HSM (candidates: b, c)"),
        (replace(ONE_FEWER, logs={"b": log((DELETE, 20))}), "is half deleted: probably gone from b"),
        (replace(ONE_FEWER, logs={"b": log((DELETE, 20))}, listed_at=EARLIER), "is half deleted: gone from b"),
        (replace(ONE_FEWER, logs={"a": log((DELETE, 90), (GENERATE, 80))}), "is missing, probably on b"),
    ],
)
def test_what_the_rules_allow(seen: ClusterEvidence, says: str) -> None:
    assert found(seen).says == says


@pytest.mark.parametrize(
    "seen",
    [
        EQUAL,
        evidence([9, 6, 9]),
        replace(ONE_FEWER, series={KEY_METRIC: {**ONE_FEWER.series[KEY_METRIC], "c": []}}),
        replace(ONE_FEWER, at=NOW + 30 * MINUTE),
        replace(ONE_FEWER, logs={"a": log((GENERATE, 1))}),
        replace(EQUAL, logs={**LOGGED, "b": [*log((INSERT, 300)), replace(log((INSERT, 9))[0], sequence=5)]}),
    ],
    ids=["equal", "gap too large", "no count", "old counts", "gap older than the key", "log with a gap"],
)
def test_no_hsm_is_guessed(seen: ClusterEvidence) -> None:
    assert found(seen).hsms == ()


DELETED_ON_B = replace(ONE_FEWER, logs={"b": log((DELETE, 20))}, listed_at=EARLIER, users=(OPS, OTHER))


@pytest.mark.parametrize(
    ("seen", "certain"),
    [
        (replace(ONE_FEWER, listed_at=(NOW - 15 * MINUTE,)), True),
        (replace(ONE_FEWER, listed_at=(NOW - 14 * MINUTE,)), False),
        (replace(ONE_FEWER, listed_at=(NOW - 14 * MINUTE, *EARLIER)), True),
        (replace(ONE_FEWER, listed_at=(NOW - 20 * MINUTE,)), False),
        (replace(ONE_FEWER, listed_at=EARLIER, at=NOW + 4 * MINUTE), True),
        (replace(ONE_FEWER, listed_at=EARLIER, at=NOW + 5 * MINUTE), False),
        (DELETED_ON_B, True),
        (replace(DELETED_ON_B, listed_at=()), False),
        (replace(DELETED_ON_B, series=evidence([9, 8, 8]).series), False),
        (replace(DELETED_ON_B, series=evidence([9, 8, 8]).series, users=(OPS,)), True),
        (replace(DELETED_ON_B, keys=(key(1), key(2))), False),
        (replace(DELETED_ON_B, logs={"a": log((DELETE, 20))}), False),
    ],
    ids=[
        "listed 15 minutes ago",
        "listed 14 minutes ago",
        "one of two listings is old enough",
        "listed before the counts settled",
        "counts of 5 minutes ago",
        "counts of 6 minutes ago",
        "the deletion explains the counts",
        "the deletion was not listed before",
        "the deletion explains half of the counts",
        "every key was seen",
        "another key has no deletion",
        "the deletion contradicts the counts",
    ],
)
def test_an_hsm_is_certain_only_if_steady_counts_have_no_other_explanation(
    seen: ClusterEvidence, certain: bool
) -> None:
    assert (found(seen).certainty is Certainty.CERTAIN) is certain


@pytest.mark.parametrize(
    ("counts", "missing", "hsms"), [([9, 9, 8], 2, ("c",)), ([9, 8, 9], 2, ()), ([9, 8, 9], 1, ("b",))]
)
def test_the_logs_name_an_hsm_only_if_the_counts_do_not_contradict_them(
    counts: list[int], missing: int, hsms: tuple[str, ...]
) -> None:
    assert found(replace(evidence(counts, missing=missing), logs=LOGGED)).hsms == hsms


def test_a_key_is_lost_only_if_every_hsm_that_lacks_it_is_known_to_have_had_it() -> None:
    assert found(replace(evidence([9, 8, 9], before=8), logs={"b": log((INSERT, 300))})).cause == "lost"
    assert found(replace(evidence([9, 8, 8]), logs={"b": []})).cause == "missing"
    assert found(EQUAL).cause == "missing"


@pytest.mark.parametrize(("made_minutes_ago", "cause"), [(1, "missing"), (2, "missing"), (3, "lost")])
def test_a_count_that_fell_before_the_key_was_made_is_no_sign_that_it_was_lost(made_minutes_ago, cause) -> None:
    logs = {"a": log((GENERATE, made_minutes_ago)), "b": [], "c": []}
    finding = found(replace(evidence([9, 8, 9], minutes=2), logs=logs))
    assert (finding.hsms, finding.cause) == (("b",), cause)


@pytest.mark.parametrize(("other_minutes_ago", "cause"), [(2, "missing"), (30, "lost")])
def test_a_gap_that_other_keys_may_have_left_does_not_accuse_the_maker_of_a_new_key(other_minutes_ago, cause) -> None:
    other_key = [replace(entry, handles=(2,)) for entry in log((GENERATE, other_minutes_ago))]
    logs = {"a": other_key, "b": log((GENERATE, 1)), "c": []}
    assert found(replace(evidence([9, 8, 9], minutes=2, before=8), logs=logs)).cause == cause


def test_a_key_is_one_problem_with_its_cause_and_time() -> None:
    (lost,) = judge(replace(ONE_FEWER, logs={name: [] for name in "abc"})).findings
    assert (lost.cause, lost.since, lost.hsms) == ("lost", NOW - 20 * MINUTE, ("b",))
    assert found(ONE_FEWER).cause == "missing", "without the log it may have been deleted"
    assert found(replace(evidence([9, 8, 9], before=8), logs={"b": []})).cause == "missing", "it never arrived"
    halves = (
        replace(key(n), label="tls", object_class=half) for n, half in enumerate(("private-key", "public-key"), 1)
    )
    (pair,) = judge(replace(evidence([9, 7, 9]), keys=tuple(halves))).findings
    assert pair.sentence == "Key pair tls is missing, probably on b"
    assert [each.kind for each in judge(evidence([9, 6, 9])).findings] == [EvidenceKind.KEY, EvidenceKind.COUNT]


def failed(opcode: str, age: int) -> list[AuditEntry]:
    return [replace(entry, code=1) for entry in log((opcode, age))]


@pytest.mark.parametrize(
    ("logs", "candidates"),
    [
        ({"b": failed(INSERT, 30)}, ("b",)),
        ({"b": failed(DELETE, 30)}, ()),
        ({"b": failed(INSERT, 30), "a": log((GENERATE, 20))}, ()),
        ({"b": [*failed(INSERT, 30), replace(log((INSERT, 20))[0], sequence=1)]}, ()),
    ],
    ids=["a copy failed", "a deletion failed", "the handle was used again", "the copy was repeated"],
)
def test_an_hsm_is_a_candidate_while_its_copy_has_failed(logs: dict, candidates: tuple[str, ...]) -> None:
    assert found(replace(EQUAL, logs=logs)).candidates == candidates
    assert found(replace(EQUAL, logs=logs, connected=2)).candidates == candidates


def test_gaps_that_appeared_one_after_the_other_name_hsms_only_if_every_key_was_listed() -> None:
    at_once = evidence([9, 8, 8])
    series = {**at_once.series[KEY_METRIC], "c": evidence([9, 8, 8], minutes=40).series[KEY_METRIC]["c"]}
    in_turn = replace(at_once, series={KEY_METRIC: series})
    assert found(in_turn).hsms == ("b", "c")
    assert found(replace(at_once, users=(OPS, OTHER))).hsms == ("b", "c")
    assert found(replace(in_turn, users=(OPS, OTHER))).hsms == ()


@pytest.mark.parametrize(("age", "hsms"), [(15, ("b",)), (14, ())])
def test_a_gap_counts_for_a_key_that_was_created_at_most_five_minutes_later(age: int, hsms: tuple[str, ...]) -> None:
    assert found(replace(ONE_FEWER, logs={"a": log((GENERATE, age))})).hsms == hsms


@pytest.mark.parametrize(("minutes", "hsms"), [(14, ("b",)), (15, ())])
def test_counts_are_used_for_fifteen_minutes(minutes: int, hsms: tuple[str, ...]) -> None:
    assert found(replace(ONE_FEWER, at=NOW + minutes * MINUTE)).hsms == hsms


@pytest.mark.parametrize(("ages", "copying"), [((), True), ((14,), True), ((15,), False), ((15, 1), False)])
def test_without_counts_only_an_old_listing_rules_out_a_copy_in_progress(ages: tuple[int, ...], copying: bool) -> None:
    finding = found(replace(EQUAL, listed_at=tuple(NOW - age * MINUTE for age in ages)))
    assert ("may still be copying" in finding.says) is copying


def test_one_hsm_is_named_although_another_was_behind_before() -> None:
    caught_up = evidence([9, 9, 9], before=8).series[KEY_METRIC]["c"]
    series = {KEY_METRIC: {**ONE_FEWER.series[KEY_METRIC], "c": caught_up}}
    assert found(replace(ONE_FEWER, series=series, users=(OPS, OTHER))).hsms == ("b",)


def test_a_count_that_fell_by_fewer_keys_than_are_missing_shows_no_loss() -> None:
    finding = found(replace(evidence([9, 9, 8], missing=2), logs=LOGGED))
    assert (finding.hsms, finding.cause) == (("c",), "missing")


def test_the_logs_name_no_hsm_if_several_have_no_entry() -> None:
    assert found(replace(EQUAL, logs={"a": log((GENERATE, 300)), "b": [], "c": []})).hsms == ()


@dataclass
class History:
    """A cluster minute by minute. `held` is the oracle: the keys that each HSM really has."""

    chance: random.Random
    held: dict[str, set[int]]
    hidden: set[int]
    counts: dict[str, list[Sample]] = field(default_factory=dict)
    logs: dict[str, list[AuditEntry]] = field(default_factory=dict)

    def log(self, hsm: str, opcode: str, number: int, age: int) -> None:
        entries, at = self.logs.setdefault(hsm, []), NOW - age * MINUTE - MINUTE / 2
        entries.append(AuditEntry(at=at, sequence=len(entries), opcode=opcode, code=0, response="", handles=(number,)))

    def change(self, age: int) -> None:
        chance, hsms = self.chance, list(self.held)
        some = chance.sample(hsms, chance.choice([1, 1, 1, chance.randint(1, len(hsms) - 1)]))
        existing = sorted(set().union(*self.held.values()))
        number, what = chance.choice(existing), chance.choice(["lose", "lose", "delete", "create", "copy"])
        if what == "create":
            first, *others = (hsm for hsm in hsms if hsm not in some)
            number, logged = 100 + age + 100 * len(existing), chance.random() < 0.5
            self.held[first].add(number)
            self.log(first, GENERATE, number, age)
            for hsm in others:
                self.held[hsm].add(number)
                if logged:
                    self.log(hsm, INSERT, number, age)
        elif what == "copy":
            number = chance.choice(sorted(self.uneven()) or existing)
            for keys in self.held.values():
                keys.add(number)
        else:
            for hsm in some:
                if what == "delete" and number in self.held[hsm]:
                    self.log(hsm, DELETE, number, age)
                self.held[hsm].discard(number)

    def uneven(self) -> set[int]:
        return set().union(*self.held.values()) - set.intersection(*self.held.values())


def simulated(seed: int) -> tuple[ClusterEvidence, History]:
    """Up to four changes in 40 minutes, a check 20 minutes ago, and counts and logs that are up to 5 minutes late."""
    chance = random.Random(seed)
    hsms = [f"hsm-{number}" for number in range(chance.choice([2, 3, 3, 4, 6, chance.randint(2, 32)]))]
    made = History(chance, {hsm: set(range(1, 9)) for hsm in hsms}, chance.choice([set(), {6, 7, 8}]))
    changes = Counter(chance.randrange(40) for _ in range(chance.choice([1, 1, 2, 3, 4])))
    late, then = {hsm: chance.randint(1, 5) for hsm in hsms}, set[int]()
    for age in range(40, -1, -1):
        for _ in range(changes[age]):
            made.change(age)
        then = made.uneven() - made.hidden if age == 20 else then
        for hsm in hsms:
            if age >= late[hsm]:
                made.counts.setdefault(hsm, []).append(Sample(NOW - age * MINUTE, len(made.held[hsm])))
    listed = made.uneven() - made.hidden
    seen = ClusterEvidence(
        cluster_id="cluster-a",
        active=tuple(hsms),
        at=NOW,
        counts={KEY_METRIC: latest_hsm_counts(made.counts)},
        series={KEY_METRIC: made.counts},
        connected=len(hsms),
        users=(OPS, OTHER) if made.hidden else (OPS,),
        as_user="ops",
        keys=tuple(map(key, sorted(listed))),
        logs={hsm: [one for one in made.logs.get(hsm, ()) if NOW - one.at > late[hsm] * MINUTE] for hsm in hsms},
        listed_at=(NOW - 20 * MINUTE,) if then == listed else (),
    )
    return seen, made


def outcomes(seeds: range) -> Iterator[str]:
    """For each key that is not on every HSM, how the answer compares with the oracle."""
    for seed in seeds:
        seen, made = simulated(seed)
        for each in judge(seen).findings:
            if each.kind is EvidenceKind.KEY:
                lacking = {hsm for hsm, keys in made.held.items() if int(each.references[0], 16) not in keys}
                right = "right" if lacking >= {*each.hsms} else "wrong"
                yield f"{each.certainty} and {right}" if each.hsms else str(each.certainty)


def test_no_hsm_is_named_wrongly_as_certain(pytestconfig: pytest.Config) -> None:
    """`-s` prints the figures."""
    first = 100_000 * int(pytestconfig.getoption("--seed") or 0)
    tally = Counter(outcomes(range(first, first + int(400 * pytestconfig.getoption("--scale")))))
    print(dict(sorted(tally.items())))  # noqa: T201 - the figures of the manual
    assert tally[f"{Certainty.CERTAIN} and wrong"] == 0
    assert tally["certain and right"] > 0
    assert tally["certain and right"] + tally["probable and right"] > tally.total() / 2
    assert tally["probable and wrong"] < tally.total() / 20


@pytest.mark.parametrize(("whole", "ending"), [(ONE_FEWER, "last counted: 8 on b; 9 on a."), (EQUAL, "key count.")])
def test_counts_that_differ_are_shown_although_an_hsm_has_none(whole, ending):
    series = {**whole.series[KEY_METRIC], "c": []}
    finding = found(replace(whole, series={KEY_METRIC: series}, counts={KEY_METRIC: latest_hsm_counts(series)}))
    assert finding.hsms == ()
    assert any(clue.says.endswith(ending) for clue in finding.clues)


def ago(minutes):
    return NOW - timedelta(minutes=minutes)


def gap_evidence(*counts, missing=1, gap_minutes=30, is_busy=False, **changes):
    """HSMs a, b and c, as many as there are counts. The counts were equal until `gap_minutes` ago."""
    series = {}
    for hsm_id, count in zip("abc", counts, strict=False):
        series[hsm_id] = []
        for age in range(60, 0, -1):
            steady_count = count if age <= gap_minutes else max(counts)
            temporary_keys = age % 2 if is_busy else 0
            series[hsm_id].append(Sample(ago(age), steady_count + temporary_keys))
    whole = ClusterEvidence(
        cluster_id="cluster-a",
        active=tuple(series),
        at=NOW,
        counts={KEY_METRIC: latest_hsm_counts(series)},
        series={KEY_METRIC: series},
        connected=len(counts),
        users=(ANN,),
        as_user="ann",
        keys=tuple(ReportedKey(reference=hex(number + 1), coverage="inconsistent") for number in range(missing)),
        listed_at=(ago(16),),
    )
    return replace(whole, **changes)


def locator(seen, smallest_gap=1):
    history = CountHistory(seen, KEY_METRIC)
    history.trend = GapTrend(lasting=history.trend.lasting, smallest=smallest_gap)
    return KeyLocator(seen, history)


def locate(seen, smallest_gap=1):
    """Locate the first key."""
    return locator(seen, smallest_gap).locate(seen.keys[0])


def logged(opcode, minutes_ago, *, code=0, handles=(1,)):
    return [AuditEntry(at=ago(minutes_ago), sequence=0, opcode=opcode, code=code, response="", handles=handles)]


GENERATED = logged("CN_GENERATE_KEY", 300)


COPIED = logged("CN_INSERT_MASKED_OBJECT_USER", 300)


COPY_FAILED = logged("CN_INSERT_MASKED_OBJECT_USER", 300, code=1)


NOT_ON_C = {"a": GENERATED, "b": COPIED, "c": []}


@pytest.mark.parametrize(
    ("users", "age", "explains"),
    [
        pytest.param((ANN,), KeyPast(made_at=ago(1)), True, id="a newer key, and all keys were listed"),
        pytest.param(WITH_UNLISTED_USER, KeyPast(made_at=ago(1)), False, id="a newer key"),
        pytest.param(WITH_UNLISTED_USER, KeyPast(made_at=ago(40)), True, id="an older key"),
        pytest.param(WITH_UNLISTED_USER, KeyPast(), True, id="a key of unknown age"),
    ],
)
def test_a_key_explains_an_older_gap_only_if_no_unlisted_key_can(users, age, explains):
    gap = LastingGap(size=1, since=ago(30), steady_since=ago(30))
    assert locator(gap_evidence(9, 8, 9, users=users, ages={"0x1": age})).explains(gap) is explains


def test_the_gap_of_a_busy_cluster_is_that_of_its_old_key_and_not_of_a_new_one():
    seen = gap_evidence(9, 8, 9, missing=2, gap_minutes=3, is_busy=True, ages={"0x1": KeyPast(made_at=ago(4))})
    new_key, old_key = seen.keys
    assert locator(seen).locate(old_key).hsms == ("b",)
    assert locator(seen).locate(new_key).hsms == ()


def test_counts_of_every_key_overrule_the_logs():
    assert locate(gap_evidence(9, 8, 9, logs=NOT_ON_C)).hsms == ("b",)


def test_the_only_hsm_is_not_accused_by_an_empty_log():
    assert locate(gap_evidence(9, logs={"a": []})).hsms == ()


@pytest.mark.parametrize(
    ("log_of_b", "age", "hsms"),
    [
        pytest.param([], KeyPast(), (), id="AWS may have copied it without an entry"),
        pytest.param(COPY_FAILED, KeyPast(), ("b",), id="its copy failed"),
        pytest.param([], KeyPast(made_at=ago(2)), ("b",), id="the key is too young for that"),
    ],
)
def test_the_second_of_two_hsms_is_named_only_with_a_sign_that_it_got_no_copy(log_of_b, age, hsms):
    assert locate(gap_evidence(9, 9, logs={"a": GENERATED, "b": log_of_b}, ages={"0x1": age})).hsms == hsms


def test_a_log_that_may_lack_entries_accuses_no_hsm():
    assert locate(gap_evidence(9, 9, 9, logs=NOT_ON_C, doubtful_logs=frozenset("c"))).hsms == ()


@pytest.mark.parametrize(
    ("log_of_a", "joined_minutes_ago", "hsms"),
    [
        pytest.param(GENERATED, 100, (), id="it joined later"),
        pytest.param(GENERATED, 400, ("c",), id="it was there"),
        pytest.param(COPIED, 100, ("c",), id="the creation is not logged"),
    ],
)
def test_an_hsm_that_got_the_key_from_a_backup_needs_no_entry(log_of_a, joined_minutes_ago, hsms):
    logs = {"a": log_of_a, "b": COPIED, "c": logged("CN_LOGIN", joined_minutes_ago, handles=())}
    assert locate(gap_evidence(9, 9, 9, logs=logs)).hsms == hsms


@pytest.mark.parametrize(
    ("seen", "holders"),
    [
        pytest.param(gap_evidence(9, 8, 9), ("a", "c"), id="one HSM is behind by every missing key"),
        pytest.param(gap_evidence(9, 8, 9, at=ago(-5)), (), id="the counts are six minutes old"),
        pytest.param(gap_evidence(9, 8, 9, connected=2), (), id="an HSM is not connected"),
        pytest.param(gap_evidence(9, 8, 9, users=WITH_UNLISTED_USER), (), id="a user is not listed"),
        pytest.param(gap_evidence(2, 1, 1, missing=2), ("a",), id="one HSM counts every listed key"),
        pytest.param(gap_evidence(9, 8, 8, missing=2), (), id="the fullest HSM counts other keys too"),
        pytest.param(gap_evidence(3, 2, 3, missing=3), (), id="the gaps show only one of three keys"),
    ],
)
def test_an_hsm_is_a_holder_only_if_the_counts_show_that_it_has_every_missing_key(seen, holders):
    assert locate(seen).holders == holders


def test_counts_that_can_miss_a_gap_show_no_holder():
    assert locate(gap_evidence(9, 8, 9), smallest_gap=2).holders == ()


def test_counts_that_can_miss_a_gap_make_no_hsm_certain():
    assert locate(gap_evidence(9, 8, 9), smallest_gap=2).certainty is Certainty.PROBABLE


@pytest.mark.parametrize(
    ("counts", "age_of_second_key", "certainty"),
    [
        pytest.param((9, 7, 7), KeyPast(made_at=ago(1)), Certainty.PROBABLE, id="a new key and two gaps"),
        pytest.param((9, 7, 9), KeyPast(made_at=ago(1)), Certainty.CERTAIN, id="a new key and one gap"),
        pytest.param((9, 7, 7), KeyPast(), Certainty.CERTAIN, id="no new key"),
    ],
)
def test_no_hsm_is_certain_while_one_of_several_gaps_can_be_that_of_a_new_key(counts, age_of_second_key, certainty):
    assert locate(gap_evidence(*counts, missing=2, ages={"0x2": age_of_second_key})).certainty is certainty


@pytest.mark.parametrize(
    ("logs", "doubtful", "titles"),
    [
        pytest.param({"a": GENERATED}, "", ["Audit log entries for the key"], id="a creation"),
        pytest.param({"a": COPY_FAILED}, "", ["Audit log entries for the key"], id="only a failed copy"),
        pytest.param({"a": []}, "a", ["The audit logs were not read"], id="a log may lack entries"),
        pytest.param({}, "", ["The audit logs were not read"], id="no log was read"),
        pytest.param({"a": []}, "", [], id="whole logs without the key"),
    ],
)
def test_the_evidence_says_what_the_logs_show_or_why_they_cannot(logs, doubtful, titles):
    location = locate(gap_evidence(9, 9, 9, logs=logs, doubtful_logs=frozenset(doubtful)))
    assert [clue.title for clue in location.clues if clue.source == "audit log"] == titles


@pytest.mark.parametrize(("age", "cause"), [(3, "being copied"), (20, "lost")])
def test_a_fallen_count_shows_no_loss_of_a_key_that_may_still_be_copied(age: int, cause: str) -> None:
    """The count can have fallen by the deletion of another key, which is not in the logs yet."""
    seen = evidence([9, 8, 9], minutes=2)
    logs = {"a": log((GENERATE, age)), "b": [], "c": log((INSERT, age))}
    ages = {key(1).reference: KeyPast(made_at=NOW - age * MINUTE)}
    assert found(replace(seen, logs=logs, ages=ages)).cause == cause
