"""Values offered by completion for the argument of a `:` command."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from hsmctl.screens.state.command import ArgumentKind
from hsmctl.screens.state.session_group import ALL

if TYPE_CHECKING:
    from hsmctl.screens.views.base_screen import BaseScreen

    from hsmctl.token.rules.key import Key


def argument_values(screen: BaseScreen, takes: ArgumentKind) -> Sequence[str]:
    """Return all values that an argument of this kind can have on this screen."""
    other_contexts = screen.hsmctl_app.other_contexts
    match takes:
        case ArgumentKind.THEME:
            return sorted(screen.hsmctl_app.available_themes, key=lambda name: (not name.startswith("hsmctl"), name))
        case ArgumentKind.CLUSTER:
            return sorted(_clusters(screen))
        case ArgumentKind.HSM:
            if screen.cluster:
                return sorted(hsm.hsm_id for hsm in screen.cluster.hsms)
            return ()
        case ArgumentKind.COLUMN:
            return [name.lower() for name in screen.table.rows.names if name]
        case ArgumentKind.ZONE:
            if screen.cluster:
                return sorted(screen.cluster.subnets)
            return ()
        case ArgumentKind.TIME:
            return ("1h", "24h", "7d", "30d", f"{screen.session.connection.clock.now():%Y-%m-%dT%H:%M}")
        case ArgumentKind.SECONDS:
            return ("5", "15", "30", "60", "off")
        case ArgumentKind.CONTEXT:
            if other_contexts:
                return other_contexts.contexts()
            return ()
        case ArgumentKind.REGION:
            return (*(other_contexts.regions() if other_contexts else ()), ALL)
        case ArgumentKind.FILE:
            from hsmctl.screens.views.export import FORMATS, file_name

            return [
                file_name(
                    (*(name for name, leads in screen.crumbs if leads.name == "overview"), screen.noun),
                    _moment(screen),
                    form,
                )
                for form in FORMATS
            ]
        case ArgumentKind.KEY:
            return sorted({str(key.identity) for key in _keys(screen)} | _labels(screen))
        case ArgumentKind.KEY_ID:
            return sorted({key.identity.key_id.hex() for key in _keys(screen) if key.identity.key_id})
        case ArgumentKind.TOKEN:
            hsms = screen.cluster.hsms if screen.cluster else ()
            return [*(each.name for each in screen.session.connection.context.tokens), *(hsm.hsm_id for hsm in hsms)]
        case ArgumentKind.CLIENT:
            return [each.name for each in screen.session.connection.context.clients]
        case ArgumentKind.CHECK:
            ways = ("login", *(("lab-node",) if screen.session.lab else ()), "each-hsm", "host", "control")
            return (*(f"--via {way}" for way in ways), "--deep")
        case ArgumentKind.BUNDLE:
            if screen.cluster:
                return [f"evidence-{screen.cluster.cluster_id}-{_moment(screen)}.json"]
            return ()
        case _:
            return ()


def _keys(screen: BaseScreen) -> Iterable[Key]:
    """The keys that the last check of this cluster found."""
    judged = screen.session.fleet.check(screen.cluster).judgement if screen.cluster else None
    if judged:
        return (key for keys in judged.listed.values() for key in keys)
    return ()


def _labels(screen: BaseScreen) -> set[str]:
    """The labels of the keys that the cluster reported at the last check."""
    report = screen.session.fleet.check(screen.cluster).coverage if screen.cluster else None
    if report:
        return {key.label for key in report.evidence.keys or () if key.label}
    return set()


def _moment(screen: BaseScreen) -> str:
    return f"{screen.session.connection.clock.now():%Y%m%dT%H%M%SZ}"


def _clusters(screen: BaseScreen) -> Iterable[str]:
    clusters = screen.hsmctl_app.sessions.fleet.clusters or ()
    return (name for cluster in clusters for name in (cluster.tags.get("Name"), cluster.cluster_id) if name)
