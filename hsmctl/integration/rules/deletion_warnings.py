"""Warns in every plan that deletes or changes what a service needs: its key, its crypto user or its cluster."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from hsmctl.access.actions import AccessAction
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.change.rules.summary import Summary
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.backup import BackupAction
from hsmctl.integration.rules.integration import Integration, Product
from hsmctl.integration.rules.oracle import DATA_LOSS, MASTER_KEY
from hsmctl.key.rules.change_steps import KeyAction
from hsmctl.token.rules.key import text

APPLIED = "integration-applied"
REMOVED = "integration-removed"
MASTER_KEY_SEEN = "master-key-seen"
_ON_KEYS = (KeyAction.DELETE_KEY, KeyAction.CHANGE_KEY)
_RISKY = (
    *_ON_KEYS,
    AccessAction.DELETE_USER,
    AccessAction.CHANGE_PASSWORD,
    ClusterAction.DELETE_CLUSTER,
    BackupAction.DELETE_BACKUP,
)
_Record = Mapping[str, Any]


def journal_fields(integration: Integration) -> dict[str, object]:
    """What the journal keeps of an integration, so that no host is asked before a deletion."""
    return {
        "integration": str(integration),
        "product": integration.product,
        "cluster_id": integration.cluster_id,
        "user": integration.crypto_user,
        "keys": [[key.identity.label.hex(), key.key_id] for key in integration.keys],
    }


def with_service_warnings(plan: Plan, read_summary: Callable[[], Summary]) -> Plan:
    """The plan with a warning for each service that it can stop."""
    steps = [step for step in plan.steps if step.action in _RISKY]
    used = _in_use(read_summary().records_of(APPLIED, REMOVED, MASTER_KEY_SEEN)) if steps else []
    found = (warning for step in steps for warning in _warnings(plan, step, used))
    return replace(plan, warnings=(*plan.warnings, *dict.fromkeys(found)))


def _in_use(records: Iterable[_Record]) -> list[_Record]:
    """The integrations that the journal knows. A database counts after its removal too: its backups need the keys."""
    last = {(str(each.get("integration")), str(each.get("cluster_id"))): each for each in records}
    return [each for each in last.values() if each["kind"] != REMOVED or each.get("product") == Product.ORACLE]


def _warnings(plan: Plan, step: Step, used: Iterable[_Record]) -> Iterator[str]:
    if step.action in _ON_KEYS and (label := bytes.fromhex(step.inputs.get("label", ""))).startswith(MASTER_KEY):
        yield f"{text(label)} is a master key of Oracle TDE: {DATA_LOSS}"
    for record in used:
        if needed := _needed(plan, step, record):
            loses = record.get("product") == Product.ORACLE and step.action != AccessAction.CHANGE_PASSWORD
            yield f"the integration {record.get('integration')} {needed}{f': {DATA_LOSS}' if loses else ''}"


def _needed(plan: Plan, step: Step, record: _Record) -> str:
    """What an integration needs of the step's object; empty if nothing."""
    inputs = step.inputs
    if step.action in _ON_KEYS:
        used = [inputs.get("label"), inputs.get("id")] in record.get("keys", ())
        if used:
            return f"uses the key {text(bytes.fromhex(inputs['label']))}"
        return ""
    if step.action == BackupAction.DELETE_BACKUP:
        is_database = record.get("product") == Product.ORACLE and record.get("cluster_id")
        if is_database:
            return f"has its master keys in the backups of {record['cluster_id']}"
        return ""
    if plan.cluster_id != record.get("cluster_id"):
        return ""
    if step.action == ClusterAction.DELETE_CLUSTER:
        return "has its keys in this cluster"
    if inputs.get("name", "").lower() != str(record.get("user")).lower():
        return ""
    if step.action == AccessAction.CHANGE_PASSWORD:
        return f"logs in as {inputs['name']}, and can lock this user until it has the new password"
    return f"uses the keys of {inputs['name']}"
