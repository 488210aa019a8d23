"""The stored state of the lab's emulated KMS: key stores, and keys whose material is in a cluster or was imported.

The operations in the other `kms_*.py` files change the records in place, and `KmsState.save` writes the two JSON files
after each operation that changed something. In a record, capitalized names are those of the KMS API; the others are
internal and never part of an answer. Times are seconds since the epoch.
"""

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

type Entry = dict[str, Any]
"""The record of a key store, as in DescribeCustomKeyStores, or of a key, as in DescribeKey."""
DAY = 86_400


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsSurroundings:
    """What the emulated KMS needs from the rest of the lab."""

    account_id: str
    region: str
    clock: Callable[[], float]
    delay: float
    """Seconds that connecting a key store takes."""
    clusters: Callable[[], Sequence[ClusterRecord]]
    free_addresses: Callable[[], Mapping[str, int | None]]
    """Returns the number of free addresses of each subnet that has an injected fault; None if it is deleted."""
    log_in: Callable[[ClusterRecord, str, str], ClusterSession]
    """Logs in to a cluster with a trust anchor and a password, or raises ConnectionFailed."""
    has_fault: Callable[[str], bool]
    """Returns whether the injected fault with this name is active."""


class KmsState:
    """The key stores and keys, and the sessions of connected key stores."""

    def __init__(self, folder: Path, lab: KmsSurroundings) -> None:
        """Read the files, if they exist."""
        self.lab = lab
        paths = (folder / "kms.json", folder / "kms-keys.json")
        self._saved_texts = {path: path.read_text() if path.exists() else "[]" for path in paths}
        self.stores: list[Entry] = json.loads(self._saved_texts[paths[0]])
        self.keys: list[Entry] = json.loads(self._saved_texts[paths[1]])
        self.sessions: dict[str, ClusterSession] = {}

    def read_changes(self) -> None:
        """Reload a file that was edited while the lab runs, for example to try a key store in another state."""
        for path, entries in zip(self._saved_texts, (self.stores, self.keys), strict=True):
            if path.exists() and (text := path.read_text()) != self._saved_texts[path]:
                entries[:] = json.loads(text)
                self._saved_texts[path] = text

    def save(self) -> None:
        """Write the files whose content changed."""
        for path, entries in zip(self._saved_texts, (self.stores, self.keys), strict=True):
            if (text := json.dumps(entries)) != self._saved_texts[path]:
                write_private(path, text.encode())
                self._saved_texts[path] = text

    def store(self, request_or_key: Members) -> Entry:
        """Return the key store whose `CustomKeyStoreId` a request or key has; raise AwsError if there is none."""
        for store in self.stores:
            if store["CustomKeyStoreId"] == request_or_key.get("CustomKeyStoreId"):
                return store
        raise AwsError("CustomKeyStoreNotFoundException", "There is no such custom key store.")

    def key(self, name: object) -> Entry | None:
        """Return the key with this id, ARN or alias, or None."""
        id_or_alias = str(name).removeprefix(self.arn("")).removeprefix("key/")
        return next((key for key in self.keys if id_or_alias in (key["KeyId"], *key["aliases"])), None)

    def cluster(self, cluster_id: str) -> ClusterRecord | None:
        """Return the cluster with this id; None if it does not exist or was deleted."""
        return next((cluster for cluster in self.lab.clusters() if cluster.cluster_id == cluster_id), None)

    def arn(self, resource: str) -> str:
        """Return the ARN of a resource such as `key/ID` or `alias/NAME`."""
        return f"arn:aws:kms:{self.lab.region}:{self.lab.account_id}:{resource}"


type KeyOperation = Callable[[KmsState, Entry, Members], Members]
"""An operation on one key. It takes the state, the key and the request, and returns the answer or raises AwsError."""


def api_members(entry: Entry) -> Entry:
    """Return the members of a record that belong to the KMS API, without the internal ones."""
    return {name: value for name, value in entry.items() if name[0].isupper()}
