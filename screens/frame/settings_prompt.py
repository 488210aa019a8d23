"""Lets the user change an advised setting without leaving a form or a plan.

If an error or a plan advises `hsmctl config set …`, its window offers ctrl+s. That opens a small form on top. Its
values are saved in the configuration file, or kept until the UI quits if the file lacks the context.
"""

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.app.form_fields import FieldValues, FormAnswer
from hsmctl.base.errors import HsmctlError
from hsmctl.screens.forms.advised_settings import set_advised, settings_form, settings_layout
from hsmctl.screens.state.settings.saved_settings import is_saved, save_settings, use_until_quit
from hsmctl.screens.state.words.setting_advice import offered_settings
from hsmctl.screens.widgets.form_window import FormWindow

if TYPE_CHECKING:
    from hsmctl.base.command import Command
    from hsmctl.connection import Connection
    from hsmctl.screens.frame.session_app import SessionApp


@dataclass(frozen=True, slots=True)
class SettingsPrompt:
    """Offers and applies the advised settings of one context."""

    app: SessionApp
    connection: Connection
    is_saved: bool
    """Whether the configuration file has the context; otherwise its settings last until the UI ends."""

    def offered(self, advice: Iterable[str]) -> list[Command]:
        """Return the `config set` commands in these texts that the form can do."""
        return offered_settings(advice, is_saved=self.is_saved)

    async def ask(self, commands: Sequence[Command], about: str = "", title: str = "") -> bool:
        """Open the form for these commands, below the advice `about`. Returns whether any setting was made."""
        note = "They last until you quit: this context is not in the configuration file."
        if self.is_saved:
            note = f"They are saved in {self.app.config_file}."
        form = settings_form(commands)
        form = replace(form, help=about or form.help, title=title or form.title)
        window = FormWindow(
            form, {}, partial(self._apply_settings, commands), layout=partial(settings_layout, form), note=note
        )
        answer: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        self.app.push_screen(window, answer.set_result)
        return isinstance(await answer, FormAnswer)

    def _apply_settings(self, commands: Sequence[Command], values: FieldValues) -> FormAnswer:
        change = partial(set_advised, commands, values)
        if self.is_saved:
            save_settings(self.connection, self.app.config_file, partial(change, context=self.connection.context.name))
        else:
            use_until_quit(self.connection, self.app.config_file, change)
        return FormAnswer()


def settings_prompt(app: SessionApp, connection: Connection) -> SettingsPrompt:
    """Return the prompt for a context. Call this on a thread, because it reads the configuration file."""
    try:
        return SettingsPrompt(app, connection, is_saved(connection.context, app.config_file))
    except HsmctlError:  # a file that cannot be read is not changed
        return SettingsPrompt(app, connection, is_saved=False)
