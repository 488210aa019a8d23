"""`UiCommand`, the declaration of one command of the terminal UI, with its availability tests and completion.

The key binding, the line of keys at the bottom, the command palette, completion after `:` and the help all come from
these declarations. Unless it opens a screen or a form, a command is carried out by the method `action_<name>` of the
screen or the app. `command_list.py` declares the shared commands, and each view its own.
"""

from collections.abc import Callable, Iterable, Sequence
from enum import StrEnum
from typing import TYPE_CHECKING, NamedTuple, Protocol

from textual.binding import Binding, BindingType

from hsmctl.screens.state.commands.completion import paths
from hsmctl.screens.state.words.capitals import label_text

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.screens.state.session.context_session import ContextSession, ShownToken


class CommandTarget(Protocol):
    """The attributes of a screen that decide whether a command is available on it."""

    @property
    def session(self) -> ContextSession:
        """The screen's context and region."""

    @property
    def cluster(self) -> Cluster | None:
        """The cluster that the screen shows, if any."""

    @property
    def token(self) -> ShownToken | None:
        """The PKCS#11 token that the screen shows, if any."""


class ArgumentKind(StrEnum):
    """The kind of argument that a command takes after `:`."""

    NOTHING = ""
    CLUSTER = "cluster"
    CLUSTER_OR_TOKEN = "cluster or token"  # noqa: S105 - what it takes, not a secret
    HSM = "hsm"
    OPERATION = "operation"
    THEME = "theme"
    COLUMN = "column"
    SECONDS = "seconds"
    CONTEXT = "context"
    REGION = "region"
    FILE = "file"
    BUNDLE = "file.json"
    REASON = "reason"
    ZONE = "zone"
    CLIENT = "client"
    FAULT = "fault"
    ACTIVE_FAULT = "id"
    SCENARIO = "scenario"
    PATH = "path"
    KEY = "key"
    KEY_ID = "key id"
    USER = "user"
    TOKEN = "token"  # noqa: S105 - what it takes, not a secret
    TIME = "time"
    BACKUP = "backup"
    CHECK = "options"


def always(_: CommandTarget) -> bool:
    """Return True; the availability test of a command that needs nothing."""
    return True


def has_readable_keys(screen: CommandTarget) -> bool:
    """Return whether the screen's cluster is in service, or its token has other tokens to compare with."""
    if screen.cluster:
        return screen.cluster.state.in_service
    return screen.token is not None and has_several_tokens(screen)


def has_several_tokens(screen: CommandTarget) -> bool:
    """Whether the context has tokens to compare."""
    return len(screen.session.connection.context.tokens) > 1


def uses_aws(screen: CommandTarget) -> bool:
    """Return whether the context uses AWS, and not only PKCS#11 tokens."""
    return screen.session.uses_aws


def shows_cluster(screen: CommandTarget) -> bool:
    """Return whether the screen shows one cluster."""
    return screen.cluster is not None


def needs_initialization(screen: CommandTarget) -> bool:
    """Whether the screen's cluster still has to be initialized or activated."""
    return screen.cluster is not None and screen.cluster.state.awaits_activation


def in_lab(screen: CommandTarget) -> bool:
    """Return whether the context is that of the lab."""
    return screen.session.lab


def has_client_host(screen: CommandTarget) -> bool:
    """Whether the context has a client host that SSH reaches."""
    return any(entry.host for entry in screen.session.connection.context.clients)


def accepts_hsm_changes(screen: CommandTarget) -> bool:
    """Whether HSMs can be added to and deleted from the screen's cluster."""
    from hsmctl.aws.cluster import ClusterState

    cluster = screen.cluster
    if cluster is None:
        return False
    awaits_first_hsm = cluster.state is ClusterState.UNINITIALIZED and not cluster.hsms
    return awaits_first_hsm or cluster.state in (ClusterState.ACTIVE, ClusterState.DEGRADED)


class UiCommand(NamedTuple):
    """One command of the terminal UI."""

    name: str
    """The name to type after `:`, also used in the palette and for `ui.keys` in the configuration."""
    help: str
    """What the command does, beginning with a verb."""
    key: str = ""
    """The keys, separated by commas; the first one is shown."""
    label: str = ""
    """The text in the key line or the tab, if it differs from the name."""
    aliases: tuple[str, ...] = ()
    """Other names after `:`."""
    noun: bool = False
    """Whether the command opens the screen of that name."""
    takes: ArgumentKind = ArgumentKind.NOTHING
    available: Callable[[CommandTarget], bool] = always
    """Tells whether the command can be used on a given screen."""
    of_app: bool = False
    """Whether the app carries it out, not the screen."""
    changes: bool = False
    """Whether the command changes anything. The user must then allow changes first."""
    form: tuple[str, ...] = ()
    """The shell command whose form it opens, such as `key generate`."""
    shorthand: Callable[[str], str] | None = None
    """Maps a bare argument, such as the 8 in `:scale 8`, to the name of the form field that it fills."""
    at_once: bool = False
    """Whether the form is skipped when the screen supplies all required values."""

    @property
    def title(self) -> str:
        """The command's text in the line of keys or on its tab."""
        return label_text(self.label or self.name.replace("_", " "))

    @property
    def offered_name(self) -> str:
        """The name that help and completion offer. A screen is offered by the name on its tab."""
        tab_name = self.label.lower()
        return tab_name if self.noun and tab_name in self.aliases else self.name

    def can_run_on(self, screen: CommandTarget) -> bool:
        """Return whether the command can be used on this screen now."""
        return self.available(screen) and not (self.changes and screen.session.connection.context.read_only)

    def action(self, argument: str = "") -> str:
        """Return the Textual action that carries it out."""
        if self.noun:
            return f"go({self.name!r}, {argument!r})"
        if self.form:
            return f"form({self.name!r}, {argument!r})"
        if self.of_app:
            name = f"app.{self.name}"
        else:
            name = self.name
        if self.takes:
            return f"{name}({argument!r})"
        return name

    def binding(self) -> Binding:
        """Return the key binding. The configuration can change its keys by the command's name."""
        return Binding(
            self.key,
            f"run({self.name!r})",
            self.label or self.name,
            id=self.name,
            tooltip=self.help,
            show=False,
        )


class Offer(NamedTuple):
    """A command as the help and the menu of actions list it."""

    command: UiCommand
    keys: tuple[str, ...]
    why_not: str
    """Why it cannot be used now; empty if it can."""


_KEYCAPS = {
    "colon": ":",
    "asterisk": "*",
    "exclamation_mark": "!",
    "full_stop": ".",
    "minus": "-",
    "left_square_bracket": "[",
    "right_square_bracket": "]",
    "slash": "/",
    "question_mark": "?",
    "plus": "+",
    "at": "@",
    "number_sign": "#",
    "equals_sign": "=",
    "ctrl+d": "^d",
    "right": "→",
    "escape": "esc",
    "ctrl+j": "^j",
    "ctrl+p": "^p",
    "ctrl+q": "^q",
    "ctrl+s": "^s",
    "ctrl+x": "^x",
}


def keycaps(keys: str) -> tuple[str, ...]:
    """Return comma-separated keys as shown to users."""
    return tuple(_KEYCAPS.get(key, key) for key in keys.split(",") if key)


def bindings(commands: Iterable[UiCommand]) -> list[BindingType]:
    """Return the bindings of all commands that have keys."""
    return [command.binding() for command in commands if command.key]


def completions(
    line: str, commands: Sequence[UiCommand], arguments: Callable[[ArgumentKind], Sequence[str]]
) -> tuple[str, ...]:
    """Complete a `:` line, best match first. `arguments` returns the values for a kind of argument."""
    name, space, rest = line.lstrip().partition(" ")
    if not space:
        matching_commands = [command for command in commands if command.offered_name.startswith(name)]
        matching_commands.sort(key=lambda command: not command.noun)
        other_commands = (command for command in commands if command not in matching_commands)
        other_names = (other for command in other_commands for other in (command.name, *command.aliases))
        names = [command.offered_name for command in matching_commands]
        names += [other for other in other_names if other.startswith(name)]
        if any(command.name == name for command in commands):
            names.insert(0, name)
        return tuple(dict.fromkeys(sorted(names, key=lambda other: other != name)))
    argument_kind = next(
        (command.takes for command in commands if name in (command.name, *command.aliases)), ArgumentKind.NOTHING
    )
    if argument_kind is ArgumentKind.PATH:
        candidates = paths(rest.strip())
    else:
        candidates = arguments(argument_kind)
    return tuple(f"{name} {argument}" for argument in candidates if argument.startswith(rest.strip()))


def form_command(name: str, says: str, *path: str, changes: bool = True, label: str = "", key: str = "") -> UiCommand:
    """Declare a command that opens the form of the shell command `path`; `says` is its help text."""
    return UiCommand(name=name, help=says, form=path, changes=changes, label=label, key=key)


def report_command(name: str, says: str, *path: str, label: str = "", key: str = "") -> UiCommand:
    """Declare a command that runs the read-only shell command `path` at once and shows its output."""
    return UiCommand(name=name, help=says, form=path, label=label, key=key, at_once=True)
