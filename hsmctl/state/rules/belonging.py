"""Which records of a machine belong to a context. All contexts share a state folder, but not a bucket."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from hsmctl.change.rules.operation import Operation, operations

MOVED_TO = "moved_to"
"""The field of the record that closes an operation on its machine, because it continues in a shared state."""

_PLACES = ("cluster", "cluster_id", "on", "place", "realm", "replica", "seen_on", "token")
"""The fields in which records name a cluster, an HSM or a token."""


@dataclass(frozen=True, slots=True)
class ContextNames:
    """What a context consists of."""

    account: str
    names: frozenset[str]
    """The ids of its clusters and HSMs, and the names of its tokens."""

    def has_operation(self, operation: Operation) -> bool:
        """Whether an operation was planned for this account, or without an account for one of the tokens."""
        if operation.plan.account:
            return operation.plan.account == self.account
        return operation.target in self.names

    def has_scope(self, scope: str) -> bool:
        """Whether a sync check compared only clusters and tokens of the context."""
        return scope in self.names or self.names.issuperset(scope.split())

    def is_named_in(self, record: Mapping[str, Any]) -> bool:
        """Whether a record is about one of its clusters, HSMs or tokens."""
        values = (record.get(name) for name in _PLACES)
        return any(str(each) in self.names for value in values for each in (value if type(value) is list else [value]))


def joining_records(
    local: Sequence[Mapping[str, Any]],
    read_shared: Callable[[datetime], Iterable[Mapping[str, Any]]],
    context: ContextNames,
) -> list[Mapping[str, Any]]:
    """The context's records in a machine's own journal that the shared journal does not have.

    `read_shared` gives the shared records since a time.
    """
    own_records = list(_belonging(local, context))
    if not own_records:
        return []
    oldest = min(datetime.fromisoformat(record["at"]) for record in own_records)
    known = set(map(_identity, read_shared(oldest)))
    return [record for record in own_records if _identity(record) not in known]


def _belonging(records: Sequence[Mapping[str, Any]], context: ContextNames) -> Iterator[Mapping[str, Any]]:
    """A record that names only a key belongs where the record before it of the same process does."""
    moved = {str(record.get("operation")) for record in records if MOVED_TO in record}
    ours = {each.operation_id for each in operations(records) if context.has_operation(each)} - moved
    belongs: dict[str, bool] = {}
    for record in records:
        process = str(record.get("pid"))
        if "operation" in record:
            belongs[process] = str(record["operation"]) in ours
        elif "label" not in record or record.keys() & _PLACES:
            belongs[process] = context.is_named_in(record)
        if belongs.get(process):
            yield record


def _identity(record: Mapping[str, Any]) -> tuple[str, ...]:
    return tuple(str(record.get(name)) for name in ("at", "kind", "pid", "previous", "operation"))
