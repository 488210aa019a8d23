"""The keys that a listing has read before its end: for a screen that fills, and for a list that timed out."""

from __future__ import annotations

from hsmctl.base.progress import Activity
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.sync.rules.replicas.hsm_listings import as_key
from hsmctl.token.rules.key import Key


def keys_so_far(activity: Activity) -> list[Key]:
    """Return what the unfinished listing of the library has read, or else that of cloudhsm-cli."""
    if keys := activity.read_so_far(Key):
        return keys
    return [as_key(report) for report in activity.read_so_far(ReportedKey) if report.token]
