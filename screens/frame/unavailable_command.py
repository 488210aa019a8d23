"""Resolves a typed `:` line to a command, and explains why a command cannot be used now.

A line can name a command of the current screen, of another screen, or any shell command of hsmctl, even pasted with
`hsmctl` in front. For a shell command that no screen declares, `read_line` creates a `UiCommand` that opens its form.
`why_unavailable` and `why_refused` word the reason for menus and warnings.
"""

import re
from collections.abc import Callable, Mapping, Sequence

from hsmctl.screens.frame.registry import commands_by_screen
from hsmctl.screens.state.commands import command_list
from hsmctl.screens.state.commands.command import (
    CommandTarget,
    UiCommand,
    always,
    has_client_host,
    has_readable_keys,
    has_several_tokens,
    in_lab,
    needs_initialization,
)

UI_EQUIVALENTS: Mapping[str, UiCommand] = {
    "sync hold set": command_list.HOLD,
    "sync hold release": command_list.RELEASE,
    "sync check": command_list.CHECK,
    "sync evidence": command_list.EVIDENCE,
    "net explain": command_list.NET,
    "net probe": command_list.PROBE,
    "backup list": command_list.BACKUPS,
    "operation resume": command_list.RESUME,
}
"""The UI's own command for each shell command that it can carry out without a form."""
_SHELL_ONLY = re.compile(
    r"ui|completion|key (bench|ssh-agent)|sync watch|metrics serve|config (use-context|set|unset|setup)"
    r"|lab (up|down|reset|logs|env)"
)
"""Matches the shell commands that the UI refuses. They never end, prompt at the terminal, or remove what the UI is
showing."""
_BEFORE_NOUN = re.compile(r"(?:(?:--lab|(?:-c|--context|--region|--profile)[ =]\S+) +)*")
"""Matches the global options at the start of a pasted command line."""


def find_command(name: str, commands: Sequence[UiCommand]) -> UiCommand | None:
    """Return the command with this name, also in the plural, or the only one that begins with it."""
    for spelling in (name, name.removesuffix("s")):
        if command := _find_exact_command(spelling, commands):
            return command
    candidates = [command for command in commands if name and command.name.startswith(name)]
    if not candidates:
        candidates = [command for command in commands if name and command.offered_name.startswith(name)]
    if len(candidates) == 1:
        return candidates[0]
    return None


def _find_exact_command(name: str, commands: Sequence[UiCommand]) -> UiCommand | None:
    return next((command for command in commands if name in (command.name, *command.aliases)), None)


def reachable_commands(own_commands: Sequence[UiCommand], screen: CommandTarget) -> tuple[UiCommand, ...]:
    """Return a screen's own commands, then those of other screens whose names are not taken yet.

    `:sign`, `:verify` and `:csr` mean steps of the initialization only while the cluster needs one; otherwise they mean
    the key commands.
    """
    # A noun is the name of a screen; `ceremony` is the Initialization screen.
    initialization_commands = [(noun, command) for noun, command in commands_by_screen() if noun == "ceremony"]
    other_commands = [(noun, command) for noun, command in commands_by_screen() if noun != "ceremony"]
    if needs_initialization(screen):
        by_precedence = initialization_commands + other_commands
    else:
        by_precedence = other_commands + initialization_commands
    by_name = {command.name: command for command in own_commands}
    for noun, command in by_precedence:
        if noun == "lab":
            by_name.setdefault(command.name, command._replace(available=in_lab))
        else:
            by_name.setdefault(command.name, command)
    return tuple(by_name.values())


def screen_of(name: str) -> str:
    """Return the name of the screen that has this command; the first, if several have."""
    return next(noun for noun, command in commands_by_screen() if command.name == name)


def read_line(line: str, own_commands: Sequence[UiCommand], screen: CommandTarget) -> tuple[UiCommand | None, str]:
    """Return the command that a `:` line names, or None, and its arguments.

    The first word is looked up among the UI's commands: by its exact name, else by a unique prefix among the screen's
    usable commands, else among those of all screens. Without arguments, that command is the result.

    With arguments, a shell command with which the line begins wins, as in `cluster scale --to 8`. Its words are removed
    from the arguments, and leading options such as `--context` are passed on for the form to check. If a UI command and
    a shell command of one word have the same name, the shell command wins only if there are options.

    Options after a UI command that takes no argument select its shell equivalent in `UI_EQUIVALENTS`. `operation resume
    ID` always becomes the UI's `resume`.
    """
    line = line.strip().removeprefix("hsmctl ").strip()
    context_options = ""
    if match := _BEFORE_NOUN.match(line):
        context_options = match[0]
    name, _, arguments = line.removeprefix(context_options).partition(" ")
    commands = reachable_commands(own_commands, screen)
    if whole_line_match := _find_exact_command(line, commands):  # an alias can have two words
        return whole_line_match, ""
    arguments = arguments.strip()
    exact_match = _find_exact_command(name, commands)
    words = [name, *arguments.split()]
    if exact_match and not exact_match.takes and arguments.startswith("-"):  # such as `check --via login`
        path = next((path for path, command in UI_EQUIVALENTS.items() if command.name == exact_match.name), name)
        words = path.split()
        arguments = f"{path.partition(' ')[2]} {arguments}"
    usable = [command for command in own_commands if command.can_run_on(screen)]
    ui_command = exact_match or find_command(name, usable) or find_command(name, commands)
    if ui_command and not arguments:
        return ui_command, arguments
    shell_command = _shell_command(words, commands)
    if shell_command is None:
        return ui_command, arguments
    # `form` has the words of the shell command. All but the first are still in `arguments`.
    verb_count = len(shell_command.form) - 1
    has_options = any(word.startswith("-") for word in arguments.split())
    if exact_match and verb_count == 0 and not has_options:  # both have this name, and only options tell them apart
        return ui_command, arguments
    after_verbs = "".join(arguments.split(maxsplit=verb_count)[verb_count:])
    if shell_command.form == ("operation", "resume"):
        return command_list.RESUME, after_verbs.partition(" ")[0]
    return shell_command, f"{context_options}{after_verbs}".strip()


def is_undeclared(command: UiCommand) -> bool:
    """Return whether this is a shell command that no screen declares.

    `_shell_command` gives such a command the words of its shell command as its name.
    """
    return command.name == " ".join(command.form)


def is_shell_only(name: str) -> bool:
    """Return whether the UI refuses a shell command, such as `sync watch`."""
    return bool(_SHELL_ONLY.fullmatch(name))


def _shell_command(words: Sequence[str], declared: Sequence[UiCommand]) -> UiCommand | None:
    """Return the command that opens the form of the shell command with which these words begin."""
    from hsmctl.app import forms

    path = forms.command_in(words)
    if not path:
        return None
    for command in declared:
        if command.form == path:
            return command
    form = forms.form(path)
    name = " ".join(path)
    available: Callable[[CommandTarget], bool]
    if is_shell_only(name):
        available = _never_available
    elif path[0] == "lab":
        available = in_lab
    else:
        available = always
    changes = form.changes or (name in UI_EQUIVALENTS and UI_EQUIVALENTS[name].changes)
    return UiCommand(name=name, help=form.help, form=path, changes=changes, available=available)


def _never_available(_: CommandTarget) -> bool:
    """Return False; the availability test of a command that works only in a shell."""
    return False


def why_unavailable(command: UiCommand, screen: CommandTarget) -> str:
    """Return why a command cannot be used now, in a few words; empty if it can.

    A command can run if its test `available` passes for the screen, and it is not a change in a read-only context. So
    if that test passes, the context is the reason.

    Otherwise the reason is derived from which function `available` is. `has_readable_keys`, for example, fails on a
    screen that shows a token if there is no second token to compare with. Any test that is not named here is taken to
    be about the cluster: there is none, its state is wrong, or none is selected.
    """
    if command.can_run_on(screen):
        return ""
    if command.available(screen):
        return "the context is read-only"
    if command.available is _never_available:
        return "run it in a shell"
    if command.available is in_lab:
        return "only in the lab"
    if command.available is has_client_host:
        return "the context has no client host"
    compares_tokens = command.available is has_readable_keys and screen.token and not screen.cluster
    if compares_tokens or command.available is has_several_tokens:
        return "the context has no second token"
    if not screen.session.uses_aws:
        return "the context has only tokens, and no cluster"
    if screen.cluster:
        return f"the cluster is {screen.cluster.state.upper()}"
    return "select a cluster first"


def why_refused(command: UiCommand, screen: CommandTarget) -> str:
    """Return why a command cannot be used now, as a sentence; empty if it can.

    The wording differs for a command that opens a screen (`noun`), for a change in a read-only context, and for all
    others.
    """
    reason = why_unavailable(command, screen)
    if not reason:
        return ""
    if command.noun:
        return f"{command.title} cannot be shown: {reason}"
    if command.available(screen):
        return f"{command.name} changes something; {reason}"
    return f"{command.name} is not possible; {reason}"
