"""Keeps a command from overwriting its own input files.

`verb`, the decorator that defines a command, runs every command inside `guard_command_files`, which finds the input and
output files among the command's parameters. The rules for output files are in `base/output_files.py`.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from hsmctl.base.errors import UsageError
from hsmctl.base.output_files import STANDARD_OUTPUT, FileKind, check_outputs, protect_inputs
from hsmctl.cli.parameters import Completed, OutputPath
from hsmctl.cli.session import Session

_PATH_ONLY_OPTIONS = ("-out", "--bundle", "--file")
"""Endings of the options that cannot take `-`, because they name a folder or a file that is read again."""


@contextmanager
def guard_command_files(ctx: click.Context, session: Session) -> Iterator[None]:
    """Check the command's output files, and protect its input files while it runs.

    Outputs are the parameters of type `OutputPath`. An option that ends in `-out` but has another type, such as
    `--csr-out FOLDER`, is neither an output nor an input. Any other path or free text counts as a possible input, which
    matters only if it is the same file as an output.

    `protect_inputs` registers the inputs for the `with` block, so that no output may replace them, or hsmctl's
    configuration and state, which `environ` locates. `check_outputs` tests each output before the command starts,
    without writing.

    If an output is `-`, the real standard output is reserved for it, and everything else that the command prints goes
    to standard error.

    Raises UsageError if `-` is given to an option that needs a path, and HsmctlError if an output file is refused.
    """
    inputs: list[Path] = []
    outputs: list[tuple[Path, FileKind]] = []
    for parameter in ctx.command.params:
        name = str(parameter.name)
        paths = _paths_in(ctx.params.get(name, session.typed.get(name)))
        if isinstance(parameter.type, OutputPath):
            outputs += [(path, parameter.type.kind) for path in paths]
        elif parameter.opts[0].endswith(_PATH_ONLY_OPTIONS) and STANDARD_OUTPUT in paths:
            raise UsageError(f"{parameter.opts[0]} -", "it cannot be standard output", "give a path")
        elif not isinstance(parameter.type, Completed | click.Choice) and not parameter.opts[0].endswith("-out"):
            inputs += paths
    environ = session.environ or os.environ
    if all(path != STANDARD_OUTPUT for path, _ in outputs):
        with protect_inputs(inputs, environ):
            check_outputs(*outputs)
            yield
        return
    stdout = session.out.stdout
    session.out.stdout = session.out.stderr
    try:
        with protect_inputs(inputs, environ, stdout):
            check_outputs(*outputs)
            yield
    finally:
        session.out.stdout = stdout


def _paths_in(argument: object) -> list[Path]:
    """Return the texts and paths in a parameter's value as paths; a repeated parameter's value is a tuple."""
    if isinstance(argument, str | Path):
        return [Path(argument)]
    if isinstance(argument, tuple):
        return [Path(element) for element in argument if isinstance(element, str | Path)]
    return []
