"""Stores when the key material that was imported into KMS expires, so that `status` can warn without asking KMS.

A cluster's list is kept in the `details` of an observation, and the newest list replaces the one before. The field
names of `MaterialExpiry` are a stored format.
"""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import asdict, dataclass
from datetime import datetime, timedelta

from hsmctl.base.command import Blank, Command
from hsmctl.base.typed_json import read_as
from hsmctl.state.rules.certificates import LASTING_DETAIL
from hsmctl.state.rules.observation import Observation, Scope

EXPIRY_WARNING = timedelta(days=14)
"""How long before its expiry `status` and `kms key list` report imported key material."""
_DETAIL = f"{LASTING_DETAIL}KMS, imported key material"


@dataclass(frozen=True, slots=True, kw_only=True)
class MaterialExpiry:
    """The day on which KMS deletes the imported material of one key."""

    key_id: str
    name: str
    """The KMS key's alias, or else its id."""
    expires: datetime
    source: str = ""
    """The URI of the key that was imported; empty if hsmctl did not import it."""
    source_cluster: str = ""
    is_dismissed: bool = False

    def is_due(self, now: datetime) -> bool:
        """Return whether it raises an alarm."""
        return not self.is_dismissed and self.expires - now < EXPIRY_WARNING


def reimport_command(name: str, source: str, source_cluster: str) -> Command:
    """Return the command that imports the material of a KMS key again; its source is empty if it is not known."""
    options = {"--from": source or Blank("KEY"), "--into": name, "--expires": Blank("WHEN")}
    return Command("kms key import", cluster=source_cluster or None, options=options)


def expiries_observation(expiries: Iterable[MaterialExpiry], now: datetime) -> Observation:
    """Return the observation that stores the whole list of a cluster."""
    rows = [{**asdict(expiry), "expires": expiry.expires.isoformat()} for expiry in expiries]
    return Observation(at=now, scope=Scope(), details={_DETAIL: {"keys": rows}})


def stored_expiries(observations: Iterable[Observation]) -> tuple[MaterialExpiry, ...]:
    """Return the newest list that can be read. `observations` must be sorted oldest first."""
    expiries: tuple[MaterialExpiry, ...] = ()
    for observation in observations:
        if _DETAIL in observation.details:
            with suppress(KeyError, ValueError):
                expiries = read_as(dict[str, tuple[MaterialExpiry, ...]], observation.details[_DETAIL])["keys"]
    return expiries


def noted_at(observations: Iterable[Observation]) -> datetime | None:
    """Return when the list last changed."""
    return max((observation.at for observation in observations if _DETAIL in observation.details), default=None)
