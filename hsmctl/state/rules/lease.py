"""A lease: a lock in the bucket, `locks/TARGET.json`, which expires unless its holder renews it.

Format 1: {"v": 1, "id", "owner", "machine", "pid", "since", "renewals", "ended"}. A lease is ended by writing it once
more, so that hsmctl needs no permission to delete.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import datetime, timedelta
from urllib.parse import quote, unquote

from hsmctl.base.documents import json_document

LOCKS = "locks/"
LIFE = timedelta(seconds=60)
RENEWAL = timedelta(seconds=15)


@dataclass(frozen=True, slots=True, kw_only=True)
class Lease:
    """The right of one process to change one target."""

    lease_id: str
    owner: str
    machine: str
    pid: int | None
    since: datetime | None
    renewals: int = 0
    """Makes each renewal another version of the object."""
    ended: str = ""
    """How it ended; empty while it is held."""

    def __str__(self) -> str:
        return f"{self.owner} on {self.machine}"

    def valid(self, age: timedelta) -> bool:
        """Whether it still locks its target, this long after it was last written."""
        return not self.ended and age <= LIFE

    def encoded(self) -> bytes:
        """The content of its object."""
        holder = {"id": self.lease_id, "owner": self.owner, "machine": self.machine, "pid": self.pid}
        since = self.since and self.since.isoformat()
        return json.dumps({"v": 1, **holder, "since": since, "renewals": self.renewals, "ended": self.ended}).encode()


def parse_lease(body: bytes) -> Lease:
    """The lease in an object; one that cannot be read counts as held until it expires."""
    try:
        kept = json_document(body)
        return Lease(
            lease_id=str(kept["id"]),
            owner=str(kept["owner"]),
            machine=str(kept["machine"]),
            pid=None if kept["pid"] is None else int(kept["pid"]),
            since=None if kept["since"] is None else datetime.fromisoformat(kept["since"]).astimezone(),
            renewals=int(kept["renewals"]),
            ended=str(kept["ended"]),
        )
    except (KeyError, OverflowError, TypeError, ValueError):
        return Lease(lease_id="", owner="an unknown user", machine="an unknown machine", pid=None, since=None)


def lease_key(target: str) -> str:
    """The key of the lease on a target; `=` escapes characters that are not safe in keys."""
    return f"{LOCKS}{quote(target, safe='').replace('%', '=')}.json"


def lease_target(key: str) -> str:
    """The target in the key of a lease."""
    return unquote(key.removeprefix(LOCKS).removesuffix(".json").replace("=", "%"))
