"""Ask for what the context lacks for a new cluster, and go on in the context that has it."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from hsmctl.screens.state.context_completion import completed, completion_form
from hsmctl.screens.widgets.form_window import FormWindow
from textual.message import Message

from hsmctl.app.form_fields import FieldValues, FormAnswer
from hsmctl.base.settings.loader import config_path
from hsmctl.connection import Connection

if TYPE_CHECKING:
    from hsmctl.screens.frame.data_screen import DataScreen
    from hsmctl.screens.state.other_contexts import OtherContexts


class ContextCompleted(Message):
    """The context of this connection has what a new cluster needs."""

    def __init__(self, connection: Connection) -> None:
        super().__init__()
        self.connection = connection


def ask_for_context(screen: DataScreen, other_contexts: OtherContexts) -> None:
    """Open the form; after it, the wizard for a new cluster begins again."""
    app = screen.hsmctl_app
    command = other_contexts.command
    settings = screen.session.connection.settings
    fleet = screen.session.fleet
    context = replace(settings.context, region=settings.context.region or fleet.region or None)
    path = config_path(command.environ)
    connections: list[Connection] = []

    def complete(values: FieldValues) -> FormAnswer:
        connections.append(command.connected(replace(settings, context=completed(context, values, path))))
        return FormAnswer()

    def go_on(answer: object) -> None:
        if isinstance(answer, FormAnswer):
            app.post_message(ContextCompleted(connections[-1]))

    form = completion_form(context)
    note = f"The configuration is {path}. It holds no passwords."
    app.push_screen(FormWindow(form, {}, complete, note=note), go_on)
