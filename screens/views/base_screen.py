"""The base of all screens that can be opened with `:NAME`, as opposed to the windows that cover them.

It provides the header, the details of the selected item, and navigation. The app manages the stack of screens.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple

from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import ABANDON
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.views import table_commands
from hsmctl.screens.views.refreshing_screen import RefreshingScreen
from hsmctl.screens.views.unavailable_command import find_command, screen_of
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.glyph import ROLES, Spans
from hsmctl.screens.widgets.header import Header
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.theme import SCREEN_CSS
from textual import on
from textual.app import ComposeResult
from textual.geometry import Size
from textual.message import Message
from textual.widget import Widget

if TYPE_CHECKING:
    from hsmctl.screens.widgets.wait_window import WaitWindow
    from textual.types import CSSPathType

    from hsmctl.app.form_fields import FieldValues, Form
    from hsmctl.aws.cluster import Cluster

Description = tuple[str, Sequence[Spans]]
"""A title and lines with all details of something."""

_WINDOW = 104
"""Longest line in a window with details."""
_WIDTHS = [(0, "-narrow"), (160, "-wide")]
_HEIGHTS = [(0, "-short"), (36, "-tall")]
"""The CSS classes that a screen gets from a width or height on."""


def _fitting(size: Size) -> Iterator[str]:
    """Yield the CSS classes for this size. Textual sets them too, but only after the first drawing."""
    for length, steps in ((size.width, _WIDTHS), (size.height, _HEIGHTS)):
        yield max((least, name) for least, name in steps if length >= least)[1]


class Area(Widget):
    """A container that draws only its background."""

    BLANK = True


class Location(NamedTuple):
    """A screen by name, with its cluster and its selected row."""

    noun: str
    cluster: Cluster | None
    item: Hashable


class BaseScreen(RefreshingScreen):
    """A screen that can be opened with `:NAME`."""

    CSS_PATH: ClassVar[CSSPathType | None] = SCREEN_CSS
    COMPONENT_CLASSES: ClassVar[set[str]] = set(ROLES)
    BLANK = True  # its widgets cover it, so Textual need not draw it at every key
    HORIZONTAL_BREAKPOINTS = _WIDTHS
    VERTICAL_BREAKPOINTS = _HEIGHTS

    noun = "fleet"
    """The name it was opened by."""

    class FormOpened(Message):
        """The form of a shell command is wanted. `window` covers the screen, so that the next keys reach the form."""

        def __init__(self, screen: BaseScreen, command: UiCommand, arguments: str, window: WaitWindow) -> None:
            super().__init__()
            self.screen, self.command, self.arguments, self.window = screen, command, arguments, window

    def __init__(self, session: ContextSession, path: Sequence[str], table: Table[Any]) -> None:
        """`path` is shown in the header and identifies the screen; `table` has the cursor and is filtered."""
        super().__init__(session, path, table, " ".join(_fitting(self.app.size)))
        self._set_up = False
        self._detail_of: Hashable = None
        self._handed_over: tuple[str, str] | None = None
        """A command that was typed on another screen, with its arguments. It runs when the data is there."""
        self._later: tuple[str, str] | None = None
        """Screen and cluster to open once the clusters are known."""
        self.detail = Detail(id="detail", blank=not session.fleet.answered)

    @property
    def location(self) -> Location:
        """What leads back here."""
        return Location(self.noun, self.cluster, self.table.current_identity)

    def is_same(self, other: object) -> bool:
        """Return whether it is the same screen of the same context and region."""
        return isinstance(other, type(self)) and (other.path, other.session) == (self.path, self.session)

    def describe(self, width: int) -> Description | None:  # noqa: ARG002 - for the screens that have something to tell
        """Return all details of the selected item, wrapped to this width."""
        return None

    def form_values(self, form: Form) -> FieldValues | None:
        """Return values that fill in a form. None means that the form cannot be opened, and the reason was shown."""
        return self.cluster_values(form)

    def cluster_values(self, form: Form) -> FieldValues:
        """Return the cluster and the selected HSM, as far as the form takes them."""
        known = {"cluster": self.cluster.cluster_id if self.cluster else "", "hsm": self.hsm_id, "hsms": self.hsm_id}
        return {name: (value,) for name, value in known.items() if value and form.field(name)}

    @property
    def hsm_id(self) -> str:
        """The id of the selected HSM; empty if the selection is no HSM."""
        hsms = self.cluster.hsms if self.cluster else ()
        return next((hsm.hsm_id for hsm in hsms if hsm.hsm_id == self.selected_id), "")

    def form_subject(self, form: Form) -> Sequence[Spans]:  # noqa: ARG002 - for the screens that have something to tell
        """Return text that names what the form will change."""
        return ()

    def body(self) -> ComposeResult:
        """The widgets between the header and the key line."""
        yield self.table

    def compose(self) -> ComposeResult:
        """Header, body, and key line."""
        yield self._header
        with Area(id="body"):
            yield from self.body()
        yield self._key_line

    def on_mount(self) -> None:
        """Set the focus, restore the table's saved settings, and subscribe to new data."""
        if self._set_up:  # Textual calls this method again after that of a subclass
            return
        self._set_up = True
        self._take_keyboard()
        for table in self.query(Table):
            table_commands.restore(table, self.hsmctl_app)
        self.hsmctl_app.changed.subscribe(self, self.catch_up)
        self.set_interval(1.0, self.tick)
        self.catch_up()

    def update_data(self, fleet: FleetState) -> None:
        """Show new data, and open the screen that was waiting for it unless another one was opened meanwhile."""
        super().update_data(fleet)
        if self._later and not self._unknown:
            later, self._later = self._later, None
            if self.on_top:
                self.action_go(*later)

    def action_go(self, noun: str, name: str = "") -> None:
        """Open a screen, for the named or the current cluster. If the clusters are not known yet, open it later."""
        known = self.session.fleet, self.hsmctl_app.sessions.fleet
        named = (found for fleet in known if (found := fleet.cluster(name)))
        cluster = next(named, None) if name else self.cluster
        if cluster is None and self._unknown and (name or self._about_cluster(noun)):
            self._later = (noun, name)
            self.notify(f"{noun} opens when AWS has listed the clusters", markup=False)
        elif noun == "hsm":
            self._go_to_hsm(name or self.hsm_id)
        elif name and cluster is None:
            same = ", ".join(each.cluster_id for each in known[-1].called(name))
            self.warn(f"several clusters are called {name}: {same}" if same else f"there is no cluster {name}")
        else:
            self.hsmctl_app.go(noun, cluster)

    def _go_to_hsm(self, name: str) -> None:
        """Open the HSM whose id ends like this; without a name, the cluster's worst."""
        from hsmctl.screens.state.cluster_problems import worst_hsms_first

        fleet = self.hsmctl_app.sessions.fleet
        clusters = fleet.clusters or () if name else filter(None, (self.cluster,))
        found = [(each, hsm) for each in clusters for hsm in worst_hsms_first(each, fleet) if hsm.hsm_id.endswith(name)]
        if len(found) == 1 or (found and not name):
            self.hsmctl_app.go("hsm", found[0][0], found[0][1].hsm_id)
        else:
            self.warn(f"there is no HSM {name}" if name and not found else "which HSM? :hsm ID")

    async def perform(self, command: UiCommand, argument: str = "") -> None:
        """Run a command. One of another screen opens that screen first, unless it is a form."""
        if command.form:
            self._open_form(command, argument)
        elif command in self.commands:
            await super().perform(command, argument)
        else:
            self.hsmctl_app.go(screen_of(command.name), self.cluster, self.hsm_id)
            if isinstance(there := self.app.screen, BaseScreen) and there is not self:
                there.call_later(there.take_over, command.name, argument)

    async def take_over(self, name: str, argument: str) -> None:
        """Run a command that was typed on another screen, as soon as this one has its data."""
        self._handed_over = name, argument
        await self.on_worker_state_changed()

    async def on_worker_state_changed(self) -> None:
        """Do what has waited for the screen's data."""
        if self._handed_over and not self.busy:
            (name, argument), self._handed_over = self._handed_over, None
            command = find_command(name, self.available_commands())
            if command is None or not self.is_active:
                self.warn(f"{name} was not run: it is not possible on this screen")
            elif command is ABANDON:  # it has no plan that would show which row it takes
                await self.ask_line(f"{name} {argument}")
            else:
                await self.perform(command, argument)
        self.catch_up()

    def action_form(self, name: str, arguments: str = "") -> None:
        """Open the form of a shell command."""
        self._open_form(next(command for command in self.commands if command.name == name), arguments)

    def _open_form(self, command: UiCommand, arguments: str) -> None:
        from hsmctl.screens.widgets.wait_window import WaitWindow

        window = WaitWindow()
        self.app.push_screen(window)
        self.post_message(self.FormOpened(self, command, arguments, window))

    def action_detail_down(self) -> None:
        """Scroll the details down."""
        self.detail.scroll_lines(max(1, self.detail.size.height - 2))

    def action_detail_up(self) -> None:
        """Scroll the details up."""
        self.detail.scroll_lines(-max(1, self.detail.size.height - 2))

    @on(Header.PathClicked)
    def _path_clicked(self, event: Header.PathClicked) -> None:
        self.hsmctl_app.go_up(event.depth)

    def action_open(self) -> None:
        """Open the selected item; by default show its details."""
        self.action_describe()

    def action_refresh(self) -> None:
        """Ask AWS again."""
        self.hsmctl_app.look(afresh=True)

    def action_describe(self) -> None:
        """Open a window with all details of the selected item."""
        from hsmctl.screens.widgets.text_window import TextWindow

        if description := self.describe(min(_WINDOW, self.size.width - 8)):
            self.app.push_screen(TextWindow(*description, subject=self.selected_id))

    def action_check(self) -> None:
        """Compare the cluster's replicas now."""
        if self.cluster:
            self.hsmctl_app.check(self.cluster)

    @on(Table.Moved)
    def _moved(self) -> None:
        if self._detail_of != self.table.current_identity:
            self._detail_of, self.detail.top = self.table.current_identity, 0
        self.detail.draw(self._detail)

    def _detail(self, room: Size) -> Iterable[Spans]:  # noqa: ARG002 - for screens with details
        """Return the lines of the detail pane."""
        return ()

    @on(Table.Opened)
    def _double_clicked(self) -> None:
        self.action_open()

    @property
    def _unknown(self) -> bool:
        """Whether the clusters are not known yet."""
        return self.fleet.clusters is None and self.fleet.error is None

    def _about_cluster(self, noun: str) -> bool:
        return any(command.name == noun and command.takes for command in self.commands)
