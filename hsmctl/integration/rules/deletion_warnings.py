"""Guards the keys, crypto users, clusters and backups that a service needs against other plans.

A plan that deletes or renames a service's key, turns off its use, unshares it from the service's user, or deletes that
user, is refused. Any other change gets a warning, as does disabling the key, whose purpose is to end its use.

The services are integrations, and are known from the journal, so that no client host has to be contacted. The
`integration` commands write the three kinds of journal record below with `journal_fields`, and `guard_services`
reads them.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from hsmctl.access.actions import AccessAction
from hsmctl.base.command import Blank, Command
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.change.rules.summary import JournalSummary
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.backup import BackupAction
from hsmctl.integration.rules.integration import Integration, Product
from hsmctl.integration.rules.oracle import DATA_LOSS, MASTER_KEY
from hsmctl.key.rules.change_steps import ChangeInputs, KeyAction, StepKeyName, TokenInputs, attributes_of_inputs
from hsmctl.key.rules.share_checks import ShareInputs
from hsmctl.token.rules.key import ObjectClass, text
from hsmctl.token.rules.key_record import key_of_inputs

APPLIED = "integration-applied"
"""The kind of the journal record that an integration was set up or changed."""
REMOVED = "integration-removed"
MASTER_KEY_SEEN = "master-key-seen"
"""The kind of the journal record that an inspection has found a new master key of an Oracle database."""
_KEY_ACTIONS = (KeyAction.DELETE_KEY, KeyAction.CHANGE_KEY)
_USES_OF_SERVICES = {ObjectClass.PRIVATE: ("sign",), ObjectClass.SECRET: ("encrypt", "decrypt")}
_RISKY_ACTIONS = (
    *_KEY_ACTIONS,
    KeyAction.UNSHARE_KEY,
    AccessAction.DELETE_USER,
    AccessAction.CHANGE_PASSWORD,
    ClusterAction.DELETE_CLUSTER,
    BackupAction.DELETE_BACKUP,
)
type _Record = Mapping[str, Any]


def journal_fields(integration: Integration) -> dict[str, object]:
    """Return the fields that the journal stores about an integration; keys are pairs of label and id in hex."""
    return {
        "integration": str(integration),
        "product": integration.product,
        "cluster_id": integration.cluster_id,
        "token": integration.token,
        "user": integration.crypto_user,
        "keys": [[key.identity.label.hex(), key.key_id] for key in integration.keys],
    }


def guard_services(plan: Plan, read_summary: Callable[[], JournalSummary]) -> Plan:
    """Return the plan with a failed check or a warning for each integration that it can break.

    Args:
        read_summary: Reads the journal's summary. It is called only if the plan has a risky step.
    """
    steps = [step for step in plan.steps if step.action in _RISKY_ACTIONS and not plan.is_redundant]
    integrations = _integrations_in_use(read_summary().records_of(APPLIED, REMOVED, MASTER_KEY_SEEN)) if steps else []
    warnings = list[str]()
    checks: dict[str, Precondition] = {}
    for step in steps:
        for says, record in _dependencies(plan, step, integrations):
            if _is_lasting_break(plan, step, record):
                checks[says] = _refusal(says, step, record)
            else:
                warnings.append(says)
    return replace(
        plan,
        preconditions=(*plan.preconditions, *checks.values()),
        warnings=(*plan.warnings, *(says for says in dict.fromkeys(warnings) if says not in checks)),
    )


def _is_lasting_break(plan: Plan, step: Step, record: _Record | None) -> bool:
    """Return whether a step takes away the very key or user of an integration, and not a copy or a public half.

    Args:
        record: None for a master key of Oracle, whichever database has made it.
    """
    if step.action in (AccessAction.DELETE_USER, KeyAction.UNSHARE_KEY):
        return True
    if not (step.action == KeyAction.DELETE_KEY or (step.action == KeyAction.CHANGE_KEY and _ends_use(step))):
        return False
    if key_of_inputs(step.inputs).identity.object_class not in (ObjectClass.PRIVATE, ObjectClass.SECRET):
        return False
    if record is None:
        return True
    return (plan.cluster_id or TokenInputs.at(step.inputs).name) == (record.get("cluster_id") or record.get("token"))


def _ends_use(step: Step) -> bool:
    """Return whether a change renames a key, or turns off a use that services need and is no `key disable`."""
    attributes = attributes_of_inputs(step.inputs)
    uses = _USES_OF_SERVICES.get(key_of_inputs(step.inputs).identity.object_class, ())
    turns_off_use = any(attributes.get(use) is False for use in uses)
    return not {"label", "id"}.isdisjoint(attributes) or (turns_off_use and not ChangeInputs.of(step.inputs).why)


def _refusal(says: str, step: Step, record: _Record | None) -> Precondition:
    """Return the failed check, with the commands that end the dependency."""
    fix = "keep it for as long as the database or any backup of it exists"
    if record and record.get("product") != Product.ORACLE:
        name, _, host = str(record.get("integration")).partition(" on ")
        option = {"--crypto-user": Blank("USER")}
        if step.action in _KEY_ACTIONS:
            option = {"--key": Blank("KEY")}
        change = Command("integration apply", name, cluster=None, options={"--host": host, **option})
        remove = Command("integration remove", name, cluster=None, options={"--host": host})
        fix = "first give it another: " + change + "; or " + remove
    return Precondition.breaking(
        what="no service loses its key or user",
        problem="a service would stop working",
        why=says,
        fix=fix,
        harmed=(says,),
    )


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


def _dependencies(plan: Plan, step: Step, integrations: Iterable[_Record]) -> Iterator[tuple[str, _Record | None]]:
    """Yield a sentence with the record of each integration that a step concerns; a master key of Oracle needs none."""
    label = bytes.fromhex(StepKeyName.of(step.inputs).label) if step.action in _KEY_ACTIONS else b""
    if label.startswith(MASTER_KEY):
        yield f"{text(label)} is a master key of Oracle TDE: {DATA_LOSS}", None
    for record in integrations:
        if dependency := _describe_dependency(plan, step, record):
            loses_data = record.get("product") == Product.ORACLE and step.action != AccessAction.CHANGE_PASSWORD
            says = f"the integration {record.get('integration')} " + dependency
            yield f"{says}: {DATA_LOSS}" if loses_data else says, record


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
        name, _, host = str(record.get("integration")).partition(" on ")
        update = Command("integration apply", name, cluster=None, options={"--host": host})
        return f"logs in as {user}, and can lock this user until it has the new password; run at once: " + update
    return f"uses the keys of {user}"
