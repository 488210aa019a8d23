"""Parse the command line of the emulated cloudhsm-cli, with the error messages of clap.

clap is the library that the real tool uses.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import takewhile
from typing import NamedTuple

from hsmctl.lab.client.command_table import COMMANDS, Command, Option, Takes

Values = Mapping[str, str | list[str] | bool]


class UsageMessage(Exception):
    """The command line is not valid; the text is clap's message for standard error."""


class ParsedCommand(NamedTuple):
    """A parsed command."""

    command: Command
    values: Values

    def text(self, name: str) -> str:
        """The value of an option, or an empty string."""
        value = self.values.get(name)
        return value if isinstance(value, str) else ""

    def many(self, name: str) -> list[str]:
        """All values of an option."""
        value = self.values.get(name)
        return value if isinstance(value, list) else []

    def typed(self, name: str) -> bool:
        """Whether the option was given."""
        return name in self.values


def parse(words: Sequence[str]) -> ParsedCommand:
    """Parse the words of a command."""
    path = tuple(takewhile(lambda word: not word.startswith("-"), words))
    for length in range(len(path), 0, -1):
        if command := COMMANDS.get(path[:length]):
            return ParsedCommand(command, _values(command, words[length:]))
    raise UsageMessage(_no_command(path))


def help_for(words: Sequence[str]) -> str:
    """The help text of a command, or the list of commands that begin with these words."""
    path = tuple(words)
    if command := COMMANDS.get(path):
        return command.help
    below = [command for each, command in COMMANDS.items() if each[: len(path)] == path]
    if not below:
        raise UsageMessage(_no_command(path))
    lines = (f"  {' '.join(command.path):<44}{command.about}" for command in below)
    return "\n".join(["Commands:", *lines, ""])


def _no_command(path: tuple[str, ...]) -> str:
    depth = next((n for n in range(len(path), 0, -1) if any(known[:n] == path[:n] for known in COMMANDS)), 0)
    if depth == len(path):
        return f"error: '{' '.join(('cloudhsm-cli', *path))}' requires a subcommand but one was not provided\n" + _MORE
    return f"error: unrecognized subcommand '{path[depth]}'\n{_MORE}"


_MORE = "\nFor more information, try '--help'."


def _values(command: Command, words: Sequence[str]) -> Values:
    """Parse the options of a command."""
    known = {option.name: option for option in command.options}
    rest = list(words)
    values: dict[str, str | list[str] | bool] = {}
    while rest:
        word = rest.pop(0)
        if word in ("-h", "--help"):
            raise UsageMessage(command.help)
        option, inline = _option(command, known, word)
        if option.takes in (Takes.NOTHING, Takes.WORD):
            values[option.name] = True
        elif option.takes is Takes.MANY:
            taken = [*([inline] if inline is not None else []), *takewhile(lambda each: not each.startswith("-"), rest)]
            del rest[: len(taken) - (inline is not None)]
            values[option.name] = [*_so_far(values, option), *taken]
        else:
            values[option.name] = _one(option, inline, rest)
    _check(command, values)
    return values


def _option(command: Command, known: Mapping[str, Option], word: str) -> tuple[Option, str | None]:
    """The option that a word names, and its value if given as `--option=value`."""
    name, equals, inline = word.removeprefix("--").partition("=")
    name = {"-v": "verbose"}.get(word, name)
    option = known.get(name)
    dashed = word.startswith("-")
    if option is None or dashed == (option.takes is Takes.WORD):
        raise UsageMessage(f"error: unexpected argument '{word}' found\n\n{command.usage}\n{_MORE}")
    return option, inline if equals else None


def _so_far(values: Mapping[str, object], option: Option) -> list[str]:
    before = values.get(option.name)
    return before if isinstance(before, list) else []


def _one(option: Option, inline: str | None, rest: list[str]) -> str:
    if inline is not None:
        value = inline
    elif rest:
        value = rest.pop(0)
    else:
        value = None
    if value is None:
        raise UsageMessage(f"error: a value is required for '{option.shown}' but none was supplied\n{_MORE}")
    if option.choices and value not in option.choices:
        possible = f"  [possible values: {', '.join(option.choices)}]"
        raise UsageMessage(f"error: invalid value '{value}' for '{option.shown}'\n{possible}\n{_MORE}")
    return value


def _check(command: Command, values: Values) -> None:
    missing = [option.shown for option in command.options if option.required and option.name not in values]
    if missing:
        lines = "\n".join(f"  {each}" for each in missing)
        what = "error: the following required arguments were not provided:"
        raise UsageMessage(f"{what}\n{lines}\n\n{command.usage}\n{_MORE}")


def split(line: str) -> Iterator[str]:
    """Split a line from the prompt into words."""
    import shlex

    try:
        yield from shlex.split(line)
    except ValueError as error:
        raise UsageMessage(f"error: {error}") from error
