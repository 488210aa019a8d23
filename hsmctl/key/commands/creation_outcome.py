"""Tells the operator whether a new key exists when the command that creates it fails or is interrupted.

The services record the progress of a creation in the object that `follow_creation` yields. The decorator here copies
its `outcome` sentence to `session.out.risk`, which is printed with the error.
"""

import functools
from collections.abc import Callable
from typing import Concatenate

from hsmctl.base.errors import HsmctlError, Partial
from hsmctl.cli.session import Session
from hsmctl.key.creating.interruption import follow_creation
from hsmctl.token.rules.key import Key


def creates_key[**P](function: Callable[Concatenate[Session, P], int]) -> Callable[Concatenate[Session, P], int]:
    """Decorate a command so that it says whether its key exists after Ctrl-C or a late error.

    An error is late if the request to create the key had already been sent and was not refused; only then is
    `creation.label` set. `runnable` adds the cluster and the selected settings to the command that the sentence
    suggests.
    """

    @functools.wraps(function)
    def call(session: Session, /, *values: P.args, **named: P.kwargs) -> int:
        session.out.changed = True
        with follow_creation() as creation:
            try:
                return function(session, *values, **named)
            except Partial:
                raise  # this error already says which keys exist
            except (HsmctlError, KeyboardInterrupt) as error:
                if creation.label is not None or isinstance(error, KeyboardInterrupt):
                    session.out.risk = session.out.runnable(creation.outcome)
                raise

    return call


def report_existing(session: Session, key: Key) -> None:
    """Say that --if-missing has found the key."""
    session.out.changed = False
    session.out.say(f"{key.identity} exists as requested, so nothing is created")
