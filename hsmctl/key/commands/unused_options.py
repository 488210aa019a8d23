"""Warns of options that were typed, but have no effect on what the command then does."""

from __future__ import annotations

import logging

import click

from hsmctl.cli.verb import was_typed

_logger = logging.getLogger(__name__)


def warn_if_typed(names: tuple[str, ...], circumstance: str) -> None:
    """Warn of each typed option among the parameters `names`; `circumstance` is a phrase such as `with aes-gcm`."""
    for parameter in click.get_current_context().command.params:
        if parameter.name in names and was_typed(str(parameter.name)):
            _logger.warning("%s has no effect %s", parameter.opts[0], circumstance)
