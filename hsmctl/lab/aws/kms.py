"""The emulated KMS: key stores, their keys and keys with imported material, in the lab's region.

moto answers for all other keys and regions.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from hsmctl.lab.aws import kms_keys, kms_stores
from hsmctl.lab.aws.json_model import JsonModel, Members
from hsmctl.lab.aws.kms_state import Entry, KmsState, KmsSurroundings
from hsmctl.lab.aws.protocol import Answer, AwsError, AwsService, Call, not_implemented

_OWN_ORIGINS = ("AWS_CLOUDHSM", "EXTERNAL")
_PAGE = 100
_UNSEEN_SECONDS = 1.0
"""How long a new key is not found, unless the lab's delay is shorter: KMS is eventually consistent."""


class EmulatedKms:
    """The service; its signing name is `kms`. `beside` tells whether `rest` (moto) can have keys."""

    def __init__(self, folder: Path, lab: KmsSurroundings, rest: AwsService, beside: Callable[[], bool]) -> None:
        self._state = KmsState(folder, lab)
        self._rest = rest
        self._beside = beside
        self._model = JsonModel("kms", "2014-11-01", "ValidationException")
        self._one_at_a_time = threading.Lock()

    def answer(self, call: Call) -> Answer:
        """Answer a request.

        Raises:
            AwsError: the request is refused.
        """
        operation = self._model.operation(call)
        asked = self._model.request(operation, call.body)
        result = self._here(call, asked) if call.region == self._state.lab.region else _elsewhere(operation)
        if result is None:
            return self._rest.answer(call)
        if not result:
            # The model has no shape for an empty output.
            return Answer(body=b"{}", content_type="application/x-amz-json-1.1")
        return self._model.answer(operation, result)

    def connected_stores(self) -> Mapping[str, str]:
        """The ids of the connected key stores, by the id of their cluster."""
        connected = (store for store in tuple(self._state.stores) if store["ConnectionState"] == "CONNECTED")
        return {store["CloudHsmClusterId"]: store["CustomKeyStoreId"] for store in connected}

    def _here(self, call: Call, asked: Members) -> Members | None:
        with self._one_at_a_time:
            self._state.read_changes()
            try:
                kms_stores.finish_connecting(self._state)
                kms_keys.end_waiting_periods(self._state)
                return self._run(call, asked)
            finally:
                self._state.save()

    def _run(self, call: Call, asked: Members) -> Members | None:
        """The result of an operation; None if moto has to answer."""
        state = self._state
        match call.operation:
            case name if name in kms_stores.OPERATIONS:
                return kms_stores.OPERATIONS[name](state, asked)
            case "CreateKey":
                if asked.get("Origin") in _OWN_ORIGINS:
                    return kms_keys.create_key(state, asked)
                return None
            case "ListKeys":
                own = [{"KeyId": key["KeyId"], "KeyArn": key["Arn"]} for key in state.keys]
                return _page("Keys", own + self._of_moto(call, "Keys"), asked)
            case "ListAliases":
                return _page("Aliases", self._aliases(call, asked.get("KeyId", "").rpartition("/")[2]), asked)
        return self._on_key(call.operation, asked)

    def _on_key(self, operation: str, asked: Members) -> Members | None:
        from hsmctl.lab.aws import kms_import, kms_use

        name = asked.get("KeyId") or asked.get("TargetKeyId") or asked.get("AliasName")
        key = self._state.key(name or kms_use.key_of_ciphertext(asked.get("CiphertextBlob", "")))
        if key is None:
            if operation == "DescribeKey" and "alias/aws/" not in str(name) and not self._beside():
                raise AwsError("NotFoundException", f"Key '{name}' does not exist.")
            return None
        lab = self._state.lab
        if 0 <= lab.clock() - key["CreationDate"] < min(lab.delay, _UNSEEN_SECONDS):
            raise AwsError("NotFoundException", f"Key '{key['Arn']}' does not exist.")
        operations = {**kms_keys.OPERATIONS, **kms_import.OPERATIONS, **kms_use.OPERATIONS}
        if operation not in operations:
            raise not_implemented(f"{operation} for a key with origin {key['Origin']}")
        return operations[operation](self._state, key, asked)

    def _aliases(self, call: Call, key_id: str) -> list[Entry]:
        own = [
            {"AliasName": alias, "AliasArn": self._state.arn(alias), "TargetKeyId": key["KeyId"]}
            for key in self._state.keys
            for alias in key["aliases"]
        ]
        return [row for row in own + self._of_moto(call, "Aliases") if key_id in ("", row.get("TargetKeyId"))]

    def _of_moto(self, call: Call, member: str) -> list[Entry]:
        if self._beside():
            return list(json.loads(self._rest.answer(replace(call, body=b"{}")).body)[member])
        return []


def _elsewhere(operation: str) -> Members | None:
    """The result in another region, which has no key stores."""
    if operation == "DescribeCustomKeyStores":
        return {"CustomKeyStores": [], "Truncated": False}
    if operation in kms_stores.OPERATIONS:
        raise AwsError("CustomKeyStoreNotFoundException", "The lab keeps key stores in its home region only.")
    return None


def _page(member: str, rows: Sequence[Entry], asked: Members) -> Members:
    marker = asked.get("Marker", "0")
    if not marker.isdecimal():
        raise AwsError("InvalidMarkerException", "The marker is not valid.")
    end = int(marker) + asked.get("Limit", _PAGE)
    more = end < len(rows)
    return {member: rows[int(marker) : end], "Truncated": more, "NextMarker": str(end) if more else None}
