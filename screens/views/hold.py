"""Hold a cluster, so that hsmctl on this machine deletes nothing from it, and release the hold."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from hsmctl.screens.state.background_threads import call

from hsmctl.base.errors import HsmctlError
from hsmctl.change.storage import Hold
from hsmctl.sync.holds import ClusterHolds

if TYPE_CHECKING:
    from hsmctl.screens.views.base_screen import BaseScreen


async def hold(screen: BaseScreen, reason: str) -> None:
    """Hold the screen's cluster; ask for a reason if none is given."""
    await _change(screen, "hold", reason, lambda: screen.session.connection.use(ClusterHolds).put)


async def release(screen: BaseScreen, reason: str) -> None:
    """Release the hold; ask for a reason if none is given."""
    await _change(screen, "release", reason, lambda: screen.session.connection.use(ClusterHolds).release)


async def _change(screen: BaseScreen, name: str, reason: str, change: Callable[[], Callable[[str, str], Hold]]) -> None:
    cluster = screen.cluster
    if cluster is None:
        return
    if not reason:
        await screen.prompt.open(f"{name} ")
        return
    try:
        held = await call(lambda: change()(cluster.cluster_id, reason))
    except HsmctlError as error:
        screen.warn(f"{error}: {error.hint}")
    else:
        screen.notify(f"{name}: {held.cluster_id}", markup=False)
    await screen.session.read_holds()
