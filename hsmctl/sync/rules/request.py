"""What is asked of a sync check: how to read, for how long, and what it must show besides equal keys."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hsmctl.sync.rules.replicas.baseline import Baseline

LAB_NODE = "lab-node"
EACH_HSM = "each-hsm"


@dataclass(frozen=True, slots=True, kw_only=True)
class Requirements:
    """What a check must show besides equal keys. They decide its exit code, and are not remembered."""

    listed_keys: bool = False
    """Whether the keys of every crypto user must have been listed; keys that are being copied then pass."""
    proved: bool = False
    full_scope: bool = False
    copies: int = 0
    """The smallest number of HSMs or tokens that must hold each key."""
    baseline: Baseline | None = None


@dataclass(frozen=True, kw_only=True)
class SyncRequest:
    """The options of one check; the defaults are those of a plain `sync check`."""

    via: str | None = None
    """The highest level of evidence, or lab-node or each-hsm, which read the HSMs one by one."""
    client: str | None = None
    names: tuple[str, ...] = ()
    """The HSMs, tokens or clusters to compare, instead of the target's."""
    reads_tokens: bool = False
    """Whether the keys must be read over PKCS#11, as for names, proofs and baselines."""
    deep: bool = False
    """Whether each key is used once, which proves it."""
    confirmed: bool = False
    """Whether the operator has agreed to that."""
    command: str = "sync check"
    """The command that asks."""
    requirements: Requirements = Requirements()
    seconds: float | None = None
    """Its share of the time limit; None for all that is left."""
    in_background: bool = False
    """Whether the program goes on after the check, so that no alarm may end it."""
