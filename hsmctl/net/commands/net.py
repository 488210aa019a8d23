"""Declares the command group `hsmctl net`, which checks whether clients can reach the HSMs.

Each command has its own module, which is imported only when it is needed.
"""

from hsmctl.cli.verb import Noun

noun = Noun(
    "net",
    "Check whether clients can reach the HSMs.",
    later={verb: f"hsmctl.net.commands.{verb}" for verb in ("explain", "probe", "links", "exposure", "collect")},
)
