"""The stored form of a refused password: its id names the user and the place of the password."""

from dataclasses import replace
from hashlib import sha256

from hsmctl.base.secret import Source, is_stored
from hsmctl.state.rules.observation import StoredFinding


def with_place(finding: StoredFinding, source: Source | None) -> StoredFinding:
    """Return the finding about the password in this source, which only a sighting ends."""
    return replace(finding, problem_id=finding.problem_id + _id_suffix(source), needs_sighting=True)


def is_of_place(finding: StoredFinding, source: Source | None) -> bool:
    """Return whether a finding is about the password in this source. That of an earlier release may be about any."""
    return not finding.needs_sighting or finding.problem_id.endswith(_id_suffix(source))


def _id_suffix(source: Source | None) -> str:
    """Name the place by a digest, because the arguments of a command are not for the team."""
    place = (source.kind.value, *source.where) if source and is_stored(source) else ()
    return f" in {sha256(repr(place).encode()).hexdigest()[:12]}"
