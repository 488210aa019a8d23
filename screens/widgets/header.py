"""The first line with location and state, and the last line with the keys."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import accumulate

from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import ATTENTION
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.session_group import SessionGroup
from hsmctl.screens.widgets.glyph import Span, TextRole, content, is_problem, role
from rich.cells import cell_len
from textual import events
from textual.content import Content
from textual.message import Message
from textual.widget import Widget

from hsmctl.base.marks import Mark
from hsmctl.base.settings import Context, ContextKind
from hsmctl.base.text_format import counted, shortened

_SHORTEST = 7
"""Least width of a name in the path."""


class Header(Widget):
    """The path on the left; findings, context, account, region, protection, activity and age on the right."""

    class PathClicked(Message):
        """A name of the path was clicked."""

        def __init__(self, depth: int) -> None:
            super().__init__()
            self.depth = depth

    def __init__(self, context: Context) -> None:
        super().__init__(classes=_accent(context))
        self._path: tuple[str, ...] = ()
        self._facts: tuple[Span, ...] = ()
        self._drawn: Sequence[Span] = ()

    def show(
        self,
        path: Sequence[str],
        session: ContextSession,
        age: str,
        sessions: SessionGroup,
        *,
        paused: bool,
        background: int,
    ) -> None:
        """Show these values; redraw only if something has changed."""
        facts = tuple(self._parts(session, age, sessions, background, paused=paused))
        if not self.has_class(accent := _accent(session.connection.context)):
            self.set_classes(accent)
        if (tuple(path), facts) != (self._path, self._facts):
            self._path, self._facts = tuple(path), facts
            self.refresh()

    def render(self) -> Content:
        """Draw the line."""
        width = self.size.width
        *above, here = self._path or ("",)
        crumbs: list[Span] = [(" ", TextRole.PLAIN)]
        crumbs += [(text, TextRole.MUTED) for name in above for text in (name, " ▸ ")]
        crumbs.append((here, TextRole.STRONG))
        parts = list(self._facts)
        while len(parts) > 2 and parts[2][1] is TextRole.MUTED and _width((*crumbs, *_joined(parts))) > width - 2:
            del parts[2]
        facts = _joined(parts)
        for index in range(3, len(crumbs), 2):
            (name, its), over = crumbs[index], _width((*crumbs, *facts)) + 2 - width
            crumbs[index] = shortened(name, max(_SHORTEST, len(name) - over)), its
        gap = max(1, width - _width(crumbs) - _width(facts) - 1)
        self._drawn = [*crumbs, (" " * gap, TextRole.PLAIN), *facts]
        return content([self._drawn])

    def on_click(self, event: events.Click) -> None:
        """Go to the clicked name of the path, or from the count to the findings."""
        index = sum(end <= event.x for end in accumulate(cell_len(text) for text, _ in self._drawn))
        if index == 2 * len(self._path) + 1:
            self.post_message(KeyLine.Chosen(ATTENTION))
        elif index % 2:
            self.post_message(self.PathClicked(index // 2 + 1))

    def _parts(
        self, session: ContextSession, age: str, sessions: SessionGroup, background: int, *, paused: bool
    ) -> Iterable[Span]:
        """Yield the parts. Where there is no room, account and region are dropped."""
        yield _attention(sessions)
        context = session.connection.context
        lab, fleet = context.kind is ContextKind.LAB, session.fleet
        yield ("LAB", TextRole.ACCENT) if lab else (context.name or "no context", TextRole.STRONG)
        if fleet.account:
            yield fleet.account, TextRole.MUTED
        if fleet.region:
            yield fleet.region, TextRole.MUTED
        minutes = session.arming.minutes
        yield (f"ARMED {minutes} min", TextRole.WARN) if minutes else ("RO", TextRole.PLAIN)
        if sessions.many:
            read, total = sessions.read, sessions.total
            yield (
                (f"{total} regions", TextRole.PLAIN)
                if read == total
                else (f"{read} of {total} regions read", TextRole.WARN)
            )
        changing = background + sum(run.running for each in sessions.members for run in each.fleet.runs)
        if changing:
            yield f"{Mark.PENDING.glyph} {counted(changing, 'op')}", TextRole.WARN
        known = [each.fleet for each in sessions.members]
        running = sum(each.reading + sum(check.running for check in each.checks.values()) for each in known)
        if running:
            yield f"{Mark.PENDING.glyph} {running}", TextRole.ACCENT
        yield (f"paused {age}", TextRole.WARN) if paused else (age, TextRole.PLAIN)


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
            spans += [(f" {key} ", TextRole.ACCENT), (_label(key, command), TextRole.PLAIN)]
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
    return "" if key == f":{command.name}" else f"{command.label or command.name} "


def _attention(sessions: SessionGroup) -> Span:
    """Count the findings; 0 only when every source has answered."""
    if found := sessions.problems:
        return f"! {len(found)}", TextRole.BAD if is_problem(found[0].mark) else role(found[0].mark)
    return ("! 0", TextRole.GOOD) if sessions.fleet.complete else ("! ?", TextRole.MUTED)


def _accent(context: Context) -> str:
    """Return the CSS class for the header's colour: lab, real or protected."""
    if context.kind is ContextKind.LAB:
        return "-lab"
    return "-protected" if context.protect else "-aws"


def _joined(parts: Sequence[Span]) -> list[Span]:
    """Join the parts with dots."""
    return [span for part in parts for span in ((" · ", TextRole.MUTED), part)][1:]


def _width(spans: Iterable[Span]) -> int:
    return sum(cell_len(text) for text, _ in spans)
