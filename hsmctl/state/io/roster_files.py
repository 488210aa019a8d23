"""Keeps the rosters of clusters in the state folder, with one file for each region.

Every command adds what it reads, so that must cost no request and never fail: a file that cannot be read or written is
done without.
"""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path
from threading import Lock

from hsmctl.aws.cluster import Cluster
from hsmctl.base.json_encoding import json_value
from hsmctl.base.private_files import write_private
from hsmctl.base.typed_json import read_as
from hsmctl.state.rules.roster import RETENTION, Roster

_REWRITTEN_AFTER = timedelta(minutes=1)
"""A reading of the same HSMs within this time is not written, because a wait reads every few seconds."""
_ONE_WRITER = Lock()


class RosterFiles:
    """What this machine has seen of each cluster's HSMs."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._rosters: dict[str, Roster] = {}
        """What this process has read, for the case that the file cannot be written."""

    def of(self, cluster: Cluster) -> Roster:
        """Return the roster of a cluster that was added."""
        if cluster.cluster_id in self._rosters:
            return self._rosters[cluster.cluster_id]
        return self.of_region(cluster.region).get(cluster.cluster_id, Roster())

    def of_region(self, region: str) -> Mapping[str, Roster]:
        """Return by id what is remembered of a region's clusters, also of deleted ones."""
        try:
            return read_as(dict[str, Roster], json.loads(self._path(region).read_bytes()))
        except OSError, ValueError:
            return {}

    def add(self, clusters: Sequence[Cluster], now: datetime, *, deleted_in: str = "") -> None:
        """Add a reading of clusters of one region.

        Args:
            deleted_in: Their account, if they are reported as deleted.
        """
        if not clusters:
            return
        region = clusters[0].region
        with _ONE_WRITER:
            stored = self.of_region(region)
            is_due = False
            for cluster in clusters:
                before = stored.get(cluster.cluster_id, Roster())
                roster = before.merged(self._rosters.get(cluster.cluster_id, before)).after(cluster, now)
                roster = roster.merged(Roster(deleted_in=deleted_in))
                self._rosters[cluster.cluster_id] = roster
                is_due |= len(roster.hsms) != len(before.hsms) or not _was_read_within(before, now, _REWRITTEN_AFTER)
                is_due |= roster.outline != before.outline or roster.deleted_in != before.deleted_in
            if is_due:
                self._write(region, {**stored, **{each.cluster_id: self.of(each) for each in clusters}}, now)

    def _write(self, region: str, rosters: Mapping[str, Roster], now: datetime) -> None:
        kept = {
            cluster_id: roster for cluster_id, roster in rosters.items() if _was_read_within(roster, now, RETENTION)
        }
        with suppress(OSError):
            write_private(self._path(region), json.dumps(json_value(kept)).encode())

    def _path(self, region: str) -> Path:
        return self._folder / f"{region}.json"


def _was_read_within(roster: Roster, now: datetime, period: timedelta) -> bool:
    return roster.read_at is not None and abs(now - roster.read_at) <= period
