"""Supplies the values that tab completion offers for the argument of a `:` command in the terminal UI.

The values come from the settings and from data that the UI already has; nothing is requested from AWS or an HSM.
"""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from hsmctl.screens.state.commands.command import ArgumentKind
from hsmctl.screens.state.session.session_group import ALL

if TYPE_CHECKING:
    from hsmctl.screens.frame.data_screen import DataScreen
    from hsmctl.token.rules.key import Key


def argument_values(screen: DataScreen, takes: ArgumentKind) -> Sequence[str]:
    """Return all values that an argument of this kind can have on this screen."""
    other_contexts = screen.hsmctl_app.other_contexts
    match takes:
        case ArgumentKind.THEME:
            return sorted(screen.hsmctl_app.available_themes, key=lambda name: (not name.startswith("hsmctl"), name))
        case ArgumentKind.CLUSTER:
            return sorted(_cluster_names_and_ids(screen))
        case ArgumentKind.CLUSTER_OR_TOKEN:
            return sorted(
                {*_cluster_names_and_ids(screen), *(token.name for token in screen.hsmctl_app.sessions.tokens)}
            )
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
            if other_contexts:
                return (*other_contexts.regions(), ALL)
            return (ALL,)
        case ArgumentKind.FILE:
            return _file_names(screen)
        case ArgumentKind.KEY:
            return sorted({str(key.identity) for key in _compared_keys(screen)} | _reported_labels(screen))
        case ArgumentKind.KEY_ID:
            return sorted({key.identity.key_id.hex() for key in _compared_keys(screen) if key.identity.key_id})
        case ArgumentKind.TOKEN:
            names = [token.name for token in screen.session.connection.context.tokens]
            # On AWS a whole cluster is one token. Only the lab has one for each HSM.
            if not screen.session.conveniences.hsms_are_tokens:
                names += [cluster.cluster_id for cluster in screen.session.fleet.clusters or ()]
            elif screen.cluster:
                names += [hsm.hsm_id for hsm in screen.cluster.hsms]
            return names
        case ArgumentKind.CLIENT:
            return [client.name for client in screen.session.connection.context.clients]
        case ArgumentKind.CHECK:
            from hsmctl.screens.state.commands.check_arguments import possible_checks

            if screen.token and not screen.cluster:
                return possible_checks(screen.token.session.connection, of_tokens=True)
            return possible_checks(screen.session.connection, of_tokens=False)
        case ArgumentKind.BUNDLE:
            if screen.cluster:
                return [f"evidence-{screen.cluster.cluster_id}-{_timestamp(screen)}.json"]
            return ()
        case _:
            return ()


def _file_names(screen: DataScreen) -> list[str]:
    """Suggest a name in each format, made of the cluster, the screen and the time."""
    from hsmctl.screens.frame.export import FORMATS, file_name

    # The breadcrumb that opens the overview has the cluster's name; a screen without a cluster has none.
    clusters = [name for name, command in screen.crumbs if command.name == "overview"]
    return [file_name((*clusters, screen.noun), _timestamp(screen), ending) for ending in FORMATS]


def _compared_keys(screen: DataScreen) -> Iterable[Key]:
    """Return the keys that the last sync check listed on single HSMs; `judgement` is their comparison."""
    if screen.cluster is None:
        return ()
    judgement = screen.session.fleet.check(screen.cluster).judgement
    if not judgement:
        return ()
    return (key for keys in judgement.listed.values() for key in keys)


def _reported_labels(screen: DataScreen) -> set[str]:
    """Return the labels of the keys that the cluster as a whole listed at the last sync check.

    A check has this `coverage` report if the HSMs cannot be asked one by one.
    """
    if screen.cluster is None:
        return set()
    report = screen.session.fleet.check(screen.cluster).coverage
    if report:
        return {key.label for key in report.evidence.keys or () if key.label}
    return set()


def _timestamp(screen: DataScreen) -> str:
    return f"{screen.session.connection.clock.now():%Y%m%dT%H%M%SZ}"


def _cluster_names_and_ids(screen: DataScreen) -> Iterable[str]:
    clusters = screen.hsmctl_app.sessions.fleet.clusters or ()
    return (name for cluster in clusters for name in (cluster.tags.get("Name"), cluster.cluster_id) if name)
