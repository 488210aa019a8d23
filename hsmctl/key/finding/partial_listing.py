"""Returns the keys that an unfinished listing has already read.

A listing reports each batch of keys to the `Activity`, the progress record of the running command. The terminal UI uses
this to fill its table early, and `key list` to show a partial list after a timeout.
"""

from hsmctl.base.progress import Activity
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.rules.key import Key


def keys_so_far(activity: Activity) -> list[Key]:
    """Return the keys that PKCS#11 has listed so far, or if there are none those that cloudhsm-cli has."""
    if keys := activity.read_so_far(Key):
        return keys
    return [as_key(report) for report in activity.read_so_far(ReportedKey) if report.token]
