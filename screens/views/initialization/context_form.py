"""Asks for the settings that a context still lacks before a cluster can be created in it.

The wizard for a new cluster calls `ask_for_context`. The form saves the answers, and `ContextCompleted` tells the app
to switch to the updated context.
"""

from dataclasses import replace
from typing import TYPE_CHECKING

from textual.message import Message

from hsmctl.app.form_fields import FieldValues, FormAnswer
from hsmctl.base.settings.loader import config_path
from hsmctl.connection import Connection
from hsmctl.screens.state.settings.context_completion import complete_context, completion_form
from hsmctl.screens.widgets.form_window import FormWindow

if TYPE_CHECKING:
    from hsmctl.screens.frame.data_screen import DataScreen
    from hsmctl.screens.state.session.other_contexts import OtherContexts


class ContextCompleted(Message):
    """Posted with a connection to the updated context, which now has all that a new cluster needs."""

    def __init__(self, connection: Connection) -> None:
        super().__init__()
        self.connection = connection


def ask_for_context(screen: DataScreen, other_contexts: OtherContexts) -> None:
    """Open the form for the missing settings. Once they are saved, the app restarts the wizard.

    Args:
        other_contexts: Supplies `command`, the run of `hsmctl ui`, whose environment locates the configuration file and
            which opens the new connection.
    """
    app = screen.hsmctl_app
    command = other_contexts.command
    settings = screen.session.connection.settings
    fleet = screen.session.fleet
    context = replace(settings.context, region=settings.context.region or fleet.region or None)
    path = config_path(command.environ)
    connections: list[Connection] = []

    def save_and_connect(values: FieldValues) -> FormAnswer:
        connections.append(command.open_connection(replace(settings, context=complete_context(context, values, path))))
        return FormAnswer()

    def announce_context(answer: object) -> None:
        if isinstance(answer, FormAnswer):
            app.post_message(ContextCompleted(connections[-1]))

    form = completion_form(context)
    note = f"The configuration is {path}. It holds no passwords."
    app.push_screen(FormWindow(form, {}, save_and_connect, note=note), announce_context)
