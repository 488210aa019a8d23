"""Describes how CloudHSM's PKCS#11 library is set up on a host, and finds the slot of one cluster.

The library can be configured for several clusters, but AWS does not document how their slots are numbered or named. A
login to the wrong one would count towards locking a user. So hsmctl starts the library with a private configuration
that has only the wanted cluster, and then expects exactly one slot.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from hsmctl.base.errors import DeviceError, Unreachable
from hsmctl.base.settings.hints import config_unset, set_token_cluster
from hsmctl.base.text_format import printable
from hsmctl.token.rules.key_availability import NEEDED_HSMS
from hsmctl.token.rules.replica import Replica


@dataclass(frozen=True, slots=True, kw_only=True)
class LibrarySetup:
    """A token, with what the configuration of CloudHSM's library and AWS say about it."""

    replica: Replica
    """The token, with the address of its library."""
    private_configuration: str = ""
    """The library's configuration without the other clusters; empty if it has no others."""
    checks_availability: bool = False
    """Whether the key availability check is on, which allows only keys that two HSMs have."""
    stores_certificates: bool = True
    """False if the cluster can store certificates, but the library's configuration does not enable that."""
    hsms: int | None = None
    """The number of the cluster's ACTIVE and DEGRADED HSMs; None if AWS was not asked or did not answer."""

    @property
    def refuses_every_key(self) -> bool:
        """Whether the key availability check is on, and the cluster is known to have too few HSMs for it."""
        return self.checks_availability and self.hsms is not None and self.hsms < NEEDED_HSMS


class NotInitialized(DeviceError):
    """A cluster's library failed before the login, as it does when it reaches no HSM. Another host's may work."""


class UnknownSlot(Unreachable):
    """The library has not followed the configuration with only one cluster."""


class SlotInfo(NamedTuple):
    """A slot with an initialized token."""

    slot_id: int
    label: str
    serial: str

    def __str__(self) -> str:
        return printable(f"{self.slot_id} (label {self.label}, serial {self.serial or 'none'})")


def storage_off(host: str) -> tuple[str, str]:
    """Return the cause and its fix for a host whose library shows no certificates, whatever the cluster stores."""
    fix = "to turn it on, run there: sudo /opt/cloudhsm/bin/configure-pkcs11 --enable-certificate-storage"
    return f"certificate storage is off on {host or 'this machine'}", fix


def only_slot(replica: Replica, slots: Sequence[SlotInfo]) -> SlotInfo:
    """Return the slot that the library has with the private configuration.

    Raises:
        UnknownSlot: it has none or several, so it has not followed that configuration.
    """
    if len(slots) == 1:
        return slots[0]
    why = f"configured for this cluster alone, the library should have one slot, but it has: {_slots_text(slots)}"
    fix = (
        "use a client host whose library has only this cluster, or run there for each cluster that its applications "
        "do not need: configure-pkcs11 remove-cluster --cluster-id ID"
    )
    raise UnknownSlot(f"cannot tell which slot is that of {replica.known_cluster_id}", why, fix)


def check_named_slot(replica: Replica, slot_id: int, own: SlotInfo, slots: Sequence[SlotInfo]) -> None:
    """Raise Unreachable if the slot in a token's settings is missing, or known to be another cluster's.

    Slot ids cannot be compared between the two configurations, so the cluster's slot is recognized by its label and
    serial number. The named slot is refused only if other slots match them and it does not. It passes if no slot
    matches, because they may differ from one start to the next, and if all match, because they may be the same for all
    clusters.

    Args:
        slot_id: The slot that the settings name.
        own: The cluster's slot under the private configuration.
        slots: The slots under the host's own configuration.
    """
    what = f"cannot read {replica.known_cluster_id} through token {replica.name}"
    fix = "let hsmctl find the slot: " + config_unset(f"tokens.{replica.name}.slot")
    if not replica.cluster_id:
        fix = "if the entry is for another cluster, say so: " + set_token_cluster(replica.name)
    if all(slot.slot_id != slot_id for slot in slots):
        raise Unreachable(what, f"the library has no slot {slot_id}, only: {_slots_text(slots)}", fix)
    matching_slots = [slot for slot in slots if (slot.label, slot.serial) == (own.label, own.serial)]
    if matching_slots and all(slot.slot_id != slot_id for slot in matching_slots):
        raise Unreachable(what, f"slot {slot_id} is another cluster's; this one has {_slots_text(matching_slots)}", fix)


def _slots_text(slots: Sequence[SlotInfo]) -> str:
    return ", ".join(map(str, slots)) or "none"
