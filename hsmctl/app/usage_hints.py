"""Finds what was meant by a command line that click has refused.

A hint needs a known synonym or a real misspelling: `lock` looks like `unlock`, and means the opposite.
"""

import re
from collections.abc import Iterable, Sequence
from itertools import dropwhile, pairwise

import click
from click.exceptions import NoSuchCommand, NoSuchOption

from hsmctl.app.manual_search import is_in_a_heading
from hsmctl.app.option_synonyms import meanings_of
from hsmctl.app.other_tools import meant_command, why_impossible
from hsmctl.base.command import Command
from hsmctl.cli.parameters import current_names

_SHORT_WORD = 4
"""Up to this length, another letter gives another word, as in `role` and `rule`."""
_EXTRA_ARGUMENTS = {"cluster create": "--name", "cluster scale": "--to"}
"""By command, the option for what people give as one argument too many."""
_KEY_TYPES = {"HMAC": "GENERIC --for hmac", "GENERIC-SECRET": "GENERIC", "ECDSA": "EC", "ECC": "EC"}


def usage_hint(root: click.Group, error: click.UsageError, arguments: Sequence[str]) -> str | None:
    """Return a hint with the command, option or argument that was meant; None if that is not known."""
    context = error.ctx
    if context is None:
        return None
    if isinstance(error, NoSuchCommand):
        return _command_hint(root, context, error.command_name, arguments)
    if isinstance(error, NoSuchOption):
        option = _whole_option(error.option_name, arguments)
        return _option_hint(context, option) or _position_hint(root, context, option)
    parameter = error.param.name if isinstance(error, click.BadParameter) and error.param else None
    if parameter == "output":
        return _output_hint(context, arguments)
    if parameter == "kind" and context.command.name == "generate":
        return _key_type_hint(arguments)
    command = context.command_path.partition(" ")[2]
    # An extra argument is the only error for which click has no subclass.
    if type(error) is click.UsageError and command in _EXTRA_ARGUMENTS:
        return _option_hint(context, _EXTRA_ARGUMENTS[command])
    return None


def _position_hint(root: click.Group, context: click.Context, option: str) -> str | None:
    """Return the hint for a common option that stands before the verb."""
    is_common = option in ("--cluster", "--cluster-id") or any(option in shared.opts for shared in root.params)
    if is_common and isinstance(context.command, click.Group):
        return f"put {option} after the verb; see {context.command_path} --help"
    return None


def _output_hint(context: click.Context, arguments: Sequence[str]) -> str | None:
    """Return the hint for a file that was given to -o, or for OpenSSL's -out, which click reads as `-o ut`."""
    for option, value in pairwise(arguments):
        if option.startswith("-out"):
            return _option_hint(context, option)
        if option in ("-o", "--output") and "." in value and "=" not in value:
            return _option_hint(context, "--out")
    return None


def _command_hint(root: click.Group, context: click.Context, word: str, arguments: Sequence[str]) -> str | None:
    nouns = context.command_path.split()[1:]
    group = context.command
    spelling = _right_spelling(word, group.list_commands(context)) if isinstance(group, click.Group) else None
    words = [*nouns, *dropwhile(lambda typed: typed != word, arguments)]
    if reason := why_impossible(root, words):
        return reason
    command = meant_command(root, words)
    if command and not (nouns and spelling):
        return f"did you mean hsmctl {command}?"
    if spelling:
        return f"did you mean {spelling}?"
    if words == [word] and is_in_a_heading(word):
        return "the manual covers this: " + Command("help", word, cluster=None)
    return None


def _whole_option(name: str, arguments: Sequence[str]) -> str:
    """Return the option as typed: of OpenSSL's `-inkey`, click reports only `-i`."""
    if name.startswith("--") or name in arguments:
        return name
    return next((word for word in arguments if word.startswith(name)), name)


def _option_hint(context: click.Context, option: str) -> str | None:
    guess = option.lstrip("-")
    parameters = context.command.get_params(context)
    names = [
        name
        for parameter in parameters
        if isinstance(parameter, click.Option)
        for name in (current_names(parameter)[-1], *parameter.secondary_opts)
    ]
    arguments = {
        str(argument.name).upper(): argument for argument in parameters if isinstance(argument, click.Argument)
    }
    path = " ".join((*context.command_path.split()[1:-1], str(context.command.name)))
    for meaning in (f"--{guess}", *meanings_of(path, guess), guess.upper()):
        if meaning[:1].islower():
            return "did you mean " + Command(meaning, cluster=None) + "?"
        if meaning.split(" ")[0] in names:
            return f"did you mean {meaning}?"
        if meaning in arguments:
            placeholder = arguments[meaning].make_metavar(context).strip("[].")
            usage = " ".join(argument.make_metavar(context) for argument in arguments.values())
            return f"give {placeholder} without {option}: {context.command_path} {usage}"
    if spelling := _right_spelling(guess, (name.lstrip("-") for name in names)):
        return f"did you mean --{spelling}?"
    if guess == "wait" and "--dry-run" in names:
        return f"omit {option}: a change waits until its steps are done"
    return None


def _key_type_hint(arguments: Sequence[str]) -> str | None:
    """Return the hint for another name of a key type, such as `hmac`, `rsa:3072` or `ec-p256`."""
    for word in map(str.upper, arguments):
        if word in _KEY_TYPES:
            return f"did you mean {_KEY_TYPES[word]}?"
        if match := re.fullmatch(r"(AES|RSA)[-_:]?(\d+)", word):
            return f"did you mean {match[1]} --size {match[2]}?"
        if match := re.fullmatch(r"(?:EC\D*|P-?)(224|256|384|521)", word):
            return f"did you mean EC --size P-{match[1]}?"
    return None


def _right_spelling(typed: str, names: Iterable[str]) -> str | None:
    """Return the name that `typed` is a misspelling of; None if there is none, or several."""
    matches = {name for name in names if _is_misspelling(typed.lower().replace("_", "-"), name)}
    return matches.pop() if len(matches) == 1 else None


def _is_misspelling(typed: str, name: str) -> bool:
    """Return whether one letter after the first is missing, added or wrong, or two neighbours are swapped."""
    if min(len(typed), len(name)) < 3:
        return False
    for index in range(1, len(typed) + 1):
        if typed[:index] != name[:index]:
            break
        rest = typed[index:]
        wanted = name[index:]
        if rest == wanted[1:] or wanted in (rest[1:], rest[:2][::-1] + rest[2:]):
            return True
        if rest[1:] == wanted[1:] and len(name) > _SHORT_WORD:
            return True
    return False
