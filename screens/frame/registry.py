"""Maps the name of each screen, as typed after `:`, to its class in `views/`.

A class is imported only when it is first needed, which keeps the start of the UI fast.
"""

from functools import cache
from importlib import import_module
from typing import Any

from hsmctl.screens.state.commands.command import UiCommand

_SCREENS = {
    "sync": "sync.screen.SyncScreen",
    "cluster": "cluster.screen.ClusterScreen",
    "key": "key.screen.KeyScreen",
    "net": "net.screen.NetScreen",
    "user": "user.UserScreen",
    "ceremony": "initialization.screen.InitializationScreen",
    "timeline": "timeline.screen.TimelineScreen",
    "clients": "clients.ClientsScreen",
    "token": "tokens.TokensScreen",
    "kms": "kms.KmsScreen",
    "posture": "posture.PostureScreen",
    "recovery": "recovery.RecoveryScreen",
    "integration": "integration.IntegrationScreen",
    "operation": "operation.OperationScreen",
    "team": "team.TeamScreen",
    "metrics": "metrics.MetricsScreen",
    "log": "log.LogScreen",
    "hsm": "hsm.screen.HsmScreen",
    "attention": "attention.AttentionScreen",
    "backups": "backups.BackupsScreen",
    "overview": "overview.screen.OverviewScreen",
    "fleet": "fleet.screen.FleetScreen",
    "lab": "lab.LabScreen",
}
"""The module below `views` and the class, by screen name. The order matters: a command that several screens have leads
to the first of them. The lab is last, because what leads there works only in the lab."""


def screen_class(noun: str) -> Any:  # noqa: ANN401 - each screen has a constructor of its own
    """Return the class of a screen."""
    module, name = _SCREENS[noun].rsplit(".", 1)
    return getattr(import_module(f"hsmctl.screens.views.{module}"), name)


@cache
def commands_by_screen() -> tuple[tuple[str, UiCommand], ...]:
    """Return each command with the name of its screen. This imports every screen."""
    return tuple((noun, command) for noun in _SCREENS for command in screen_class(noun).commands)
