"""The life cycle of keys in the lab's emulated KMS: create, describe, enable, disable, alias and delete.

It covers keys in CloudHSM key stores and keys with imported material (KMS developer guide, key-state). `kms.py` calls a
function of `OPERATIONS` with the KMS state, the key's record and the request's members. In a record, capitalized names
are those of the KMS API, and lower-case ones are internal.
"""

import json
import secrets
import uuid
from collections.abc import Mapping
from contextlib import suppress
from fnmatch import fnmatch
from functools import partial
from typing import Any

from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.aws.kms_state import DAY, Entry, KeyOperation, KmsState, api_members
from hsmctl.lab.aws.kms_stores import check_connection, require_redundant_cluster, run_in_cluster
from hsmctl.lab.aws.protocol import AwsError

SYMMETRIC = "SYMMETRIC_DEFAULT"
_DEFAULTS = {"Description": "", "KeySpec": SYMMETRIC, "KeyUsage": "ENCRYPT_DECRYPT", "MultiRegion": False}
_STATES_BEFORE_DELETION = ("Enabled", "Disabled", "Unavailable", "PendingImport")


def create_key(state: KmsState, request: Members) -> Members:
    """Answer CreateKey for a key in a key store, or for one whose material will be imported.

    The new record has the internal members `aliases` and `tags`. Later it can get `disabled`, `last_use` and, with an
    import, `material` (hex) and its `digest`. A key in a key store has `backing_id` and `reference` instead: the CKA_ID
    and the key-reference of its AES key on the HSMs.
    """
    if (
        "Policy" in request
        and not request.get("BypassPolicyLockoutSafetyCheck")
        and _policy_locks_out(request["Policy"])
    ):
        message = "The new key policy will not allow you to update the key policy in the future."
        raise AwsError("MalformedPolicyDocumentException", message)
    key_id = str(uuid.uuid4())
    key = {name: request.get(name, default) for name, default in _DEFAULTS.items()}
    key.update(KeyId=key_id, Arn=state.arn(f"key/{key_id}"), AWSAccountId=state.lab.account_id, KeyManager="CUSTOMER")
    key.update(Origin=request["Origin"], CreationDate=state.lab.clock(), aliases=[], tags=request.get("Tags", []))
    if request["Origin"] == "AWS_CLOUDHSM":
        _generate_in_cluster(state, state.store(request), key)
    state.keys.append(key)
    return _describe_key(state, key, request)


def end_waiting_periods(state: KmsState) -> None:
    """Delete expired key material, and the keys whose scheduled deletion is due.

    The injected fault `kms-time-up` makes both due at once.
    """
    now = float("inf") if state.lab.has_fault("kms-time-up") else state.lab.clock()
    for key in tuple(state.keys):
        if key.get("ValidTo") and key["ValidTo"] <= now:
            forget_material(key)
        if key.get("DeletionDate") and key["DeletionDate"] <= now:
            _delete_key(state, key)


def forget_material(key: Entry) -> None:
    """Delete a key's imported material. Its digest stays, because only the same material may be reimported."""
    key.update(material=None, ValidTo=None, ExpirationModel=None)


def key_state(state: KmsState, key: Entry) -> str:
    """Return a key's `KeyState`. A key is Unavailable only if its key store was disconnected, not if it failed."""
    if key.get("DeletionDate"):
        return "PendingDeletion"
    if key["Origin"] == "EXTERNAL" and not key.get("material"):
        return "PendingImport"
    if key["Origin"] == "AWS_CLOUDHSM" and state.store(key)["ConnectionState"] == "DISCONNECTED":
        return "Unavailable"
    return "Disabled" if key.get("disabled") else "Enabled"


def check_key_state(state: KmsState, key: Entry, *allowed: str) -> None:
    """Refuse a request unless the key has one of these states.

    The error is DisabledException if the key is Disabled and the only allowed state is Enabled. In all other cases it
    is KMSInvalidStateException.
    """
    if (current_state := key_state(state, key)) not in allowed:
        code = (
            "DisabledException" if (current_state, *allowed) == ("Disabled", "Enabled") else "KMSInvalidStateException"
        )
        raise AwsError(code, f"{key['Arn']} is {current_state}.")


def _policy_locks_out(policy: str) -> bool:
    """Return whether a key policy is malformed or allows nobody to call PutKeyPolicy."""

    def as_list(value: object) -> list[Any]:
        if isinstance(value, list):
            return value
        return [value]

    try:
        allow_statements = [
            statement for statement in as_list(json.loads(policy)["Statement"]) if statement["Effect"] == "Allow"
        ]
        actions = [action.lower() for statement in allow_statements for action in as_list(statement.get("Action", "*"))]
    except ValueError, LookupError, TypeError, AttributeError:
        return True
    return not any(fnmatch("kms:putkeypolicy", action) for action in actions)


def _generate_in_cluster(state: KmsState, store: Entry, key: Entry) -> None:
    """Generate the key's material on the HSMs of the key store, and note its key-reference in the record."""
    if (key["KeySpec"], key["KeyUsage"], key["MultiRegion"]) != (SYMMETRIC, "ENCRYPT_DECRYPT", False):
        raise AwsError("UnsupportedOperationException", "A key store has only symmetric encryption keys of one region.")
    check_connection(store, "CONNECTED")
    require_redundant_cluster(state, store["CloudHsmClusterId"])
    key.update(CustomKeyStoreId=store["CustomKeyStoreId"], backing_id=secrets.token_hex(32))
    key["reference"] = run_in_cluster(state, store, lambda session: session.generate(key["Arn"], key["backing_id"]))


def _delete_key(state: KmsState, key: Entry) -> None:
    """Delete a key. As in AWS, deleting its material from the cluster is best effort."""
    state.keys.remove(key)
    if key["Origin"] == "AWS_CLOUDHSM":
        with suppress(AwsError):
            run_in_cluster(state, state.store(key), lambda session: session.delete(key["reference"]))


def _describe_key(state: KmsState, key: Entry, _: Members) -> Members:
    current_state = key_state(state, key)
    cluster_id = state.store(key)["CloudHsmClusterId"] if key["Origin"] == "AWS_CLOUDHSM" else None
    derived_members = {
        "KeyState": current_state,
        "Enabled": current_state == "Enabled",
        "CloudHsmClusterId": cluster_id,
    }
    return {"KeyMetadata": api_members(key) | derived_members}


def _set_disabled(state: KmsState, key: Entry, _: Members, *, disabled: bool) -> Members:
    check_key_state(state, key, "Enabled", "Disabled", "Unavailable")
    key["disabled"] = disabled
    return {}


def _schedule_deletion(state: KmsState, key: Entry, request: Members) -> Members:
    days = request.get("PendingWindowInDays", 30)
    if not 7 <= days <= 30:
        raise AwsError("ValidationException", "PendingWindowInDays must be between 7 and 30.")
    check_key_state(state, key, *_STATES_BEFORE_DELETION)
    date = key["DeletionDate"] = state.lab.clock() + days * DAY
    return {"KeyId": key["Arn"], "DeletionDate": date, "KeyState": "PendingDeletion", "PendingWindowInDays": days}


def _cancel_deletion(state: KmsState, key: Entry, _: Members) -> Members:
    check_key_state(state, key, "PendingDeletion")
    key.update(DeletionDate=None, disabled=True)
    return {"KeyId": key["Arn"]}


def _create_alias(state: KmsState, key: Entry, request: Members) -> Members:
    check_key_state(state, key, *_STATES_BEFORE_DELETION)
    if state.key(request["AliasName"]):
        raise AwsError("AlreadyExistsException", f"An alias with the name {request['AliasName']} already exists.")
    key["aliases"].append(request["AliasName"])
    return {}


def _delete_alias(_: KmsState, key: Entry, request: Members) -> Members:
    key["aliases"] = [alias for alias in key["aliases"] if alias != request["AliasName"]]
    return {}


def _get_last_usage(_: KmsState, key: Entry, __: Members) -> Members:
    dates = dict.fromkeys(("TrackingStartDate", "KeyCreationDate"), key["CreationDate"])
    return {"KeyId": key["KeyId"], "KeyLastUsage": key.get("last_use", {}), **dates}


OPERATIONS: Mapping[str, KeyOperation] = {
    "DescribeKey": _describe_key,
    "EnableKey": partial(_set_disabled, disabled=False),
    "DisableKey": partial(_set_disabled, disabled=True),
    "ScheduleKeyDeletion": _schedule_deletion,
    "CancelKeyDeletion": _cancel_deletion,
    "CreateAlias": _create_alias,
    "DeleteAlias": _delete_alias,
    "ListResourceTags": lambda _, key, __: {"Tags": key["tags"], "Truncated": False},
    "GetKeyLastUsage": _get_last_usage,
}
