"""The verdicts of a sync check.

They are shared by both kinds of check: that of a real cluster by what AWS and cloudhsm-cli report, and the direct
comparison of HSMs or tokens.
"""

from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.scale import NagiosState, OpenScale
from hsmctl.state.rules import past_check


class SyncVerdict(OpenScale):
    """The verdict of a check, worst first. Scripts read these words."""

    NOT_IN_SYNC = past_check.NOT_IN_SYNC, Mark.BAD, NagiosState.CRITICAL, ExitCode.NO
    ATTRIBUTES_DIFFER = "attributes differ", Mark.ATTRIBUTES, NagiosState.WARNING, ExitCode.NO
    INCOMPLETE = "incomplete", Mark.UNREADABLE, NagiosState.WARNING, ExitCode.PARTIAL
    """No difference is known, but something could not be checked, or keys are still being copied."""
    UNKNOWN = "unknown", Mark.UNREADABLE, NagiosState.UNKNOWN, ExitCode.UNKNOWN
    """Neither keys nor users could be read."""
    PARKED = "parked", Mark.UNPROVEN
    """The cluster has no HSM on purpose, so nothing was compared."""
    NO_DIFFERENCE_SEEN = "no difference seen", Mark.REPORTED
    """Everything that was compared agrees, but not every key was verified cryptographically."""
    IN_SYNC = "in sync", Mark.PROVED
    """Every key was verified cryptographically on every HSM or token. Only a direct comparison can find this."""


def check_mark(verdict: str, code: int) -> Mark:
    """Return the symbol of a check with this exit code, which includes what its options require."""
    mark = SyncVerdict(verdict).mark
    if code == ExitCode.OK:
        return Mark.PENDING if verdict == SyncVerdict.INCOMPLETE else mark
    if mark.tone is Tone.GOOD:
        return Mark.BAD if code == ExitCode.NO else Mark.UNREADABLE
    return mark
