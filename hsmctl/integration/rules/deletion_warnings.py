"""Adds warnings to plans that delete or change a key, crypto user, cluster or backup that a service needs.

The services are integrations, and are known from the journal, so that no client host has to be contacted. The
`integration` commands write the three kinds of journal record below with `journal_fields`, and `add_service_warnings`
reads them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from hsmctl.access.actions import AccessAction
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.change.rules.summary import JournalSummary
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.backup import BackupAction
from hsmctl.integration.rules.integration import Integration, Product
from hsmctl.integration.rules.oracle import DATA_LOSS, MASTER_KEY
from hsmctl.key.rules.change_steps import KeyAction, StepKeyName
from hsmctl.key.rules.share_checks import ShareInputs
from hsmctl.token.rules.key import text

APPLIED = "integration-applied"
"""The kind of the journal record that an integration was set up or changed."""
REMOVED = "integration-removed"
MASTER_KEY_SEEN = "master-key-seen"
"""The kind of the journal record that an inspection has found a new master key of an Oracle database."""
_KEY_ACTIONS = (KeyAction.DELETE_KEY, KeyAction.CHANGE_KEY)
_RISKY_ACTIONS = (
    *_KEY_ACTIONS,
    KeyAction.UNSHARE_KEY,
    AccessAction.DELETE_USER,
    AccessAction.CHANGE_PASSWORD,
    ClusterAction.DELETE_CLUSTER,
    BackupAction.DELETE_BACKUP,
)
_Record = Mapping[str, Any]


def journal_fields(integration: Integration) -> dict[str, object]:
    """Return the fields that the journal stores about an integration; keys are pairs of label and id in hex."""
    return {
        "integration": str(integration),
        "product": integration.product,
        "cluster_id": integration.cluster_id,
        "user": integration.crypto_user,
        "keys": [[key.identity.label.hex(), key.key_id] for key in integration.keys],
    }


def add_service_warnings(plan: Plan, read_summary: Callable[[], JournalSummary]) -> Plan:
    """Return the plan with a warning for each integration that it can break.

    Args:
        read_summary: Reads the journal's summary. It is called only if the plan has a risky step.
    """
    steps = [step for step in plan.steps if step.action in _RISKY_ACTIONS]
    integrations = _integrations_in_use(read_summary().records_of(APPLIED, REMOVED, MASTER_KEY_SEEN)) if steps else []
    warnings = (warning for step in steps for warning in _step_warnings(plan, step, integrations))
    return replace(plan, warnings=(*plan.warnings, *dict.fromkeys(warnings)))


def _integrations_in_use(records: Iterable[_Record]) -> list[_Record]:
    """Return the latest journal record of each integration that has not been removed.

    An Oracle database counts even after its removal, because its backups still need the keys.
    """
    latest_records = {(str(record.get("integration")), str(record.get("cluster_id"))): record for record in records}
    return [
        record
        for record in latest_records.values()
        if record["kind"] != REMOVED or record.get("product") == Product.ORACLE
    ]


def _step_warnings(plan: Plan, step: Step, integrations: Iterable[_Record]) -> Iterator[str]:
    """Yield the warnings about one step. A master key of Oracle gets one even if no known integration uses it."""
    label = bytes.fromhex(StepKeyName.of(step.inputs).label) if step.action in _KEY_ACTIONS else b""
    if label.startswith(MASTER_KEY):
        yield f"{text(label)} is a master key of Oracle TDE: {DATA_LOSS}"
    for record in integrations:
        if dependency := _describe_dependency(plan, step, record):
            loses_data = record.get("product") == Product.ORACLE and step.action != AccessAction.CHANGE_PASSWORD
            yield f"the integration {record.get('integration')} {dependency}{f': {DATA_LOSS}' if loses_data else ''}"


def _describe_dependency(plan: Plan, step: Step, record: _Record) -> str:
    """Return a phrase on how the integration depends on what the step changes; empty if it does not.

    Args:
        record: A journal record with the fields of `journal_fields`.
    """
    if step.action in _KEY_ACTIONS:
        key = StepKeyName.of(step.inputs)
        uses_key = [key.label, key.id] in record.get("keys", ())
        if uses_key:
            return f"uses the key {text(bytes.fromhex(key.label))}"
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
    if step.action == KeyAction.UNSHARE_KEY:
        user = ShareInputs.of(step.inputs).with_user
        labels = [text(bytes.fromhex(label)) for label, _ in record.get("keys", ())]
        if user.lower() == str(record.get("user")).lower() and step.key_label in labels:
            return f"uses the key {step.key_label} as {user}"
        return ""
    user = StepUser.of(step.inputs).name
    if user.lower() != str(record.get("user")).lower():
        return ""
    if step.action == AccessAction.CHANGE_PASSWORD:
        return f"logs in as {user}, and can lock this user until it has the new password"
    return f"uses the keys of {user}"
