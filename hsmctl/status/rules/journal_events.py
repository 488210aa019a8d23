"""The records of the journal as events of a timeline."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from typing import Any

from hsmctl.change.rules.operation import operations
from hsmctl.change.rules.plan import Effect
from hsmctl.status.rules.timeline import EventSource, Importance, TimelineEvent


def of_journal(records: Iterable[Mapping[str, Any]], cluster_id: str) -> Iterator[TimelineEvent]:
    """What hsmctl did to a cluster from this machine: operations, ceremonies and holds."""
    kept = [dict(record) for record in records]
    ours = {each.operation_id: each for each in operations(kept) if each.target == cluster_id}
    for record in kept:
        operation = ours.get(str(record.get("operation", "")))
        says = ""
        if operation is not None:
            steps = {each.number: each.step for each in operation.steps}
            step = steps.get(number) if isinstance(number := record.get("number"), int) else None
            says = _record_text(record, operation.plan.title, "" if step is None else step.says)
            if step is not None and step.effect is Effect.WAIT and record["kind"] == "step-done":
                continue
        elif record.get("cluster") == cluster_id:
            says = str(record.get("what") or record.get("reason") or record["kind"])
        if says:
            yield _of_record(record, says, cluster_id, operation.caller if operation else "")


def _record_text(record: Mapping[str, Any], title: str, step: str) -> str:
    """Text for a record of an operation; empty if it adds nothing to the record before it."""
    match record["kind"]:
        case "operation-started":
            return f"started: {title}"
        case "operation-resumed":
            return f"resumed: {title}"
        case "operation-finished":
            return f"finished: {title}"
        case "operation-refused":
            return f"refused, nothing was changed: {title}"
        case "operation-abandoned":
            return f"abandoned: {title}"
        case "step-done":
            return f"done: {step}"
        case "step-failed" | "step-hindered":
            return f"failed: {step}"
    return ""


def _of_record(record: Mapping[str, Any], says: str, cluster_id: str, caller: str) -> TimelineEvent:
    person = str(record.get("sudo_user") or record.get("os_user") or "")
    failed = str(record.get("error") or "")
    arn = str(record.get("caller") or caller)
    return TimelineEvent(
        at=datetime.fromisoformat(str(record["at"])),
        source=EventSource.JOURNAL,
        what=str(record["kind"]),
        says=says,
        who=f"{person} as {arn}" if person and arn else person or arn,
        on=(cluster_id,),
        weight=Importance.ALARM if failed else Importance.CHANGE,
        failed=failed,
        address=str(record.get("source") or ""),
        reference=str(record.get("operation") or ""),
    )
