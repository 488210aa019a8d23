"""`net`: check whether clients can reach the HSMs; each command has its own module."""

from __future__ import annotations

from hsmctl.cli.verb import Noun

noun = Noun(
    "net",
    "Check whether clients can reach the HSMs.",
    later={verb: f"hsmctl.net.commands.{verb}" for verb in ("explain", "probe", "links", "exposure", "collect")},
)
