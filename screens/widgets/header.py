"""The first line with location and state, and the last line with the keys."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate
from typing import TYPE_CHECKING, NamedTuple, cast

from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import ARM, ATTENTION, DISARM, FLEET, OPERATION, PAUSE, REFRESH
from hsmctl.screens.state.session_group import SessionGroup
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, content, role, sign
from rich.cells import cell_len
from textual import events
from textual.content import Content
from textual.message import Message
from textual.widget import Widget

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, counted, shortened

if TYPE_CHECKING:
    from hsmctl.screens.views.base_screen import BaseScreen

_SHORTEST = 7
"""Least width of a name in the path."""
_ROOMY = 100
"""Width from which region and account are shown."""


class Part(NamedTuple):
    """A part of the header, and the command that a click on it runs."""

    spans: Spans
    command: UiCommand | None = None


class Header(Widget):
    """Context, region and cluster on the left; problems, operations, mode and the age of the data on the right."""

    def __init__(self) -> None:
        super().__init__()
        self._shown: tuple[Sequence[Part], Sequence[Part]] = (), ()
        self._drawn: Sequence[Part] = ()

    def show(self, screen: BaseScreen) -> None:
        """Show where the screen is and its state; redraw only if something has changed."""
        roomy = self.app.size.width >= _ROOMY
        self.set_class(screen.session.connection.context.protect, "-protected")
        shown = tuple(_path(screen, roomy=roomy)), tuple(_state(screen, roomy=roomy))
        if shown != self._shown:
            self._shown = shown
            self.refresh()

    def on_resize(self) -> None:
        """Choose the words for the new width."""
        cast("BaseScreen", self.screen).update_header()

    def render(self) -> Content:
        """Draw the line. Names are shortened where there is no room."""
        left = list(self._shown[0])
        right = [each for part in self._shown[1] for each in (_gap(3), part)]
        for index, part in enumerate(left):
            (name, its) = part.spans[0]
            over = _width((*left, *right)) + 1 - self.size.width
            if over > 0 and part.command:
                short = shortened(name, max(_SHORTEST, len(name) - over)), its
                left[index] = part._replace(spans=(short, *part.spans[1:]))
        self._drawn = [*left, _gap(self.size.width - _width((*left, *right)) - 1), *right]
        return content([[span for part in self._drawn for span in part.spans]])

    def on_click(self, event: events.Click) -> None:
        """Run the command of the clicked part."""
        ends = accumulate(_width((part,)) for part in self._drawn)
        clicked = next((part for part, end in zip(self._drawn, ends, strict=True) if event.x < end), None)
        if clicked and clicked.command:
            self.post_message(KeyLine.Chosen(clicked.command))


def _path(screen: BaseScreen, *, roomy: bool) -> Iterator[Part]:
    session = screen.session
    sessions = screen.hsmctl_app.sessions
    yield Part(((" hsmctl ", TextRole.PRIMARY_CHIP), (" LAB " if session.lab else "", TextRole.ACCENT_CHIP), SPACE))
    names = [("" if session.lab else session.connection.context.name, FLEET)]
    if roomy and not (sessions.many and screen.cluster is None):
        names += [("" if session.lab else session.fleet.account, FLEET), (session.fleet.region, FLEET)]
    names += screen.crumbs
    *above, (here, command) = (each for each in names if each[0])
    yield from (Part(((name, TextRole.MUTED), (" › ", TextRole.MUTED)), leads) for name, leads in above)
    yield Part(((here, TextRole.STRONG),), command)


def _state(screen: BaseScreen, *, roomy: bool) -> Iterator[Part]:
    app = screen.hsmctl_app
    session = screen.session
    sessions = app.sessions
    yield Part(_problems(sessions), ATTENTION)
    if sessions.many and sessions.read < sessions.total:
        yield Part(((f"{sessions.read} of {sessions.total} regions read", TextRole.WARN),), FLEET)
    elif sessions.many and roomy:
        yield Part(((f"{sessions.total} regions", TextRole.PLAIN),), FLEET)
    runs = sum(run.running for each in sessions.members for run in each.fleet.runs)
    if changing := runs + len(app.background_commands.titles):
        words = counted(changing, "operation") if roomy else str(changing)
        yield Part((sign(Mark.PENDING), (f" {words}", TextRole.PLAIN)), OPERATION)
    if minutes := session.arming.minutes:
        yield Part(((f" WRITE {minutes} min ", TextRole.WARN_CHIP),), DISARM)
    else:
        yield Part((("read-only", TextRole.PLAIN),), ARM)
    old = f"{age(session.connection.clock.now(), screen.data_time)} ago" if screen.data_time else ""
    if not app.every:
        yield Part(((f"paused {old}".strip(), TextRole.WARN),), PAUSE)
    elif old:
        yield Part(((f"updated {old}" if roomy else old, TextRole.MUTED),), REFRESH)


def _problems(sessions: SessionGroup) -> Spans:
    """Count the problems; there are none only when every source has answered."""
    if found := sessions.problems:
        return sign(found[0].mark), (f" {counted(len(found), 'problem')}", role(found[0].mark))
    if sessions.fleet.complete:
        return sign(Mark.REPORTED), (" no problems", TextRole.PLAIN)
    if sessions.fleet.loading:
        return sign(Mark.PENDING), (" checking", TextRole.MUTED)
    return sign(Mark.UNPROVEN), (" keys not checked", TextRole.MUTED)


def _gap(width: int) -> Part:
    return Part(((" " * max(0, width), TextRole.PLAIN),))


def _width(parts: Iterable[Part]) -> int:
    return sum(cell_len(text) for part in parts for text, _ in part.spans)


_LEADING = 3
"""The last commands of the key line, which lead to all others: the menu, `:` and the help."""


class KeyLine(Widget):
    """The most important keys of a screen; a click runs the command."""

    class Chosen(Message):
        """A command was clicked."""

        def __init__(self, command: UiCommand) -> None:
            super().__init__()
            self.command = command

    def __init__(self) -> None:
        super().__init__()
        self._commands: tuple[tuple[str, UiCommand], ...] = ()

    def show(self, commands: Sequence[tuple[str, UiCommand]]) -> None:
        """Show these commands with their keys."""
        if tuple(commands) != self._commands:
            self._commands = tuple(commands)
            self.refresh()

    def render(self) -> Content:
        """Draw the line."""
        spans: list[Span] = []
        for key, command in self._fitting():
            spans += [(f" {key} ", TextRole.KEY), (_label(key, command), TextRole.PLAIN)]
        return content([spans])

    def on_click(self, event: events.Click) -> None:
        """Run the clicked command."""
        end = 0
        for key, command in self._fitting():
            end += _cells(key, command)
            if event.x < end:
                self.post_message(self.Chosen(command))
                return

    def _fitting(self) -> Sequence[tuple[str, UiCommand]]:
        """Return the commands that fit. The last three are dropped last."""
        shown = list(self._commands)
        while len(shown) > _LEADING and sum(_cells(*each) for each in shown) > self.size.width:
            del shown[-_LEADING - 1]
        return shown


def _cells(key: str, command: UiCommand) -> int:
    """Return the width of a command in the key line."""
    return len(f" {key} {_label(key, command)}")


def _label(key: str, command: UiCommand) -> str:
    """Return the text after the key; nothing if the key is the command's name."""
    if key == f":{command.name}":
        return ""
    return f"{command.title} "
