"""Compares the keys of several replicas: which keys differ, how well the others are known, and the verdict.

`compare` takes a `Reading` of each, which is its `Inventory` of keys or an error. The `Report` has a row for each
identity (class, id and label), with a `Cell` for the key's state on each replica.

A replica that could not be read never counts as equal. One that is `absent` is not ready yet, such as an HSM that is
being created. A key without a fingerprint, such as a check value, is unproven, and fingerprints of different kinds are
never called different.

For speed, the code relies on nearly all keys being equal everywhere. Clones even list them in the same order, so whole
listings are compared first, then whole dictionaries, and only the rest key by key.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from itertools import filterfalse, pairwise
from operator import attrgetter

from hsmctl.base.errors import ExitCode
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize
from hsmctl.state.rules.observation import Observation
from hsmctl.state.rules.past_check import Cell as Cell
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.sync.rules.replicas.compared_key import ERRORS as ERRORS
from hsmctl.sync.rules.replicas.compared_key import (
    FIXED_ON_CLOUDHSM,
    PROVENANCE,
    UNSETTLED,
    compare_key,
    equal_row,
    row_sort_key,
    with_renamed,
)
from hsmctl.sync.rules.replicas.compared_key import ComparedKey as ComparedKey
from hsmctl.sync.rules.replicas.key_values import Holding
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.rules.cloudhsm import is_cloudhsm
from hsmctl.token.rules.key import Identity, Key
from hsmctl.token.rules.replica import Inventory, Reading, Replica, inventories_of


def split_equal(inventories: Sequence[Inventory]) -> tuple[list[Key], set[Identity]]:
    """Return the keys that every inventory has exactly once with equal values, and the identities of all others."""
    if not inventories:
        return [], set()
    unequal_identities: set[Identity] = set()
    first_keys = _by_identity(inventories[0], unequal_identities)
    for previous_inventory, inventory in pairwise(inventories):
        if inventory.keys == previous_inventory.keys:
            continue
        keys = _by_identity(inventory, unequal_identities)
        if keys != first_keys:
            unequal_identities.update(_unequal(first_keys, keys))
    return [key for identity, key in first_keys.items() if identity not in unequal_identities], unequal_identities


def holdings_of(identities: Set[Identity], readings: Sequence[Reading]) -> Mapping[Identity, list[Holding | None]]:
    """Return, for each identity, the keys that each replica has under it.

    A replica without such a key gets an empty tuple, or None if it was not read completely, so that it may have the
    key.
    """
    if not identities:
        return {}
    no_holdings: list[Holding | None] = [() if _is_complete(reading) else None for reading in readings]
    table = {identity: no_holdings.copy() for identity in identities}
    for index, reading in enumerate(readings):
        if isinstance(reading.outcome, Failed):
            continue
        for key in _token_keys(reading.outcome.value):
            if holdings := table.get(key.identity):
                holdings[index] = (*(holdings[index] or ()), key)
    return table


def _is_complete(reading: Reading) -> bool:
    """Return whether the replica and all its objects could be read."""
    return isinstance(reading.outcome, Ok) and not reading.outcome.value.unreadable


def _by_identity(inventory: Inventory, repeated: set[Identity]) -> Mapping[Identity, Key]:
    """Return the token keys by their identity; an identity that several of them have is added to `repeated`."""
    keys = {key.identity: key for key in inventory.keys if not key.session}
    if len(keys) < len(inventory.keys):
        repeated.update(_repeated_identities(inventory))
    return keys


def _token_keys(inventory: Inventory) -> Iterator[Key]:
    return filterfalse(attrgetter("session"), inventory.keys)


def _repeated_identities(inventory: Inventory) -> Iterator[Identity]:
    counts = Counter(map(attrgetter("identity"), _token_keys(inventory)))
    return (identity for identity, count in counts.items() if count > 1)


def _unequal(first: Mapping[Identity, Key], second: Mapping[Identity, Key]) -> set[Identity]:
    return {identity for identity, _ in first.items() ^ second.items()}


@dataclass(frozen=True, slots=True, kw_only=True)
class VisibleScope:
    """How many of the replicas' objects the check could see with the users that it logged in as."""

    users: tuple[str, ...]
    visible: int
    """The largest number of visible objects on one replica."""
    total: int | None
    """The largest number of token objects on one replica, whoever owns them; None if a replica does not report it."""
    full: bool
    """Whether all token objects were visible on every replica that was read."""
    uneven: bool = False
    """Whether replicas of the same cluster have different numbers of objects that these users cannot see."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """A comparison: the verdict, its scope and every row, worst first."""

    readings: tuple[Reading, ...]
    rows: tuple[ComparedKey, ...]
    verdict: SyncVerdict
    scope: VisibleScope
    proved: int
    """The number of keys that were verified cryptographically on every replica."""
    unproven: int
    """The number of all other keys."""
    sessions: int = 0
    """Number of session keys. They exist on one HSM only and are not compared."""
    reads: int = 0
    """How often replicas were read; each read takes at most one connection and one login."""
    uses: int = 0
    """How often `--deep` used a key, on all replicas together."""
    key_scopes: Mapping[str, KeyScope] = field(default_factory=dict)
    """Whose keys were compared and whose were not, for each cluster among the replicas."""
    user_failures: tuple[str, ...] = ()
    """Why crypto users could not list their keys."""
    log_shortcoming: str = ""
    """Why the audit logs cannot show whether a missing key is new. It completes "the audit logs …"."""
    observation: Observation | None = None
    """What to store about the cluster for later commands; None unless all replicas belong to one cluster."""

    @property
    def exit_code(self) -> ExitCode:
        """Return the verdict as an exit code; DENIED if every replica refused the login."""
        if (
            self.verdict is SyncVerdict.UNKNOWN
            and self.readings
            and all(reading.was_refused for reading in self.readings)
        ):
            return ExitCode.DENIED
        return self.verdict.exit_code

    @property
    def mark(self) -> Mark:
        """The verdict's symbol. Replicas that are not ready yet make a check partial, not unreadable."""
        mark = self.verdict.mark
        if mark is Mark.UNREADABLE and all(reading.replica.absent for reading in self.unreadable):
            return Mark.PARTIAL
        return mark

    def replica_mark(self, reading: Reading, worst: Cell) -> Mark:
        """Return the symbol of a replica whose worst key is `worst`; if all keys are fine, that of the whole check."""
        if isinstance(reading.outcome, Failed):
            return Mark.PENDING if reading.replica.absent else Mark.UNREADABLE
        if worst in (*ERRORS, *UNSETTLED, Cell.UNREADABLE):
            return worst.mark
        if self.verdict is SyncVerdict.IN_SYNC:
            return Mark.PROVED
        return Mark.REPORTED

    @property
    def differences(self) -> tuple[ComparedKey, ...]:
        """Return the keys with an error."""
        return tuple(row for row in self.rows if row.worst in ERRORS)

    @property
    def unsettled(self) -> tuple[ComparedKey, ...]:
        """The keys that changed during the check, or are new and still being copied, and have no known error."""
        return tuple(row for row in self.rows if row.worst in UNSETTLED)

    @property
    def uncompared(self) -> tuple[ComparedKey, ...]:
        """The keys of which only name, type and attributes were compared; none if only one replica was read."""
        if len(self.readings) - len(self.unreadable) < 2:
            return ()
        return tuple(row for row in self.rows if row.worst is Cell.UNPROVEN)

    @property
    def unreadable(self) -> tuple[Reading, ...]:
        """Return the replicas that could not be read."""
        return tuple(reading for reading in self.readings if isinstance(reading.outcome, Failed))

    @property
    def unread_keys(self) -> tuple[str, ...]:
        """Return why some keys of readable replicas were not read.

        Either a crypto user could not list its keys, or the library refused to read objects that it had found.
        """
        gaps = [
            f"on {reading.replica.name}, {reading.outcome.value.gap}"
            for reading in self.readings
            if isinstance(reading.outcome, Ok) and reading.outcome.value.unreadable
        ]
        return (*self.user_failures, *gaps)

    @property
    def reasons(self) -> Mapping[str, int]:
        """Return why equal keys are not proved, with the number of keys for each reason; empty if no key was used."""
        return dict(Counter(reason for row in self.rows for reason in row.reasons).most_common())

    @property
    def words(self) -> str:
        """Return the verdict in one line, with the numbers behind it and the keys that it leaves out.

        A cluster whose key scope is not `complete` may have keys of crypto users who did not log in, and gets a
        sentence that says so. The sentence names the cluster, unless all replicas belong to it.
        """
        sentences = [self._verdict_words]
        if self.verdict is SyncVerdict.NO_DIFFERENCE_SEEN and (count := len(self.uncompared)):
            sentences.append(
                f"The {'value' if count == 1 else 'values'} of {_key_count_text(count)} could not be compared"
            )
        for cluster_id, scope in self.key_scopes.items():
            if not scope.complete and self._cluster_scope is None:
                sentences.append(f"{cluster_id}: {scope.line}")
            elif not scope.complete:
                sentences.append(scope.uncovered_sentence())
        return ". ".join(sentence.removesuffix(".") for sentence in sentences)

    @property
    def _cluster_scope(self) -> KeyScope | None:
        """Whose keys were compared, if all replicas belong to one cluster; else None."""
        return self.key_scopes.get(only_cluster(reading.replica for reading in self.readings))

    @property
    def _verdict_words(self) -> str:
        """The verdict as a sentence with its numbers.

        A replica whose name begins with `hsm-` is a single HSM. If only one replica was read, nothing was compared, and
        the sentence says so.
        """
        verdict = self.verdict.capitalize()
        count = len(self.rows)
        scope = self._cluster_scope
        match self.verdict:
            case SyncVerdict.NO_DIFFERENCE_SEEN if scope and len(self.readings) > 1:
                return f"No differences found in {scope.compared_keys}, on {self._replica_count_text}"
            case SyncVerdict.NO_DIFFERENCE_SEEN if scope and not self.readings[0].replica.name.startswith("hsm-"):
                return f"Read {scope.keys} from {self.readings[0].replica.name}, which shows its HSMs as one token"
            case SyncVerdict.NO_DIFFERENCE_SEEN if len(self.readings) == 1:
                return f"Nothing to compare: only {self.readings[0].replica.name} was read ({_key_count_text(count)})"
            case SyncVerdict.NO_DIFFERENCE_SEEN:
                noun = "key" if self.scope.full else "visible key"
                return f"No differences found in {pluralize(count, noun)} on {self._replica_count_text}"
            case SyncVerdict.IN_SYNC:
                return f"In sync: verified {_key_count_text(count)} on {self._replica_count_text}"
            case SyncVerdict.ATTRIBUTES_DIFFER:
                return f"Attributes differ in {_key_count_text(len(self.differences))}"
            case SyncVerdict.NOT_IN_SYNC:
                count = len(self.differences)
                verb = "differs" if count == 1 else "differ"
                return f"{verdict}: {_key_count_text(count)} {verb}"
            case SyncVerdict.INCOMPLETE | SyncVerdict.UNKNOWN if why := "; ".join(self._reasons_incomplete()):
                return f"{verdict}: {why}"
        return verdict

    @property
    def _replica_count_text(self) -> str:
        """Count the replicas as `3 HSMs`, or as `2 tokens` unless all are HSMs of a cluster."""
        if all(reading.replica.name.startswith("hsm-") for reading in self.readings):
            return pluralize(len(self.readings), "HSM")
        return pluralize(len(self.readings), "token")

    def _reasons_incomplete(self) -> list[str]:
        """Return why the verdict is only incomplete or unknown."""
        not_ready_count = sum(bool(reading.replica.absent) for reading in self.unreadable)
        failed_count = len(self.unreadable) - not_ready_count
        by_cell = Counter(row.worst for row in self.unsettled)
        reasons = [*self.unread_keys]
        if failed_count:
            reasons.append(f"could not read {failed_count} of {self._replica_count_text}")
        if not_ready_count:
            reasons.append(f"{not_ready_count} of {self._replica_count_text} not ready")
        if by_cell[Cell.CHANGING]:
            reasons.append(f"{_key_count_text(by_cell[Cell.CHANGING])} changing")
        if by_cell[Cell.HEALING]:
            reasons.append(f"{_key_count_text(by_cell[Cell.HEALING])} still being copied")
        if self.scope.uneven and not self.unread_keys:
            reasons.append("the visible keys match, but the numbers of hidden objects differ")
        return reasons


def _key_count_text(count: int) -> str:
    return pluralize(count, "key")


def compare(readings: Sequence[Reading]) -> Report:
    """Compare the readings of several replicas. The time grows with keys × replicas.

    Keys that are equal on all readable replicas get their row directly, and only the others go through `compare_key`.
    `with_renamed` then marks pairs of rows that seem to be one key under two names.
    """
    ignored_attributes = _uncopied_attributes(readings)
    equal_keys, unequal_identities = split_equal(inventories_of(readings))
    readable = tuple(isinstance(reading.outcome, Ok) for reading in readings)
    rows = [equal_row(key, readable) for key in equal_keys]
    rows += [
        compare_key(identity, holdings, ignored_attributes)
        for identity, holdings in holdings_of(unequal_identities, readings).items()
    ]
    return build_report(readings, with_renamed(rows))


def build_report(readings: Sequence[Reading], rows: Sequence[ComparedKey]) -> Report:
    """Build the report, with its verdict and scope, from the compared keys in any order."""
    proved = sum(row.proved for row in rows)
    sessions = [_count_session_keys(inventory) for inventory in inventories_of(readings)]
    scope = _visible_scope(readings, sessions)
    all_proved = 0 < proved == len(rows) and scope.full
    return Report(
        readings=tuple(readings),
        rows=tuple(sorted(rows, key=row_sort_key)),
        verdict=_verdict(rows, readings, scope, all_proved=all_proved),
        scope=scope,
        proved=proved,
        unproven=len(rows) - proved,
        sessions=sum(sessions),
    )


def with_key_scopes(report: Report, key_scopes: Mapping[str, KeyScope], user_failures: Sequence[str]) -> Report:
    """Return the report with whose keys it covers in each cluster. A failed user makes a pass incomplete."""
    report = replace(report, key_scopes=key_scopes, user_failures=tuple(user_failures))
    if user_failures and report.verdict.exit_code is ExitCode.OK:
        return replace(report, verdict=SyncVerdict.INCOMPLETE)
    return report


def only_cluster(replicas: Iterable[Replica]) -> str:
    """Return the id of the cluster to which all replicas belong; empty if there is no such cluster."""
    cluster_ids = {replica.cluster_id for replica in replicas}
    return cluster_ids.pop() if len(cluster_ids) == 1 else ""


def _uncopied_attributes(readings: Sequence[Reading]) -> frozenset[str]:
    """Return the attributes not to compare, because a copy between these replicas cannot keep them.

    Within one cluster, copies keep everything. Between devices, an imported key differs in how it was created, and
    CloudHSM fixes some attributes that other tokens do not.
    """
    replicas = [reading.replica for reading in readings if isinstance(reading.outcome, Ok)]
    if len({replica.cluster_id or replica.name for replica in replicas}) <= 1:
        return frozenset()
    if len({bool(replica.cluster_id) or is_cloudhsm(replica) for replica in replicas}) > 1:
        return PROVENANCE | FIXED_ON_CLOUDHSM
    return PROVENANCE


def _visible_scope(readings: Sequence[Reading], sessions: Sequence[int]) -> VisibleScope:
    """Return how many objects the users could see, on all readable replicas together.

    A replica's hidden objects are its reported `total` less its listed token keys. If two HSMs of one cluster each list
    10 keys and report totals of 12 and 13, the scope is `uneven`: they differ in keys that nobody listed. An inventory
    has `keys_by_user` only if it merges the listings of several users.

    Args:
        sessions: The number of session keys of each readable replica, in the order of `readings`.
    """
    inventories = inventories_of(readings)
    visible_counts = [len(inventory.keys) - count for inventory, count in zip(inventories, sessions, strict=True)]
    totals = [inventory.total for inventory in inventories]
    hidden_counts = {
        total - visible for total, visible in zip(totals, visible_counts, strict=True) if total is not None
    }
    largest_total = None
    if None not in totals:
        largest_total = max((total for total in totals if total is not None), default=None)
    return VisibleScope(
        users=tuple(sorted({user for inventory in inventories for user in inventory.keys_by_user or [inventory.user]})),
        visible=max(visible_counts, default=0),
        total=largest_total,
        full=bool(inventories) and totals == visible_counts,
        uneven=len(hidden_counts) > 1 and len({reading.replica.cluster_id for reading in readings}) == 1,
    )


def _count_session_keys(inventory: Inventory) -> int:
    """Return the number of session keys."""
    return sum(1 for key in inventory.keys if key.session)


def _verdict(
    rows: Sequence[ComparedKey], readings: Sequence[Reading], scope: VisibleScope, *, all_proved: bool
) -> SyncVerdict:
    """Return the verdict. A known difference outweighs anything that could not be read.

    Args:
        all_proved: Whether there are keys, all were verified cryptographically, and no object was hidden. Only that, on
            two or more replicas, gives IN_SYNC.
    """
    worst_cells = {row.worst for row in rows}
    unreadable_count = sum(isinstance(reading.outcome, Failed) for reading in readings)
    if worst_cells & {Cell.MISSING, Cell.DIFFERENT}:
        return SyncVerdict.NOT_IN_SYNC
    if Cell.ATTRIBUTES in worst_cells:
        return SyncVerdict.ATTRIBUTES_DIFFER
    if unreadable_count == len(readings):
        return SyncVerdict.UNKNOWN
    if not all(map(_is_complete, readings)) or scope.uneven or worst_cells.intersection(UNSETTLED):
        return SyncVerdict.INCOMPLETE
    if all_proved and len(readings) > 1:
        return SyncVerdict.IN_SYNC
    return SyncVerdict.NO_DIFFERENCE_SEEN
