"""A key as `cloudhsm-cli key list` reports it on a client host, and how many HSMs such a report covers.

cloudhsm-cli merges the answers of the HSMs that the host is connected to. "Coverage" is its word for whether they
agree: `full` if all have the item, and `inconsistent` if not. `io/cli_answers.py` parses the JSON into `ReportedKey`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from hsmctl.host.rules.user import INCONSISTENT, UNKNOWN


def connected_hsms(connected: int, active: int) -> str:
    """Format a count as `2 of 3 ACTIVE HSMs`; a host may also be connected to an HSM that AWS calls DEGRADED."""
    if connected <= active:
        return f"{connected} of {active} ACTIVE HSMs"
    return f"{connected} HSMs, {active} of them ACTIVE"


@dataclass(frozen=True, slots=True, kw_only=True)
class ReportedKey:
    """One key of `key list --verbose`."""

    reference: str
    label: str = ""
    key_type: str = ""
    object_class: str = ""
    check_value: str = ""
    coverage: str = UNKNOWN
    owners: Mapping[str, str] = field(default_factory=dict)
    """Coverage by owner."""
    shared: Mapping[str, str] = field(default_factory=dict)
    """Coverage by user that the key is shared with."""
    differing: tuple[str, ...] = ()
    """Attributes that differ between HSMs."""
    attributes: Mapping[str, object] = field(default_factory=dict)
    """Every attribute as cloudhsm-cli prints it: true, a number, text, `0x…`, or `inconsistent`."""
    manage_quorum: int | None = 0
    """Approvals needed to change the key; None if HSMs disagree or it is not a number."""
    use_quorum: int | None = None
    """Approvals needed to use the key; None if HSMs disagree, or if this cloudhsm-cli does not print a number."""
    token: bool = True
    """Whether it is a token key, as opposed to a session key."""
    more: Mapping[str, object] = field(default_factory=dict)
    """The members of the answer that hsmctl does not know, unchanged."""

    @property
    def owner(self) -> str:
        """Return the crypto user that owns the key; empty if cloudhsm-cli does not say."""
        return next(iter(self.owners), "")

    @property
    def is_on_some_hsms(self) -> bool:
        """Whether the key is missing on some HSM: its coverage is inconsistent, but no attribute differs."""
        return self.coverage == INCONSISTENT and not self.differing

    def is_visible_to(self, user: str) -> bool:
        """Return whether a crypto user sees the key: its own, one that is shared with it, or any public key."""
        return self.object_class == "public-key" or user in self.owners or user in self.shared
