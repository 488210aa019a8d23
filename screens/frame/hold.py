"""Carries out `:hold` and `:release` for the cluster of a screen.

Both commands need a reason. If none was typed, a window explains the effect and asks for one.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.errors import HsmctlError
from hsmctl.base.text_format import instant
from hsmctl.change.storage import Hold
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.widgets.glyph import Spans, TextRole
from hsmctl.sync.removing.holds import ClusterHolds

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.screens.frame.data_screen import DataScreen

_HOLD_EFFECTS = (
    "Until you release the hold, hsmctl deletes no HSM or key of this cluster, and does not delete or migrate it.",
    "Applications, the AWS console and other tools are not affected.",
)
_RELEASE_EFFECT = "hsmctl will allow deletions again, after its usual checks."


async def hold(screen: DataScreen, reason: str) -> None:
    """Hold the screen's cluster with a reason that was typed; without one, ask first."""
    if not reason:
        ask_to_hold(screen, "")
    elif screen.cluster:
        await _put_hold(screen, screen.cluster, reason)


def ask_to_hold(screen: DataScreen, suggested_reason: str) -> None:
    """Show what a hold means, and hold the screen's cluster if that is confirmed."""
    from hsmctl.screens.widgets.reason_window import ReasonWindow

    cluster = screen.cluster
    if cluster is None:
        return
    effects = [((sentence, TextRole.PLAIN),) for sentence in _HOLD_EFFECTS]
    window = ReasonWindow(f"Block deletions: put {_cluster_title(cluster)} on hold", effects, "Hold", suggested_reason)
    screen.app.push_screen(window, partial(_put_hold, screen, cluster))


async def release(screen: DataScreen, reason: str) -> None:
    """Release the hold with a reason that was typed; without one, show the hold and ask."""
    if not reason:
        ask_to_release(screen, "")
    elif screen.cluster:
        await _release_hold(screen, screen.cluster, reason)


def ask_to_release(screen: DataScreen, suggested_reason: str) -> None:
    """Show the hold, and release it if that is confirmed."""
    from hsmctl.screens.widgets.reason_window import ReasonWindow

    cluster = screen.cluster
    if cluster is None:
        return
    effects: list[Spans] = [((_RELEASE_EFFECT, TextRole.PLAIN),)]
    if current_hold := screen.session.fleet.holds.get(cluster.cluster_id):
        effects.insert(
            0,
            (
                (f"On hold since {instant(current_hold.set_at)}: ", TextRole.MUTED),
                (current_hold.reason, TextRole.PLAIN),
            ),
        )
    window = ReasonWindow(f"Release the hold on {_cluster_title(cluster)}", effects, "Release", suggested_reason)
    screen.app.push_screen(window, partial(_release_hold, screen, cluster))


async def _put_hold(screen: DataScreen, cluster: Cluster, reason: str | None) -> None:
    """Put the cluster on hold. `reason` is None if the window was cancelled; nothing happens without one."""
    if reason:
        put_hold = partial(screen.session.connection.use(ClusterHolds).put, cluster.cluster_id, reason)
        await _apply_hold_change(screen, put_hold, f"{_cluster_title(cluster)} is on hold")


async def _release_hold(screen: DataScreen, cluster: Cluster, reason: str | None) -> None:
    """Release the cluster's hold. `reason` is None if the window was cancelled; nothing happens without one."""
    if reason:
        release_hold = partial(screen.session.connection.use(ClusterHolds).release, cluster.cluster_id, reason)
        await _apply_hold_change(screen, release_hold, f"Released the hold on {_cluster_title(cluster)}")


async def _apply_hold_change(screen: DataScreen, change: Callable[[], Hold], success_message: str) -> None:
    """Run `change` on a thread, show `success_message` or the error, and read holds and status again."""
    try:
        await call(change)
    except HsmctlError as error:
        screen.warn(error_text(error))
    else:
        screen.notify(success_message, markup=False)
    await screen.session.read_holds()
    screen.hsmctl_app.look(afresh=True)  # reread the status now: its advice depends on the hold about the hold


def _cluster_title(cluster: Cluster) -> str:
    return cluster.name or cluster.cluster_id
