"""The state of the emulated KMS: key stores, and keys whose material is in a cluster or was imported.

Members with a capital letter are those of the KMS API; the others are never part of an answer. The files are written
after each operation that changed something. Times are seconds since the epoch.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hsmctl.lab.aws.cloudhsm_state import ClusterRecord
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.aws.kms_session import ClusterSession
from hsmctl.lab.aws.protocol import AwsError
from hsmctl.lab.folder import write_private

Entry = dict[str, Any]
"""A key store as in DescribeCustomKeyStores, or a key as in DescribeKey."""
DAY = 86_400


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsSurroundings:
    """What the emulated KMS needs from the rest of the lab."""

    account_id: str
    region: str
    clock: Callable[[], float]
    delay: float
    """Seconds that connecting takes."""
    clusters: Callable[[], Sequence[ClusterRecord]]
    free_addresses: Callable[[], Mapping[str, int | None]]
    """Of the subnets that have a fault; None for a deleted subnet."""
    log_in: Callable[[ClusterRecord, str, str], ClusterSession]
    """Logs in to a cluster with a trust anchor and a password, or raises ConnectionFailed."""
    has_fault: Callable[[str], bool]


class KmsState:
    """The key stores and keys, and the sessions of connected key stores."""

    def __init__(self, folder: Path, lab: KmsSurroundings) -> None:
        """Read the files, if they exist."""
        self.lab = lab
        paths = (folder / "kms.json", folder / "kms-keys.json")
        self._written = {path: path.read_text() if path.exists() else "[]" for path in paths}
        self.stores: list[Entry] = json.loads(self._written[paths[0]])
        self.keys: list[Entry] = json.loads(self._written[paths[1]])
        self.sessions: dict[str, ClusterSession] = {}

    def read_changes(self) -> None:
        """Read a file again that was edited while the lab runs, for example to try a key store in another state."""
        for path, entries in zip(self._written, (self.stores, self.keys), strict=True):
            if path.exists() and (text := path.read_text()) != self._written[path]:
                entries[:] = json.loads(text)
                self._written[path] = text

    def save(self) -> None:
        """Write the files whose content changed."""
        for path, entries in zip(self._written, (self.stores, self.keys), strict=True):
            if (text := json.dumps(entries)) != self._written[path]:
                write_private(path, text.encode())
                self._written[path] = text

    def store(self, asked: Members) -> Entry:
        """The key store that a request or a key names; raises AwsError if there is none."""
        for store in self.stores:
            if store["CustomKeyStoreId"] == asked.get("CustomKeyStoreId"):
                return store
        raise AwsError("CustomKeyStoreNotFoundException", "There is no such custom key store.")

    def key(self, name: object) -> Entry | None:
        """The key with this id, ARN or alias."""
        short = str(name).removeprefix(self.arn("")).removeprefix("key/")
        return next((key for key in self.keys if short in (key["KeyId"], *key["aliases"])), None)

    def cluster(self, cluster_id: str) -> ClusterRecord | None:
        """The cluster, unless it was deleted."""
        return next((each for each in self.lab.clusters() if each.cluster_id == cluster_id), None)

    def arn(self, resource: str) -> str:
        """The ARN of a key or an alias."""
        return f"arn:aws:kms:{self.lab.region}:{self.lab.account_id}:{resource}"


KeyOperation = Callable[[KmsState, Entry, Members], Members]
"""An operation on one key: gets the key and the request, returns the answer, raises AwsError."""


def api_members(entry: Entry) -> Entry:
    """The members that an answer shows."""
    return {name: value for name, value in entry.items() if name[0].isupper()}
