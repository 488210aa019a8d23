"""The man page hsmctl(1), made from the declarations of the commands; `scripts/manual` writes it to its file."""

from __future__ import annotations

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
    """The page in the macros of man(7)."""
    return "\n".join(_lines()) + "\n"


def _lines() -> Iterator[str]:
    context = click.Context(root, info_name="hsmctl", max_content_width=100)
    yield from ('.TH HSMCTL 1 "" "hsmctl" "User Commands"', ".ad l")
    yield from (".SH NAME", "hsmctl \\- operator's console for AWS CloudHSM")
    yield from (".SH SYNOPSIS", ".B hsmctl", _escaped("[OPTIONS] NOUN VERB [ARGS]..."))
    yield ".SH OPTIONS"
    yield "Every command has these options, before the noun or after the verb."
    yield from _options(SHARED, context)
    yield ".SH COMMANDS"
    for noun in NOUNS:
        yield from _command(root.get_command(context, noun), context)
    yield ".SH EXIT STATUS"
    for code, says in EXIT_CODES.items():
        yield from _item(str(int(code)), says)
    yield "With -o nagios: 0 OK, 1 warning, 2 critical, 3 unknown."
    yield ".SH ENVIRONMENT"
    for name, says in ENVIRONMENT.items():
        yield from _item(name, says)
    yield ".SH EXAMPLES"
    yield from _examples(EXAMPLES)
    yield from (".SH SEE ALSO", _escaped("`hsmctl help` lists the pages of the manual."))


def _command(command: click.Command | None, parent: click.Context) -> Iterator[str]:
    """A verb, or every verb of a noun."""
    if not isinstance(command, Noun | Verb):
        return
    context = click.Context(command, parent, command.name)
    if isinstance(command, Noun):
        for verb in command.verbs:
            yield from _command(verb, context)
        return
    usage = [each for each in command.collect_usage_pieces(context) if each != "[OPTIONS]"]
    yield f".SS {_escaped(' '.join((context.command_path.partition(' ')[2], *usage)))}"
    for place, paragraph in enumerate((command.help or "").split("\n\n")):
        yield from [".PP"] if place else []
        yield _escaped(" ".join(paragraph.split()))
    own = [each for each in command.get_params(context) if isinstance(each, click.Option)]
    yield from _options([each for each in own[:-1] if not isinstance(each, Shared)], context)
    yield from _examples(command.examples)


def _options(options: Sequence[click.Option], context: click.Context) -> Iterator[str]:
    for option in options:
        record = named_for_help(option).get_help_record(context)
        yield from _item(*record) if record else ()
    yield ".PP"


def _item(name: str, says: str) -> Iterator[str]:
    breakable_name = _escaped(name).replace("|", r"|\:")  # a list of choices can be longer than a line
    yield from (".TP", f".B {breakable_name}", _escaped(" ".join(says.split())))


def _examples(examples: Sequence[str]) -> Iterator[str]:
    yield from (".PP", ".nf", ".RS")
    yield from map(_escaped, examples)
    yield from (".RE", ".fi")


def _escaped(text: str) -> str:
    """Text for troff: a backslash, a minus and a quote as they are typed, and no line that is a request."""
    escaped = re.sub(r"[\\'-]", lambda found: {"\\": r"\e", "-": r"\-", "'": r"\(aq"}[found[0]], text)
    if escaped.startswith("."):
        return f"\\&{escaped}"
    return escaped
