"""Says whether a new key has reached every HSM, also a test key of `sync canary`."""

from dataclasses import dataclass

from hsmctl.base.marks import Mark

MAX_KEYS = 3
"""The largest number of test keys in one run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyPresence:
    """Whether some keys are on every HSM behind a cluster's token."""

    everywhere: bool | None
    """Whether every ACTIVE HSM has them; null if unknown."""
    says: str
    """The result as a sentence for the operator."""
    fix: str = ""
    asked: bool = True
    """False if the context names no cluster or no client host to ask."""

    @property
    def line(self) -> str:
        """Return the result with its mark and the next step."""
        mark = {True: Mark.REPORTED, False: Mark.BAD, None: Mark.UNPROVEN}[self.everywhere]
        line = f"{mark.glyph} {self.says}"
        if self.fix:
            line += "\n  " + self.fix
        return line


@dataclass(frozen=True, slots=True, kw_only=True)
class Canary:
    """One test key that was created and destroyed."""

    label: str
    made_on: str
    """The name of the HSM or token on which the key was created."""
    seconds: float | None
    """The time until every HSM or token had the key; None if that did not happen in time, or is unknown."""
    missing_on: tuple[str, ...]
    """The HSMs or tokens that still lacked the key at the end of the wait."""
    coverage: KeyPresence | None = None
    """Whether every HSM had the key, according to cloudhsm-cli; only for a cluster that is one token."""

    @property
    def late(self) -> bool:
        """Whether an HSM or token did not get the key in time."""
        return bool(self.missing_on) or (self.coverage is not None and self.coverage.everywhere is False)
