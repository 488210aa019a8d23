"""What older releases of cloudhsm-cli leave out of their answers."""

from __future__ import annotations

from collections.abc import Mapping

Release = tuple[int, ...]

NEWEST = "5.18.1"
"""The release that is emulated unless `lab.json` beside the tool's configuration names another one."""
QUORUM = (5, 8)
KEY_QUORUM = (5, 16)
"""The releases that brought quorums for users and for keys. UNCONFIRMED: the second one."""
_SINCE: Mapping[str, Release] = {"quorum": QUORUM, "key-quorum-values": KEY_QUORUM}
"""The first release with a member of an answer."""


def as_printed_by(release: Release, data: object) -> object:
    """An answer without the members that a release does not have."""
    if isinstance(data, Mapping):
        known = {name: value for name, value in data.items() if release >= _SINCE.get(name, release)}
        return {name: as_printed_by(release, value) for name, value in known.items()}
    if isinstance(data, list):
        return [as_printed_by(release, item) for item in data]
    return data
