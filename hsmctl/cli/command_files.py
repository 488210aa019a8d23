"""Finds the input and output files of a command among its parameters, for the rule in `base.output_files`."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from hsmctl.base.errors import UsageError
from hsmctl.base.output_files import STANDARD_OUTPUT, FileKind, check_outputs, protecting
from hsmctl.cli.parameters import Completed, OutputPath
from hsmctl.cli.session import Session

_NAMED_PLACES = ("-out", "--bundle", "--file")
"""Ends of the names of options for a folder, or for a file that is read again."""


@contextmanager
def checked_files(ctx: click.Context, session: Session) -> Iterator[None]:
    """Check the declared outputs, and protect the inputs while the command runs.

    Any other path or free text can name an input; only one that is the same file as an output has an effect. While an
    output is `-`, standard output holds nothing else.

    Raises:
        HsmctlError: as `check_outputs`.
    """
    inputs: list[Path] = []
    outputs: list[tuple[Path, FileKind]] = []
    for parameter in ctx.command.params:
        name = str(parameter.name)
        paths = _paths_in(ctx.params.get(name, session.typed.get(name)))
        if isinstance(parameter.type, OutputPath):
            outputs += [(path, parameter.type.kind) for path in paths]
        elif parameter.opts[0].endswith(_NAMED_PLACES) and STANDARD_OUTPUT in paths:
            raise UsageError(f"{parameter.opts[0]} -", "it cannot be standard output", "give a path")
        elif not isinstance(parameter.type, Completed | click.Choice) and not parameter.opts[0].endswith("-out"):
            inputs += paths
    environ = session.environ or os.environ
    if all(path != STANDARD_OUTPUT for path, _ in outputs):
        with protecting(inputs, environ):
            check_outputs(*outputs)
            yield
        return
    stdout = session.out.stdout
    session.out.stdout = session.out.stderr
    try:
        with protecting(inputs, environ, stdout):
            check_outputs(*outputs)
            yield
    finally:
        session.out.stdout = stdout


def _paths_in(argument: object) -> list[Path]:
    """The texts and paths of a parameter's value, which is a tuple if the parameter repeats."""
    if isinstance(argument, str | Path):
        return [Path(argument)]
    if isinstance(argument, tuple):
        return [Path(element) for element in argument if isinstance(element, str | Path)]
    return []
