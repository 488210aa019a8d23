"""The file node.json in the folder of an emulated HSM, which says what the HSM is.

It holds the HSM's id, cluster and address, what it was cloned from, and the slot and internal PIN of each crypto user's
SoftHSM token. The supervisor writes it when it creates the HSM, and the HSM's process reads it at its start.
"""

import hashlib
import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from typing import Self

from hsmctl.lab.folder import NodeFolder, write_private
from hsmctl.lab.hsm_processes import HsmPlace

# SoftHSM uses the number of tokens as the id of its empty slot, and aborts if a token has this id.
_FIRST_SLOT = 0x10000


@dataclass(frozen=True, slots=True)
class TokenAccess:
    """Slot and PIN of one crypto user's token on one HSM."""

    slot: int
    pin: str = field(repr=False)
    """Random; used only inside the HSM."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeRecord:
    """One HSM of the lab."""

    place: HsmPlace
    """The HSM's id, cluster, zone, address, type and mode."""
    clone_of: str | None = None
    """The HSM or backup from which it is cloned."""
    token_key: str = field(repr=False)
    """The key, in hex, with which SoftHSM encrypts private objects. All tokens of a cluster and its clones share it, so
    object files can be copied between them unchanged."""
    tokens: dict[str, TokenAccess] = field(default_factory=dict)
    """By crypto user, whose name is also that of the token's folder."""

    def with_token(self, user: str, pin: str) -> Self:
        """The record with one more token, in a new slot."""
        slot = max((access.slot for access in self.tokens.values()), default=_FIRST_SLOT) + 1
        return replace(self, tokens={**self.tokens, user: TokenAccess(slot, pin)})

    def serial(self, user: str) -> str:
        """The serial number of a user's token; its last eight digits are the slot id for SoftHSM."""
        digest = hashlib.sha256(self.place.hsm_id.encode()).hexdigest()
        return f"{digest[:8]}{self.tokens[user].slot:08x}"

    def info(self) -> dict[str, str]:
        """The output of `cluster hsm-info`, without id and address as in AWS (cloudhsm_cli-cluster-hsm-info)."""
        fips = self.place.mode == "FIPS"
        number = int(hashlib.sha256(self.place.hsm_id.encode()).hexdigest()[:8], 16)
        return {
            "vendor": "Marvell Semiconductors, Inc.",
            "model": "LS2-G-AXT-T-M-8",  # UNCONFIRMED for hsm2m.medium, as the numbers below are
            "serial-number": f"5.3G{number % 10**10:010d}-LAB",
            "hardware-version-major": "5",
            "hardware-version-minor": "3",
            "firmware-version-major": "2",
            "firmware-version-minor": "6",
            "firmware-build-number": "16",
            "firmware-id": "LAB-FW-2.06-16",
            "fips-state": f"{'2 [FIPS' if fips else '0 [non-FIPS'} mode with single factor authentication]",
        }

    @classmethod
    def read(cls, folder: NodeFolder) -> Self:
        """Read the record from an HSM's folder."""
        loaded = json.loads(folder.record.read_text())
        tokens = {user: TokenAccess(**access) for user, access in loaded.pop("tokens").items()}
        return cls(place=HsmPlace(**loaded.pop("place")), tokens=tokens, **loaded)

    def write(self, folder: NodeFolder) -> None:
        """Write the record to the HSM's folder."""
        write_private(folder.record, json.dumps(asdict(self), indent=1).encode())

    def members(self, folder: NodeFolder) -> Iterator[str]:
        """Yield the addresses of this cluster's HSMs, read from the folders beside this HSM's `folder`."""
        for other in map(NodeFolder, sorted(folder.path.parent.iterdir())):
            with suppress(OSError):  # it is being created or removed
                place = self.read(other).place
                if place.cluster_id == self.place.cluster_id and not other.removing.exists():
                    yield place.address
