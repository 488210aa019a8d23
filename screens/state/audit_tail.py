"""Follow the audit log of one HSM without reading all of it again."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from hsmctl.base.text_format import counted
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.connection import Connection
from hsmctl.status.rules.timeline import TimelineEvent, of_stream

_LATE = timedelta(minutes=15)
"""How far each further reading of the audit log goes back, because entries can be delivered late."""
_KEPT = 5_000
"""Largest number of entries shown."""


class AuditTail(NamedTuple):
    """The entries read so far."""

    entries: Sequence[AuditEntry] = ()
    events: Sequence[TimelineEvent] = ()
    """The entries and the gaps between them, newest first."""
    until: datetime | None = None
    gap: str = ""
    """Why entries may be missing."""

    def continued(self, connection: Connection, cluster_id: str, hsm_id: str, since: datetime) -> AuditTail:
        """Add the new entries, on a thread.

        Raises:
            HsmctlError: CloudWatch Logs cannot be read.
        """
        now = connection.clock.now()
        found = connection.use(AwsAuditLog).entries(cluster_id, hsm_id, max(since, (self.until or since) - _LATE), now)
        known = dict.fromkeys((*self.entries, *found.entries))
        entries = list(known)[-_KEPT:]
        events = sorted(of_stream(hsm_id, entries, now), key=lambda event: event.at)[::-1]
        gap = f"the audit log has {counted(found.unreadable, 'unreadable event')}" if found.unreadable else ""
        return AuditTail(
            entries, events, now, f"only the newest {_KEPT:,} entries are shown" if len(known) >= _KEPT else gap
        )
