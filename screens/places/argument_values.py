"""Values offered by completion for the argument of a `:` command."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, Protocol

from hsmctl.screens.state.command import ArgumentKind, Situation
from hsmctl.screens.state.session_group import ALL

if TYPE_CHECKING:
    from hsmctl.screens.session_app import SessionApp
    from hsmctl.screens.widgets.table import Table

    from hsmctl.token.rules.key import Key


class CompletingScreen(Situation, Protocol):
    """What completion reads from a screen."""

    path: tuple[str, ...]
    table: Table[Any]

    @property
    def hsmctl_app(self) -> SessionApp:
        """The app."""
        ...


def argument_values(place: CompletingScreen, takes: ArgumentKind) -> Sequence[str]:
    """Return all values that an argument of this kind can have on this screen."""
    match takes:
        case ArgumentKind.THEME:
            return sorted(place.hsmctl_app.available_themes, key=lambda name: (not name.startswith("hsmctl"), name))
        case ArgumentKind.CLUSTER:
            return sorted(_clusters(place))
        case ArgumentKind.HSM:
            return sorted(hsm.hsm_id for hsm in place.cluster.hsms) if place.cluster else ()
        case ArgumentKind.COLUMN:
            return [name.lower() for name in place.table.rows.names if name]
        case ArgumentKind.ZONE:
            return sorted(place.cluster.subnets) if place.cluster else ()
        case ArgumentKind.TIME:
            return ("1h", "24h", "7d", "30d", f"{place.survey.connection.clock.now():%Y-%m-%dT%H:%M}")
        case ArgumentKind.SECONDS:
            return ("5", "15", "30", "60", "off")
        case ArgumentKind.CONTEXT:
            return place.hsmctl_app.elsewhere.contexts()
        case ArgumentKind.REGION:
            return (*place.hsmctl_app.elsewhere.regions(), ALL)
        case ArgumentKind.FILE:
            from hsmctl.screens.places.export import FORMATS, file_name

            return [file_name(place.path, _moment(place), form) for form in FORMATS]
        case ArgumentKind.KEY:
            return sorted({str(key.identity) for key in _keys(place)})
        case ArgumentKind.KEY_ID:
            return sorted({key.identity.key_id.hex() for key in _keys(place) if key.identity.key_id})
        case ArgumentKind.TOKEN:
            hsms = place.cluster.hsms if place.cluster else ()
            return [*(each.name for each in place.survey.connection.context.tokens), *(hsm.hsm_id for hsm in hsms)]
        case ArgumentKind.CLIENT:
            return [each.name for each in place.survey.connection.context.clients]
        case ArgumentKind.BUNDLE:
            return [f"evidence-{place.cluster.cluster_id}-{_moment(place)}.json"] if place.cluster else ()
        case _:
            return ()


def _keys(place: CompletingScreen) -> Iterable[Key]:
    """The keys that the last check of this cluster found."""
    judged = place.survey.estate.check(place.cluster).judgement if place.cluster else None
    return (key for keys in judged.listed.values() for key in keys) if judged else ()


def _moment(place: CompletingScreen) -> str:
    return f"{place.survey.connection.clock.now():%Y%m%dT%H%M%SZ}"


def _clusters(place: CompletingScreen) -> Iterable[str]:
    clusters = place.hsmctl_app.several.estate.clusters or ()
    return (name for cluster in clusters for name in (cluster.tags.get("Name"), cluster.cluster_id) if name)
