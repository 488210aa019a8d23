"""Stores when the key material that was imported into KMS expires, so that `status` can warn without asking KMS.

A cluster's newest list replaces the one before.
"""

from collections.abc import Iterable
from datetime import datetime

from hsmctl.base.command import Blank, Command
from hsmctl.state.rules.note_values import MaterialExpiries, MaterialExpiry
from hsmctl.state.rules.notes import KMS_EXPIRIES, Unreadable
from hsmctl.state.rules.observation import Observation


def reimport_command(name: str, source: str, source_cluster: str) -> Command:
    """Return the command that imports the material of a KMS key again; its source is empty if it is not known."""
    options = {"--from": source or Blank("KEY"), "--into": name, "--expires": Blank("WHEN")}
    return Command("kms key import", cluster=source_cluster or None, options=options)


def expiries_observation(expiries: Iterable[MaterialExpiry], now: datetime) -> Observation:
    """Return the observation that stores the whole list of a cluster."""
    return KMS_EXPIRIES.observation(MaterialExpiries(keys=tuple(expiries)), now)


def stored_expiries(observations: Iterable[Observation]) -> tuple[MaterialExpiry, ...]:
    """Return the newest list that can be read. `observations` must be sorted oldest first."""
    lists = [expiries.keys for expiries, _ in KMS_EXPIRIES.readable(observations)]
    return lists[-1] if lists else ()


def are_expiries_unreadable(observations: Iterable[Observation]) -> bool:
    """Return whether the newest list cannot be read, so that it is unknown what expires."""
    return isinstance(KMS_EXPIRIES.newest(observations), Unreadable)


def noted_at(observations: Iterable[Observation]) -> datetime | None:
    """Return when the list last changed."""
    return max((observation.at for observation in filter(KMS_EXPIRIES.is_in, observations)), default=None)
