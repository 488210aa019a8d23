"""The app that `hsmctl ui` shows when there is no configuration yet.

The user either saves a context or starts the lab. `welcome` in `__init__.py` runs this app and passes the choice on to
the main UI. It is a separate Textual app because every screen of the main one needs a context.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import HorizontalGroup, VerticalGroup, VerticalScroll
from textual.events import DescendantFocus
from textual.screen import Screen
from textual.widgets import Input, Static

from hsmctl.base.errors import HsmctlError
from hsmctl.base.settings.loader import config_path
from hsmctl.screens.signals import handle_signals
from hsmctl.screens.views.first_start.panels import AwsPanel, Chosen, LabPanel, SetupWanted, key_line
from hsmctl.screens.widgets.base_app import BaseApp
from hsmctl.screens.widgets.glyph import ROLES, TextRole, content
from hsmctl.screens.widgets.window import TextWindow

if TYPE_CHECKING:
    from hsmctl.cli.session import Session

_LOGO = (
    "█                              █    █ ",
    "█▀▀▀▄  ▄▀▀▀▀  █▀▀▄▀▀▄  ▄▀▀▀▀  ▀█▀▀  █ ",
    "█   █   ▀▀▀▄  █  █  █  █       █    █ ",
    "▀   ▀  ▀▀▀▀   ▀  ▀  ▀   ▀▀▀▀    ▀▀   ▀",
)
_HELP = (
    "A context is an AWS profile and a region under a name. The first one becomes the default.",
    "Read-only refuses every change. New cluster offers a second context that allows changes.",
    "hsmctl then looks for client hosts and crypto users, as hsmctl config setup does.",
    "",
    "The lab emulates AWS and HSMs on this machine, and keeps running when you quit.",
    "hsmctl ui --lab opens it again; hsmctl lab down stops it.",
)


class FirstStartScreen(Screen[None]):
    """Shows two panels side by side: connect to AWS, or start the lab."""

    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    HORIZONTAL_BREAKPOINTS = [(0, "-narrow"), (100, "-medium")]  # noqa: RUF012 - Textual's
    VERTICAL_BREAKPOINTS = [(0, "-short"), (36, "-tall")]  # noqa: RUF012 - Textual's
    AUTO_FOCUS = "#profile"
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("ctrl+j", "submit", priority=True),
        Binding("down", "app.focus_next"),
        Binding("up", "app.focus_previous"),
        Binding("L", "lab"),
        Binding("escape", "back"),
        Binding("question_mark", "help"),
        Binding("q,ctrl+c", "app.quit"),
    ]

    def __init__(self, command: Session, *, logo: bool) -> None:
        super().__init__()
        self._command = command
        self._aws = AwsPanel(command)
        self._lab = LabPanel(command)
        self._keys = Static(id="keys")
        self._path = config_path(command.environ)
        self._logo = "hsmctl"
        if logo:
            self._logo = "\n".join(_LOGO).replace(" ", "\N{NO-BREAK SPACE}")

    def compose(self) -> ComposeResult:
        """Lay out the logo, both panels, the path of the configuration file, and the line of keys."""
        home = Path.home()
        path = self._path
        if path.is_relative_to(home):
            path = "~" / path.relative_to(home)
        with VerticalScroll(can_focus=False), VerticalGroup(id="welcome"):
            yield Static(self._logo, id="logo")
            title = (("The operator's console for AWS CloudHSM", TextRole.STRONG),)
            subtitle = (("No configuration found. Choose how to start.", TextRole.MUTED),)
            yield Static(content([title, subtitle]), id="title")
            yield HorizontalGroup(self._aws, self._lab)
            saved = f"Settings are saved in {path}. They hold no credentials."
            yield Static(content([((saved, TextRole.MUTED),)]), id="saved")
        yield self._keys

    def action_submit(self) -> None:
        """Press the button of the panel that has the focus."""
        if self._lab.has_focus_within:
            self._lab.submit()
        else:
            self._aws.submit()

    def on_setup_wanted(self, wanted: SetupWanted) -> None:
        """Open the screen that asks the remaining setup questions for the chosen profile."""
        from hsmctl.screens.views.first_start.setup_screen import SetupScreen

        self.app.push_screen(SetupScreen(self._command, wanted), self._setup_ended)

    def _setup_ended(self, outcome: str | HsmctlError | None) -> None:
        """Show the error if the setup could not be saved; else finish with the name of the new context."""
        if isinstance(outcome, HsmctlError):
            self._aws.show_error(outcome)
        elif outcome:
            self.post_message(Chosen(context=outcome))

    def action_lab(self) -> None:
        """Move the focus to the list of lab scenarios."""
        self.set_focus(self.query_one("#scenario"))

    def action_back(self) -> None:
        """Move the focus from the lab's panel to the profiles; in the AWS panel, continue without saving."""
        if self._lab.has_focus_within:
            self.set_focus(self.query_one("#profile"))
        else:
            self._aws.skip()

    def action_help(self) -> None:
        """Explain contexts and the lab."""
        self.app.push_screen(TextWindow("First start", [((line, TextRole.PLAIN),) for line in _HELP]))

    @on(DescendantFocus)
    def _show_keys(self, event: DescendantFocus) -> None:
        if self._lab in event.widget.ancestors:
            keys = {"↑↓": "Choose", "enter": "Start the lab", "esc": "Connect to AWS", "?": "Help", "q": "Quit"}
        else:
            keys = {"tab": "Next", "^j": "Save and connect", "esc": "Don't save"}
            if not isinstance(event.widget, Input):  # there these keys type a letter
                keys |= {"L": "Try the lab", "?": "Help", "q": "Quit"}
        self._keys.update(key_line(keys))


class FirstStartApp(BaseApp[Mapping[str, str]]):
    """The first-start app.

    `run` returns the global command-line options that select the chosen context or the lab, or None if the user has
    quit.
    """

    CSS_PATH = ["hsmctl.tcss", "first_start.tcss"]  # noqa: RUF012 - Textual's
    ENABLE_COMMAND_PALETTE = False

    def __init__(
        self, command: Session, *, theme: str = "", ascii_only: bool = False, handles_signals: bool = False
    ) -> None:
        super().__init__(theme, ascii_only=ascii_only)
        self._command = command
        self._handles_signals = handles_signals

    def on_mount(self) -> None:
        """Show the screen, and handle signals."""
        self.push_screen(FirstStartScreen(self._command, logo=not self._ascii_filter.enabled))
        if self._handles_signals:
            handle_signals(self)

    def on_chosen(self, event: Chosen) -> None:
        """Exit, and return the options for the user's choice from `run`."""
        self.exit(event.options)
