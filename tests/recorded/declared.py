"""What can be typed: every command with its arguments and options, as one line that names all spellings.

    hsm add [CLUSTER] --zone=TEXT* --count=TEXT --dry-run

`[…]` may be left out, `…` takes several, `=` takes a value, `a|b` is a choice, `*` may be given again, `!` must be.
The first line has the options that every command takes too, unless it has one of that name itself.
Run as a program it prints the lines of the hsmctl that this Python has.
"""

import sys
from collections.abc import Iterator, Mapping

import click

NO_CLUSTER = "it declares no cluster at that position"


def lines(root: click.Group) -> list[str]:
    """A line for each command."""
    shared, *found = commands(root, click.Context(root), ())
    own = ((path, [word for word in words if word not in shared[1]]) for path, words in found)
    return [" ".join([*path, *words]) for path, words in (shared, *own)]


def commands(
    command: click.Command, context: click.Context, path: tuple[str, ...]
) -> Iterator[tuple[tuple[str, ...], list[str]]]:
    """Each command's path and words; the program's own come first."""
    if isinstance(command, click.Group):
        if not path:
            yield ("hsmctl",), list(map(word, command.params))
        for name in (*command.list_commands(context), *getattr(command, "_aliases", ())):
            yield from commands(command.get_command(context, name), context, (*path, name))
    else:
        yield path, [word(parameter) for parameter in parameters(command)]


def parameters(command: click.Command) -> list[click.Parameter]:
    """What the parser takes, without --help. That is more than `params`: a verb adds a second way to its cluster."""
    return [parameter for parameter in command.get_params(click.Context(command)) if "--help" not in parameter.opts]


def word(parameter: click.Parameter) -> str:
    """A parameter as one word."""
    if isinstance(parameter, click.Argument):
        name = str(parameter.name).upper() + ("…" if parameter.nargs == -1 else "")
        return name if parameter.required else f"[{name}]"
    choices = "|".join(map(str, getattr(parameter.type, "choices", ()))) or "TEXT"
    value = "" if parameter.is_flag or parameter.count else f"={choices}"
    marks = ("*" if parameter.multiple else "") + ("!" if parameter.required else "")
    return "/".join((*parameter.opts, *parameter.secondary_opts)) + value + marks


def refused(line: str, shared: str, root: click.Group) -> list[str]:
    """What was accepted when the line was written and is not any more; `shared` is the first line."""
    context, command, words = click.Context(root), root, line.split()
    if line == shared:
        words = words[1:]
    while isinstance(command, click.Group) and words and words[0][0] not in "-[":
        command = command.get_command(context, words.pop(0))
    if command is None:
        return ["no such command"]
    typed = [each for each in words if each.startswith("-")]
    own = {name for each in typed for name in spellings(each)}
    typed += [each for each in shared.split()[1:] if own.isdisjoint(spellings(each)) and each != "--version"]
    options = {
        name: each
        for each in parameters(command)
        if isinstance(each, click.Option)
        for name in (*each.opts, *each.secondary_opts)
    }
    known = {name for each in typed for name in spellings(each)}
    found = [f"{name}: {why}" for each in typed for name, why in option(each, options)]
    found += [
        f"{name} must be given" for name, each in options.items() if each.required and known.isdisjoint(each.opts)
    ]
    return [*found, *fitting([each for each in words if not each.startswith("-")], command)]


def spellings(recorded: str) -> list[str]:
    """The names of an option."""
    return recorded.partition("=")[0].rstrip("*!").split("/")


def option(recorded: str, options: Mapping[str, click.Option]) -> Iterator[tuple[str, str]]:
    """What is wrong with an option, by its spelling."""
    value = recorded.partition("=")[2]
    for name in spellings(recorded):
        now = options.get(name)
        if now is None:
            yield name, "no such option"
            continue
        if bool(value) == (now.is_flag or now.count):
            yield name, "takes a value" if not value else "takes no value"
        if value.rstrip("!").endswith("*") and not now.multiple:
            yield name, "may be given once only"
        if now.required and "!" not in recorded:
            yield name, "it must be given"
        choices = set(value.rstrip("*!").split("|")) - {"TEXT", ""}
        if gone := choices - set(map(str, getattr(now.type, "choices", choices))):
            yield name, f"it does not take {', '.join(sorted(gone))}"


def fitting(recorded: list[str], command: click.Command) -> Iterator[str]:
    """What is wrong with the arguments."""
    arguments = [each for each in parameters(command) if isinstance(each, click.Argument)]
    if sum(each.required for each in arguments) > sum(not each.startswith("[") for each in recorded):
        yield "an argument must be given"
    endless = any(each.nargs == -1 for each in arguments)
    if not endless and (any("…" in each for each in recorded) or len(arguments) < len(recorded)):
        yield "it takes fewer arguments"
    for position, name in enumerate(recorded):
        now = arguments[position : position + 1]
        if name.strip("[]") == "CLUSTER" and not any("cluster" in argument.name for argument in now):
            yield NO_CLUSTER


if __name__ == "__main__":
    from hsmctl.app.root import root

    sys.stdout.writelines(f"{line}\n" for line in lines(root))
