"""Reads the rosters that sync checks have stored as notes, also on other machines."""

from collections.abc import Iterable

from hsmctl.state.rules.notes import ROSTER, Unreadable
from hsmctl.state.rules.observation import Observation
from hsmctl.state.rules.roster import Roster


def with_noted_rosters(roster: Roster, observations: Iterable[Observation]) -> Roster:
    """Return the roster with what the readable notes know. A guard also asks `is_roster_unreadable`."""
    for noted, _ in ROSTER.readable(observations):
        roster = noted.merged(roster)
    return roster


def is_roster_unreadable(observations: Iterable[Observation]) -> bool:
    """Return whether HSMs may have failed or left unknown to this machine. The next sync check replaces the note."""
    return isinstance(ROSTER.newest(observations), Unreadable)
