"""Selects the local journal records that are uploaded when a context starts to use a team's bucket.

All contexts of a machine write to one local journal, but each can have its own S3 bucket. When `prod` *joins* its
bucket, `SharedState` must upload the records of production clusters, and none of those of `test`. A record does not
name its context, so this is decided by the AWS account, clusters, HSMs and tokens that it mentions.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from hsmctl.change.rules.operation import Operation, operations

MOVED_TO = "moved_to"
"""The field that marks an operation as closed in the local journal because it continues in a bucket."""

_PLACE_FIELDS = ("cluster", "cluster_id", "on", "place", "realm", "replica", "seen_on", "token")
"""The fields in which records name a cluster, an HSM or a token."""


@dataclass(frozen=True, slots=True)
class ContextNames:
    """The AWS account and the names by which a context's records are recognized."""

    account: str
    names: frozenset[str]
    """The ids of its clusters and HSMs, and the names of its tokens."""

    def has_operation(self, operation: Operation) -> bool:
        """Return whether an operation was planned for this account or, if it has no account, for one of `names`."""
        if operation.plan.account:
            return operation.plan.account == self.account
        return operation.target in self.names

    def has_scope(self, scope: str) -> bool:
        """Return whether a sync check compared only clusters and tokens of the context.

        Args:
            scope: The names of what the check compared, separated by blanks.
        """
        return scope in self.names or self.names.issuperset(scope.split())

    def is_named_in(self, record: Mapping[str, Any]) -> bool:
        """Return whether a record names one of the context's clusters, HSMs or tokens."""
        values = (record.get(name) for name in _PLACE_FIELDS)
        return any(
            str(place) in self.names for value in values for place in (value if type(value) is list else [value])
        )


def records_to_upload(
    local: Sequence[Mapping[str, Any]],
    read_shared: Callable[[datetime], Iterable[Mapping[str, Any]]],
    context: ContextNames,
) -> list[Mapping[str, Any]]:
    """Return the context's records in the local journal that the shared journal does not have yet.

    Args:
        read_shared: Returns the records of the shared journal since a time.
    """
    own_records = list(_records_of_context(local, context))
    if not own_records:
        return []
    oldest = min(datetime.fromisoformat(record["at"]) for record in own_records)
    shared_identities = set(map(_record_identity, read_shared(oldest)))
    return [record for record in own_records if _record_identity(record) not in shared_identities]


def _records_of_context(records: Sequence[Mapping[str, Any]], context: ContextNames) -> Iterator[Mapping[str, Any]]:
    """Yield the records that belong to the context, except those of operations that have already moved.

    A record with the field `operation` belongs to the context if that operation does. Any other record belongs to it if
    it names one of its clusters, HSMs or tokens. A record that names only a key's `label` says nothing about its
    cluster. It is treated like the previous record of the same process (`pid`).
    """
    moved_ids = {str(record.get("operation")) for record in records if MOVED_TO in record}
    context_operation_ids = {
        operation.operation_id for operation in operations(records) if context.has_operation(operation)
    } - moved_ids
    belongs_by_process: dict[str, bool] = {}
    for record in records:
        process = str(record.get("pid"))
        if "operation" in record:
            belongs_by_process[process] = str(record["operation"]) in context_operation_ids
        elif "label" not in record or record.keys() & _PLACE_FIELDS:
            belongs_by_process[process] = context.is_named_in(record)
        if belongs_by_process.get(process):
            yield record


def _record_identity(record: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the fields by which a record is recognized in both journals."""
    return tuple(str(record.get(name)) for name in ("at", "kind", "pid", "previous", "operation"))
