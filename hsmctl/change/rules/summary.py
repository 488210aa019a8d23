"""Computes the summary of a journal: the small part that commands still need, however long the journal grows.

The journal records every operation, and reading years of it would slow every command.

The summary has all open operations. Of the closed ones it has only the newest for each *topic*: a question that some
command asks, such as "when was this user's password last set?". After three password changes, only the third is kept.
So a rule gives the same answer for the summary as for the whole journal.

The package `state` feeds the records to a `Summarizer` and caches its state. To ask a new question, add it to
`_topics`, `_add_standalone_record` or `LASTING_KINDS` (the kinds of records that are all kept forever), and raise
`FORMAT`, which renews stored summaries.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from typing import Any, NamedTuple

from hsmctl.change.rules.operation import Operation, OperationState, StepState, apply_record
from hsmctl.change.rules.packed_records import LASTING_KINDS, PackedRecords
from hsmctl.change.rules.plan import Step
from hsmctl.change.rules.shared_actions import SharedAction
from hsmctl.change.rules.shared_inputs import ClusterAddresses, StepHsm, StepUser

FORMAT = 1
type Record = Mapping[str, Any]

PASSWORD_ACTIONS = (SharedAction.CREATE_USER, SharedAction.CHANGE_PASSWORD, SharedAction.REMOVE_MFA)
"""The steps that set a password."""
_DRILL_NOUN = "recovery"
"""The noun of the plans of restore tests, which the code calls drills."""
_DRILL_FIELDS = ("cluster_id", "backup_id", "backup_at", "at", "verdict", "says")
_MOST_ORDERS = 32
"""The HSM creations kept for a cluster: more than it can have HSMs, to cover a repair that replaces all."""
_MOST_MTLS_CHANGES = 100
_MOST_RECENT = 10
_MOST_RECENT_STEPS = 50
"""A longer operation, such as the deletion of many keys, is not kept merely because it is recent."""
_DAY_SLACK = timedelta(days=1)
"""How much earlier the reading of a period begins. A record's day is that of its own time zone, and a result can follow
its announcement after midnight."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JournalSummary:
    """The part of a journal that commands still need."""

    operations: tuple[Operation, ...]
    """The open operations and the closed ones that still matter, oldest first."""
    records: tuple[Record, ...]
    """The latest record of each cluster's hold and of each key store's error, those of test keys
    that may still exist, and the results of all restore tests."""
    addresses: tuple[tuple[str, str], ...]
    """Each cluster's id with every address that its HSMs had, the last used last."""
    days: tuple[str, ...]
    """The days on which the journal has records, in order."""
    record_count: int
    """How many records the whole journal has."""
    lasting: PackedRecords
    """The records that never go out of date, such as the generation of a key; `records_of` reads them."""

    def records_of(self, *kinds: str) -> Iterator[Record]:
        """Return all records of these kinds, oldest first; each must be one of `LASTING_KINDS`."""
        if not LASTING_KINDS.issuperset(kinds):
            raise ValueError(f"a summary does not keep all of {kinds}")
        return self.lasting.select_kinds(kinds)


class _Topic(NamedTuple):
    """A question that the newest closed operations of some kind answer. `target` is empty for a global one."""

    target: str
    name: str
    most: int = 1
    """How many operations are kept for it."""


class Summarizer:
    """Builds a summary from records that are added in order.

    A *position* says where a record is in its journal: a byte offset in the local file, or the number of an entry in a
    team's bucket. One is kept for each day, so that the records of a period can be read without the older ones.
    """

    def __init__(self) -> None:
        self._record_count = 0
        self._operations: dict[str, Operation] = {}
        self._records_by_operation: dict[str, list[Record]] = {}
        self._start_positions: dict[str, int] = {}
        self._kept_ids: dict[str, dict[str, list[str]]] = {}
        """The closed operations that are kept, by the target and the name of a topic."""
        self._single_records: dict[str, Record] = {}
        self._addresses: dict[tuple[str, str], None] = {}
        self._positions_by_day: dict[str, int] = {}
        self._lasting = PackedRecords()

    def add(self, position: int, record: Record) -> None:
        """Add the next record. Of a garbled record, as much is used as can be read.

        Every record has a `kind` and its time in `at`, and that of an operation has the id in `operation`. The position
        kept for a day is that of its first record, or the start of an operation that continued into that day, if that
        is earlier.
        """
        self._record_count += 1
        operation_id = record.get("operation")
        day = str(datetime.fromisoformat(record["at"]).date())
        first_needed = self._start_positions.get(str(operation_id), position)
        self._positions_by_day[day] = min(first_needed, self._positions_by_day.get(day, position))
        with suppress(AttributeError, KeyError, TypeError):
            if isinstance(operation_id, str):
                self._add_to_operation(operation_id, position, record)
            else:
                self._add_standalone_record(record)

    def summary(self) -> JournalSummary:
        """Return the summary of the records so far."""
        return JournalSummary(
            operations=tuple(self._operations.values()),
            records=tuple(self._single_records.values()),
            addresses=tuple(self._addresses),
            days=tuple(sorted(self._positions_by_day)),
            record_count=self._record_count,
            lasting=self._lasting,
        )

    def summary_with(self, records: Collection[Record]) -> JournalSummary:
        """Return the summary as if these records, which are not in the journal yet, had been added too."""
        if not records:
            return self.summary()
        extended = Summarizer.restore(self.stored())
        for record in records:
            extended.add(0, record)
        return extended.summary()

    def operation_records(self) -> list[Record]:
        """Return the records of the summary's operations."""
        return [record for records in self._records_by_operation.values() for record in records]

    def first_position(self, since: datetime) -> int | None:
        """Return the position from which to read the records since a time, or None if there are none.

        It includes the earlier records of operations that continued into that period.
        """
        first_day = str(max(since.date(), date.min + _DAY_SLACK) - _DAY_SLACK)
        return min((position for day, position in self._positions_by_day.items() if day >= first_day), default=None)

    def stored(self) -> dict[str, Any]:
        """Return the state as values for JSON."""
        return {
            "record_count": self._record_count,
            "operations": self._records_by_operation,
            "starts": self._start_positions,
            "topics": self._kept_ids,
            "records": self._single_records,
            "addresses": list(self._addresses),
            "days": self._positions_by_day,
            "blocks": self._lasting.blocks,
            "lasting": self._lasting.newest,
        }

    @classmethod
    def restore(cls, stored: Mapping[str, Any]) -> Summarizer:
        """Return a summarizer that continues where the one that gave `stored` was."""
        summarizer = cls()
        summarizer._record_count = stored["record_count"]
        for operation_id, records in stored["operations"].items():
            summarizer._records_by_operation[operation_id] = list(records)
            for record in records:
                apply_record(summarizer._operations, record)
        summarizer._start_positions = dict(stored["starts"])
        summarizer._kept_ids = {target: dict(topics) for target, topics in stored["topics"].items()}
        summarizer._single_records = dict(stored["records"])
        summarizer._addresses = dict.fromkeys((cluster_id, address) for cluster_id, address in stored["addresses"])
        summarizer._positions_by_day = dict(stored["days"])
        summarizer._lasting = PackedRecords(tuple(stored["blocks"]), tuple(stored["lasting"]))
        return summarizer

    def _add_to_operation(self, operation_id: str, position: int, record: Record) -> None:
        """Apply a record to its operation, and keep the record for as long as the operation is kept."""
        operation_before = self._operations.get(operation_id)
        apply_record(self._operations, record)
        operation = self._operations.get(operation_id)
        if operation is None:
            return
        self._records_by_operation.setdefault(operation_id, []).append(record)
        if operation_before is None:
            self._start_positions[operation_id] = position
            self._add_addresses(operation)
        elif operation_before.state is OperationState.OPEN and operation.state is not OperationState.OPEN:
            self._retain_by_topic(operation)

    def _add_addresses(self, operation: Operation) -> None:
        """Note the addresses in a plan. Earlier versions stored only the IPv4 address of a deleted HSM."""
        if not operation.plan.cluster_id:
            return
        for step in operation.plan.steps:
            addresses = list(ClusterAddresses.of(step.inputs).cluster_addresses or ())
            if step.action == SharedAction.DELETE_HSM:
                addresses += StepHsm.of(step.inputs).address.split()
            for address in addresses:
                self._addresses.pop((operation.plan.cluster_id, address), None)
                self._addresses[operation.plan.cluster_id, address] = None

    def _retain_by_topic(self, operation: Operation) -> None:
        """Keep an operation that has just closed for its topics, and drop those that no topic needs any more.

        Each topic keeps its newest `most` operations. An operation that is pushed out of one topic, or whose topic has
        ended, is dropped only if no other topic still lists it.
        """
        # Collect the candidates for dropping, this operation included; those that a topic lists are taken out below.
        unneeded_ids = {operation.operation_id}
        for topic in _topics(operation):
            ids_by_name = self._kept_ids.setdefault(topic.target, {})
            ids = list(dict.fromkeys([*ids_by_name.get(topic.name, ()), operation.operation_id]))
            unneeded_ids.update(ids[: -topic.most])
            ids_by_name[topic.name] = ids[-topic.most :]
        unneeded_ids.update(self._end_topics(operation))
        for ids_by_name in self._kept_ids.values():
            unneeded_ids.difference_update(*ids_by_name.values())
        for operation_id in unneeded_ids:
            if self._operations[operation_id].state is not OperationState.OPEN:  # its id can have been used again
                del self._operations[operation_id]
                del self._records_by_operation[operation_id]
                del self._start_positions[operation_id]

    def _end_topics(self, operation: Operation) -> Iterator[str]:
        """Forget the topics of a user or cluster that the operation has deleted, and yield their operations' ids.

        A restore test deletes only its temporary cluster, so it ends no topic of the cluster that it tests.
        """
        ids_by_name = self._kept_ids.get(operation.target, {})
        for step in (record.step for record in operation.steps if record.state is StepState.DONE):
            if step.action == SharedAction.DELETE_USER:
                yield from ids_by_name.pop(_password_topic(step), ())
            elif step.action == SharedAction.DELETE_CLUSTER and operation.plan.noun != _DRILL_NOUN:
                for ids in self._kept_ids.pop(operation.target, {}).values():
                    yield from ids

    def _add_standalone_record(self, record: Record) -> None:
        """Add a record that belongs to no operation. A *canary* is a test key, kept until it is known to be deleted."""
        if record["kind"] in LASTING_KINDS:
            self._lasting = self._lasting.with_record(record)
        match record["kind"]:
            case "hold-set":
                self._single_records[f"hold {record.get('cluster')}"] = record
            case "key-store-error":
                self._single_records[f"key store {record.get('store')}"] = record
            case "canary-intended":
                self._single_records[f"canary {record.get('label')} {record.get('id')}"] = record
            case "canary-gone":
                self._single_records.pop(f"canary {record.get('label')} {record.get('id')}", None)
            case "backup-drill":
                result = {name: record["result"][name] for name in _DRILL_FIELDS}
                self._single_records[f"drill {self._record_count}"] = {"kind": record["kind"], "result": result}


def summarize(records: Iterable[Record]) -> JournalSummary:
    """Return the summary of all records of a journal."""
    summarizer = Summarizer()
    for position, record in enumerate(records):
        summarizer.add(position, record)
    return summarizer.summary()


def _topics(operation: Operation) -> Iterator[_Topic]:
    """Yield the questions that a closed operation answers.

    "Orders" are requests for a new HSM, and "refused orders" those that certainly changed nothing. "Parking" is the
    deletion of a cluster's last HSM, which the step's input `last` marks. A password step with the input `current` is a
    repair that sets no new password. The result `csr_file` means that `cluster up` stopped for an offline CA.
    """
    target = operation.target
    if len(operation.steps) <= _MOST_RECENT_STEPS:
        yield _Topic("", "recent", _MOST_RECENT)
    if operation.plan.noun == _DRILL_NOUN:
        yield _Topic(target, "restore tests", _MOST_RECENT)
        if operation.state is OperationState.ABANDONED:
            yield _Topic("", "abandoned restore tests", _MOST_ORDERS)
        return
    if operation.state is OperationState.FINISHED and operation.plan.noun == "cluster up":
        yield _Topic(target, "cluster up")
    if operation.state is OperationState.FINISHED and "csr_file" in operation.found:
        yield _Topic(target, "pause for an offline CA")
    if operation.plan.noun == "mtls" and operation.changed:  # also of a deleted cluster, whose backups have its anchors
        yield _Topic("", f"mutual TLS of {target}", _MOST_MTLS_CHANGES)
    for record in operation.steps:
        step = record.step
        if step.action == SharedAction.CREATE_HSM and record.changed:
            yield _Topic(target, "orders", _MOST_ORDERS)
        elif step.action == SharedAction.CREATE_HSM:
            yield _Topic(target, "refused orders", _MOST_RECENT)
        elif step.action == SharedAction.DELETE_HSM and record.changed and StepHsm.of(step.inputs).last:
            yield _Topic(target, "parking")
        elif step.action in PASSWORD_ACTIONS and record.changed and not StepUser.of(step.inputs).current:
            yield _Topic(target, _password_topic(step))


def _password_topic(step: Step) -> str:
    return f"password of {StepUser.of(step.inputs).name}"
