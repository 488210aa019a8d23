"""Defines a *lease*: a lock in a team's S3 bucket that expires unless its holder renews it.

The *target* is what the holder changes, usually a cluster, and the object is `locks/TARGET.json`. `SharedLocks`
rewrites it every 15 seconds. If the holder crashes, another machine may take it after 60 seconds. Its age is measured
by the bucket's clock, so the machines' clocks need not agree.

Format 1: {"v": 1, "id", "owner", "machine", "pid", "since", "renewals", "ended"}. A lease is ended by writing it once
more, so that hsmctl needs no permission to delete.
"""

import json
from dataclasses import dataclass
from datetime import datetime, timedelta
from urllib.parse import quote, unquote

from hsmctl.base.documents import json_document
from hsmctl.base.typed_json import StoredForm, read_as

LOCKS = "locks/"
LIFE = timedelta(seconds=60)
RENEWAL = timedelta(seconds=15)


@dataclass(frozen=True, slots=True, kw_only=True)
class Lease:
    """The right of one process to change one target.

    `owner` is the user who runs the process, and `since` is when it took the lease. `pid` and `since` are None if they
    are unknown, as for a damaged lease.
    """

    lease_id: str
    owner: str
    machine: str
    pid: int | None
    since: datetime | None
    renewals: int = 0
    """A counter that makes each renewal change the content, and with it the object's ETag."""
    ended: str = ""
    """How it ended; empty while it is held."""

    def __str__(self) -> str:
        return f"{self.owner} on {self.machine}"

    def valid(self, age: timedelta) -> bool:
        """Return whether the lease still locks its target. `age` is the time since it was last written."""
        return not self.ended and age <= LIFE

    def encoded(self) -> bytes:
        """Return the content of the lease's object in the bucket."""
        holder = {"id": self.lease_id, "owner": self.owner, "machine": self.machine, "pid": self.pid}
        since = self.since and self.since.isoformat()
        return json.dumps({"v": 1, **holder, "since": since, "renewals": self.renewals, "ended": self.ended}).encode()


_FORM = StoredForm(Lease, names={"lease_id": "id"}, required=["renewals", "ended"])


def parse_lease(body: bytes) -> Lease:
    """Parse a stored lease. A damaged one counts as held by an unknown user until it expires."""
    try:
        return read_as(Lease, json_document(body), _FORM)
    except ValueError:
        return Lease(lease_id="", owner="an unknown user", machine="an unknown machine", pid=None, since=None)


def lease_key(target: str) -> str:
    """Return the object key of the lease on a target; `=` escapes characters that are not safe in keys."""
    return f"{LOCKS}{quote(target, safe='').replace('%', '=')}.json"


def lease_target(key: str) -> str:
    """Return the target that the object key of a lease names."""
    return unquote(key.removeprefix(LOCKS).removesuffix(".json").replace("=", "%"))
