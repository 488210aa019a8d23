"""The base class of the enumerations that rate results, such as severities and verdicts.

Each member of such a *scale* is the word that scripts read in JSON. It also carries its mark (the symbol in tables),
its Nagios state and its exit code, so that all outputs rate a result alike.
"""

from enum import IntEnum, StrEnum
from typing import Self

from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark


class NagiosState(IntEnum):
    """The state of a check for monitoring systems, and its exit code, as Nagios plugins define them.

    Every severity and verdict maps to one of these.
    """

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


class Scale(StrEnum):
    """An enumeration whose members are declared as `word, mark, Nagios state, exit code`.

    The last two are OK by default.
    """

    mark: Mark
    level: NagiosState
    exit_code: ExitCode
    rank: int
    """The position of the member in its scale, from 0. Each scale says whether it begins with the worst."""

    def __new__(
        cls,
        word: str,
        mark: Mark = Mark.UNREADABLE,
        level: NagiosState = NagiosState.OK,
        exit_code: ExitCode = ExitCode.OK,
    ) -> Self:
        """Make a member whose value is the word alone."""
        member = str.__new__(cls, word)
        member._value_ = word
        member.mark = mark
        member.level = level
        member.exit_code = exit_code
        member.rank = len(cls.__members__)
        return member


class OpenScale(Scale):
    """A scale that also accepts unknown words, which a newer AWS service or hsmctl may have written.

    Such a word keeps its text and is rated as unknown, never as good.
    """

    @classmethod
    def _missing_(cls, value: object) -> Self | None:
        if not isinstance(value, str):
            return None
        member = str.__new__(cls, value)
        member._name_ = "UNKNOWN"
        member._value_ = value
        member.mark = Mark.UNREADABLE
        member.level = NagiosState.UNKNOWN
        member.exit_code = ExitCode.PARTIAL
        member.rank = len(cls)
        return member
