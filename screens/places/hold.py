"""Hold a cluster, so that hsmctl on this machine deletes nothing from it, and release the hold."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from hsmctl.screens.state.background_threads import call

from hsmctl.base.errors import HsmctlError
from hsmctl.change.storage import Hold
from hsmctl.sync.holds import ClusterHolds

if TYPE_CHECKING:
    from hsmctl.screens.places.place import PlaceScreen


async def hold(place: PlaceScreen, reason: str) -> None:
    """Hold the screen's cluster; ask for a reason if none is given."""
    await _change(place, "hold", reason, lambda: place.survey.connection.use(ClusterHolds).put)


async def release(place: PlaceScreen, reason: str) -> None:
    """Release the hold; ask for a reason if none is given."""
    await _change(place, "release", reason, lambda: place.survey.connection.use(ClusterHolds).release)


async def _change(place: PlaceScreen, name: str, reason: str, change: Callable[[], Callable[[str, str], Hold]]) -> None:
    cluster = place.cluster
    if cluster is None:
        return
    if not reason:
        await place.ask_line(f"{name} ")
        return
    try:
        held = await call(lambda: change()(cluster.cluster_id, reason))
    except HsmctlError as error:
        place.warn(f"{error}: {error.hint}")
    else:
        place.notify(f"{name}: {held.cluster_id}", markup=False)
    await place.survey.read_holds()
