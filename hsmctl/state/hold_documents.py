"""Names the documents in which the shared journal keeps holds, and merges holds that were set independently.

`holds/CLUSTER` is the latest hold on a cluster. `released/CLUSTER/TIME` ends the hold that was set at TIME. The hold is
not simply removed, because a release that was queued offline could then arrive late and remove a newer hold.
"""

from collections.abc import Mapping
from dataclasses import replace
from datetime import timedelta

from hsmctl.change.storage import Hold
from hsmctl.state.io.hold_files import hold_text, parse_hold
from hsmctl.state.rules.chain import RELEASES

HOLDS = "holds/"


def team_hold(documents: Mapping[str, str | None], cluster_id: str) -> Hold | None:
    """Return the team's hold on a cluster; None if there is none, or it was released."""
    name = HOLDS + cluster_id
    text = documents.get(name)
    if text is None:
        return None
    hold = parse_hold(text, name)
    return hold if documents.get(release_name(hold)) is None else None


def release_name(hold: Hold) -> str:
    """Return the name of the document that releases this hold, and no later one on the same cluster."""
    return f"{RELEASES}{hold.cluster_id}/{hold.set_at.isoformat()}"


def merge_holds(changes: Mapping[str, str | None], documents: Mapping[str, str | None]) -> dict[str, str | None]:
    """Return `changes`, which may be made without knowing `documents`, so that they replace no hold that is in force.

    A second hold on a cluster adds its reason to the first. The result gets another time, so that no late release of
    either hold ends it.
    """
    merged = dict(changes)
    for cluster_id in (name.removeprefix(HOLDS) for name in changes if name.startswith(HOLDS)):
        name = HOLDS + cluster_id
        late_hold = team_hold({**documents, **changes}, cluster_id)
        hold = team_hold({**changes, **documents, name: documents.get(name)}, cluster_id)
        if late_hold is None:
            del merged[name]
        elif hold:
            if late_hold.reason not in hold.reason:
                hold = replace(hold, reason=f"{hold.reason}; {late_hold.set_by}: {late_hold.reason}")
            merged[name] = hold_text(replace(hold, set_at=hold.set_at + timedelta.resolution))
    return merged
