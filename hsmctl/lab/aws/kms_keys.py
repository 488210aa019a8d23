"""The life of keys in key stores and of keys with imported material (KMS developer guide: key-state)."""

from __future__ import annotations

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
from hsmctl.lab.aws.kms_stores import check_connection, in_cluster, redundant_cluster
from hsmctl.lab.aws.protocol import AwsError

SYMMETRIC = "SYMMETRIC_DEFAULT"
_DEFAULTS = {"Description": "", "KeySpec": SYMMETRIC, "KeyUsage": "ENCRYPT_DECRYPT", "MultiRegion": False}
_NOT_DELETED = ("Enabled", "Disabled", "Unavailable", "PendingImport")


def create_key(state: KmsState, asked: Members) -> Members:
    """Create a key in a key store, or one that waits for its material."""
    if "Policy" in asked and not asked.get("BypassPolicyLockoutSafetyCheck") and _locks_out(asked["Policy"]):
        message = "The new key policy will not allow you to update the key policy in the future."
        raise AwsError("MalformedPolicyDocumentException", message)
    key_id = str(uuid.uuid4())
    key = {name: asked.get(name, default) for name, default in _DEFAULTS.items()}
    key.update(KeyId=key_id, Arn=state.arn(f"key/{key_id}"), AWSAccountId=state.lab.account_id, KeyManager="CUSTOMER")
    key.update(Origin=asked["Origin"], CreationDate=state.lab.clock(), aliases=[], tags=asked.get("Tags", []))
    if asked["Origin"] == "AWS_CLOUDHSM":
        _generate(state, state.store(asked), key)
    state.keys.append(key)
    return _describe(state, key, asked)


def end_waiting_periods(state: KmsState) -> None:
    """Delete the keys and the imported material whose time has come."""
    now = float("inf") if state.lab.has_fault("kms-time-up") else state.lab.clock()
    for key in tuple(state.keys):
        if key.get("ValidTo") and key["ValidTo"] <= now:
            forget_material(key)
        if key.get("DeletionDate") and key["DeletionDate"] <= now:
            _delete(state, key)


def forget_material(key: Entry) -> None:
    """Delete imported material; its digest stays, because only the same material can be imported again."""
    key.update(material=None, ValidTo=None, ExpirationModel=None)


def key_state(state: KmsState, key: Entry) -> str:
    """The KeyState. It is Unavailable only if the key store was disconnected on purpose, not if it has failed."""
    if key.get("DeletionDate"):
        return "PendingDeletion"
    if key["Origin"] == "EXTERNAL" and not key.get("material"):
        return "PendingImport"
    if key["Origin"] == "AWS_CLOUDHSM" and state.store(key)["ConnectionState"] == "DISCONNECTED":
        return "Unavailable"
    return "Disabled" if key.get("disabled") else "Enabled"


def check_key_state(state: KmsState, key: Entry, *allowed: str) -> None:
    """Refuse a request unless the key has one of these states."""
    if (found := key_state(state, key)) not in allowed:
        code = "DisabledException" if (found, *allowed) == ("Disabled", "Enabled") else "KMSInvalidStateException"
        raise AwsError(code, f"{key['Arn']} is {found}.")


def _locks_out(policy: str) -> bool:
    """Whether a key policy allows PutKeyPolicy to nobody."""

    def listed(value: object) -> list[Any]:
        if isinstance(value, list):
            return value
        return [value]

    try:
        allowing = [each for each in listed(json.loads(policy)["Statement"]) if each["Effect"] == "Allow"]
        actions = [action.lower() for each in allowing for action in listed(each.get("Action", "*"))]
    except (ValueError, LookupError, TypeError, AttributeError):
        return True
    return not any(fnmatch("kms:putkeypolicy", action) for action in actions)


def _generate(state: KmsState, store: Entry, key: Entry) -> None:
    if (key["KeySpec"], key["KeyUsage"], key["MultiRegion"]) != (SYMMETRIC, "ENCRYPT_DECRYPT", False):
        raise AwsError("UnsupportedOperationException", "A key store has only symmetric encryption keys of one region.")
    check_connection(store, "CONNECTED")
    redundant_cluster(state, store["CloudHsmClusterId"])
    key.update(CustomKeyStoreId=store["CustomKeyStoreId"], backing_id=secrets.token_hex(32))
    key["reference"] = in_cluster(state, store, lambda session: session.generate(key["Arn"], key["backing_id"]))


def _delete(state: KmsState, key: Entry) -> None:
    """Delete a key. KMS only tries to delete its material from the cluster."""
    state.keys.remove(key)
    if key["Origin"] == "AWS_CLOUDHSM":
        with suppress(AwsError):
            in_cluster(state, state.store(key), lambda session: session.delete(key["reference"]))


def _describe(state: KmsState, key: Entry, _: Members) -> Members:
    found = key_state(state, key)
    cluster_id = state.store(key)["CloudHsmClusterId"] if key["Origin"] == "AWS_CLOUDHSM" else None
    more = {"KeyState": found, "Enabled": found == "Enabled", "CloudHsmClusterId": cluster_id}
    return {"KeyMetadata": api_members(key) | more}


def _switch(state: KmsState, key: Entry, _: Members, *, disabled: bool) -> Members:
    check_key_state(state, key, "Enabled", "Disabled", "Unavailable")
    key["disabled"] = disabled
    return {}


def _schedule_deletion(state: KmsState, key: Entry, asked: Members) -> Members:
    days = asked.get("PendingWindowInDays", 30)
    if not 7 <= days <= 30:
        raise AwsError("ValidationException", "PendingWindowInDays must be between 7 and 30.")
    check_key_state(state, key, *_NOT_DELETED)
    date = key["DeletionDate"] = state.lab.clock() + days * DAY
    return {"KeyId": key["Arn"], "DeletionDate": date, "KeyState": "PendingDeletion", "PendingWindowInDays": days}


def _cancel_deletion(state: KmsState, key: Entry, _: Members) -> Members:
    check_key_state(state, key, "PendingDeletion")
    key.update(DeletionDate=None, disabled=True)
    return {"KeyId": key["Arn"]}


def _create_alias(state: KmsState, key: Entry, asked: Members) -> Members:
    check_key_state(state, key, *_NOT_DELETED)
    if state.key(asked["AliasName"]):
        raise AwsError("AlreadyExistsException", f"An alias with the name {asked['AliasName']} already exists.")
    key["aliases"].append(asked["AliasName"])
    return {}


def _delete_alias(_: KmsState, key: Entry, asked: Members) -> Members:
    key["aliases"] = [alias for alias in key["aliases"] if alias != asked["AliasName"]]
    return {}


def _last_usage(_: KmsState, key: Entry, __: Members) -> Members:
    dates = dict.fromkeys(("TrackingStartDate", "KeyCreationDate"), key["CreationDate"])
    return {"KeyId": key["KeyId"], "KeyLastUsage": key.get("last_use", {}), **dates}


OPERATIONS: Mapping[str, KeyOperation] = {
    "DescribeKey": _describe,
    "EnableKey": partial(_switch, disabled=False),
    "DisableKey": partial(_switch, disabled=True),
    "ScheduleKeyDeletion": _schedule_deletion,
    "CancelKeyDeletion": _cancel_deletion,
    "CreateAlias": _create_alias,
    "DeleteAlias": _delete_alias,
    "ListResourceTags": lambda _, key, __: {"Tags": key["tags"], "Truncated": False},
    "GetKeyLastUsage": _last_usage,
}
