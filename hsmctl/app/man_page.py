"""Generates the man page hsmctl(1) from the click declarations of the commands.

`scripts/manual` calls `man_page` and writes the result to its file.
"""

import re
from collections.abc import Iterator, Sequence

import click

from hsmctl.app.root import EXAMPLES, NOUNS, root
from hsmctl.base.errors import ExitCode
from hsmctl.cli.parameters import named_for_help
from hsmctl.cli.verb import SHARED, Noun, Shared, Verb

EXIT_CODES = {
    ExitCode.OK: "OK.",
    ExitCode.NO: "The check found a problem, or the answer is no.",
    ExitCode.USAGE: "Usage error: an option, the configuration or the context is invalid.",
    ExitCode.UNKNOWN: "Unknown: no answer, for example because of a timeout.",
    ExitCode.DENIED: "Access denied.",
    ExitCode.CONFLICT: "Not found, exists already, or wrong state.",
    ExitCode.PARTIAL: "Some targets succeeded and some failed.",
    ExitCode.DEVICE: "The HSM or its PKCS#11 library returned an error.",
    ExitCode.BUG: "Bug in hsmctl.",
    ExitCode.INTERRUPTED: "Interrupted.",
}
ENVIRONMENT = {
    "HSMCTL_CONTEXT": "Context to use without --context.",
    "HSMCTL_CONFIG": "Path of the configuration file.",
    "HSMCTL_STATE_HOME": "Folder for the journal, history and other state.",
    "HSMCTL_LAB_HOME": "Folder of the lab; setting it also chooses the lab.",
    "HSMCTL_SOFTHSM": "Path of the SoftHSM library for the lab.",
    "NO_COLOR": "Do not use colours.",
    "AWS_*": "As for the AWS CLI.",
}


def man_page() -> str:
    """Return the whole page as troff source with the macros of man(7)."""
    return "\n".join(_lines()) + "\n"


def _lines() -> Iterator[str]:
    context = click.Context(root, info_name="hsmctl", max_content_width=100)
    yield from ('.TH HSMCTL 1 "" "hsmctl" "User Commands"', ".ad l")
    yield from (".SH NAME", "hsmctl \\- operator's console for AWS CloudHSM")
    yield from (".SH SYNOPSIS", ".B hsmctl", _escape("[OPTIONS] NOUN VERB [ARGS]..."))
    yield ".SH OPTIONS"
    yield "Every command has these options, before the noun or after the verb."
    yield from _option_lines(SHARED, context)
    yield ".SH COMMANDS"
    for noun in NOUNS:
        yield from _command_lines(root.get_command(context, noun), context)
    yield ".SH EXIT STATUS"
    for code, description in EXIT_CODES.items():
        yield from _item_lines(str(int(code)), description)
    yield "With -o nagios: 0 OK, 1 warning, 2 critical, 3 unknown."
    yield ".SH ENVIRONMENT"
    for name, description in ENVIRONMENT.items():
        yield from _item_lines(name, description)
    yield ".SH EXAMPLES"
    yield from _example_lines(EXAMPLES)
    yield from (".SH SEE ALSO", _escape("`hsmctl help` lists the pages of the manual."))


def _command_lines(command: click.Command | None, parent: click.Context) -> Iterator[str]:
    """Yield the section of a verb, or the sections of all verbs of a noun."""
    if not isinstance(command, Noun | Verb):
        return
    context = click.Context(command, parent, command.name)
    if isinstance(command, Noun):
        for verb in command.verbs:
            yield from _command_lines(verb, context)
        return
    usage = [piece for piece in command.collect_usage_pieces(context) if piece != "[OPTIONS]"]
    yield f".SS {_escape(' '.join((context.command_path.partition(' ')[2], *usage)))}"
    for index, paragraph in enumerate((command.help or "").split("\n\n")):
        yield from [".PP"] if index else []
        yield _escape(" ".join(paragraph.split()))
    options = [parameter for parameter in command.get_params(context) if isinstance(parameter, click.Option)]
    # The last option is --help. It and the `Shared` options, which every command has, are not repeated here.
    yield from _option_lines([option for option in options[:-1] if not isinstance(option, Shared)], context)
    yield from _example_lines(command.examples)


def _option_lines(options: Sequence[click.Option], context: click.Context) -> Iterator[str]:
    """Yield a paragraph for each option that is not hidden, without its old names (`named_for_help`)."""
    for option in options:
        record = named_for_help(option).get_help_record(context)
        yield from _item_lines(*record) if record else ()
    yield ".PP"


def _item_lines(name: str, description: str) -> Iterator[str]:
    """Yield a tagged paragraph: a name in bold, and its description."""
    breakable_name = _escape(name).replace("|", r"|\:")  # a list of choices can be longer than a line
    yield from (".TP", f".B {breakable_name}", _escape(" ".join(description.split())))


def _example_lines(examples: Sequence[str]) -> Iterator[str]:
    yield from (".PP", ".nf", ".RS")
    yield from map(_escape, examples)
    yield from (".RE", ".fi")


def _escape(text: str) -> str:
    """Escape backslashes, hyphens and quotes for troff, and keep a leading dot from starting a request."""
    escaped = re.sub(r"[\\'-]", lambda match: {"\\": r"\e", "-": r"\-", "'": r"\(aq"}[match[0]], text)
    if escaped.startswith("."):
        return f"\\&{escaped}"
    return escaped
