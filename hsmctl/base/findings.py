"""The simplest result of a check, and two scales for rating results."""

from collections.abc import Iterable
from dataclasses import dataclass

from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState, Scale


class FindingLevel(Scale):
    """The result of one checked item, worst first.

    Unlike a severity, it also says that the item passed or could not be checked.
    """

    BAD = "bad", Mark.BAD, NagiosState.CRITICAL, ExitCode.NO
    UNKNOWN = "unknown", Mark.UNREADABLE, NagiosState.UNKNOWN, ExitCode.PARTIAL
    WARN = "warn", Mark.ATTENTION, NagiosState.WARNING
    OK = "ok", Mark.REPORTED

    @classmethod
    def worst(cls, levels: Iterable[FindingLevel], default: FindingLevel) -> FindingLevel:
        """Return the worst of these levels, or the default if there is none."""
        return min(levels, key=lambda level: level.rank, default=default)


class RuleSeverity(Scale):
    """How much a rule of `posture` or `key lint` matters, worst first.

    It belongs to the rule, whether or not the rule passes.
    """

    CRITICAL = "critical", Mark.BAD, NagiosState.CRITICAL
    HIGH = "high", Mark.BAD, NagiosState.CRITICAL
    MEDIUM = "medium", Mark.ATTENTION, NagiosState.WARNING
    LOW = "low", Mark.ATTRIBUTES


@dataclass(frozen=True, slots=True)
class Finding:
    """One checked item, its result, and the fix if it did not pass.

    A check that has more to say about an item, such as `net explain` or `sync check`, has a class of its own.
    """

    what: str
    """The item that was checked."""
    level: FindingLevel
    says: str
    """The result, as a sentence for people."""
    fix: str = ""
