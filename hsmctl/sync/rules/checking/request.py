"""The options of a sync check.

Commands and screens build a `SyncRequest` and pass it to `SyncChecks.check`. It says what to read and for how long. Its
`Requirements` are what the check must show besides equal keys.
"""

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hsmctl.sync.rules.checking.baseline import Baseline

LAB_NODE = "lab-node"
"""The value of `--via` that reads each HSM of the lab as a token of its own."""
EACH_HSM = "each-hsm"
"""The value of `--via` that reads each HSM of a real cluster separately through a client host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Requirements:
    """What a check must show besides equal keys."""

    every_owner: bool = False
    """Whether the keys of every crypto user must have been listed, as `sync check` demands unless told to read less."""
    listed_keys: bool = False
    """The same demand by --require-keys, whatever is read; keys that are being copied then pass."""
    proved: bool = False
    """Whether every key must have been verified cryptographically."""
    full_scope: bool = False
    """Whether every object on the HSMs must have been visible."""
    copies: int = 0
    """The smallest number of HSMs or tokens that must hold each key; 0 for no such demand."""
    baseline: Baseline | None = None
    """A saved list of keys, all of which must still exist with the same value."""
    baseline_path: str = ""
    """The absolute path of its file, under which a loss is stored."""


@dataclass(frozen=True, kw_only=True)
class SyncRequest:
    """The options of one check; the defaults are those of `sync watch` and the screens."""

    via: str | None = None
    """What to read; None for the default. `control` asks only AWS, `host` also a client host without a login, and
    `login` also lists keys there as a crypto user. `LAB_NODE` and `EACH_HSM` read each HSM separately."""
    client: str | None = None
    """The client host to use; None for the first that serves the cluster."""
    names: tuple[str, ...] = ()
    """The HSMs, tokens or clusters to compare; empty for those of the cluster or the context."""
    reads_tokens: bool = False
    """Whether the keys must be read over PKCS#11, as `names`, `deep` and baselines require."""
    skips_tokens: bool = False
    """Whether `--via each-hsm` leaves out the context's tokens, as in a check of all clusters."""
    deep: bool = False
    """Whether to verify each key cryptographically by using it once."""
    confirmed: bool = False
    """Whether the operator has agreed to `deep` with --yes."""
    command: str = "sync check"
    """The command that runs the check, for error messages."""
    requirements: Requirements = Requirements()
    seconds: float | None = None
    """The time limit of this check, a share of the command's; None for all that is left of that."""
    in_background: bool = False
    """Whether the program goes on after the check, so that no alarm signal may be used to end it."""

    @property
    def asks_for_keys(self) -> bool:
        """Whether `via` names a listing of keys, for which an operator is asked for more passwords."""
        return self.via in ("login", EACH_HSM)
