"""Create screens by name. Each is imported when it is first opened."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hsmctl.screens.state.context_session import ContextSession

if TYPE_CHECKING:
    from hsmctl.screens.places.place import PlaceScreen

    from hsmctl.aws.cluster import Cluster


def create_screen(noun: str, survey: ContextSession, cluster: Cluster | None) -> PlaceScreen | None:
    """Return the screen; None if it needs a cluster and there is none."""
    if cluster is None:
        return _of_estate(noun, survey)
    return _of_estate(noun, survey) or _of_cluster(noun, survey, cluster)


def _of_estate(noun: str, survey: ContextSession) -> PlaceScreen | None:
    match noun:
        case "operation":
            from hsmctl.screens.places.operation import OperationScreen

            return OperationScreen(survey)
        case "kms":
            from hsmctl.screens.places.kms import KmsScreen

            return KmsScreen(survey)
        case "lab":
            from hsmctl.screens.places.lab import LabScreen

            return LabScreen(survey)
        case "integration":
            from hsmctl.screens.places.integration import IntegrationScreen

            return IntegrationScreen(survey)
        case "team":
            from hsmctl.screens.places.team import TeamScreen

            return TeamScreen(survey)
        case "metrics":
            from hsmctl.screens.places.metrics import MetricsScreen

            return MetricsScreen(survey)
        case "log":
            from hsmctl.screens.places.log import LogScreen

            return LogScreen(survey)
        case _:
            return None


def _of_cluster(noun: str, survey: ContextSession, cluster: Cluster) -> PlaceScreen:
    match noun:
        case "sync" if survey.by_coverage:
            from hsmctl.screens.places.sync_coverage import CoverageScreen

            return CoverageScreen(survey, cluster)
        case "sync":
            from hsmctl.screens.places.sync import SyncScreen

            return SyncScreen(survey, cluster)
        case "key":
            from hsmctl.screens.places.key import KeyScreen

            return KeyScreen(survey, cluster)
        case "net":
            from hsmctl.screens.places.net import NetScreen

            return NetScreen(survey, cluster)
        case "ceremony":
            from hsmctl.screens.places.initialization import InitializationScreen

            return InitializationScreen(survey, cluster)
        case "timeline":
            from hsmctl.screens.places.timeline import TimelineScreen

            return TimelineScreen(survey, cluster)
        case "posture":
            from hsmctl.screens.places.posture import PostureScreen

            return PostureScreen(survey, cluster)
        case "recovery":
            from hsmctl.screens.places.recovery import RecoveryScreen

            return RecoveryScreen(survey, cluster)
        case "user":
            from hsmctl.screens.places.user import UserScreen

            return UserScreen(survey, cluster)
        case _:
            from hsmctl.screens.places.cluster import ClusterScreen

            return ClusterScreen(survey, cluster)
