"""Hold a cluster, so that hsmctl deletes nothing from it, and release the hold."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.hints import error_text
from hsmctl.screens.widgets.glyph import Spans, TextRole

from hsmctl.base.errors import HsmctlError
from hsmctl.base.text_format import instant
from hsmctl.change.storage import Hold
from hsmctl.sync.holds import ClusterHolds

if TYPE_CHECKING:
    from hsmctl.screens.frame.data_screen import DataScreen

    from hsmctl.aws.cluster import Cluster

_HELD = (
    "Until you release the hold, hsmctl deletes no HSM or key of this cluster, and does not delete or migrate it.",
    "Applications, the AWS console and other tools are not affected.",
)
_RELEASED = "hsmctl will allow deletions again, after its usual checks."


async def hold(screen: DataScreen, reason: str) -> None:
    """Hold the screen's cluster with a reason that was typed; without one, ask first."""
    if not reason:
        ask_to_hold(screen, "")
    elif screen.cluster:
        await _hold(screen, screen.cluster, reason)


def ask_to_hold(screen: DataScreen, suggested_reason: str) -> None:
    """Show what a hold means, and hold the screen's cluster if that is confirmed."""
    from hsmctl.screens.widgets.reason_window import ReasonWindow

    cluster = screen.cluster
    if cluster is None:
        return
    effects = [((sentence, TextRole.PLAIN),) for sentence in _HELD]
    window = ReasonWindow(f"Put {_cluster_title(cluster)} on hold", effects, "Hold", suggested_reason)
    screen.app.push_screen(window, partial(_hold, screen, cluster))


async def release(screen: DataScreen, reason: str) -> None:
    """Release the hold with a reason that was typed; without one, show the hold and ask."""
    if not reason:
        ask_to_release(screen, "")
    elif screen.cluster:
        await _release(screen, screen.cluster, reason)


def ask_to_release(screen: DataScreen, suggested_reason: str) -> None:
    """Show the hold, and release it if that is confirmed."""
    from hsmctl.screens.widgets.reason_window import ReasonWindow

    cluster = screen.cluster
    if cluster is None:
        return
    effects: list[Spans] = [((_RELEASED, TextRole.PLAIN),)]
    if held := screen.session.fleet.holds.get(cluster.cluster_id):
        effects.insert(0, ((f"On hold since {instant(held.set_at)}: ", TextRole.MUTED), (held.reason, TextRole.PLAIN)))
    window = ReasonWindow(f"Release the hold on {_cluster_title(cluster)}", effects, "Release", suggested_reason)
    screen.app.push_screen(window, partial(_release, screen, cluster))


async def _hold(screen: DataScreen, cluster: Cluster, reason: str | None) -> None:
    if reason:
        put = partial(screen.session.connection.use(ClusterHolds).put, cluster.cluster_id, reason)
        await _change(screen, put, f"{_cluster_title(cluster)} is on hold")


async def _release(screen: DataScreen, cluster: Cluster, reason: str | None) -> None:
    if reason:
        end = partial(screen.session.connection.use(ClusterHolds).release, cluster.cluster_id, reason)
        await _change(screen, end, f"Released the hold on {_cluster_title(cluster)}")


async def _change(screen: DataScreen, change: Callable[[], Hold], result: str) -> None:
    try:
        await call(change)
    except HsmctlError as error:
        screen.warn(error_text(error))
    else:
        screen.notify(result, markup=False)
    await screen.session.read_holds()
    screen.hsmctl_app.look(afresh=True)  # the next steps depend on what the journal says about the hold


def _cluster_title(cluster: Cluster) -> str:
    return cluster.name or cluster.cluster_id
