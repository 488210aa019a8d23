"""Remembers the labels of a cluster's keys on this machine, so that a key can be named after it was deleted.

Audit logs identify a key only by its handle, a number. So complete key listings are recorded here, and a handle in the
logs is later translated back into a label. The file `key-labels/CLUSTER.json` in the state folder is only a cache: if
it cannot be read or written, keys are shown without a label.
"""

import json
import logging
from datetime import UTC, datetime
from pathlib import Path

from hsmctl.base.private_files import write_private
from hsmctl.connection import Service
from hsmctl.sync.rules.evidence.key_labels import ListedLabel, with_listing
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing

_logger = logging.getLogger(__name__)


class KeyLabelCache(Service):
    """Stores and loads the labels that key listings on this machine have shown."""

    def remember(self, cluster_id: str, listing: ClusterKeyListing) -> None:
        """Record the labels of a listing. It must be unfiltered, because keys that it lacks count as gone.

        Nothing is recorded if no crypto user could list keys, that is, if `listed_by` is empty.
        """
        if not listing.listed_by:
            return
        labels = with_listing(self.recall(cluster_id), listing, self.clock.now())
        try:
            write_private(self._path(cluster_id), json.dumps(list(map(_to_row, labels))).encode())
        except OSError as error:
            _logger.info("the labels of the keys were not stored: %s", error)

    def recall(self, cluster_id: str) -> list[ListedLabel]:
        """Return what is known of a cluster's keys, including deleted ones."""
        try:
            return [_from_row(*row) for row in json.loads(self._path(cluster_id).read_bytes())]
        except (OSError, OverflowError, TypeError, ValueError) as error:
            _logger.debug("no labels of keys are known: %s", error)
            return []

    def _path(self, cluster_id: str) -> Path:
        return self.connection.settings.state_folder / "key-labels" / f"{cluster_id}.json"


def _to_row(listed: ListedLabel) -> list[object]:
    """Return the stored form: handle, label, user, first and last listing, and when the key was gone, if it is."""
    times = filter(None, (listed.first_listed, listed.last_listed, listed.missed))
    return [listed.handle, listed.label, listed.user, *(time.timestamp() for time in times)]


def _from_row(handle: int, label: str, user: str, *seconds: float) -> ListedLabel:
    times = (datetime.fromtimestamp(time, UTC) for time in seconds)
    return ListedLabel(int(handle), str(label), str(user), *times)
