"""Warns of options that were typed, but have no effect on what the command then does."""

import click

from hsmctl.cli.session import Session
from hsmctl.cli.verb import was_typed


def warn_if_typed(session: Session, names: tuple[str, ...], circumstance: str) -> None:
    """Warn of each typed option among the parameters `names`; `circumstance` is a phrase such as `with aes-gcm`."""
    for parameter in click.get_current_context().command.params:
        if parameter.name in names and was_typed(str(parameter.name)):
            session.out.say(f"warning: {parameter.opts[0]} has no effect {circumstance}")
