"""Parses the command line of the emulated cloudhsm-cli against the table in `command_table.py`.

The result is a `ParsedCommand` for the command's handler. Error messages imitate clap, the argument parser of the real
tool.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import takewhile
from typing import NamedTuple

from hsmctl.lab.client.command_table import COMMANDS, CliCommandSpec, CliOptionSpec, Takes

type Values = Mapping[str, str | list[str] | bool]
"""The given options by name: a string for one value, a list for several, and True for an option without a value."""


class UsageMessage(Exception):
    """The command line is not valid; the text is clap's message for standard error."""


class ParsedCommand(NamedTuple):
    """A parsed command."""

    command: CliCommandSpec
    values: Values

    def text(self, name: str) -> str:
        """The value of an option, or an empty string."""
        value = self.values.get(name)
        return value if isinstance(value, str) else ""

    def many(self, name: str) -> list[str]:
        """Return all values of an option that takes several; empty if it was not given."""
        value = self.values.get(name)
        return value if isinstance(value, list) else []

    def has_option(self, name: str) -> bool:
        """Whether the option was given."""
        return name in self.values


def parse(words: Sequence[str]) -> ParsedCommand:
    """Parse the words of a command."""
    path = tuple(takewhile(lambda word: not word.startswith("-"), words))
    for length in range(len(path), 0, -1):
        if command := COMMANDS.get(path[:length]):
            return ParsedCommand(command, _parse_options(command, words[length:]))
    raise UsageMessage(_unknown_command_message(path))


def help_for(words: Sequence[str]) -> str:
    """The help text of a command, or the list of commands that begin with these words."""
    path = tuple(words)
    if command := COMMANDS.get(path):
        return command.help
    subcommands = [command for command_path, command in COMMANDS.items() if command_path[: len(path)] == path]
    if not subcommands:
        raise UsageMessage(_unknown_command_message(path))
    lines = (f"  {' '.join(command.path):<44}{command.about}" for command in subcommands)
    return "\n".join(["Commands:", *lines, ""])


def _unknown_command_message(path: tuple[str, ...]) -> str:
    # The number of leading words that are the beginning of some command.
    depth = next(
        (n for n in range(len(path), 0, -1) if any(command_path[:n] == path[:n] for command_path in COMMANDS)), 0
    )
    if depth == len(path):
        return (
            f"error: '{' '.join(('cloudhsm-cli', *path))}' requires a subcommand but one was not provided\n"
            + _HELP_HINT
        )
    return f"error: unrecognized subcommand '{path[depth]}'\n{_HELP_HINT}"


_HELP_HINT = "\nFor more information, try '--help'."


def _parse_options(command: CliCommandSpec, words: Sequence[str]) -> Values:
    """Parse the options of a command, and raise UsageMessage if they are not valid.

    An option's `takes` says what follows it. VALUE takes one word. MANY takes all words up to the next one with a dash,
    and adds to the values of an earlier occurrence. NOTHING is a flag, and WORD is a flag that is written without
    dashes, such as `mfa-token-sign`.
    """
    options_by_name = {option.name: option for option in command.options}
    rest = list(words)
    values: dict[str, str | list[str] | bool] = {}
    while rest:
        word = rest.pop(0)
        if word in ("-h", "--help"):
            raise UsageMessage(command.help)
        option, inline = _find_option(command, options_by_name, word)
        if option.takes in (Takes.NOTHING, Takes.WORD):
            values[option.name] = True
        elif option.takes is Takes.MANY:
            taken = [
                *([inline] if inline is not None else []),
                *takewhile(lambda next_word: not next_word.startswith("-"), rest),
            ]
            del rest[: len(taken) - (inline is not None)]
            values[option.name] = [*_earlier_values(values, option), *taken]
        else:
            values[option.name] = _take_value(option, inline, rest)
    _check_required_options(command, values)
    return values


def _find_option(
    command: CliCommandSpec, options_by_name: Mapping[str, CliOptionSpec], word: str
) -> tuple[CliOptionSpec, str | None]:
    """The option that a word names, and its value if given as `--option=value`."""
    name, equals, inline = word.removeprefix("--").partition("=")
    name = {"-v": "verbose"}.get(word, name)
    option = options_by_name.get(name)
    dashed = word.startswith("-")
    # A WORD option must have no dashes, and every other option must have them.
    if option is None or dashed == (option.takes is Takes.WORD):
        raise UsageMessage(f"error: unexpected argument '{word}' found\n\n{command.usage}\n{_HELP_HINT}")
    return option, inline if equals else None


def _earlier_values(values: Mapping[str, object], option: CliOptionSpec) -> list[str]:
    before = values.get(option.name)
    return before if isinstance(before, list) else []


def _take_value(option: CliOptionSpec, inline: str | None, rest: list[str]) -> str:
    """Return an option's value: the one after `=`, or else the next word, which is removed from `rest`."""
    if inline is not None:
        value = inline
    elif rest:
        value = rest.pop(0)
    else:
        value = None
    if value is None:
        raise UsageMessage(f"error: a value is required for '{option.shown}' but none was supplied\n{_HELP_HINT}")
    if option.choices and value not in option.choices:
        possible = f"  [possible values: {', '.join(option.choices)}]"
        raise UsageMessage(f"error: invalid value '{value}' for '{option.shown}'\n{possible}\n{_HELP_HINT}")
    return value


def _check_required_options(command: CliCommandSpec, values: Values) -> None:
    missing = [option.shown for option in command.options if option.required and option.name not in values]
    if missing:
        lines = "\n".join(f"  {option_text}" for option_text in missing)
        heading = "error: the following required arguments were not provided:"
        raise UsageMessage(f"{heading}\n{lines}\n\n{command.usage}\n{_HELP_HINT}")


def split(line: str) -> Iterator[str]:
    """Split a line from the prompt into words."""
    import shlex

    try:
        yield from shlex.split(line)
    except ValueError as error:
        raise UsageMessage(f"error: {error}") from error
