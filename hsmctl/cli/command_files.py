"""Finds the input and output files of a command among its parameters, for the rule in `base.output_files`."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from hsmctl.base.output_files import FileKind, check_outputs, protecting
from hsmctl.cli.parameters import Completed, OutputPath
from hsmctl.cli.session import Session


@contextmanager
def checked_files(ctx: click.Context, session: Session) -> Iterator[None]:
    """Check the declared outputs, and protect the inputs while the command runs.

    Any other path or free text can name an input; only one that is the same file as an output has an effect.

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
        elif not isinstance(parameter.type, Completed | click.Choice) and not parameter.opts[0].endswith("-out"):
            inputs += paths
    with protecting(inputs, session.environ or os.environ):
        check_outputs(*outputs)
        yield


def _paths_in(argument: object) -> list[Path]:
    """The texts and paths of a parameter's value, which is a tuple if the parameter repeats."""
    if isinstance(argument, str | Path):
        return [Path(argument)]
    if isinstance(argument, tuple):
        return [Path(element) for element in argument if isinstance(element, str | Path)]
    return []
