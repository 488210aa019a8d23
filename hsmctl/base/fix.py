"""What to do about a problem: a command, a sentence, or both."""

from __future__ import annotations

from dataclasses import dataclass

from hsmctl.base.command import Command, joined


@dataclass(frozen=True, slots=True, kw_only=True)
class Fix:
    """The next step."""

    command: str = ""
    """A `Command`; empty if there is none."""
    says: str = ""
    title: str = ""
    """What the command does, in a few words, if its name does not say so."""

    @classmethod
    def of_hint(cls, hint: str) -> Fix:
        """The fix for the hint of an error, which is either one command or a sentence."""
        if isinstance(hint, Command):
            return cls(command=hint)
        return cls(says=hint)

    def __bool__(self) -> bool:
        return bool(self.command or self.says)

    def __str__(self) -> str:
        """The sentence and the command, as a text that keeps its commands."""
        return joined(": ", (self.says, self.command))


NO_FIX = Fix()
