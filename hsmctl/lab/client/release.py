"""Lets the lab's emulated cloudhsm-cli answer like an older release of Client SDK 5.

The handlers build the answer of the newest release, and `as_printed_by` removes the JSON members that the emulated
release does not have yet. A release is a tuple of numbers, such as `(5, 16)`.
"""

from collections.abc import Mapping

type Release = tuple[int, ...]

NEWEST = "5.18.1"
"""The release that is emulated unless `lab.json` beside the tool's configuration names another one."""
QUORUM = (5, 8)
KEY_QUORUM = (5, 16)
"""The releases that brought quorums for users and for keys. UNCONFIRMED: the second one."""
_SINCE: Mapping[str, Release] = {"quorum": QUORUM, "key-quorum-values": KEY_QUORUM}
"""For each JSON member that older releases lack, the first release that has it."""


def as_printed_by(release: Release, data: object) -> object:
    """Return an answer without the members that this release does not have."""
    if isinstance(data, Mapping):
        supported = {name: value for name, value in data.items() if release >= _SINCE.get(name, release)}
        return {name: as_printed_by(release, value) for name, value in supported.items()}
    if isinstance(data, list):
        return [as_printed_by(release, item) for item in data]
    return data
