"""The lab's emulation of AWS KMS: CloudHSM key stores, their keys, and keys with imported material.

`EmulatedKms` validates each request and dispatches it to `kms_stores.py`, `kms_keys.py`, `kms_import.py` or
`kms_use.py`. It does so only in the lab's region. The library moto answers for all other keys and regions, and listings
combine both.
"""

import json
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from hsmctl.lab.aws import kms_keys, kms_stores
from hsmctl.lab.aws.json_model import JsonModel, Members
from hsmctl.lab.aws.kms_state import Entry, KmsState, KmsSurroundings
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse, AwsService, not_implemented

_EMULATED_ORIGINS = ("AWS_CLOUDHSM", "EXTERNAL")
"""The values of `Origin` whose keys the lab keeps itself rather than in moto."""
_PAGE_SIZE = 100
_NEW_KEY_HIDDEN_SECONDS = 1.0
"""How long a new key is reported as not found, because KMS is eventually consistent. A shorter `--delay` of the lab
takes its place."""


class EmulatedKms:
    """The emulated KMS service; its SigV4 signing name is `kms`.

    `moto_has_state` returns whether anything was ever created in moto. If not, moto, which is slow to load, is not
    asked for keys.
    """

    def __init__(
        self, folder: Path, lab: KmsSurroundings, moto: AwsService, moto_has_state: Callable[[], bool]
    ) -> None:
        self._state = KmsState(folder, lab)
        self._moto = moto
        self._moto_has_state = moto_has_state
        self._model = JsonModel("kms", "2014-11-01", "ValidationException")
        self._one_at_a_time = threading.Lock()

    def answer(self, call: AwsRequest) -> AwsResponse:
        """Answer a request.

        Raises:
            AwsError: the request is refused.
        """
        operation = self._model.operation(call)
        request = self._model.request(operation, call.body)
        result = (
            self._run_in_lab_region(call, request)
            if call.region == self._state.lab.region
            else _run_in_other_region(operation)
        )
        if result is None:
            return self._moto.answer(call)
        if not result:
            # The model has no shape for an empty output.
            return AwsResponse(body=b"{}", content_type="application/x-amz-json-1.1")
        return self._model.answer(operation, result)

    def connected_stores(self) -> Mapping[str, str]:
        """Return the ids of the connected key stores, by the id of their cluster."""
        connected = (store for store in tuple(self._state.stores) if store["ConnectionState"] == "CONNECTED")
        return {store["CloudHsmClusterId"]: store["CustomKeyStoreId"] for store in connected}

    def _run_in_lab_region(self, call: AwsRequest, request: Members) -> Members | None:
        """Apply the changes that have become due, run the operation, and save the state."""
        with self._one_at_a_time:
            self._state.read_changes()
            try:
                kms_stores.finish_connecting(self._state)
                kms_keys.end_waiting_periods(self._state)
                return self._dispatch(call, request)
            finally:
                self._state.save()

    def _dispatch(self, call: AwsRequest, request: Members) -> Members | None:
        """Return the members of an operation's answer: empty if it has no output, and None if moto has to answer."""
        state = self._state
        match call.operation:
            case name if name in kms_stores.OPERATIONS:
                return kms_stores.OPERATIONS[name](state, request)
            case "CreateKey":
                if request.get("Origin") in _EMULATED_ORIGINS:
                    return kms_keys.create_key(state, request)
                return None
            case "ListKeys":
                lab_keys = [{"KeyId": key["KeyId"], "KeyArn": key["Arn"]} for key in state.keys]
                return _paginate("Keys", lab_keys + self._list_in_moto(call, "Keys"), request)
            case "ListAliases":
                return _paginate(
                    "Aliases", self._list_aliases(call, request.get("KeyId", "").rpartition("/")[2]), request
                )
        return self._run_key_operation(call.operation, request)

    def _run_key_operation(self, operation: str, request: Members) -> Members | None:
        """Run an operation on the key that the request names. Return None if moto has to answer.

        The key is named by its id, ARN or alias or, in a Decrypt request without any, by the start of the ciphertext. A
        key that the lab does not have is left to moto. The exception is DescribeKey while nothing was ever created in
        moto: it is refused at once, unless it asks for an AWS managed key (`alias/aws/…`).
        """
        from hsmctl.lab.aws import kms_import, kms_use

        key_name = request.get("KeyId") or request.get("TargetKeyId") or request.get("AliasName")
        key = self._state.key(key_name or kms_use.key_of_ciphertext(request.get("CiphertextBlob", "")))
        if key is None:
            if operation == "DescribeKey" and "alias/aws/" not in str(key_name) and not self._moto_has_state():
                raise AwsError("NotFoundException", f"Key '{key_name}' does not exist.")
            return None
        lab = self._state.lab
        if 0 <= lab.clock() - key["CreationDate"] < min(lab.delay, _NEW_KEY_HIDDEN_SECONDS):
            raise AwsError("NotFoundException", f"Key '{key['Arn']}' does not exist.")
        operations = {**kms_keys.OPERATIONS, **kms_import.OPERATIONS, **kms_use.OPERATIONS}
        if operation not in operations:
            raise not_implemented(f"{operation} for a key with origin {key['Origin']}")
        return operations[operation](self._state, key, request)

    def _list_aliases(self, call: AwsRequest, key_id: str) -> list[Entry]:
        """Return the lab's and moto's aliases of one key, or of all keys if `key_id` is empty."""
        lab_aliases = [
            {"AliasName": alias, "AliasArn": self._state.arn(alias), "TargetKeyId": key["KeyId"]}
            for key in self._state.keys
            for alias in key["aliases"]
        ]
        return [
            row for row in lab_aliases + self._list_in_moto(call, "Aliases") if key_id in ("", row.get("TargetKeyId"))
        ]

    def _list_in_moto(self, call: AwsRequest, member: str) -> list[Entry]:
        """Send a list request to moto without its parameters, and return this member of the answer."""
        if self._moto_has_state():
            return list(json.loads(self._moto.answer(replace(call, body=b"{}")).body)[member])
        return []


def _run_in_other_region(operation: str) -> Members | None:
    """Return the result in another region, which has no key stores; None if moto has to answer."""
    if operation == "DescribeCustomKeyStores":
        return {"CustomKeyStores": [], "Truncated": False}
    if operation in kms_stores.OPERATIONS:
        raise AwsError("CustomKeyStoreNotFoundException", "The lab keeps key stores in its home region only.")
    return None


def _paginate(member: str, rows: Sequence[Entry], request: Members) -> Members:
    """Return the requested page of rows under the name `member`. The marker is the index of a row."""
    marker = request.get("Marker", "0")
    if not marker.isdecimal():
        raise AwsError("InvalidMarkerException", "The marker is not valid.")
    end = int(marker) + request.get("Limit", _PAGE_SIZE)
    is_truncated = end < len(rows)
    return {
        member: rows[int(marker) : end],
        "Truncated": is_truncated,
        "NextMarker": str(end) if is_truncated else None,
    }
